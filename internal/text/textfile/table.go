package textfile

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"ottla.dev/ottla/internal/text/rawjson"
)

// MaxColumns is the largest number of cells in a row. It is also the limit of Excel.
const MaxColumns = 16384

// AllColumns is a wildcard key for TableOptions.Types. It applies to every column that is not
// listed by name.
const AllColumns = "*"

// TableOptions describe the format of CSV input. With the zero value, the format is detected
// automatically.
type TableOptions struct {
	Options
	// Separator is the single character that separates cells. If it is "", the separator is taken
	// from a first line of the form sep=X, or else detected among comma, semicolon, tab and
	// vertical bar.
	Separator string
	// HeaderLine is the number of the line with the column names, from 1. 0 means the first
	// row that is neither empty nor a title.
	HeaderLine int
	// Names are the column names of input that has no header. HeaderLine is then the number of the
	// first line with data.
	Names []string
	// KeepBadRows returns a row that cannot be split, or does not match the header, with Row.Err
	// set, and continues with the next one.
	KeepBadRows bool
	// Types overrides the types of columns, by name. A cell that does not match its column's type
	// is an error.
	Types map[string]Type
	// Schema holds the field types of the schema that rows are converted to. Each column takes the
	// type of the matching field, and that field's spelling of the name. A cell that does not match
	// the type is kept as text, for the schema to validate.
	Schema map[string]Type
	// Nulls lists the cell values that mean null in every column, such as NULL or n/a.
	Nulls []string
	// DecimalMark is '.' or ',' to accept numbers with that decimal mark and optional thousands
	// separators. 0 accepts JSON's numbers, and other notations if the cells prove their mark.
	DecimalMark rune
	// KeepSpaces keeps the spaces around unquoted cells, and TrimSpaces removes them. If neither is
	// set, the spaces are kept, as in RFC 4180, unless the header has a space next to every
	// separator.
	KeepSpaces, TrimSpaces bool
}

// Table reads CSV with a header. Rows end in LF, CR LF or CR, and empty rows are skipped.
//
// Each column has one type. Unless it is specified, it is Number or Boolean if all the
// values in the look-ahead are, and Text otherwise. Quotes do not affect it.
type Table struct {
	opts    TableOptions
	raw     ahead[rawRow]
	seps    atomic.Pointer[string] // the possible separators; atomic because a background read may still be using it
	sep     string
	started bool
	header  row
	columns []Column
	queue   []row      // records read during the look-ahead and not yet returned
	sample  []row      // the rows of the look-ahead, with which a row of totals is compared
	bad     []*Problem // with KeepBadRows, the malformed rows that have not been returned, in order
	err     error      // error to return once queue is empty
}

// NewTable returns a reader of the rows of src. It reads nothing yet.
func NewTable(src io.Reader, o TableOptions) (*Table, error) {
	o.Options = o.withDefaults()
	d, err := newDecoder(src, o.Options)
	switch {
	case err != nil:
		return nil, err
	case d.charset.name == Binary:
		return nil, errors.New("the binary encoding is supported only for line input, not for CSV")
	case utf8.RuneCountInString(o.Separator) > 1 || strings.ContainsAny(o.Separator, "\"\r\n"):
		return nil, fmt.Errorf("invalid separator %q: expected one character other than a quote or a line break",
			o.Separator)
	}
	t := &Table{opts: o}
	t.setSeparator(o.Separator)
	s := newScanner(d, o.MaxRecord)
	s.cr = true
	t.raw.read = func() (rawRow, error) {
		for s.line > 0 && s.line+1 < o.HeaderLine { // skip the lines above the header without parsing quotes
			if _, _, err := s.next(); err != nil {
				return rawRow{}, err
			}
		}
		return readRow(s, *t.seps.Load())
	}
	return t, nil
}

func (t *Table) setSeparator(sep string) {
	t.sep = sep
	if sep == "" {
		sep = separators
	}
	t.seps.Store(&sep)
}

// Columns returns the columns. They are known once Next has returned a row.
func (t *Table) Columns() []Column { return t.columns }

// Next returns the next row, or io.EOF. A malformed row within the look-ahead is reported
// by the first call, before any row is returned, unless KeepBadRows is set.
func (t *Table) Next() (Row, error) {
	if !t.started {
		t.started = true
		if err := t.start(); err != nil {
			t.queue = nil
			t.bad = nil
			t.err = err
		}
	}
	for t.err == nil && (len(t.queue)+len(t.bad) == 0 || len(t.queue) == 1 && totalLabelAt(t.queue[0]) >= 0) {
		t.readMore()
	}
	if len(t.bad) > 0 && (len(t.queue) == 0 || t.bad[0].Line < t.queue[0].line) {
		p := t.bad[0]
		t.bad = t.bad[1:]
		return Row{Line: p.Line, Err: p}, nil
	}
	if len(t.queue) == 0 {
		return Row{}, t.err
	}
	r := t.queue[0]
	t.queue = t.queue[1:]
	return Row{Line: r.line, table: t, cells: r.cells}, nil
}

// readMore reads a row after the look-ahead. The queue may hold a row that is a total if no other row follows.
func (t *Table) readMore() {
	raw, err := t.raw.next(nil)
	if errors.Is(err, io.EOF) && len(t.queue) == 1 && t.dropTotal(t.queue[0], t.sample, false) {
		t.queue = nil
	}
	var rows []row
	if err == nil {
		rows, err = t.split([]rawRow{raw})
	}
	if err == nil {
		rows, err = t.check(rows)
	}
	if len(t.queue) > 0 {
		rows = slices.Concat(t.queue, rows)
	}
	t.queue = rows
	t.err = err
}

// enqueue takes the data rows of the look-ahead.
func (t *Table) enqueue(rows []row) (err error) {
	if last := len(rows) - 1; last > 0 && errors.Is(t.err, io.EOF) && t.dropTotal(rows[last], rows[:last], true) {
		rows = rows[:last]
	}
	t.queue, err = t.check(rows)
	if t.err == nil {
		t.sample = t.queue
	}
	return err
}

// lookAhead reads rows ahead, up to the row, byte and time limits, so that the table's format can
// be detected. The time limit starts once there are enough rows to return one. A read error is
// stored in t.err, to be returned after the buffered rows.
func (t *Table) lookAhead(enough int) (rows []rawRow, err error) {
	var deadline <-chan time.Time
	for n, size := 0, 0; t.err == nil && (n < enough || n < LookAheadRows+enough-1 && size < LookAheadBytes); {
		r, err := t.raw.next(deadline)
		switch {
		case errors.Is(err, errIdle):
			return rows, nil
		case isProblem(err) && (!t.opts.KeepBadRows || len(rows) < enough || isEncodingProblem(err)):
			return nil, err
		case err != nil:
			t.err = err
			continue
		}
		if sep, ok := sepLine(r.text); ok && r.line == 1 {
			if t.sep == "" {
				t.setSeparator(sep)
			}
			continue
		}
		if r.line < t.opts.HeaderLine {
			continue
		}
		bare := strings.Trim(r.text, *t.seps.Load()+" ") == "" // probably an empty row
		if bare && len(rows) == 0 && enough > 1 {
			continue
		}
		rows = append(rows, r)
		size = size + len(r.text)
		if n++; bare && n <= enough && n < maxTitleRows {
			enough++
		} else if n == enough {
			deadline = t.opts.deadline()
		}
	}
	return rows, nil
}

// start finds the separator, the header and the types.
func (t *Table) start() error {
	raw, err := t.lookAhead(2)
	if err != nil || len(raw) == 0 {
		return err
	}
	if strings.HasPrefix(raw[0].text, "```") {
		return problem(raw[0].line, NoRemedy, "is a Markdown code fence: remove it, and the one at the end")
	}
	if t.sep == "" {
		sep, err := detectSeparator(raw, len(t.opts.Names))
		if err != nil {
			return err
		}
		t.setSeparator(sep)
	}
	if t.opts.Names != nil {
		return t.startWithNames(raw)
	}
	rows, err := t.split(raw)
	if len(t.bad) > 0 && (len(rows) == 0 || t.bad[0].Line < rows[0].line) { // it may be the header
		return t.bad[0]
	}
	if err != nil || len(rows) == 0 && t.err != nil {
		return err
	}
	if len(rows) == 0 {
		return problem(raw[0].line, SetHeaderLine, "is empty, and so are the rows after it: no header was found")
	}
	at := 0
	if t.opts.HeaderLine == 0 {
		at = findHeader(rows)
	}
	if t.detectSpaces(raw, rows[at]) {
		if rows, err = t.split(raw); err != nil {
			return err
		}
	}
	t.header = rows[at]
	if at > 0 {
		t.opts.Warn(problem(t.header.line, SetHeaderLine, "is treated as the header; skipping the text above it"))
	}
	for rows = rows[at+1:]; len(rows)+len(t.bad) == 0 && t.err == nil; { // a pipe or terminal paused after the header, so wait for the first data row
		if raw, err = t.lookAhead(1); err == nil {
			rows, err = t.split(raw)
		}
		if err != nil {
			return err
		}
	}
	if err := t.name(rows); err != nil {
		return err
	}
	if err := t.enqueue(rows); err != nil {
		return err
	}
	if len(t.queue)+len(t.bad) == 0 && errors.Is(t.err, io.EOF) {
		t.opts.Warn(problem(t.header.line, NoRemedy, "is the header, and no rows follow it"))
	}
	return t.assignTypes()
}

// startWithNames is the rest of start for input without a header.
func (t *Table) startWithNames(raw []rawRow) error {
	t.header = row{cells: t.opts.Names}
	t.opts.KeepSpaces = !t.opts.TrimSpaces
	for i, name := range t.opts.Names {
		t.columns = append(t.columns, Column{Name: name, cell: i})
	}
	rows, err := t.split(raw)
	if err == nil {
		err = t.enqueue(rows)
	}
	if err != nil {
		return err
	}
	return t.assignTypes()
}

// keepBad queues the problem of a malformed row, once.
func (t *Table) keepBad(p *Problem) {
	i, found := slices.BinarySearchFunc(t.bad, p.Line, func(q *Problem, line int) int { return q.Line - line })
	if !found {
		t.bad = slices.Insert(t.bad, i, p)
	}
}

// detectSpaces decides whether spaces around CSV cells are padding or data, unless the options
// specify that. It reports whether they were found to be data.
func (t *Table) detectSpaces(raw []rawRow, header row) bool {
	if t.opts.KeepSpaces || t.opts.TrimSpaces {
		return false
	}
	i := slices.IndexFunc(raw, func(r rawRow) bool { return r.line == header.line })
	if len(header.cells) > 1 && isPadded(raw[i].text, t.sep) {
		t.opts.Warn(problem(header.line, SetSpaces,
			"has spaces around the column names; removing the spaces around all unquoted cells"))
		return false
	}
	t.opts.KeepSpaces = true
	return true
}

func (t *Table) split(raw []rawRow) ([]row, error) {
	rows, err := t.splitStrictly(raw)
	if err == nil || !t.opts.KeepBadRows {
		return rows, err
	}
	return t.splitStrictly(slices.DeleteFunc(slices.Clone(raw), func(r rawRow) bool {
		_, err := t.splitStrictly([]rawRow{r})
		p, bad := errors.AsType[*Problem](err)
		if bad {
			t.keepBad(p)
		}
		return bad
	}))
}

func (t *Table) splitStrictly(raw []rawRow) ([]row, error) {
	for _, r := range raw {
		if len(r.text) >= MaxColumns && countUnquoted(r.text, t.sep) >= MaxColumns {
			return nil, problem(r.line, NoRemedy, "exceeds the limit of %d cells", MaxColumns)
		}
	}
	return splitAll(raw, t.sep, t.opts.KeepSpaces)
}

func countUnquoted(text, sep string) (n int) {
	quoted := false
	for part := range strings.SplitSeq(text, `"`) {
		if !quoted {
			n += strings.Count(part, sep)
		}
		quoted = !quoted
	}
	return n
}

// name creates the table's columns from the header row.
func (t *Table) name(data []row) error {
	if only := t.header.cells[0]; len(t.header.cells) == 1 && strings.ContainsAny(only, ";\t|") {
		return problem(t.header.line, SetSeparator, "has one column, %q", clip(only))
	}
	if t.header.hasNumber() && len(data) > 0 && isJSONNumber(t.header.cells[0]) {
		t.opts.Warn(problem(t.header.line, NoRemedy,
			"is treated as the header, but looks like data: CSV input must start with the column names"))
	}
	names, index, err := columnsOf(t.header, data)
	for i, name := range names {
		t.columns = append(t.columns, Column{Name: name, cell: index[i]})
	}
	return err
}

// check verifies that the rows have the cells that the header defines, and drops rows that repeat
// the header.
func (t *Table) check(rows []row) ([]row, error) {
	kept := rows[:0]
	for _, r := range rows {
		if len(r.cells) > 1 && slices.Equal(r.cells, t.header.cells) {
			t.opts.Warn(problem(r.line, NoRemedy, "repeats the header; skipping it"))
			continue
		}
		named := 0
		for _, c := range t.columns {
			if c.cell >= len(r.cells) {
				named = -1
				break
			}
			if !blank(r.cells[c.cell]) {
				named++
			}
		}
		if named != r.filled() {
			remedy := NoRemedy
			if r.line <= t.header.line+maxTitleRows && len(kept) == 0 {
				remedy = SetHeaderLine
			}
			p := problem(r.line, remedy, "has %d cells separated by %q, but the header in line %d has %d",
				len(r.cells), t.sep, t.header.line, len(t.columns))
			if t.opts.Names != nil {
				p = problem(r.line, NoRemedy, "has %d cells separated by %q, but %d columns are declared",
					len(r.cells), t.sep, len(t.columns))
			}
			if !t.opts.KeepBadRows {
				return nil, p
			}
			t.keepBad(p)
			continue
		}
		kept = append(kept, r)
	}
	return kept, nil
}

// Match returns the index of name in names or, failing that, of the only name that differs
// from it only in case and surrounding spaces; -1 if there is none.
func Match(names []string, name string) int {
	if i := slices.Index(names, name); i >= 0 {
		return i
	}
	fold := func(n string) bool { return strings.EqualFold(strings.TrimSpace(n), strings.TrimSpace(name)) }
	if i := slices.IndexFunc(names, fold); i >= 0 && !slices.ContainsFunc(names[i+1:], fold) {
		return i
	}
	return -1
}

// assignTypes sets each column's type: the specified one, else the schema's, else the inferred one.
func (t *Table) assignTypes() error {
	var names []string
	for _, c := range t.columns {
		names = append(names, c.Name)
	}
	specified := make(map[int]Type)
	for _, name := range slices.Sorted(maps.Keys(t.opts.Types)) {
		if i := Match(names, name); i >= 0 {
			specified[i] = t.opts.Types[name]
		} else if name != AllColumns {
			return problem(t.header.line, NoRemedy,
				"has no column %q, for which a type was specified; the columns are %s", name, strings.Join(names, ", "))
		}
	}
	fields := slices.Sorted(maps.Keys(t.opts.Schema))
	for i := range t.columns {
		c := &t.columns[i]
		key := names[i]
		if f := Match(fields, c.Name); f >= 0 && Match(names, fields[f]) == i {
			key = fields[f]
			c.Type = t.opts.Schema[fields[f]]
			c.declared = true
			c.lenient = true
		}
		c.key = append(rawjson.AppendString(nil, key, rawjson.Go), ':')
		if typ, ok := specified[i]; ok {
			c.Type = typ
			c.declared = true
			c.lenient = false
		} else if typ, ok := t.opts.Types[AllColumns]; ok && !c.declared {
			c.Type = typ
			c.declared = true
		}
		c.mark = t.opts.DecimalMark
	}
	if err := t.detectDecimalMark(); err != nil {
		return err
	}
	for i := range t.columns {
		if c := &t.columns[i]; !c.declared {
			t.infer(c)
		}
	}
	t.checkPoints()
	return nil
}

func (t *Table) infer(c *Column) {
	var seen tally
	for _, r := range t.queue {
		if cell := r.cells[c.cell]; !blank(cell) && !t.opts.isNull(cell) {
			seen.add(r.line, cell, c.mark)
		}
	}
	var warning *Problem
	if c.Type, warning = seen.infer(c.Name); warning != nil {
		t.opts.Warn(warning)
	}
	c.unseen = seen.values == 0
}

func (o *TableOptions) isNull(cell string) bool {
	return slices.Contains(o.Nulls, cell) || slices.Contains(o.Nulls, strings.Trim(cell, " "))
}
