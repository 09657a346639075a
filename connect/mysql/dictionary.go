package mysql

import (
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

var errUnknownCharset = errors.New("the character set is not supported; add the column to column.exclude.list")

// dictionary looks up on the server what the binary log and the definitions lack to decode text:
// the code tables of character sets, and the labels of ENUM and SET columns (labels.go).
type dictionary struct {
	dial     func() (*conn, error)
	decoders map[string]decoder // of the character sets that have been loaded
}

// with calls f with a new session. Lookups are rare, and the task's other sessions can be in a
// transaction or have the settings of database.initial.statements.
func (d *dictionary) with(f func(*conn) error) error {
	c, err := d.dial()
	if err != nil {
		return err
	}
	defer c.close()
	return f(c)
}

// decoder returns the decoder of a character set, which it loads at its first use.
func (d *dictionary) decoder(charset string) (decoder, error) {
	charset = strings.ToLower(charset)
	if decode := decoderOf(charset); decode != nil {
		return decode, nil
	}
	if decode := d.decoders[charset]; decode != nil {
		return decode, nil
	}
	err := d.with(func(c *conn) error {
		table, err := loadCodeTable(c, charset)
		if err != nil {
			return fmt.Errorf("cannot load the character set %s: %w", charset, err)
		}
		if d.decoders == nil {
			d.decoders = map[string]decoder{}
		}
		d.decoders[charset] = table.decode
		return nil
	})
	return d.decoders[charset], err
}

// decodeStatement returns the text of a query event with the state of its session.
func (s *stream) decodeStatement(q query) (ddl.Statement, error) {
	charset := s.collations[fmt.Sprint(q.clientCollation)]
	if isASCII(q.text) {
		charset = "ascii"
	}
	decode, err := s.dictionary.decoder(charset)
	if err != nil {
		return ddl.Statement{}, err
	}
	return ddl.Statement{
		SQL:                decode(q.text),
		Database:           q.database,
		ServerCharset:      s.collations[fmt.Sprint(q.serverCollation)],
		NoBackslashEscapes: q.mode&noBackslashEscapes != 0,
		RealAsFloat:        q.mode&realAsFloat != 0,
		Strict:             q.mode&strictModes != 0,
		Printed:            s.inTransaction,
	}, nil
}
