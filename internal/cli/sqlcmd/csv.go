package sqlcmd

import (
	"bufio"
	"context"
	"encoding/binary"
	"regexp"
	"strings"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/value"
)

// spoolMemory is how much of a result stays in memory while its header is unknown.
const spoolMemory = 16 << 20

// csv prints RFC 4180 with a header, and lines that end in LF. The columns of * are known only after
// the last row, so those rows are held until then.
type csv struct {
	*columns
	out      *bufio.Writer
	terminal bool
	spool    engine.Store // nil without *
	rows     uint64
	places   []int // nil until the header is printed
	cells    value.Row
	buf      []byte
}

func newCSV(ctx context.Context, columns *columns, out *bufio.Writer, terminal bool) *csv {
	c := &csv{columns: columns, out: out, terminal: terminal}
	if columns.stars > 0 {
		c.spool = engine.NewScratch(engine.NewBudget(spoolMemory), tempFile, ctx.Err).Open()
	}
	return c
}

func (c *csv) pause() { c.header() }

func (c *csv) row(row value.Row) (err error) {
	if c.cells, err = c.spread(c.cells[:0], row); err != nil {
		return err
	}
	if c.spool == nil {
		c.header()
		return c.line(c.cells)
	}
	c.rows++
	c.buf = value.RowCodec{}.Append(c.buf[:0], c.cells)
	return c.spool.Put(string(binary.BigEndian.AppendUint64(nil, c.rows)), string(c.buf))
}

func (c *csv) header() {
	if c.places != nil {
		return
	}
	c.places = c.order()
	names := make(value.Row, len(c.all))
	for i, h := range c.all {
		names[i] = value.String(h.name)
	}
	if len(names) > 0 {
		_ = c.line(names) // the next write or flush returns the error too
	}
}

func (c *csv) end(complete bool) error {
	if complete {
		c.header()
	}
	if c.spool == nil {
		return nil
	}
	defer c.spool.Clear()
	return c.spool.Scan("", "", func(_, data string) (_ bool, err error) {
		if !complete {
			return false, nil
		}
		cells := make(value.Row, len(c.all))
		for i := 0; data != ""; i++ {
			if cells[i], data, err = value.Decode(data); err != nil {
				return false, err
			}
		}
		return true, c.line(cells)
	})
}

func (c *csv) line(cells value.Row) error {
	c.buf = c.buf[:0]
	for n, i := range c.places {
		if n > 0 {
			c.buf = append(c.buf, ',')
		}
		c.buf = c.appendField(c.buf, cells[i], c.all[i].name == "_op")
	}
	c.buf = append(c.buf, '\n')
	_, err := c.out.Write(c.buf)
	return err
}

// innerFormula matches where a formula would start for a spreadsheet whose separator is not the comma,
// and which therefore ignores the quotes.
var innerFormula = regexp.MustCompile(`([;\t\r\n])([ "]*[=+@-])`)

// appendField appends nothing for NULL, and quotes for empty text. Text that a spreadsheet would
// take for a formula gets a leading apostrophe; a sign by itself in the column _op is not one.
func (c *csv) appendField(dst []byte, v value.Value, isOp bool) []byte {
	switch {
	case v.IsNull():
		return dst
	case v.IsNumber():
		return value.AppendText(dst, v)
	}
	text := v.S
	if v.Kind != value.Text {
		text = string(value.AppendText(nil, v))
	}
	start := strings.TrimLeft(text, " ")
	if start != "" && strings.IndexByte("=+-@\t\r\n", start[0]) >= 0 && (!isOp || len(text) > 1) {
		text = "'" + text
	}
	if strings.ContainsAny(text, ";\t\r\n") {
		text = innerFormula.ReplaceAllString(text, "$1'$2")
	}
	if c.terminal {
		text = output.Escape(text)
	}
	// Some spreadsheets also split at a semicolon or a tab.
	if text != "" && !strings.ContainsAny(text, ",\"\r\n;\t") && strings.TrimSpace(text) == text {
		return append(dst, text...)
	}
	return append(append(append(dst, '"'), strings.ReplaceAll(text, `"`, `""`)...), '"')
}
