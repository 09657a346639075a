package textfile

import (
	"slices"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/text/human"
)

// maxTitleRows is the maximum number of rows that may precede an automatically detected CSV header.
const maxTitleRows = 20

// sepLine returns the separator declared by a line such as "sep=;", which Excel accepts as the
// first line of a CSV file.
func sepLine(text string) (sep string, ok bool) {
	if len(text) > 2 && text[0] == '"' && text[len(text)-1] == '"' {
		text = text[1 : len(text)-1]
	}
	if len(text) < len("sep=;") || !strings.EqualFold(text[:4], "sep=") {
		return "", false
	}
	_, size := utf8.DecodeRuneInString(text[4:])
	sep = text[4 : 4+size]
	return sep, strings.Trim(text[4+size:], sep+" ") == ""
}

// splitAll splits rows into cells and omits empty rows. It returns all the rows that could be
// split, together with the first error.
func splitAll(raw []rawRow, sep string, keepSpaces bool) (rows []row, first error) {
	gap := false
	for _, r := range raw {
		split, err := r.split(sep, keepSpaces)
		switch {
		case err != nil && first == nil:
			first = err
		case err != nil:
		case r.empty(split):
			gap = true
		default:
			split.gap = gap
			gap = false
			rows = append(rows, split)
		}
	}
	return rows, first
}

// isPadded reports whether a row has a space at every separator, as in "id, name".
func isPadded(text, sep string) bool {
	parts := strings.Split(strings.TrimRight(text, sep), sep)
	for i, part := range parts[1:] {
		if !strings.HasSuffix(parts[i], " ") && !strings.HasPrefix(part, " ") {
			return false
		}
	}
	return len(parts) > 1
}

// findHeader returns the index of the CSV header row. That is 0, unless the first row cannot be the
// header of the following rows, and the rows above a later candidate are clearly a title or export
// metadata.
func findHeader(rows []row) int {
	fit := 0
	for _, r := range rows[1:] {
		if rows[0].covers(r) {
			fit++
		}
	}
	if 2*fit > len(rows)-1 && !rows[min(1, len(rows)-1)].gap {
		return 0
	}
	for i := 1; i < min(len(rows), maxTitleRows+1); i++ {
		if rows[i].couldBeHeader() && isPreamble(rows[:i], rows[i], rows[i+1:]) {
			return i
		}
	}
	return 0
}

// covers reports whether a header has a name for every non-empty cell of row r. The first column
// needs no name, because tools export a row index without one.
func (r row) covers(data row) bool {
	for i, c := range data.cells {
		if i > 0 && !blank(c) && (i >= len(r.cells) || blank(r.cells[i])) {
			return false
		}
	}
	return true
}

func (r row) hasNumber() bool { return slices.ContainsFunc(r.cells, isJSONNumber) }

func (r row) couldBeHeader() bool { return r.filled() >= 2 && !r.hasNumber() }

// isPreamble reports whether the rows above a candidate header are not part of the table. Having
// fewer cells is not enough evidence, because a real header also has fewer cells than data rows
// that contain stray separators.
func isPreamble(above []row, header row, below []row) bool {
	if len(below) > 0 && (!header.covers(below[0]) || len(below[0].cells) < header.filled()) {
		return false
	}
	if above[0].covers(header) {
		return false
	}
	for _, r := range above {
		first := r.cells[0]
		padded := len(r.cells) == len(header.cells)
		switch {
		case header.gap && r.filled() < header.filled():
		case strings.HasPrefix(first, "#"), strings.HasSuffix(first, ":"):
		case r.filled() == 1 && (padded || len(below) > 0 && below[0].hasNumber()):
		default:
			return false
		}
	}
	return true
}

// columnsOf returns the column names from a CSV header. It drops any column that has neither a name
// nor values, such as one caused by a trailing separator. index holds the cell position of each
// remaining column.
func columnsOf(header row, data []row) (names []string, index []int, err error) {
	seen := make(map[string]bool, len(header.cells))
	for i, name := range header.cells {
		if blank(name) &&
			!slices.ContainsFunc(data, func(r row) bool { return i < len(r.cells) && !blank(r.cells[i]) }) {
			continue
		}
		switch {
		case seen[name] && blank(name):
			return nil, nil, problem(header.line, SetHeaderLine,
				"is treated as the header, but has no name for column %d", i+1)
		case seen[name]:
			return nil, nil, problem(header.line, SetHeaderLine,
				"is treated as the header, but has the duplicate column name %q", clip(name))
		}
		seen[name] = true
		names = append(names, name)
		index = append(index, i)
	}
	return names, index, nil
}

// clip truncates a cell's text for use in an error message.
func clip(cell string) string {
	const most = 40
	return human.Clip(cell, most)
}
