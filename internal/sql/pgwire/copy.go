package pgwire

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgvalue"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file writes the rows of COPY TO STDOUT.

const (
	// binaryHeader is the signature, then no flags, then an extension of no bytes.
	binaryHeader = "PGCOPY\n\xff\r\n\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00"
	// binaryTrailer is a row with -1 fields.
	binaryTrailer = "\xff\xff"
)

func (w *rowWriter) isBinaryCopy() bool {
	return w.portal.statement.command.Format == syntax.CopyBinary
}

func (w *rowWriter) beginCopy(columns int) {
	format := pgvalue.Text
	if w.isBinaryCopy() {
		format = pgvalue.Binary
	}
	w.conn.send(&pgproto3.CopyOutResponse{
		OverallFormat:     byte(format),
		ColumnFormatCodes: slices.Repeat([]uint16{uint16(format)}, columns),
	})
}

func (w *rowWriter) endCopy() {
	if w.isBinaryCopy() {
		w.conn.send(&pgproto3.CopyData{Data: append(w.binaryPrefix(), binaryTrailer...)})
	}
	w.conn.send(&pgproto3.CopyDone{})
}

// binaryPrefix returns the start of the next message. Clients expect the header in the same message as the first row.
func (w *rowWriter) binaryPrefix() []byte {
	if w.count > 0 {
		return nil
	}
	return []byte(binaryHeader)
}

func (w *rowWriter) writeCopyRow(row value.Row) (err error) {
	if !w.isBinaryCopy() {
		return w.writeCopyLine(row, w.columns)
	}
	data := binary.BigEndian.AppendUint16(w.binaryPrefix(), uint16(len(row)))
	for i, v := range row {
		data, err = pgvalue.AppendSized(data, v, w.columns[i].typ, pgvalue.Binary)
		if err != nil {
			return columnError(w.columns[i], v, err)
		}
	}
	w.conn.send(&pgproto3.CopyData{Data: data})
	return nil
}

func (w *rowWriter) writeHeader() error {
	var names value.Row
	var columns []column
	for _, c := range w.columns {
		names = append(names, value.String(c.name))
		columns = append(columns, textColumn(c.name))
	}
	return w.writeCopyLine(names, columns)
}

func (w *rowWriter) writeCopyLine(row value.Row, columns []column) error {
	separator := byte('\t')
	null := `\N`
	appendField := appendCopyText
	if w.portal.statement.command.Format == syntax.CopyCSV {
		separator = ','
		null = ""
		appendField = appendCopyCSV
	}
	var line, field []byte
	for i, v := range row {
		if i > 0 {
			line = append(line, separator)
		}
		if v.IsNull() {
			line = append(line, null...)
			continue
		}
		var err error
		field, err = pgvalue.Append(field[:0], v, columns[i].typ, pgvalue.Text)
		if err != nil {
			return columnError(columns[i], v, err)
		}
		line = appendField(line, field)
	}
	w.conn.send(&pgproto3.CopyData{Data: append(line, '\n')})
	return nil
}

func appendCopyText(dst, field []byte) []byte {
	const (
		special = "\\\b\f\n\r\t\v"
		letters = `\bfnrtv`
	)
	for _, b := range field {
		if i := bytes.IndexByte([]byte(special), b); i >= 0 {
			dst = append(dst, '\\', letters[i])
		} else {
			dst = append(dst, b)
		}
	}
	return dst
}

// appendCopyCSV also quotes empty text, which would be NULL, and \., which would end the data.
func appendCopyCSV(dst, field []byte) []byte {
	if len(field) > 0 && !bytes.ContainsAny(field, ",\"\r\n") && string(field) != `\.` {
		return append(dst, field...)
	}
	dst = append(dst, '"')
	dst = append(dst, bytes.ReplaceAll(field, []byte(`"`), []byte(`""`))...)
	return append(dst, '"')
}
