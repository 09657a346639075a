package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds calls of aggregate functions with their clauses. All operands go into expr.args, so that the passes
// that rewrite expressions need no special case: string_agg(name, ',' ORDER BY id) FILTER (WHERE paid) has the args
// name, paid, ',' and id. binder.grouped later moves the call into an aggregate node.

// filterArgument is the index of the FILTER condition in the args of an aggregate; without FILTER it is the constant
// true. The first argument precedes it. The further arguments follow it, and then the keys of ORDER BY.
const filterArgument = 1

// aggregate binds a call of an aggregate. count(*) counts a constant that is never NULL.
func (b *binder) aggregate(s scope, e *syntax.Expr, result *expr) *expr {
	f := result.aggregate
	result.op = f[0].Name
	bind := func(arg *syntax.Expr) *expr { return b.scalar(s, arg, "an aggregate") }
	args := []*expr{constant(value.Bool(true), e.Span)}
	switch {
	case result.op == "count" && e.Args[0].Kind == syntax.Star:
	case result.op == "count" && (e.Args[0].Kind == syntax.Row || isCallOf(e.Args[0], "row")):
		// In count(DISTINCT (a, b)), the fields are packed into one value, because rows do not exist at run time.
		args[0] = b.distinctRow(each(e.Args[0].Args, bind), e.Args[0].Span)
	default:
		args = each(e.Args, bind)
	}
	filter := constant(value.Bool(true), e.Span)
	if e.Filter != nil {
		filter = b.predicate(b.scalar(s, e.Filter, "FILTER"))
	}
	var keys []*expr
	for _, o := range e.OrderBy {
		keys = append(keys, bind(o.Expr))
		result.directions = append(result.directions, direction{o.Descending, o.NullsFirst})
	}

	isArgument := func(key *expr) bool { return slices.ContainsFunc(args, key.equal) }
	switch {
	case f[0].WithinGroup && (!e.WithinGroup || len(keys) != 1 || e.Distinct):
		return b.fail(e.Span, "%s needs WITHIN GROUP (ORDER BY …) with one expression, and no DISTINCT", e.Name.Text)
	case f[0].WithinGroup:
		return b.orderedSet(result, args, keys[0], filter)
	case e.WithinGroup:
		return b.fail(e.Span, "%s does not take WITHIN GROUP; write ORDER BY inside its parentheses", e.Name.Text)
	case e.Distinct && slices.ContainsFunc(keys, func(key *expr) bool { return !isArgument(key) }):
		return b.fail(e.Span, "with DISTINCT, the ORDER BY of %s can only have its arguments", e.Name.Text)
	// Only the lists, such as array_agg, take NULL. For any other aggregate, ORDER BY has no effect.
	case !f[0].TakesNull:
		keys = nil
		result.directions = nil
	case e.Distinct && b.ruleFor(false, args[0]) != nil:
		return b.failCollated(args[0].span, args[0].rule(), "DISTINCT in "+result.op)
	case e.Distinct:
		further := orderOfDistinct(args)
		keys = append(keys, further...)
		result.directions = append(result.directions, make([]direction, len(further))...)
	}

	// DISTINCT cannot change an extreme.
	result.distinct = e.Distinct && !slices.Contains([]string{"min", "max", "any_value"}, result.op)
	// In PostgreSQL the sum of bigints is a numeric, and the sum of smaller integers a bigint. That decides whether
	// sum(x) / 2 has a fraction.
	if result.op == "sum" && isDeclaredBigint(args[0]) {
		result = operation(b.functions, function.SumOfBigint, e.Span)
		result.distinct = e.Distinct
	}
	// Equal values must be identical to count once, so a char without a declared length loses its padding. A list
	// returns its values, and must keep them as they are.
	if result.distinct && !f[0].TakesNull {
		args = each(args, b.groupable)
	}
	call := func(args []*expr) *expr { return b.typedAggregate(result, args, each(keys, b.sortable), filter) }
	// An enum's extremes go by the positions of its labels, and not by their text.
	if result.op == "min" || result.op == "max" {
		return b.byPosition(args, call)
	}
	return call(args)
}

// isDeclaredBigint reports whether PostgreSQL would give e the type bigint. The type of e alone does not show that,
// because integers are computed with 64 bits.
func isDeclaredBigint(e *expr) bool {
	if e.typ != value.TypeBigint() {
		return false
	}
	return len(e.args) == 0 || e.op == opCast || e.isAggregate() || slices.ContainsFunc(e.args, isDeclaredBigint)
}

func (b *binder) typedAggregate(call *expr, args, keys []*expr, filter *expr) *expr {
	args, result := b.inferCall(call.op, call.span, args)
	if last := args[len(args)-1]; len(keys) == 1 && call.aggregate[0].WithinGroup && last.op == opAsNumber {
		keys = []*expr{last} // the argument is also the key
	}
	typed := call.with(slices.Concat(args[:filterArgument], []*expr{filter}, args[filterArgument:], keys))
	typed.typ = result
	typed.untyped = b.readingOf(call.op, args)
	return b.listAggregate(typed)
}

// orderedSet binds an aggregate with WITHIN GROUP, whose key becomes its last argument.
func (b *binder) orderedSet(call *expr, args []*expr, key, filter *expr) *expr {
	keys := []*expr{key}
	with := func(args ...*expr) *expr {
		return b.byPosition(keys, func(keys []*expr) *expr {
			return b.typedAggregate(call, slices.Concat(args, keys), keys, filter)
		})
	}
	// mode() has no fraction.
	if len(args) == 0 {
		return with()
	}
	at := func(fraction *expr) *expr {
		v := fraction.val
		outOfRange := !v.IsNull() && (!v.IsNumber() || v.Float() < 0 || v.Float() > 1)
		if fraction.op != opConst || outOfRange {
			return b.failAs(sqlstate.InvalidParameterValue, fraction.span,
				"invalid fraction of %s: expected a constant from 0 to 1", call.op)
		}
		return with(fraction)
	}
	fractions := b.coerce(args[0], value.TypeDouble())
	if fractions.val.Kind != value.Array {
		return at(fractions)
	}

	// An array of fractions, as in percentile_cont(ARRAY[0.5, 0.9]), becomes an array with one call for each fraction.
	var all []*expr
	for it := fractions.val.Items(); it.Next(); {
		all = append(all, at(constant(it.Value(), fractions.span)))
	}
	// Without values the result is NULL, and not an array of NULLs.
	count := b.typedAggregate(operation(b.functions, "count", call.span), keys, nil, filter)
	hasValues := b.apply(">", call.span, count, constant(value.Int(0), call.span))
	return b.apply("case", call.span, hasValues, b.apply("array", call.span, all...), literal(value.Value{}, call.span))
}
