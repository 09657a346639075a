package sql

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds operations on documents, the values of the types json and jsonb. Where PostgreSQL defines an
// operation, its rules apply: JSON's null is a value and not NULL, 1 differs from "1", and json keeps its exact text,
// called its spelling. Where PostgreSQL would reject the query, as in j->'n' + 1, the document is treated like an
// untyped field of a record, so the sum works; see asUntyped.

// asUntyped returns a document as a field without a type, so JSON's null is NULL. Other expressions are unchanged.
func (b *binder) asUntyped(e *expr) *expr {
	if !e.typ.IsJSON() {
		return e
	}
	return unwrapped(b.applyTyped(function.PlainJSON, e.typ.Sampled(), e.span, e))
}

// unspelled normalizes the text of a json scalar, so that equal values are identical and fall into one group. Other
// expressions are unchanged.
func (b *binder) unspelled(e *expr) *expr {
	if e.typ != value.TypeJSON() {
		return e
	}
	return b.applyTyped(function.NormalJSON, e.typ, e.span, e)
}

// asElement prepares a value of the type json for a json[]. Other expressions are unchanged.
func (b *binder) asElement(e *expr) *expr {
	if e.typ != value.TypeJSON() {
		return e
	}
	return b.applyTyped(function.JSONElement, e.typ, e.span, e)
}

// parseJSONElements parses the elements of a literal such as '{1,null}' if its type is an array of JSON. Its reader has
// left them as text.
func (b *binder) parseJSONElements(array, written *expr) *expr {
	isBraced := strings.HasPrefix(strings.TrimSpace(written.val.S), "{")
	if !array.typ.Element().IsJSON() || !isBraced || written.val.Kind != value.Text {
		return array
	}
	documents, ok := value.ParseElements(array.val, array.typ.Element())
	if !ok {
		return b.failAs(sqlstate.InvalidTextRepresentation, written.span, "invalid %s %.60q", array.typ, written.val.S)
	}
	array.val = documents
	return array
}

// documentOrder returns a binary sort key for a document. The keys compare as PostgreSQL compares jsonb.
func (b *binder) documentOrder(e *expr) *expr {
	return b.applyTyped(function.JSONOrder, value.TypeBytea(), e.span, b.coerce(e, value.TypeJSONB()))
}

// isJSONName reports whether a type is json or jsonb. Unlike Type.IsJSON, it includes a type that was only guessed from
// a sample of records.
func isJSONName(t value.Type) bool { return t.Known() && t.Kind == value.Null }

func isDocument(e *expr) bool { return e.typ.IsJSON() }

// mayBeDocument reports whether e is a document, or a literal that can be read as one.
func mayBeDocument(e *expr) bool {
	// A parameter has no value yet while its statement is described, so its text must not decide the types.
	if !e.isLiteral() || e.val.IsNull() || e.param != 0 {
		return isDocument(e) || e.isLiteral()
	}
	_, ok := value.ParseJSON(e.val.S)
	return ok
}

func areDocuments(args ...*expr) bool {
	return slices.ContainsFunc(args, isDocument) &&
		!slices.ContainsFunc(args, func(e *expr) bool { return !mayBeDocument(e) })
}

// comparedAsJSON prepares the operands of a comparison that involves JSON. If ordered is set and all operands are
// documents, they are replaced with their sort keys.
func (b *binder) comparedAsJSON(args []*expr, ordered bool) []*expr {
	switch {
	case !slices.ContainsFunc(args, func(e *expr) bool { return isJSONName(e.typ) }):
		return args
	case !areDocuments(args...):
		args = each(args, func(e *expr) *expr {
			// A field stays a plain column, so that an index lookup recognizes it. JSON's null then counts as a value
			// of another kind.
			if isField(e) && e.typ != value.TypeJSON() {
				return e
			}
			return b.asUntyped(e)
		})
	case ordered && slices.ContainsFunc(args, isField): // constants are not folded; see asScalarEquality
		return each(args, func(e *expr) *expr {
			return typed(apply(function.JSONOrder, e.span, b.coerce(e, value.TypeJSONB())), value.TypeBytea())
		})
	case ordered:
		return each(args, b.documentOrder)
	}
	return each(args, func(e *expr) *expr {
		e = b.unspelled(e)
		if e.isLiteral() && e.param == 0 && mayBeDocument(e) {
			e = b.coerce(e, value.TypeJSONB())
		}
		if e.op != opConst || !isJSONName(e.typ) || !isNumberOrBooleanText(e.val) {
			return e
		}
		// In JSON, 1 and "1" differ, but compiler.coerce would convert constant text to the other operand's kind.
		// Wrapping the constant in a call that is not folded prevents that.
		return typed(apply("to_jsonb", e.span, e), e.typ)
	})
}

func isField(e *expr) bool { return e.col != nil && e.col.isField() }

// asScalarEquality strips the sort keys from an equality of documents whose constants are strings, numbers or booleans.
// The result selects the same rows, and has the form that an index lookup recognizes. Other conditions are unchanged.
func asScalarEquality(e *expr) *expr {
	isOther := func(key *expr) bool {
		return key.op != function.JSONOrder ||
			slices.Contains([]value.Kind{value.Array, value.Object, value.Verbatim}, key.args[0].val.Kind)
	}
	if (e.op != "=" && e.op != "in") || slices.ContainsFunc(e.args, isOther) {
		return e
	}
	return e.with(each(e.args, func(key *expr) *expr { return key.args[0] }))
}

func isNumberOrBooleanText(v value.Value) bool {
	if v.Kind != value.Text {
		return false
	}
	_, isNumber := value.Cast(v, value.Double)
	_, isBoolean := value.Cast(v, value.Boolean)
	return isNumber || isBoolean
}

// documentOperator returns the function that an operator means for its operands.
func documentOperator(op string, args []*expr) string {
	switch {
	case slices.Contains([]string{"->", "->>", "#>", "#>>"}, op) && args[0].typ == value.TypeJSON():
		return function.OfJSON + op
	case op == "||" && areDocuments(args...):
		return function.JSONConcat
	case op == "-" && isDocument(args[0]):
		return function.JSONDelete
	}
	return op
}

// castToDocument binds a cast to json or jsonb, which parses text.
func (b *binder) castToDocument(e *expr, to value.Type, at syntax.Span) *expr {
	parse := function.ParseJSONB
	if to == value.TypeJSON() {
		parse = function.ParseJSON
	}
	switch {
	case asJSON(e) != e: // a later asJSON must recognize the key or the value of a record
		return b.applyTyped("::json", to, at, e)
	case e.typ == to:
		return e
	case e.typ == value.TypeJSON():
		return b.applyTyped(function.NormalJSON, to, at, e)
	case e.typ == value.TypeJSONB():
		// The json value gets jsonb's normalized text, and not the text that the record had.
		e = b.documentText(e)
	}
	return b.applyTyped(parse, to, at, e)
}

// parsedElements binds the cast of a text[] to json[] or jsonb[].
func (b *binder) parsedElements(texts *expr, to value.Type, at syntax.Span) *expr {
	parsed := b.applyTyped(function.ParseSpacedElements, value.ArrayOf(value.TypeJSON()), at, texts)
	return b.castDocuments(parsed, to, at)
}

// castDocuments binds the cast of a json[] or jsonb[] to an array of either type, or of text.
func (b *binder) castDocuments(array *expr, to value.Type, at syntax.Span) *expr {
	switch to.Element() {
	case array.typ.Element():
		return array
	case value.TypeJSONB():
		return b.applyTyped(function.NormalElements, to, at, array)
	case value.TypeJSON():
		return b.applyTyped(function.JSONElements, to, at, array)
	}
	// The cast goes through the text of the array, which contains the text of each document. So a JSON string keeps its
	// quotes.
	return b.castAt(b.arrayText(array, at), to, at)
}

func (b *binder) documentText(e *expr) *expr {
	if e.typ == value.TypeJSON() {
		return b.applyTyped(function.JSONText, value.TypeText(), e.span, e)
	}
	return b.applyTyped(function.JSONBText, value.TypeText(), e.span, e)
}

// fromDocument prepares a document for a cast to a type that is not JSON.
func (b *binder) fromDocument(e *expr, to value.Type) *expr {
	switch to.Kind {
	case value.Text:
		return b.documentText(e)
	case value.Bigint: // a half is rounded as for a numeric
		return b.applyTyped(function.JSONNumber, e.typ.Sampled(), e.span, unwrapped(e))
	}
	return b.asUntyped(e)
}

// documentArguments converts the arguments of a function in place. It parses the literals that the function takes as
// JSON, and prepares the values that the function puts into JSON.
func (b *binder) documentArguments(op string, f function.Function, args []*expr) {
	family := value.TypeJSONB()
	if strings.HasPrefix(op, "json_") || strings.HasPrefix(op, function.OfJSON) || strings.HasSuffix(op, "_json") {
		family = value.TypeJSON()
	}
	for i, e := range args {
		switch {
		case buildsJSON(op):
			args[i] = b.documentItem(e, family)
		case !f.TakesDocument(i), op == "min", op == "max":
			args[i] = b.asUntyped(e)
		case !f.TakesJSON(i):
		case e.isLiteral() && !mayBeDocument(e) && op != "@>" && op != "<@":
			b.failAs(sqlstate.InvalidTextRepresentation, e.span, "invalid %s %.60q", family, e.val.S)
		default:
			args[i] = b.coerce(asJSON(e), family)
		}
	}
}

// buildsJSON reports whether a function puts values of any type, and rows, into JSON.
func buildsJSON(op string) bool {
	return slices.Contains([]string{
		"to_json", "row_to_json", "array_to_json", "json_build_object", "json_build_array", "json_agg",
		"json_object_agg", function.JSONRow, function.JSONAggOfRows,
	}, strings.Replace(op, "jsonb", "json", 1))
}

// documentItem gives a value the form that it has in a document.
func (b *binder) documentItem(e *expr, family value.Type) *expr {
	text := value.TypeText()
	switch {
	case e.typ == value.TypeJSONB() && family == value.TypeJSON():
		return b.castToDocument(e, family, e.span)
	case e.typ.Element() == value.TypeJSONB() && family == value.TypeJSON():
		return b.applyTyped(function.JSONElements, value.ArrayOf(family), e.span, e)
	case e.typ.Element().Kind == value.Timestamp:
		text = value.ArrayOf(text)
	case e.typ.Kind != value.Timestamp:
		return e
	}
	// A timestamp goes through its text, because only the binder knows whether it needs an offset.
	return b.applyTyped(function.JSONTime, text, e.span, b.castTo(e, text))
}

// withRowArguments marks the arguments that are whole rows, such as o in SELECT to_json(o) FROM orders o, so that they
// are not resolved as columns. It applies only to the functions that build JSON.
func withRowArguments(s scope, e *syntax.Expr) *syntax.Expr {
	name := e.Name.Folded()
	if e.Kind != syntax.Call || !buildsJSON(name) {
		return e
	}
	marked := *e
	marked.Args = each(e.Args, func(arg *syntax.Expr) *syntax.Expr {
		if isWholeRow(arg) && s.isTable(arg.Args[0]) {
			return asRow(arg.Args[0])
		}
		return markedRow(s, arg, name == "row_to_json")
	})
	return &marked
}

// markedRow returns a call of function.JSONRow for a row, and other expressions as they are. A name that may be a
// field of a topic means the table only if nothing but a row is expected.
func markedRow(s scope, e *syntax.Expr, expected bool) *syntax.Expr {
	isColumn := func() bool {
		return len(named(s.outputs(), e.Name, func(o output) string { return o.name })) > 0 ||
			(s.mayHave(e.Name) && !expected && s.table(e.Name)[0].hasStar())
	}
	if (s.isTable(e) && !isColumn()) || e.Kind == syntax.Row || isCallOf(e, "row") {
		return asRow(e)
	}
	return e
}

func isWholeRow(e *syntax.Expr) bool { return e.Kind == syntax.Operator && e.Text == syntax.WholeRow }

// isTable reports whether e is the name of a table that has a row.
func (s scope) isTable(e *syntax.Expr) bool {
	return e.Kind == syntax.Column && len(s.table(e.Name)) == 1 && !s.table(e.Name)[0].scalar
}

func asRow(e *syntax.Expr) *syntax.Expr {
	return &syntax.Expr{Span: e.Span, Kind: syntax.Operator, Text: function.JSONRow, Args: []*syntax.Expr{
		{Span: e.Span, Kind: syntax.Constant, Text: "null"}, e, // the first keeps it from looking like a comparison of rows
	}}
}

func (r relation) hasStar() bool {
	return slices.ContainsFunc(r.outputs, func(o output) bool { return o.star })
}

// rowDocument binds the name of a table, or a list of values, as an object.
func (b *binder) rowDocument(s scope, e *syntax.Expr) *expr {
	var names []string
	var values []*expr
	// The fields of ROW(…) are named f1, f2 and so on, as in PostgreSQL.
	if e.Kind != syntax.Column {
		for i, field := range e.Args {
			names = append(names, fmt.Sprint("f", i+1))
			values = append(values, b.expr(s, markedRow(s, field, false)))
		}
	} else {
		outputs := s.table(e.Name)[0].outputs
		for _, o := range outputs {
			// The row of a plain topic is its record, which is an object already.
			if o.star && len(outputs) == 1 {
				return typed(ref(o.col, e.Span), value.TypeJSON())
			}
			if o.star {
				return b.failUnsupported(e.Span, "a row with * and further columns is not supported; name the columns")
			}
			names = append(names, o.name)
			values = append(values, ref(o.col, e.Span))
		}
	}

	var pairs []*expr
	for i, name := range names {
		pairs = append(pairs, constant(value.String(name), e.Span), b.documentItem(values[i], value.TypeJSON()))
	}
	row := typed(apply(function.JSONRow, e.Span, pairs...), value.TypeJSON()) // not folded, so that isRow finds it
	if e.Kind != syntax.Column || s.table(e.Name)[0].marker == nil {
		return row
	}
	// If an outer join has left the table out, its row is NULL, and not an object of NULLs.
	exists := b.isNotNull(s.table(e.Name)[0].marker())
	return typed(apply("case", e.Span, exists, row, null(e.Span)), row.typ)
}

// isRow reports whether e is a result of rowDocument.
func isRow(e *expr) bool {
	return e.op == function.JSONRow || (e.op == "case" && e.args[1].op == function.JSONRow)
}

// listAggregate handles two special cases: array_agg of arrays adds a dimension, and json_agg of rows or arrays has a
// function of its own.
func (b *binder) listAggregate(call *expr) *expr {
	first := call.args[0]
	switch {
	case call.op == "array_agg" && hasDimensions(first.typ):
		// The result must have at least two dimensions, with inner arrays of equal length.
		return b.rectangular(call, 2)
	case call.op == "json_agg" && (isRow(first) || first.typ.Kind == value.Array):
		// PostgreSQL puts a line break between such elements, and json keeps its text.
		call.op = function.JSONAggOfRows
		call.aggregate = b.functions[call.op]
	}
	return call
}
