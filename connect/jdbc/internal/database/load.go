package database

import (
	"bytes"
	"context"
	"encoding/hex"
)

// Load adds the rows of a batch in the fastest way that the database has. It fails if the table has one of their keys.
//
// MySQL gets inserts of many rows. Its LOAD DATA LOCAL is off by default, and turns errors into warnings.
func (c *Conn) Load(ctx context.Context, b Batch) error {
	pg, isPostgres := c.session.(*postgresSession)
	if !isPostgres {
		_, err := c.Write(ctx, []Batch{b})
		return err
	}
	sql := "COPY " + c.QuoteTable(b.Table) + " (" + b.each(Postgres, 0, len(b.Columns), "%[1]s", ", ") + ") FROM STDIN"
	_, err := pg.conn.CopyFrom(ctx, &copyReader{rows: b.Rows}, sql)
	return err
}

// A copyReader returns rows in the text format of COPY. It formats them on demand, so that the server stores the first
// rows in the meantime.
type copyReader struct {
	rows [][]any
	text bytes.Buffer
}

func (r *copyReader) Read(p []byte) (int, error) {
	for len(r.rows) > 0 && r.text.Len() < len(p) {
		r.text.Write(appendCopyRow(r.text.AvailableBuffer(), r.rows[0]))
		r.rows = r.rows[1:]
	}
	return r.text.Read(p)
}

func appendCopyRow(dst []byte, row []any) []byte {
	for i, v := range row {
		if i > 0 {
			dst = append(dst, '\t')
		}
		switch value := v.(type) {
		case nil:
			dst = append(dst, `\N`...)
		case string:
			dst = appendCopyText(dst, value)
		case []byte:
			dst = hex.AppendEncode(append(dst, `\\x`...), value)
		default:
			dst = AppendPostgres(dst, v)
		}
	}
	return append(dst, '\n')
}

// appendCopyText escapes backslashes, and the control characters that include the separators, as octal numbers.
func appendCopyText(dst []byte, text string) []byte {
	start := 0
	for i := range len(text) {
		if c := text[i]; c <= '\r' || c == '\\' {
			dst = append(dst, text[start:i]...)
			dst = append(dst, '\\', '0'+c>>6, '0'+c>>3&7, '0'+c&7)
			start = i + 1
		}
	}
	return append(dst, text[start:]...)
}
