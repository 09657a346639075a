package mysql

import (
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

var errUnknownCharset = errors.New("the character set is not supported; add the column to column.exclude.list")

// dictionary fetches from the server the information that is needed to decode text, but that neither the binary log nor
// a table's definition contains. For example, a row event has the raw bytes of an sjis column, and only the server
// knows which Unicode characters it maps them to (charset.go). The exact labels of some ENUM and SET columns are the
// other case (enum_labels.go). A character set is loaded at its first use, and cached until the task ends.
type dictionary struct {
	dial     func() (*conn, error)
	decoders map[string]decoder // of the character sets that have been loaded
}

// with calls f with a new session. The task's other sessions are unsuitable, because they can be in a transaction or
// have the settings of database.initial.statements. Lookups are rare, so the cost of connecting does not matter.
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

// decodeStatement converts a query event to UTF-8 from the character set of the client that sent it, and adds the
// session settings that affect its meaning.
func (s *stream) decodeStatement(q query) (ddl.Statement, error) {
	charset := s.collations[fmt.Sprint(q.clientCollation)]
	// Most statements are plain ASCII, and need no code table from the server.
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
		// DDL inside a transaction comes from CREATE TABLE … SELECT, whose definition the server generates.
		Printed: s.inTransaction,
	}, nil
}
