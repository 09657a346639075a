package sqlcmd

import (
	"bufio"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/width"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/human"
)

const (
	pageRows  = 1000
	pageBytes = 4 << 20
	maxPadded = 60 // a wider cell does not widen its column
	gutter    = "   "
)

// table prints aligned columns on a terminal, a page at a time. It repeats the header when a column
// appears or becomes wider.
type table struct {
	*columns
	out     *bufio.Writer
	counted bool // ends with the number of rows

	page   [][]cell
	bytes  int
	widths []int // of the last header
	rows   int64
}

type cell struct {
	text   string
	number bool
}

func (t *table) row(row value.Row) error {
	values, err := t.spread(nil, row)
	if err != nil {
		return err
	}
	cells := make([]cell, len(values))
	for i, v := range values {
		cells[i] = cell{string(appendCell(nil, v)), v.IsNumber()}
		t.bytes += len(cells[i].text)
	}
	t.page = append(t.page, cells)
	t.rows = t.rows + 1
	if len(t.page) == pageRows || t.bytes > pageBytes {
		t.pause()
	}
	return nil
}

func (t *table) pause() {
	if len(t.page) > 0 {
		t.printPage()
	}
}

func (t *table) end(complete bool) error {
	if len(t.page) > 0 || complete && t.rows == 0 {
		t.printPage()
	}
	if complete && t.counted {
		fmt.Fprintf(t.out, "(%s)\n", human.Count(t.rows, "row", "rows"))
	}
	return nil
}

func (t *table) printPage() {
	header := make([]cell, len(t.all))
	widths := make([]int, len(t.all))
	copy(widths, t.widths)
	for i, h := range t.all {
		header[i].text = output.Escape(h.name)
		widths[i] = max(widths[i], displayWidth(header[i].text))
	}
	for n, cells := range t.page {
		for len(cells) < len(widths) {
			cells = append(cells, cell{text: "NULL"})
		}
		for i, c := range cells {
			widths[i] = max(widths[i], min(displayWidth(c.text), maxPadded))
			header[i].number = header[i].number || c.number
		}
		t.page[n] = cells
	}
	order := t.order()
	if !slices.Equal(widths, t.widths) {
		rule := make([]cell, len(widths))
		for i, w := range widths {
			rule[i].text = strings.Repeat("-", w)
		}
		t.widths = widths
		t.printLine(order, header)
		t.printLine(order, rule)
	}
	for _, cells := range t.page {
		t.printLine(order, cells)
	}
	t.page = nil
	t.bytes = 0
}

func (t *table) printLine(order []int, cells []cell) {
	parts := make([]string, len(order))
	for n, i := range order {
		padding := strings.Repeat(" ", max(0, t.widths[i]-displayWidth(cells[i].text)))
		switch {
		case cells[i].number:
			parts[n] = padding + cells[i].text
		case n == len(order)-1:
			parts[n] = cells[i].text
		default:
			parts[n] = cells[i].text + padding
		}
	}
	fmt.Fprintln(t.out, strings.Join(parts, gutter))
}

// displayWidth returns the number of terminal cells that text takes.
func displayWidth(text string) (n int) {
	for _, r := range text {
		switch kind := width.LookupRune(r).Kind(); {
		case r >= 0x300 && unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf):
		case kind == width.EastAsianWide, kind == width.EastAsianFullwidth:
			n += 2
		default:
			n++
		}
	}
	return n
}
