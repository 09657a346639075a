package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A captured MongoDB document is Extended JSON, in which the int64 5 is the wrapper {"$numberLong":"5"}. The condition
// document.n = 5 must compare the number. So the binder tracks which expressions are parts of such a document, and
// unwraps a part where it leaves JSON: in a member such as document.n, in ->> and #>>, and in a cast or a comparison
// with another type. The document, and its parts of the type jsonb, keep their wrappers and thus MongoDB's types.

// The operations that unwrap. Their names are part of stored plans, and a plan without them keeps its results.
const (
	opExtendedScalar = "extended json scalar"
	// opExtendedText takes a part of a document as text, and the same part as JSON.
	opExtendedText = "extended json text"
)

// isExtended reports whether e is a captured MongoDB document, or a part of one.
func (e *expr) isExtended() bool {
	switch e.op {
	case opColumn:
		return e.col != nil && e.col.extended
	case opExtendedScalar:
		return true
	case ".", `."`, "->", "#>", subscriptOperator, function.JSONSubscript, function.PlainJSON, opSet,
		"jsonb_extract_path", "jsonb_array_elements":
		return e.args[0].isExtended()
	}
	return false
}

// unwrapped returns the scalar that a part of a captured document stands for. Other expressions are unchanged.
func unwrapped(e *expr) *expr {
	if e.op == opExtendedScalar || !e.isExtended() {
		return e
	}
	return typed(apply(opExtendedScalar, e.span, e), e.typ)
}

// wrapperFor undoes unwrapped if a query names a member of the wrapper, as in document.price."$numberDecimal".
func wrapperFor(object *expr, member string) *expr {
	if object.op == opExtendedScalar && strings.Contains(member, "$") {
		return object.args[0]
	}
	return object
}

// extendedPath binds an operation that selects a part of a captured document. It returns nil for other operations.
func (b *binder) extendedPath(op string, at syntax.Span, args []*expr) *expr {
	asJSON := map[string]string{"->>": "->", "#>>": "#>", "jsonb_extract_path_text": "jsonb_extract_path"}[op]
	if asJSON == "" && op != "->" && op != "#>" || len(args) < 2 || !args[0].isExtended() {
		return nil
	}
	args = slices.Concat([]*expr{wrapperFor(args[0], args[1].val.S)}, args[1:])
	part := b.apply(op, at, slices.Clone(args)...)
	switch {
	case b.err != nil, part.typ.IsJSON():
		return part
	case asJSON == "": // the operand had no type, as in document.address->'zip'
		return unwrapped(part)
	}
	return typed(apply(opExtendedText, at, part, b.apply(asJSON, at, args...)), part.typ)
}

// extended compiles opExtendedScalar and opExtendedText.
func (c compiler) extended(e *expr) eval {
	args := c.all(e.args)
	if e.op == opExtendedScalar {
		return func(row value.Row) value.Value { return extendedScalar(args[0](row)) }
	}
	return func(row value.Row) value.Value {
		text := args[0](row)
		// A string can look like a wrapper too, so only the part's JSON decides.
		if strings.HasPrefix(text.S, `{"$`) {
			if part := args[1](row); isWrapper(part) {
				text, _ = value.Cast(extendedScalar(part), value.Text)
			}
		}
		return text
	}
}

// hidesScalar reports whether one of two values of different classes is a wrapper that the binder has not tracked, as
// in a view's copy of a document. The values may then be equal, so their comparison is an error. Stored plans and
// filters of records keep their results.
func (c compiler) hidesScalar(a, b value.Value) bool {
	p := c.problems
	return p != nil && !p.persistent && !p.ofCondition && (isWrapper(a) || isWrapper(b))
}

func isWrapper(v value.Value) bool {
	return v.Kind == value.Object && decode.FromExtendedJSON(v).Kind != value.Object
}

// extendedScalar is decode.FromExtendedJSON for a value without a declared type. Decimals and dates must then not stay
// text, which max and ORDER BY would compare by its characters. NaN and the infinities do stay text.
func extendedScalar(v value.Value) value.Value {
	scalar := decode.FromExtendedJSON(v)
	if v.Kind != value.Object || scalar.Kind != value.Text {
		return scalar
	}
	it := v.Items()
	it.Next()
	kind := value.Text
	switch it.Name() {
	case "$numberDecimal":
		kind = value.Numeric
	case "$numberDouble":
		kind = value.Double
	case "$date":
		kind = value.Timestamp
	}
	if converted, ok := value.Cast(scalar, kind); ok {
		return converted
	}
	return scalar
}
