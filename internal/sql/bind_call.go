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

func (b *binder) call(s scope, e *syntax.Expr) *expr {
	name := strings.ToLower(e.Name.Text)
	result := operation(b.functions, name, e.Span)
	now := constant(value.Time(b.now), e.Span)
	now.typ = value.TypeRecordTime()
	switch {
	case name == "current_date" && len(e.Args) == 0:
		return b.castTo(now, value.TypeDate())
	case name == "random", name == "gen_random_uuid", name == "clock_timestamp":
		return b.fail(e.Name.Span, "%s is not supported, because a view must compute the same row again to retract "+
			"it; for a sample or an ID, use md5 of the row's key", e.Name.Text)
	case !b.functions.IsCallable(name) && !result.isRanking():
		return b.failAs(sqlstate.UndefinedFunction,
			e.Name.Span, "unknown function %q%s", e.Name.Text, cmp.Or(alternative(name), suggest(name, Functions())))
	case e.Over != nil && !result.isRanking():
		return b.fail(e.Name.Span, "%s with OVER is not supported", e.Name.Text)
	case !result.isAggregate() && (e.Distinct || e.Filter != nil || len(e.OrderBy) > 0):
		return b.failAs(sqlstate.WrongObjectType, e.Name.Span,
			"%s is not an aggregate, so it takes neither DISTINCT nor FILTER nor ORDER BY",
			e.Name.Text)
	case !b.hasArity(e, b.functions[name]):
		return constant(value.Value{}, e.Span)
	case result.isAggregate():
		return b.aggregate(s, e, result)
	case result.isRanking():
		return b.ranking(s, e, result)
	case name == "now":
		return now
	case name == "greatest", name == "least":
		return b.byPosition(b.exprs(s, e.Args), func(args []*expr) *expr { return b.apply(name, e.Span, args...) })
	}
	return b.apply(name, e.Span, b.exprs(s, e.Args)...)
}

// alternative returns a hint for a function of PostgreSQL that can be written in another way, or "".
func alternative(name string) string {
	switch name {
	case "json_array_elements", "jsonb_array_elements":
		return "; use unnest in FROM, as in FROM t, unnest(t.tags) AS tag"
	case "any", "all":
		return "; ANY and ALL are supported only after a comparison"
	case "regexp_matches":
		return "; use regexp_match"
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

// inferCall returns the arguments of a function, operator or aggregate of the table with the types of their
// literals, and the type of the result.
func (b *binder) inferCall(op string, at syntax.Span, args []*expr) ([]*expr, value.Type) {
	f := b.functions[op]
	if len(f) == 0 || b.err != nil {
		return args, value.Type{}
	}
	args = b.relateArguments(op, at, slices.Clone(args))
	b.textArguments(op, f, at, args)
	if f[0].Params != nil && f[0].Params[0] == function.JSON && len(args) > 0 {
		args[0] = asJSON(args[0])
	}
	known := each(args, func(e *expr) function.Argument {
		return function.Argument{Type: e.typ, Literal: e.isLiteral(), Constant: e.val}
	})
	resolved, ok := f.Resolve(known)
	if !ok {
		types := each(args, func(e *expr) string { return cmp.Or(e.typ.String(), "unknown") })
		b.failAs(sqlstate.UndefinedFunction, at, "%s does not take (%s); cast an argument",
			cmp.Or(map[string]string{"negate": "-", "plus": "+", function.Quantified: "ANY or ALL"}[op], op),
			strings.Join(types, ", "))
		return args, value.Type{}
	}
	if f.IsScalar() {
		if err := f.CheckSettings(known); err != nil {
			b.failAs(sqlstate.InvalidParameterValue, at, "%v", err)
		}
	}
	for i, t := range resolved.Literals {
		args[i] = b.coerce(args[i], t)
	}
	return args, resolved.Result
}

// relateArguments handles the functions in which the type of one argument follows from another.
func (b *binder) relateArguments(op string, at syntax.Span, args []*expr) []*expr {
	switch op {
	case "greatest", "least", "array":
		args, _ = b.unify(op, at, args)
	case "array_append", "array_remove", "array_position":
		args[1] = b.coerce(args[1], args[0].typ.Element())
	case "substr": // it is also a name of substring, which takes a literal for a pattern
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
	case "concat", "concat_ws", "format", "||":
		for i, a := range args {
			// Only the type tells that the text has an offset, or is a name.
			hasOffset := a.typ.Unsized() == value.TypeTimestamptz() || a.typ.IsZoned() && !b.zone.IsUTC()
			if hasOffset || hasCatalogText(a.typ) {
				args[i] = b.castTo(a, value.TypeText())
			}
		}
		if op == "||" && args[0].typ.Kind == value.Bytea {
			args[1] = b.coerce(args[1], args[0].typ)
		}
		if op == "||" && args[0].typ == value.TypeJSONB() && strings.HasPrefix(args[1].val.S, "{") {
			args[1] = b.containerLiteral(args[1], args[0].typ)
		}
	}
	return args
}

// concatenationOf returns the function that || means. With an array, it does not join text, and takes NULL.
func concatenationOf(x, y *expr) string {
	isElement := func(e *expr) bool { return !e.isLiteral() && e.typ.Kind != value.Null && e.typ.Kind != value.Array }
	isArray := func(e *expr) bool {
		return e.typ.Kind == value.Array || e.isLiteral() && (e.val.IsNull() || strings.HasPrefix(e.val.S, "{"))
	}
	switch {
	case x.typ.Kind == value.Array && isElement(y):
		return "array_append"
	case y.typ.Kind == value.Array && isElement(x):
		return "array_prepend"
	case x.typ.Kind == value.Array && isArray(y), y.typ.Kind == value.Array && isArray(x):
		return "array_cat"
	}
	return "||"
}

// arrayLiteral reads a string literal such as '{1,2}'. Other expressions are unchanged.
func (b *binder) arrayLiteral(e *expr, element value.Type) *expr {
	b.demand(e, value.ArrayOf(element))
	if !e.isLiteral() || e.val.IsNull() {
		return e
	}
	if element.IsZoned() {
		return b.coerce(e, value.ArrayOf(element))
	}
	v, ok := function.ArrayLiteral(e.val.S, element)
	if !ok {
		return b.failAs(sqlstate.InvalidTextRepresentation, e.span, "invalid array %q: expected a form such as '{1,2}'",
			e.val.S)
	}
	array := constant(v, e.span)
	array.typ = value.ArrayOf(element.Unsized())
	return array
}

// containerLiteral reads a string literal as JSON or as an array, whichever suits the other operand.
func (b *binder) containerLiteral(e *expr, other value.Type) *expr {
	b.demand(e, other)
	if !e.isLiteral() || e.val.IsNull() {
		return e
	}
	isBraced := strings.HasPrefix(strings.TrimSpace(e.val.S), "{")
	parsed, isJSON := value.ParseJSON(e.val.S)
	if isBraced && (other.Kind == value.Array || !other.Known() && !isJSON) {
		return b.arrayLiteral(e, other.Element())
	}
	if !isJSON {
		return e
	}
	json := constant(parsed, e.span)
	json.typ = value.TypeJSONB()
	return json
}

// quantified binds ANY and ALL over an array.
func (b *binder) quantified(s scope, e *syntax.Expr) *expr {
	if e.Query != nil || !slices.Contains([]string{"=", "<>", "<", "<=", ">", ">="}, e.Text) {
		return b.fail(e.Span, "this form of ANY or ALL is not supported; use a comparison and an array")
	}
	args := append(b.exprs(s, e.Args), constant(value.String(e.Text), e.Span), constant(value.Bool(e.All), e.Span))
	return b.apply(function.Quantified, e.Span, args...)
}
