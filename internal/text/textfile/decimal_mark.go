package textfile

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// This file has the rule for a cell such as 1.200 in a table without TableOptions.DecimalMark. It is a valid JSON
// number, but it means 1200 where the decimal mark is a comma, and only other cells can show that.

// isPointGrouped reports whether the point in a cell may be a thousands separator.
func isPointGrouped(cell string) bool {
	_, withComma := number(cell, ',', false)
	return withComma && strings.Contains(cell, ".") && !strings.Contains(cell, ",")
}

// hasDecimalPoint reports whether a cell is a number whose point cannot be a thousands separator.
func hasDecimalPoint(cell string) bool {
	cell = strings.TrimSpace(cell)
	return strings.Contains(cell, ".") && isJSONNumber(cell) && !isPointGrouped(cell)
}

// hasDecimalComma reports whether a cell is a number, perhaps with a unit, whose comma cannot be a thousands separator.
func hasDecimalComma(cell string) bool {
	if !strings.Contains(cell, ",") {
		return false
	}
	cell = strings.TrimFunc(cell, func(r rune) bool {
		return unicode.IsSpace(r) || unicode.IsLetter(r) || unicode.IsSymbol(r) || r == '%'
	})
	_, withComma := number(cell, ',', false)
	_, withPoint := number(cell, '.', false)
	return withComma && !withPoint
}

// checkPoints applies the rule to the columns that were inferred as numbers.
func (t *Table) checkPoints() {
	if t.opts.DecimalMark != 0 {
		return
	}
	usesCommas := slices.ContainsFunc(t.queue, func(r row) bool {
		return slices.ContainsFunc(r.cells, hasDecimalComma)
	})
	// A spreadsheet separates cells with semicolons where the comma is the decimal mark. That is only a hint.
	if !usesCommas && t.sep != ";" {
		return
	}
	for i := range t.columns {
		c := &t.columns[i]
		firstRowWith := func(match func(cell string) bool) int {
			return slices.IndexFunc(t.queue, func(r row) bool { return match(r.cells[c.cell]) })
		}
		if c.declared || c.Type != Number || firstRowWith(hasDecimalPoint) >= 0 {
			continue
		}
		c.pointsAmbiguous = usesCommas
		at := firstRowWith(isPointGrouped)
		if at < 0 {
			continue
		}
		outcome := "reading it as a decimal point"
		if usesCommas {
			c.Type = Text
			outcome = "reading the column as text"
		}
		t.opts.Warn(ambiguousPoint(t.queue[at].line, c.Name, t.queue[at].cells[c.cell], outcome))
	}
}

func ambiguousPoint(line int, column, cell, outcome string) *Problem {
	return &Problem{
		Line:   line,
		Column: column,
		Text:   fmt.Sprintf("has %q in column %q, whose point may separate thousands; %s", clip(cell), column, outcome),
		Remedy: SetDecimalMark,
	}
}
