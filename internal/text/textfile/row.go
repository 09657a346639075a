package textfile

import (
	"errors"
	"io"
	"strings"
	"unicode/utf8"
)

// separators lists the CSV separators that can be detected automatically, in order of preference.
const separators = ",;\t|"

// rawRow is a row before it is split: one line, or several if a quoted cell spans them.
type rawRow struct {
	line int
	text string
}

// row is a row that has been split into cells.
type row struct {
	line  int
	cells []string
	gap   bool // an empty row precedes it
}

// readRow reads lines until no quoted cell is open. seps are the possible separators.
func readRow(s *scanner, seps string) (rawRow, error) {
	var text []byte
	start := s.line + 1
	quotes := quoteState{atStart: true}
	for {
		line, end, err := s.next()
		if errors.Is(err, io.EOF) && quotes.open {
			err = problem(start, NoRemedy, "has a quote that is never closed")
		}
		if err != nil {
			return rawRow{}, err
		}
		if len(text) > 0 && text[len(text)-1] == '\r' && s.crlf {
			text[len(text)-1] = '\n'
		}
		if len(text)+len(line) > s.limit {
			return rawRow{}, tooLong(start, s.limit)
		}
		quotes.scan(line, seps)
		if !quotes.open {
			return rawRow{start, string(text) + string(line)}, nil
		}
		text = append(append(text, line...), end)
	}
}

// quoteState tracks whether the CSV parser is inside a quoted cell. A quote starts a quoted cell
// only at the start of a cell; elsewhere, as in 24" monitor, it is ordinary text.
type quoteState struct {
	open    bool
	atStart bool
}

func (q *quoteState) scan(line []byte, seps string) {
	for i := 0; i < len(line); {
		r, size := utf8.DecodeRune(line[i:])
		i += size
		switch {
		case q.open && r == '"' && i < len(line) && line[i] == '"':
			i++
		case q.open:
			q.open = r != '"'
		case r == '"':
			q.open = q.atStart
			q.atStart = false
		case strings.ContainsRune(seps, r):
			q.atStart = true
		case r != ' ':
			q.atStart = false
		}
	}
}

// split returns the cells of a row. Spaces around a cell are trimmed unless they are quoted or
// keepSpaces is set.
//
// encoding/csv cannot do this. It accepts a quote in an unquoted cell, as in 24" monitor, only with LazyQuotes, which
// also reads all rows after an unclosed quote as one cell, without an error. It also rejects spaces after a closing
// quote, and does not end a row at a lone CR.
func (r rawRow) split(sep string, keepSpaces bool) (row, error) {
	out := row{line: r.line}
	pad := " "
	if sep == " " {
		pad = ""
	}
	for rest, more := r.text, true; more; {
		var cell string
		quoted, ok := strings.CutPrefix(strings.TrimLeft(rest, pad), `"`)
		if !ok {
			cell, rest, more = strings.Cut(rest, sep)
			if !keepSpaces {
				cell = strings.Trim(cell, pad)
			}
			out.cells = append(out.cells, cell)
			continue
		}
		if cell, rest, ok = unquote(quoted); !ok {
			return out, problem(r.line, SetSeparator, "has a quote that is never closed")
		}
		if rest, more = strings.CutPrefix(strings.TrimLeft(rest, pad), sep); !more && rest != "" {
			return out, problem(r.line, NoRemedy,
				`has text after the closing quote of cell %d; a quote inside a quoted cell must be doubled ("")`,
				len(out.cells)+1)
		}
		out.cells = append(out.cells, cell)
	}
	return out, nil
}

// unquote reads a cell up to its closing quote.
func unquote(s string) (cell, rest string, ok bool) {
	for end := 0; ; end += 2 {
		i := strings.IndexByte(s[end:], '"')
		if i < 0 {
			return "", "", false
		}
		if end += i; !strings.HasPrefix(s[end+1:], `"`) {
			return strings.ReplaceAll(s[:end], `""`, `"`), s[end+1:], true
		}
	}
}

func blank(cell string) bool { return strings.TrimSpace(cell) == "" }

// filled counts the cells that are not blank.
func (r row) filled() (n int) {
	for _, c := range r.cells {
		if !blank(c) {
			n++
		}
	}
	return n
}

// empty reports whether a row is blank or contains only separators. A row with a single quoted
// empty cell does not count as empty, because that is how a one-column table stores an empty value.
func (r rawRow) empty(split row) bool {
	return split.filled() == 0 && (len(split.cells) > 1 || blank(r.text))
}
