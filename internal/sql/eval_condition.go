package sql

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// This file has fast paths for conditions such as id > 100 or status IN ('new', 'paid'). Most conditions compare a
// column with constants, and for most rows of a scan that is the only work. If a row's value has the same kind as the
// constants, they are compared directly. NULL and values of other kinds take the general path, which converts and
// warns, so the results are the same.

// maxListedTexts is the length of an IN list up to which a linear search is faster than a hash set.
const maxListedTexts = 8

// test compiles one condition.
func (c compiler) test(e *expr) func(value.Row) bool {
	f := c.boolean(e)
	general := func(row value.Row) bool { return f(row).IsTrue() }
	// Only a column on the left has a fast path, so 100 < id takes the general path.
	if len(e.args) < 2 || e.args[0].op != opColumn {
		return general
	}
	at := slices.Index(c.layout, e.args[0].col)
	constants := e.args[1:]
	allAre := func(kind value.Kind) bool {
		return !slices.ContainsFunc(constants, func(a *expr) bool { return a.op != opConst || a.val.Kind != kind })
	}
	isComparison := e.op == "=" || e.op == "<>" || isOrdering(e.op)
	if isComparison && (allAre(value.Bigint) || allAre(value.Date)) {
		return numberTest(at, resultsOf(e.op), constants[0].val, general)
	}
	isShortList := e.op == "in" && len(constants) <= maxListedTexts
	if (e.op == "=" || isShortList) && allAre(value.Text) {
		// Text that is compared with a valid time may need a warning, which only the general path gives.
		if literal, _ := timeLiteral(constants); literal < 0 {
			return textTest(at, each(constants, func(a *expr) string { return a.val.S }), general)
		}
	}
	return general
}

// numberTest compares the column at an index with an integer or a date, whose whole value is Value.N. results has the
// outcomes for less, equal and greater.
func numberTest(at int, results [3]bool, with value.Value, general func(value.Row) bool) func(value.Row) bool {
	// JSON's amounts are doubles, and are mostly compared with integers that a double holds exactly.
	const exactIntegers = 1 << 53
	limit := float64(with.N)
	takesDoubles := with.Kind == value.Bigint && -exactIntegers < with.N && with.N < exactIntegers
	return func(row value.Row) bool {
		switch v := &row[at]; {
		case v.Kind == with.Kind:
			return results[cmp.Compare(v.N, with.N)+1]
		case v.Kind == value.Double && takesDoubles:
			return results[cmp.Compare(v.Float(), limit)+1]
		}
		return general(row)
	}
}

func textTest(at int, texts []string, general func(value.Row) bool) func(value.Row) bool {
	return func(row value.Row) bool {
		if v := &row[at]; v.Kind == value.Text {
			return slices.Contains(texts, v.S)
		}
		return general(row)
	}
}
