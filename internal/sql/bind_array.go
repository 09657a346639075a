package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds operators, subscripts and literals of arrays. At run time a PostgreSQL array and a JSON array are the
// same kind of value, but nesting means different things. The integer[] {{1,2},{3,4}} has two dimensions and four
// elements, whereas the field [[1,2],[3,4]] of a JSON record has two elements. Only the binder knows the types, so it
// adds the calls that flatten a typed array or check its shape.

// hasDimensions reports whether the inner arrays of a type's values are dimensions, and not elements. It is false if
// the element's Kind is value.Null, which in a type means json, jsonb or unknown. It is also false for the vectors of
// PostgreSQL's catalogs, int2vector and oidvector.
func hasDimensions(t value.Type) bool {
	return t.Kind == value.Array && t.Element().Kind != value.Null && !t.IsVector()
}

// flattened returns an array with the elements of all dimensions. Other expressions are unchanged.
func (b *binder) flattened(e *expr) *expr {
	flat := b.reshaped(function.Flatten, e)
	// Keep the sampled record schemas, from which the members of the elements get their types.
	flat.schemas = e.schemas
	return flat
}

// reshaped applies op to an array that has dimensions. Other expressions are unchanged.
func (b *binder) reshaped(op string, e *expr) *expr {
	if !hasDimensions(e.typ) {
		return e
	}
	return b.applyTyped(op, e.typ, e.span, e)
}

// rectangular adds a run-time check that the inner arrays of e have equal lengths, as PostgreSQL requires. The check
// also fails if e has fewer than leastDimensions dimensions; 0 sets no minimum.
func (b *binder) rectangular(e *expr, leastDimensions int64) *expr {
	if !hasDimensions(e.typ) {
		return e
	}
	return b.applyTyped(function.Rectangular, e.typ, e.span, e, integer(leastDimensions, e.span))
}

// applyWritten is apply for a function or operator in the query's text, as opposed to a call that the planner
// generates. It gives arrays with several dimensions the meaning that they have in PostgreSQL.
func (b *binder) applyWritten(op string, at syntax.Span, args ...*expr) *expr {
	if part := b.extendedPath(op, at, args); part != nil {
		return part
	}
	isArray := func(e *expr) bool { return hasDimensions(e.typ) }
	if op == "array" && slices.ContainsFunc(args, func(e *expr) bool { return e.typ.IsVector() }) {
		return b.failUnsupported(at, "an array of vectors is not supported")
	}
	if op == "array_length" || op == "array_dims" || op == "array_ndims" {
		return b.measureArray(op, at, args)
	}
	if !slices.ContainsFunc(args, isArray) {
		return b.apply(op, at, args...)
	}
	switch op {
	case "cardinality", "array_to_string", "&&":
		// These functions see the elements of all dimensions: the cardinality of {{1,2},{3,4}} is 4.
		args = each(args, b.flattened)
	case "array_append", "array_prepend", "array_remove", "array_position", "array_positions":
		// PostgreSQL rejects an array with several dimensions here.
		args = each(args, func(e *expr) *expr { return b.reshaped(function.OneDimension, e) })
	case "array_cat":
		return b.rectangular(b.apply(op, at, args...), 0)
	case "array":
		// ARRAY[a, b] of two arrays adds a dimension, so the result has at least two.
		return b.rectangular(b.apply(op, at, args...), 2)
	case "@>", "<@":
		// Containment ignores dimensions. A literal, as in a @> '{1}', first gets the type of the other operand.
		arrays := b.relateArguments(op, at, slices.Clone(args))
		if op == "<@" {
			slices.Reverse(arrays)
		}
		if isArray(arrays[0]) && isArray(arrays[1]) {
			return b.apply(function.HasElements, at, each(arrays, b.flattened)...)
		}
	}
	return b.apply(op, at, args...)
}

// measureArray applies array_length, array_dims or array_ndims. These functions count inner arrays as dimensions, but
// in a json[] or jsonb[] they are elements, so there the result is built from the outer length alone.
func (b *binder) measureArray(op string, at syntax.Span, args []*expr) *expr {
	call := b.apply(op, at, args...)
	if len(args) == 0 || args[0].typ.Kind != value.Array || !args[0].typ.Element().IsJSON() {
		return call
	}
	one := integer(1, at)
	null := literal(value.Value{}, at)
	length := b.apply("array_length", at, args[0], one)
	switch {
	case op == "array_ndims":
		return b.castTo(b.apply("case", at, b.isNotNull(length), one, null), value.TypeInteger())
	case op == "array_dims":
		bounds := b.apply("||", at, literal(value.String("[1:"), at), b.castTo(length, value.TypeText()))
		return b.apply("||", at, bounds, literal(value.String("]"), at))
	case len(args) == 2:
		return b.apply("case", at, b.apply("=", at, args[1], one), length, null)
	}
	return call
}

// concatenationOf returns the function that || stands for. With an array operand it appends, prepends or concatenates,
// and, unlike for text, a NULL operand does not make the result NULL.
func concatenationOf(x, y *expr) string {
	// A quoted literal is never an element: a || '{3}' concatenates two arrays.
	isElement := func(e *expr, array value.Type) bool {
		return !e.isLiteral() && e.typ.Kind != value.Array && (e.typ.Kind != value.Null || e.typ == array.Element())
	}
	isArray := func(e *expr) bool {
		return e.typ.Kind == value.Array || (e.isLiteral() && (e.val.IsNull() || strings.HasPrefix(e.val.S, "{")))
	}
	switch {
	case x.typ.Kind == value.Array && isElement(y, x.typ):
		return "array_append"
	case y.typ.Kind == value.Array && isElement(x, y.typ):
		return "array_prepend"
	case x.typ.Kind == value.Array && isArray(y), y.typ.Kind == value.Array && isArray(x):
		return "array_cat"
	}
	return "||"
}

// arrayLiteral reads a string literal such as '{1,2}'. Other expressions are unchanged.
func (b *binder) arrayLiteral(e *expr, element value.Type) *expr {
	b.noteParamType(e, value.ArrayOf(element))
	if !e.isLiteral() || e.val.IsNull() {
		return e
	}
	// An element of a timestamptz[] may lack an offset, and coerce reads it in the session's time zone.
	if element.IsZoned() {
		return b.coerce(e, value.ArrayOf(element))
	}
	v, ok := function.ArrayLiteral(e.val.S, element)
	if !ok {
		return b.failAs(sqlstate.InvalidTextRepresentation, e.span, "invalid array %q: expected a form such as '{1,2}'",
			e.val.S)
	}
	return b.parseJSONElements(typed(constant(v, e.span), value.ArrayOf(element.Unsized())), e)
}

// containerLiteral reads a string literal as JSON or as an array, whichever suits the other operand.
func (b *binder) containerLiteral(e *expr, other value.Type) *expr {
	b.noteParamType(e, other)
	if !e.isLiteral() || e.val.IsNull() {
		return e
	}
	isBraced := strings.HasPrefix(strings.TrimSpace(e.val.S), "{")
	parsed, isJSON := value.ParseJSONB(e.val.S)
	// Braces may enclose an array or an object. Beside an operand without a type, valid JSON is an object.
	if isBraced && (other.Kind == value.Array || (!other.Known() && !isJSON)) {
		return b.arrayLiteral(e, other.Element())
	}
	if !isJSON {
		return e
	}
	return typed(constant(parsed, e.span), value.TypeJSONB())
}

// quantified binds ANY and ALL over an array.
func (b *binder) quantified(s scope, e *syntax.Expr) *expr {
	op := function.Quantified
	switch {
	case slices.Contains([]string{"like", "ilike", "~", "~*", "!~", "!~*"}, e.Text):
		op = function.MatchElements
	case !slices.Contains([]string{"=", "<>", "<", "<=", ">", ">="}, e.Text):
		op = ""
	}
	if e.Query != nil || op == "" {
		return b.failUnsupported(e.Span, "this form of ANY or ALL is not supported; use a comparison and an array")
	}
	args := b.exprs(s, e.Args)
	// In j->'n' = ANY (ARRAY[1, 2]), the JSON value is compared as an ordinary number.
	if !args[1].typ.Element().IsJSON() {
		args[0] = b.asUntyped(args[0])
	}
	if args[0].typ.Kind != value.Array {
		args[1] = b.flattened(args[1])
	}
	return b.apply(op, e.Span, args[0], args[1], constant(value.String(e.Text), e.Span), boolean(e.All, e.Span))
}

const (
	subscriptOperator = "[]"
	sliceOperator     = "[:]"
)

func isSubscript(e *syntax.Expr) bool {
	return e.Kind == syntax.Operator && (e.Text == subscriptOperator || e.Text == sliceOperator)
}

// subscripts binds a chain such as a[1][2]. For JSON, each subscript applies to the result of the previous subscript.
// For an array with dimensions, all subscripts together select one element or one slice.
func (b *binder) subscripts(s scope, e *syntax.Expr) *expr {
	var chain []*syntax.Expr
	first := e
	for ; isSubscript(first); first = first.Args[0] {
		chain = slices.Insert(chain, 0, first)
	}
	result := b.expr(s, first)
	isSlice := slices.ContainsFunc(chain, func(step *syntax.Expr) bool { return step.Text == sliceOperator })
	if !isSlice && !hasDimensions(result.typ) {
		for _, step := range chain {
			result = b.withSchemas(b.subscript(step.Span, result, b.expr(s, step.Args[1])), result.schemas.elements())
		}
		if result.typ.IsJSON() {
			return result
		}
		return unwrapped(result)
	}

	switch {
	case len(chain) > value.MaxDimensions:
		return b.failAs(sqlstate.ProgramLimitExceeded, e.Span, "an array has at most %d dimensions",
			value.MaxDimensions)
	case result.typ.IsJSON(), result.typ.IsVector(), result.typ.Kind != value.Array && result.typ.Kind != value.Null:
		return b.failUnsupported(e.Span, "a slice of %s is not supported", result.typ)
	}
	args := []*expr{result}
	for _, step := range chain {
		if isSlice && step.Text == subscriptOperator { // as in PostgreSQL, [2] beside a slice means [1:2]
			args = append(args, integer(1, step.Span))
		}
		for _, index := range b.exprs(s, step.Args[1:]) {
			args = append(args, b.coerce(index, value.TypeInteger()))
		}
	}
	if isSlice {
		return b.apply(function.Slice, e.Span, args...)
	}
	schemas := result.schemas
	for range chain {
		schemas = schemas.elements()
	}
	return b.withSchemas(b.apply(function.Element, e.Span, args...), schemas)
}

// subscript binds one subscript of anything but an array with dimensions.
func (b *binder) subscript(at syntax.Span, array, index *expr) *expr {
	switch t := array.typ; {
	case t == value.TypeJSONB() && index.typ.IsNumber() && index.typ.Kind != value.Bigint:
		return b.failAs(sqlstate.DatatypeMismatch, index.span, "a subscript of jsonb must be an integer or text")
	case t == value.TypeJSONB():
		return b.apply(function.JSONSubscript, at, array, index)
	case t.IsVector(): // its subscripts start at 0
		index = b.apply("+", at, b.coerce(index, value.TypeInteger()), integer(1, at))
	case t.Kind == value.Array:
		index = b.coerce(index, value.TypeInteger())
	// A subscript of a name selects a character, from 0. Clients use that in catalog queries.
	case t == value.TypeName():
		position := b.apply("+", at, index, integer(1, at))
		return b.castTo(b.apply("substr", at, array, position, integer(1, at)), value.TypeInternalChar())
	case t.Kind != value.Null && t.Kind != value.Text:
		return b.failAs(sqlstate.DatatypeMismatch, at, "%s has no subscripts", t)
	}
	return b.apply(subscriptOperator, at, asJSON(array), index)
}

// arrayText returns the text of an array with a type, such as {1,2}.
func (b *binder) arrayText(e *expr, at syntax.Span) *expr {
	if e.typ.Element().IsZoned() {
		e = b.castTo(e, value.ArrayOf(value.TypeText()))
	}
	return b.applyTyped(opArrayText, value.TypeText(), at, e, constant(value.String(e.typ.String()), at))
}
