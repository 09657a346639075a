package directory

import (
	"bytes"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
)

// dialect splits rows as the library behind SpoolDir, opencsv, does. Unlike textfile.Table, it
// detects nothing, has an escape character, and tells a quoted empty cell from an unquoted one.
type dialect struct {
	separator, quote, escape               rune // escape is -1 if there is none
	rfc, strict, trimLeading, ignoreQuotes bool
	nullWithQuotes, nullWithoutQuotes      bool
	// keepsEscape keeps a backslash that escapes nothing, as in C:\temp. opencsv drops it.
	keepsEscape bool
}

func newDialect(c connect.Config) dialect {
	nulls := c.String("csv.null.field.indicator")
	d := dialect{
		separator:         rune(c.Int("csv.separator.char")),
		quote:             rune(c.Int("csv.quote.char")),
		escape:            -1,
		nullWithQuotes:    nulls == "BOTH" || nulls == "EMPTY_QUOTES",
		nullWithoutQuotes: nulls == "BOTH" || nulls == "EMPTY_SEPARATORS",
	}
	if d.rfc = d.separator == 0 || c.Bool("csv.rfc.4180.parser.enabled"); d.rfc {
		return d
	}
	if escape := c.Int("csv.escape.char"); escape != 0 {
		d.escape = rune(escape)
	}
	d.keepsEscape = !c.IsSet("csv.escape.char")
	d.strict = c.Bool("csv.strict.quotes")
	d.trimLeading = c.Bool("csv.ignore.leading.whitespace")
	d.ignoreQuotes = c.Bool("csv.ignore.quotations")
	return d
}

// row is a row that is being read.
type row struct {
	cells []string
	null  []bool

	// If a row has a backslash both as an escape and as text, as in "\\host\share", one of the readings is wrong.
	escaped, keptEscape bool
	doubled             bool // a quote is doubled, as in RFC 4180, where a backslash is text

	cell      []byte
	open      bool // inside quotes
	hasQuotes bool
	inText    bool // the cell has begun, so a doubled or escaped quote is text
}

func (d dialect) endCell(r *row) {
	r.cells = append(r.cells, string(r.cell))
	r.null = append(r.null,
		len(r.cell) == 0 && (r.hasQuotes && d.nullWithQuotes || !r.hasQuotes && d.nullWithoutQuotes))
	r.cell = r.cell[:0]
	r.hasQuotes = false
	r.inText = false
}

// scan adds a line to a row, and reports whether that completes it.
func (d dialect) scan(r *row, line []rune) (complete bool) {
	for i := 0; i < len(line); i++ {
		c := line[i]
		quoted := r.open && !d.ignoreQuotes
		escapes := i+1 < len(line) && (quoted || r.inText && !d.rfc) &&
			(line[i+1] == d.quote || c == d.escape && line[i+1] == d.escape)
		switch isEscape := c == d.escape && (!d.keepsEscape || !r.doubled); {
		case (isEscape || c == d.quote) && escapes:
			i++
			r.escaped = r.escaped || isEscape
			r.doubled = r.doubled || !isEscape
			r.cell = utf8.AppendRune(r.cell, line[i])
			r.inText = r.inText != (c == d.quote)
		case c == d.escape && !d.keepsEscape:
		case c == d.quote && (!d.rfc || r.open || len(r.cell) == 0):
			d.toggle(r, line, i)
		case c == d.separator && !quoted:
			d.endCell(r)
		case !d.strict || quoted:
			r.cell = utf8.AppendRune(r.cell, c)
			r.keptEscape = r.keptEscape || c == d.escape
			r.inText = true
		}
	}
	if r.open && !d.ignoreQuotes {
		r.cell = append(r.cell, '\n')
		return false
	}
	d.endCell(r)
	return true
}

// toggle handles a quote that opens or closes. One in the middle of a cell is also kept as text.
func (d dialect) toggle(r *row, line []rune, i int) {
	r.open = !r.open
	r.inText = !r.inText
	r.hasQuotes = true
	if d.rfc || d.strict || i < 3 || line[i-1] == d.separator || i+1 == len(line) || line[i+1] == d.separator {
		return
	}
	if d.trimLeading && len(r.cell) > 0 && len(bytes.TrimSpace(r.cell)) == 0 {
		r.cell = r.cell[:0]
	} else {
		r.cell = utf8.AppendRune(r.cell, d.quote)
	}
}

// earlierEscape keeps an existing connector reading files whose writer puts a backslash before any special character.
func earlierEscape() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: "csv.escape.char",
		Value:    "92",
		Applies:  func(c connect.Config) bool { return !c.Bool("csv.rfc.4180.parser.enabled") },
		Risk:     `a cell such as C:\temp loses its backslash`,
	}
}
