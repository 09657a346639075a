package sqlcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"slices"

	"golang.org/x/term"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
)

// layout writes rows in one format.
type layout interface {
	row(value.Row) error
	// pause is called when a live query waits for records.
	pause()
	// end is called once. If complete is false, the query has failed or was interrupted.
	end(complete bool) error
}

// printer is the sql.Output of the command.
type printer struct {
	layout
	out              *bufio.Writer // keeps its first error, so layouts need not check each write
	retracts, follow bool
	buf              value.Row
}

// A resultWriter is the standard output of a statement. On a terminal, it keeps the rows and the progress line apart.
type resultWriter struct {
	io.Writer
	terminal bool
	line     *output.Progress
	inRow    bool // the cursor is in the middle of a row, where the line must not be drawn
}

func newResultWriter(w io.Writer, line *output.Progress) *resultWriter {
	f, isFile := w.(*os.File)
	return &resultWriter{Writer: w, terminal: isFile && term.IsTerminal(int(f.Fd())), line: line}
}

func (w *resultWriter) Write(b []byte) (int, error) {
	if !w.terminal {
		return w.Writer.Write(b)
	}
	w.line.Clear()
	n, err := w.Writer.Write(b)
	w.inRow = n > 0 && b[n-1] != '\n'
	return n, err
}

func (c *invocation) newPrinter(
	ctx context.Context, selected []sql.Column, retracts, follow bool, out *resultWriter,
) (*printer, error) {
	if retracts {
		selected = slices.Concat([]sql.Column{{Name: "_op"}}, selected)
	}
	p := &printer{out: bufio.NewWriterSize(out, 64<<10), retracts: retracts, follow: follow}
	columns := newColumns(selected)
	switch {
	case c.format == jsonFormat:
		p.layout = &jsonLines{columns: columns, out: p.out}
	case c.format == csvFormat && follow && columns.stars > 0:
		return nil, errors.New(
			"-o csv with --follow cannot print *, because later records may add columns to the header; name the columns, or use -o json")
	case c.format == csvFormat:
		p.layout = newCSV(ctx, columns, p.out, out.terminal)
	case out.terminal:
		p.layout = &table{columns: columns, out: p.out, counted: !follow}
	default:
		p.layout = &tabs{columns: columns, out: p.out}
	}
	return p, nil
}

func (p *printer) Write(rows []sql.Change) error {
	for _, c := range rows {
		row := c.Value
		if p.retracts {
			op := "+"
			if c.Retract {
				op = "-"
			}
			p.buf = append(append(p.buf[:0], value.String(op)), row...)
			row = p.buf
		}
		if err := p.row(row); err != nil {
			return err
		}
	}
	_, err := p.out.Write(nil)
	return err
}

func (p *printer) Flush() error {
	if p.follow {
		p.pause()
	}
	return p.out.Flush()
}

// finish ends the output of a query that returned err.
func (p *printer) finish(err error) error { return cmp.Or(err, p.end(err == nil), p.out.Flush()) }

// jsonLines prints an object for each row. For * it has the record's own fields.
type jsonLines struct {
	*columns
	out  *bufio.Writer
	line []byte
}

func (*jsonLines) pause()         {}
func (*jsonLines) end(bool) error { return nil }

func (j *jsonLines) row(row value.Row) error {
	// With SELECT * alone, no field needs another name.
	if len(row) == 1 && j.stars == 1 && row[0].Kind == value.Object {
		j.line = value.AppendJSON(j.line[:0], row[0])
	} else {
		j.line = j.appendObject(j.line[:0], row)
	}
	j.line = append(j.line, '\n')
	_, err := j.out.Write(j.line)
	return err
}

func (j *jsonLines) appendObject(line []byte, row value.Row) []byte {
	line = append(line, '{')
	separate := func() {
		if len(line) > 1 {
			line = append(line, ',')
		}
	}
	for i, v := range row {
		if !j.selected[i].Star {
			separate()
			line = value.AppendJSON(append(line, j.all[j.indexes[i]].label...), v)
		} else if v.Kind == value.Object {
			for it := v.Items(); it.Next(); {
				separate()
				line = it.AppendJSON(append(value.AppendQuoted(line, j.fieldName(i, v, it.Name())), ':'))
			}
		}
	}
	return append(line, '}')
}

// appendCell appends a value for a table, with control characters escaped.
func appendCell(dst []byte, v value.Value) []byte {
	if v.Kind == value.Text {
		return append(dst, output.Escape(v.S)...)
	}
	return value.AppendText(dst, v)
}

// tabs prints tab-separated columns without a header, as the other commands do in a pipe. A field
// that * first finds after the first row becomes the last column.
type tabs struct {
	*columns
	out    *bufio.Writer
	places []int
	cells  value.Row
	line   []byte
}

func (*tabs) pause()         {}
func (*tabs) end(bool) error { return nil }

func (t *tabs) row(row value.Row) (err error) {
	if isText := len(row) == 1 && t.stars == 1 && row[0].Kind != value.Object && !row[0].IsNull(); isText {
		// Scripts count the columns, so plain text gets none of its own. It only replaces an empty line.
		if len(t.all) == 0 {
			t.line = appendCell(t.line[:0], row[0])
			return t.endLine()
		}
		row = value.Row{{}}
	}
	if t.cells, err = t.spread(t.cells[:0], row); err != nil {
		return err
	}
	if t.places == nil {
		t.places = t.order()
	}
	for len(t.places) < len(t.cells) {
		t.places = append(t.places, len(t.places))
	}
	t.line = t.line[:0]
	for n, i := range t.places {
		if n > 0 {
			t.line = append(t.line, '\t')
		}
		t.line = appendCell(t.line, t.cells[i])
	}
	return t.endLine()
}

func (t *tabs) endLine() error {
	t.line = append(t.line, '\n')
	_, err := t.out.Write(t.line)
	return err
}
