package textfile

import (
	"fmt"
	"slices"
	"strings"
)

// dialectRows is the number of rows that are examined to detect the CSV separator.
const dialectRows = 200

// A reading is the table that results from one candidate for the separator.
type reading struct {
	sep   string
	rows  []row // from the header on
	alike int   // the rows that have as many cells as the header, which is one of them
	fits  bool  // there is data, and all of it has the cells of the header
}

func (r reading) header() row { return r.rows[0] }

func (r reading) columns() int { return len(r.header().cells) }

// detectSeparator returns the CSV separator that splits the most rows into the same number of cells and yields
// a table with a header. If several fit all rows and the text does not decide between them, it returns a Problem.
// columns is the number of columns if that is known, and otherwise 0.
func detectSeparator(raw []rawRow, columns int) (string, error) {
	raw = raw[:min(len(raw), dialectRows)]
	all := readings(raw)
	if len(all) == 0 {
		return ",", nil
	}
	best := bestReading(all, raw[0].line)
	if !best.fits {
		return best.sep, nil
	}

	rivals := slices.DeleteFunc(all, func(r reading) bool {
		// A separator that only ends each line yields no second column.
		return !r.fits || r.header().line != best.header().line || r.header().filled() < 2
	})
	rivals = prefer(rivals, func(r reading) bool { return r.columns() == columns })
	rivals = prefer(rivals, func(r reading) bool { return !r.isPadding() && !r.splitsDecimals(raw) })
	rivals = prefer(rivals, func(r reading) bool { return r.sep == "\t" }) // text rarely has tabs
	switch len(rivals) {
	case 0:
		return best.sep, nil
	case 1:
		return rivals[0].sep, nil
	}
	var choices []string
	for _, r := range rivals {
		choices = append(choices, fmt.Sprintf("%d columns at %q", r.columns(), r.sep))
	}
	return "", problem(best.header().line, SetSeparator,
		"has an ambiguous separator: all rows can be split into %s", strings.Join(choices, ", or into "))
}

// readings returns the readings that have at least two columns, in the order of preference.
func readings(raw []rawRow) (all []reading) {
	for _, sep := range separators {
		rows, err := splitAll(raw, string(sep), false)
		if len(rows) == 0 {
			continue
		}
		r := reading{sep: string(sep), rows: rows[findHeader(rows):]}
		for _, split := range r.rows {
			if len(split.cells) == r.columns() {
				r.alike++
			}
		}
		r.fits = err == nil && r.alike == len(r.rows) && r.alike > 1
		if r.columns() >= 2 {
			all = append(all, r)
		}
	}
	return all
}

// bestReading returns the comma if it fits from the first line on. Otherwise it returns the reading with the
// most rows alike and, among those, the most columns.
func bestReading(all []reading, firstLine int) reading {
	best := all[0]
	if best.sep == "," && best.fits && best.header().line == firstLine {
		return best
	}
	for _, r := range all[1:] {
		if r.alike > best.alike || r.alike == best.alike && r.columns() > best.columns() {
			best = r
		}
	}
	return best
}

// prefer returns the readings that pass a test, or all of them if none does.
func prefer(all []reading, passes func(reading) bool) []reading {
	passed := slices.DeleteFunc(slices.Clone(all), func(r reading) bool { return !passes(r) })
	if len(passed) == 0 {
		return all
	}
	return passed
}

// isPadding reports whether the separator is a tab that only follows another separator, as in "id,\tname".
func (r reading) isPadding() bool {
	return r.sep == "\t" && atEverySplit(r.rows[:1], func(before, _ string) bool {
		return strings.TrimRight(before, separators) != before
	})
}

// splitsDecimals reports whether the separator is a comma that is punctuation in the header, as in "weight, kg",
// and that has digits on both sides in the data.
func (r reading) splitsDecimals(raw []rawRow) bool {
	if r.sep != "," {
		return false
	}
	rows, _ := splitAll(raw, r.sep, true) // with their spaces; the reading fits, so there is no error
	rows = slices.DeleteFunc(rows, func(split row) bool { return split.line < r.header().line })

	const digits = "0123456789"
	punctuation := func(_, after string) bool { return strings.HasPrefix(after, " ") }
	inNumber := func(before, after string) bool {
		return strings.TrimRight(before, digits) != before && strings.TrimLeft(after, digits) != after
	}
	return atEverySplit(rows[:1], punctuation) && atEverySplit(rows[1:], inNumber)
}

// atEverySplit reports whether a test holds for all pairs of adjacent cells in the rows.
func atEverySplit(rows []row, holds func(before, after string) bool) bool {
	for _, r := range rows {
		for i := 1; i < len(r.cells); i++ {
			if !holds(r.cells[i-1], r.cells[i]) {
				return false
			}
		}
	}
	return true
}
