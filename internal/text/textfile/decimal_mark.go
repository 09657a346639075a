package textfile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// This file finds the decimal mark of a table without TableOptions.DecimalMark. 12,50 shows it, but 1.200 and 1,200 do
// not: each means 1200 or 1.2, and only other cells can decide that.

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

func isUnitSign(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Sc, r) || r == '%' }

// columnMarks is what the cells of a column show about its decimal mark.
type columnMarks struct {
	fitsComma          bool   // all cells are numbers if the mark is a comma
	fitsPoint          bool   // the same for a point
	hasBoth            bool   // a cell is like 1,234.5
	hasComma, hasPoint bool   // a cell is a number only with this mark
	ambiguous          rawRow // the first cell that is another number with each mark
}

func (t *Table) marksOf(c *Column) columnMarks {
	m := columnMarks{fitsPoint: true}
	isCode := false // such as an IP address or a telephone number
	for _, r := range t.queue {
		cell := strings.TrimSpace(r.cells[c.cell])
		if cell == "" || t.opts.isNull(cell) || allDigits(cell) && isJSONNumber(cell) {
			continue
		}
		withComma, fitsComma := number(cell, ',', c.declared)
		withPoint, fitsPoint := number(cell, '.', c.declared)
		switch {
		case !fitsComma && !fitsPoint && c.declared: // a bad cell
		case !fitsComma && !fitsPoint:
			return columnMarks{}
		case !fitsComma:
			m.hasPoint = true
			m.hasBoth = m.hasBoth || strings.Contains(cell, ",") && strings.Contains(cell, ".")
		case !fitsPoint:
			m.fitsPoint = false
			m.hasComma = m.hasComma || strings.Contains(cell, ",")
			isCode = isCode || strings.Count(cell, ".") > 2
		case withComma != withPoint:
			m.ambiguous = cmp.Or(m.ambiguous, rawRow{r.line, cell})
		default: // a spreadsheet groups digits with a no-break space, and a person with a plain one
			isCode = isCode || strings.Contains(cell, " ")
		}
	}
	m.fitsComma = !m.hasPoint && (m.hasComma || !isCode)
	return m
}

// detectDecimalMark gives the columns of numbers the mark that the cells prove, and rejects a number that they leave
// ambiguous. Spreadsheets write decimal commas with another separator than the comma, usually a semicolon.
func (t *Table) detectDecimalMark() error {
	if t.opts.DecimalMark != 0 {
		return nil
	}
	marks := make([]columnMarks, len(t.columns))
	var commas, points, groupingCommas bool
	for i := range t.columns {
		if c := &t.columns[i]; !c.declared || c.Type == Number {
			marks[i] = t.marksOf(c)
			commas = commas || marks[i].fitsComma && marks[i].hasComma
			points = points || marks[i].hasPoint
			groupingCommas = groupingCommas || marks[i].hasBoth
		}
	}
	for i, m := range marks {
		c := &t.columns[i]
		switch {
		case m.fitsPoint && (m.hasBoth || groupingCommas && !commas && m.ambiguous.line > 0):
			c.mark = '.'
		case !m.fitsComma || t.sep == ",":
		case m.hasComma || commas && !points:
			c.mark = ','
		case points && !commas, !commas && (c.declared || t.sep != ";"):
		case m.ambiguous.line > 0:
			p := problem(m.ambiguous.line, SetDecimalMark,
				"has the ambiguous number %q in column %q: its mark may separate decimals or thousands",
				clip(m.ambiguous.text), c.Name)
			p.Column = c.Name
			return p
		default:
			c.pointsAmbiguous = true
		}
	}
	return nil
}

// checkPoints keeps a column of cells such as 1.200 as text if other text, such as "2,50 €", has a decimal comma.
func (t *Table) checkPoints() {
	usesCommas := t.opts.DecimalMark == 0 && slices.ContainsFunc(t.queue, func(r row) bool {
		return slices.ContainsFunc(r.cells, hasDecimalComma)
	})
	for i := 0; usesCommas && i < len(t.columns); i++ {
		c := &t.columns[i]
		firstRowWith := func(match func(cell string) bool) int {
			return slices.IndexFunc(t.queue, func(r row) bool { return match(r.cells[c.cell]) })
		}
		if c.declared || c.Type != Number || c.mark != 0 || firstRowWith(hasDecimalPoint) >= 0 {
			continue
		}
		c.pointsAmbiguous = true
		if at := firstRowWith(isPointGrouped); at >= 0 {
			c.Type = Text
			r := t.queue[at]
			t.opts.Warn(ambiguousPoint(r.line, c.Name, r.cells[c.cell], "reading the column as text"))
		}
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
