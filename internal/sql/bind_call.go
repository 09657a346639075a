package sql

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
)

// This file binds function calls, whose signatures are in package function. For round(price, '2') it checks the name
// and the number of arguments, chooses the signature that suits the arguments' types, and converts the literal '2' to
// the integer that this signature takes. So a wrong call fails when the statement is planned, with its position, and
// not once for each row.

// call binds a function call, and hands aggregates, rankings and set-returning functions to their own methods.
func (b *binder) call(s scope, e *syntax.Expr) *expr {
	name := strings.ToLower(e.Name.Text)
	result := operation(b.functions, name, e.Span)
	now := constant(value.Time(b.now), e.Span)
	now.typ = value.TypeTimestamptz()
	switch {
	case name == "current_date" && len(e.Args) == 0:
		return b.castTo(now, value.TypeDate())
	case name == "random", name == "gen_random_uuid", name == "clock_timestamp":
		return b.failUnsupported(e.Name.Span,
			"%s is not supported, because a view must compute the same row again to retract "+
				"it; for a sample or an ID, use md5 of the row's key", e.Name.Text)
	case !b.functions.IsCallable(name) && !result.isWindowCall():
		return b.failAs(sqlstate.UndefinedFunction,
			e.Name.Span, "unknown function %q%s", e.Name.Text, cmp.Or(alternative(name), suggest(name, Functions())))
	case e.Over != nil && !result.isWindowCall():
		return b.failUnsupported(e.Name.Span, "%s with OVER is not supported", e.Name.Text)
	case !result.isAggregate() && (e.Distinct || e.Filter != nil || len(e.OrderBy) > 0):
		return b.failAs(sqlstate.WrongObjectType, e.Name.Span,
			"%s is not an aggregate, so it takes neither DISTINCT nor FILTER nor ORDER BY",
			e.Name.Text)
	case !b.hasArity(e, b.functions[name]):
		return constant(value.Value{}, e.Span)
	case result.isAggregate():
		return b.aggregate(s, e, result)
	case result.isWindowCall():
		return b.ranking(s, e, result)
	case b.functions[name][0].Set:
		b.checkSelectable(e, b.functions[name])
		return b.setReturningCall(name, e.Span, b.exprs(s, e.Args))
	// In a query with a table, an empty array is accepted like a field without a type.
	case name == "array" && len(e.Args) == 0 && len(s) == 0:
		return b.failAs(sqlstate.DatatypeMismatch, e.Span, "an empty array needs a type, as in ARRAY[]::text[]")
	case name == "extract":
		return b.extract(e.Span, b.exprs(s, e.Args))
	case name == "now":
		return now
	case name == "greatest", name == "least":
		return b.byPosition(each(b.exprs(s, e.Args), b.asUntyped), func(args []*expr) *expr {
			return b.apply(name, e.Span, args...)
		})
	}
	return b.applyWritten(name, e.Span, b.exprs(s, e.Args)...)
}

// extract binds extract(field FROM time). The epoch of a date is a whole number, so its zero fraction is removed.
func (b *binder) extract(at syntax.Span, args []*expr) *expr {
	field := b.apply("extract", at, args...)
	if args[1].typ.Kind == value.Date && strings.EqualFold(args[0].val.S, "epoch") {
		return b.apply("trim_scale", at, field)
	}
	return field
}

// alternative returns a hint for a function of PostgreSQL that can be written in another way, or "".
func alternative(name string) string {
	switch name {
	case "json_populate_record", "jsonb_populate_record":
		return "; use jsonb_to_record in FROM, as in jsonb_to_record(j) AS r(id int)"
	case "any", "all":
		return "; ANY and ALL are supported only after a comparison"
	case "median":
		return "; use percentile_cont(0.5) WITHIN GROUP (ORDER BY …)"
	}
	return ""
}

// hasArity checks the number of arguments. A ranking has no signature, and takes none.
func (b *binder) hasArity(e *syntax.Expr, f function.Function) bool {
	var least, most int
	if len(f) > 0 {
		least, most = f.Arity()
	}
	if len(f) > 0 && f[0].WithinGroup { // the last argument is in that clause
		least--
		most--
	}
	n := len(e.Args)
	if least <= n && n <= most {
		return true
	}
	expected := human.Count(least, "argument", "arguments")
	switch {
	case most == function.Unlimited:
		expected = "at least " + expected
	case most == least+1:
		expected = fmt.Sprintf("%d or %d arguments", least, most)
	case most > least:
		expected = fmt.Sprintf("%d to %d arguments", least, most)
	}
	b.failAs(sqlstate.UndefinedFunction, e.Name.Span, "%s takes %s, not %d", e.Name.Text, expected, n)
	return false
}

// inferCall chooses the signature of a function, operator or aggregate in b.functions. It returns the arguments, with
// literals converted to the types of the parameters, and the type of the result.
func (b *binder) inferCall(op string, at syntax.Span, args []*expr) ([]*expr, value.Type) {
	f := b.functions[op]
	if len(f) == 0 || b.err != nil {
		return args, value.Type{}
	}
	args = b.relateArguments(op, at, slices.Clone(args))
	b.textArguments(op, f, at, args)
	b.documentArguments(op, f, args)

	known := each(args, (*expr).asArgument)
	resolved, ok := f.Resolve(known)
	if !ok {
		types := each(args, func(e *expr) string { return cmp.Or(e.typ.String(), "unknown") })
		b.failAs(sqlstate.UndefinedFunction, at, "%s does not take (%s); cast an argument",
			cmp.Or(map[string]string{"negate": "-", "plus": "+", function.Quantified: "ANY or ALL"}[op], op),
			strings.Join(types, ", "))
		return args, value.Type{}
	}
	// A constant pattern, format or unit can be checked before any row is read.
	if f.IsScalar() {
		if err := f.CheckSettings(known); err != nil {
			b.failAs(sqlstate.InvalidParameterValue, at, "%v", err)
		}
	}

	for i, t := range resolved.Literals {
		args[i] = b.coerce(args[i], t)
	}
	b.convertArguments(op, f, args)
	// A value that goes into a json[], as in ARRAY[j], must keep its exact text there.
	if resolved.Result.Element() == value.TypeJSON() {
		args = each(args, b.asElement)
	}
	// Bit operators compute with 64 bits, but for two integers or smallints the result keeps the narrow type.
	if slices.Contains([]string{"&", "|", "#"}, op) && isNarrow(args[0].typ) && isNarrow(args[1].typ) {
		return args, commonType(args)
	}
	return args, resolved.Result
}

func (e *expr) asArgument() function.Argument {
	return function.Argument{Type: e.typ, Literal: e.isLiteral(), Constant: e.val}
}

// relateArguments handles the functions in which the type of one argument follows from another.
func (b *binder) relateArguments(op string, at syntax.Span, args []*expr) []*expr {
	switch op {
	case "greatest", "least", "array":
		args, _ = b.unify(op, at, args)
	case "array_append", "array_remove", "array_position", "array_positions":
		args[1] = b.coerce(args[1], args[0].typ.Element())
	case "array_replace":
		args[1] = b.coerce(args[1], args[0].typ.Element())
		args[2] = b.coerce(args[2], args[0].typ.Element())
	case function.MatchElements:
		args[1] = b.arrayLiteral(args[1], value.TypeText())
	// A literal second argument is a position if it reads as an integer. Otherwise it is a pattern, as for substring.
	case "substr":
		if _, err := readLiteral(args[1].val, value.TypeInteger()); err == nil {
			args[1] = b.coerce(args[1], value.TypeInteger())
		}
	case "array_prepend":
		args[0] = b.coerce(args[0], args[1].typ.Element())
	case function.Quantified:
		args[1] = b.arrayLiteral(args[1], args[0].typ)
		args[0] = b.coerce(args[0], args[1].typ.Element())
	case "@>", "<@", "&&", "array_cat":
		args[0], args[1] = b.containerLiteral(args[0], args[1].typ), b.containerLiteral(args[1], args[0].typ)
	case "array_to_string":
		// The text of these elements depends on their type, which the function does not see at run time.
		if element := args[0].typ.Element(); element.IsZoned() || element.IsJSON() {
			args[0] = b.castTo(args[0], value.ArrayOf(value.TypeText()))
		}
	case "concat", "concat_ws", "format", "quote_nullable":
		return each(args, b.typedText)
	case "||":
		return b.concatOperands(args[0], args[1])
	}
	return args
}

// typedText casts e to text if its text depends on its type, which a function does not see at run time. That applies to
// a timestamptz with its offset, a regclass with its name, JSON and arrays.
func (b *binder) typedText(e *expr) *expr {
	t := e.typ
	if t.IsZoned() || hasCatalogText(t) || t.IsJSON() || t.Kind == value.Array {
		return b.castTo(e, value.TypeText())
	}
	return e
}

// concatOperands prepares the operands of a || that concatenates neither jsonb values nor arrays.
func (b *binder) concatOperands(x, y *expr) []*expr {
	operand := func(e, other *expr) *expr {
		isText := other.typ.Kind == value.Text && !other.isLiteral()
		if e.typ.Kind == value.Array || (isDocument(e) && !isText) {
			return b.asUntyped(e)
		}
		return b.typedText(e)
	}
	switch {
	case x.typ.Kind == value.Bytea:
		y = b.coerce(y, x.typ)
	case isJSONName(x.typ) && strings.HasPrefix(y.val.S, "{"):
		y = b.containerLiteral(y, x.typ)
	}
	return []*expr{operand(x, y), operand(y, x)}
}
