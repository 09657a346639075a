package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// At run time, the values of enums and of char(n) are plain text, but PostgreSQL compares them differently. In the enum
// ('low', 'high'), low sorts first, and the char(3) 'a' is stored with two trailing spaces that comparisons ignore.
// Operators do not know types, so the binder wraps such operands: a label becomes its position in the enum, and a char
// is trimmed, or the other operand padded.

// unpadded returns a char as text, without its trailing spaces. It returns other expressions as they are.
func (b *binder) unpadded(e *expr) *expr {
	if !e.typ.IsChar() {
		return e
	}
	return b.applyTyped("rtrim", value.TypeText(), e.span, e)
}

// padded pads text with spaces to the length of a char(n). It does not shorten longer text.
func (b *binder) padded(e *expr, to value.Type) *expr {
	if !to.IsChar() || !to.Sized || e.typ == to || e.typ.Kind != value.Text {
		return e
	}
	return b.applyTyped(opPadded, to, e.span, e, integer(int64(to.Precision), e.span))
}

// groupable returns a form of e for use as a grouping key, in which equal values are identical.
func (b *binder) groupable(e *expr) *expr { return b.identical(b.collationKeys(false, e)[0]) }

// identical is groupable without collations, so that the value can still be shown.
func (b *binder) identical(e *expr) *expr {
	if e.typ.Sized { // all values have the same length
		return e
	}
	return b.unspelled(b.unpadded(e))
}

// sortable returns a form of e for use as a sort key, which gives the order that PostgreSQL has for the type of e.
func (b *binder) sortable(e *expr) *expr {
	e = b.collationKeys(true, e)[0]
	if e.typ.Element().IsEnum() {
		return b.failAs(sqlstate.FeatureNotSupported, e.span, "an array of enums cannot be ordered; cast it to text[]")
	}
	if e.typ.IsEnum() {
		return b.position(e, e.typ)
	}
	if isDocument(e) {
		return b.documentOrder(e)
	}
	return b.unpadded(e)
}

// position returns the place of a label in an enum.
func (b *binder) position(e *expr, enum value.Type) *expr {
	if e.op == opConst && !e.val.IsNull() && !slices.Contains(enum.Labels(), e.val.S) {
		return b.failAs(sqlstate.InvalidTextRepresentation, e.span,
			"%q is not a label of %s; cast the other operand to text to compare as text", e.val.S, enum)
	}
	return b.applyTyped(opEnumPosition, value.TypeInteger(), e.span, e, constant(value.String(enum.String()), e.span))
}

// withoutTextParams removes the text parameters from a list of operands, so that priority > $1 is still ordered as an
// enum. Clients do not know the type of an enum, and send its labels as text.
func withoutTextParams(values []*expr) []*expr {
	isTextParam := func(e *expr) bool { return e.param != 0 && e.typ.Kind == value.Text }
	return slices.DeleteFunc(slices.Clone(values), isTextParam)
}

// byPosition applies a function that selects a value by order, such as max. For an enum, the function gets positions in
// place of labels, and its result is converted back to a label.
func (b *binder) byPosition(values []*expr, choose func([]*expr) *expr) *expr {
	if r := b.ruleFor(true, values...); r != nil {
		return b.byCollation(r, values, choose)
	}
	enum := commonType(withoutTextParams(values))
	if !enum.IsEnum() {
		return choose(values)
	}
	chosen := choose(each(values, func(e *expr) *expr { return b.position(e, enum) }))
	return b.applyTyped(opEnumLabel, enum, chosen.span, chosen, constant(value.String(enum.String()), chosen.span))
}

// equatable prepares the operands that binder.compared has returned for a test of equality. Where it can, it pads the
// constants instead of trimming a column, so that the planner still recognizes the column as a key.
func (b *binder) equatable(args []*expr) []*expr {
	args = b.collationKeys(false, args...)
	first := args[0].typ
	differs := func(e *expr) bool { return e.typ != first && e.op != opConst }
	if first.IsChar() && first.Sized && !slices.ContainsFunc(args, differs) {
		return each(args, func(e *expr) *expr { return b.padded(e, first) })
	}
	return b.withoutPadding(args)
}

// withoutPadding removes the trailing spaces of each char, and of each varchar that is compared with a char.
func (b *binder) withoutPadding(args []*expr) []*expr {
	if !slices.ContainsFunc(args, func(e *expr) bool { return e.typ.IsChar() }) {
		return args
	}
	return each(args, func(e *expr) *expr {
		if e.typ.Unsized() == value.TypeVarchar() {
			return b.applyTyped("rtrim", value.TypeText(), e.span, e)
		}
		return b.unpadded(e)
	})
}

// orderable prepares the result of compared for a test of order.
func (b *binder) orderable(args []*expr) []*expr {
	args = b.collationKeys(true, args...)
	common, _ := value.CommonType(args[0].typ, args[1].typ)
	if others := withoutTextParams(args); len(others) == 1 && others[0].typ.IsEnum() {
		common = others[0].typ
	}
	switch {
	case common.IsEnum():
		return each(args, func(e *expr) *expr { return b.position(e, common) })
	case common.Element().IsEnum():
		return each(args, b.sortable)
	}
	return b.withoutPadding(args)
}

// textArguments casts each char that a function takes as text. Patterns and octet_length see the spaces.
func (b *binder) textArguments(op string, f function.Function, at syntax.Span, args []*expr) {
	switch op {
	case "array_position", "array_positions", "array_remove", "array_replace":
		args[1] = b.padded(args[1], args[0].typ.Element())
	case function.Quantified:
		b.quantifiedText(at, args)
	}
	seesSpaces := slices.Contains([]string{"like", "ilike", "~", "~*", "!~", "!~*", "octet_length"}, op)
	for i, e := range args {
		// Only the searched text keeps its spaces. A char that serves as the pattern loses them.
		if f.TakesText(i) && (i > 0 || !seesSpaces) {
			args[i] = b.unpadded(e)
		}
	}
}

// quantifiedText prepares the arguments of ANY or ALL over an array: the operand, the array and the operator.
func (b *binder) quantifiedText(at syntax.Span, args []*expr) {
	element := args[1].typ.Element()
	isOrder := args[2].val.S != "=" && args[2].val.S != "<>"
	switch {
	case isOrder && args[0].typ.IsEnum():
		b.failAs(sqlstate.FeatureNotSupported, at,
			"comparing the order of an enum with an array is not supported; compare with each element")
	case element.IsChar() && element.Sized:
		// The elements are all padded to one length, so padding the operand saves trimming each of them.
		args[0] = b.padded(args[0], element)
	default:
		args[0] = b.unpadded(args[0])
	}
}
