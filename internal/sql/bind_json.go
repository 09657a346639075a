package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// comparedAsJSON prepares the constants among the operands of a comparison with a jsonb value. Against a field
// without a type, constant text takes the kind of each value. In JSON, 1 and "1" differ.
func comparedAsJSON(args []*expr) []*expr {
	isJSON := func(e *expr) bool { return e.typ == value.TypeJSONB() }
	if !slices.ContainsFunc(args, isJSON) {
		return args
	}
	return each(args, func(e *expr) *expr {
		e = jsonLiteral(e)
		if e.op != opConst || !isJSON(e) || !isNumberOrBooleanText(e.val) {
			return e
		}
		// Only a constant takes another kind, so a call that is not folded keeps the text.
		text := apply("to_json", e.span, e)
		text.typ = e.typ
		return text
	})
}

// jsonLiteral reads a string literal as JSON. Other expressions, and literals that are not JSON, are unchanged.
func jsonLiteral(e *expr) *expr {
	if !e.isLiteral() || e.val.IsNull() || e.param != 0 {
		return e
	}
	parsed, ok := value.ParseJSON(e.val.S)
	if !ok {
		return e
	}
	json := constant(parsed, e.span)
	json.typ = value.TypeJSONB()
	return json
}

func isNumberOrBooleanText(v value.Value) bool {
	if v.Kind != value.Text {
		return false
	}
	_, isNumber := value.Cast(v, value.Double)
	_, isBoolean := value.Cast(v, value.Boolean)
	return isNumber || isBoolean
}
