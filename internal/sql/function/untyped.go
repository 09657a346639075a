package function

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// Needs returns the class that a call needs as the argument at an index: value.Bigint for a number, value.Boolean or
// value.Timestamp. The planner converts a value without a type to it, so that round("2.5") is round(2.5). The result is
// value.Null if the call needs none of these, or also takes text as it is.
func (f Function) Needs(args []Argument, index int) value.Kind {
	candidates := slices.DeleteFunc(f.taking(len(args)), func(s Signature) bool { return !s.fits(args) })
	takes := func(kind value.Kind) bool {
		return slices.ContainsFunc(candidates, func(s Signature) bool {
			return s.param(index) != Moment && s.param(index).accepts(kind)
		})
	}
	takesMoment := slices.ContainsFunc(candidates, func(s Signature) bool { return s.param(index) == Moment })
	switch {
	case takes(value.Text):
		return value.Null
	case takesMoment && takes(value.Bigint): // to_char, whose format shows which is meant
		format := args[len(args)-1].Constant
		if format.Kind != value.Text {
			return value.Null
		}
		if _, isNumber := parseNumberFormat(format.S); isNumber {
			return value.Bigint
		}
		return value.Timestamp
	case takesMoment:
		return value.Timestamp
	case takes(value.Bigint):
		return value.Bigint
	case takes(value.Boolean):
		return value.Boolean
	}
	return value.Null
}
