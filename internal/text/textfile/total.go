package textfile

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A spreadsheet's table often ends with a row of totals. As a record it would double every sum, and its label would
// turn a column of numbers into text. A customer can be called Total too, so the label alone does not decide.

var totalLabel = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)^((grand |overall )?totals?|sum|(gesamt)?summe|gesamt|totaal|totale|totalt|summa|` +
		`total g[eé]n[eé]ral|somme|suma|razem|итого|всего|合计|总计|合計):?$`)
})

// totalLabelAt returns the index of a row's first filled cell if that is the label of a total, and otherwise -1.
func totalLabelAt(r row) int {
	const longest = 20
	i := slices.IndexFunc(r.cells, func(cell string) bool { return !blank(cell) })
	if i < 0 || len(r.cells) < 2 {
		return -1
	}
	// The first test keeps the regular expression away from most rows.
	label := strings.TrimSpace(r.cells[i])
	if first := label[0] | ('a' - 'A'); len(label) > longest || first < 0x80 && strings.IndexByte("tgsor", first) < 0 ||
		!totalLabel().MatchString(label) {
		return -1
	}
	return i
}

// dropTotal removes the last row of the input if it has the totals of the rows before it. sample has the first of
// those rows, and whole is set if it has all of them.
func (t *Table) dropTotal(last row, sample []row, whole bool) bool {
	label := totalLabelAt(last)
	if label < 0 || len(sample) == 0 {
		return false
	}
	// A total has only numbers after its label. It is certain if it breaks a column's pattern, or has a column's sum.
	certain := !slices.ContainsFunc(sample, func(r row) bool {
		_, ok := t.amount(r, label)
		return !ok
	})
	for i := label + 1; i < len(last.cells); i++ {
		total, isNumber := t.amount(last, i)
		switch {
		case isNumber:
			certain = certain || t.isSum(total, sample, i, whole)
		case !blank(last.cells[i]):
			return false
		}
	}
	if !certain {
		t.opts.Warn(problem(last.line, NoRemedy,
			"is labelled as a total, but has the sum of no column; reading it as data"))
		return false
	}
	t.opts.Warn(problem(last.line, NoRemedy, "has the totals of the rows above it; skipping it"))
	return true
}

// isSum reports whether total is the sum of a column. Of a longer input, it only has to exceed the sample's sum, which
// one ordinary row hardly does.
func (t *Table) isSum(total float64, sample []row, cell int, whole bool) bool {
	var sum float64
	for _, r := range sample {
		n, _ := t.amount(r, cell)
		sum += n
	}
	if !whole {
		return sum != 0 && total/sum >= 1
	}
	const rounding = 1e-4 // a spreadsheet adds digits that it does not show
	return sum != 0 && math.Abs(total-sum) <= rounding*math.Abs(sum)
}

// amount returns the number in a cell, in any notation and without its unit.
func (t *Table) amount(r row, cell int) (float64, bool) {
	if cell >= len(r.cells) {
		return 0, false
	}
	marks := []rune{t.opts.DecimalMark, '.', ','}
	if t.sep == ";" && t.opts.DecimalMark == 0 {
		marks = []rune{',', '.'}
	}
	for _, mark := range marks {
		if text, ok := number(strings.TrimFunc(r.cells[cell], isUnitSign), mark, true); ok {
			n, err := strconv.ParseFloat(text, 64)
			return n, err == nil
		}
	}
	return 0, false
}
