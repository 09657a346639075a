package mysql

import (
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// After ALTER TABLE t ADD c INT DEFAULT 7, every existing row has c=7, but the binary log has no row events for that. A
// sink that adds the column to its own table needs to know the value for its existing rows. The schema's default is not
// reliable for this, because a later statement can change the default to 8 without changing any row.
//
// Package ddl therefore remembers the default that a column was added with. This file converts it to the column's type,
// and the emitter sends it in the header __ottla.old.values. If the server may have stored anything other than the
// literal, the value is reported as unknown.

// announceOldValues sets the values of the table's added columns for that header. newTable calls it.
func (t *table) announceOldValues() error {
	values := map[int]any{}
	for i, f := range t.fields {
		if f.column.Added != nil {
			values[i] = f.oldValue()
		}
	}
	return t.SetOldValues(values)
}

// oldValue returns the value of an added column in the older rows, or nil if it is unknown.
func (f *field) oldValue() any {
	added := f.column.Added
	switch {
	case added.Null:
		return cdc.OldNull{}
	case added.Literal == nil || !f.storesAsWritten(*added.Literal):
		return nil
	}
	return f.parseDefault(*added.Literal)
}

// storesAsWritten reports whether parseDefault is certain to return the value that the server stores for a literal. For
// other literals, the server may unescape, pad, round or reorder the value, or convert it from the session's time zone.
func (f *field) storesAsWritten(literal string) bool {
	switch f.kind {
	case kindInteger, kindDecimal, kindBits:
		return true
	case kindFloat:
		return f.column.Scale < 0 // FLOAT(M,D) rounds
	case kindText:
		// The literal has lost its quotes, so the keyword TRUE, which is stored as 1, looks like the string 'true'.
		isKeyword := strings.EqualFold(literal, "true") || strings.EqualFold(literal, "false")
		return !isKeyword && !strings.ContainsAny(literal, `\'"`) && !strings.HasSuffix(literal, " ")
	case kindEnum:
		return slices.Contains(f.labels, literal)
	case kindDate, kindDateTime:
		// A longer literal may have a fraction or a time zone. ddl.Now stands for CURRENT_TIMESTAMP.
		isPlain := len(literal) == len(time.DateOnly) || len(literal) == len(time.DateTime)
		c, err := parseCivil(literal)
		return err == nil && !c.isZero() && literal != ddl.Now && isPlain
	default:
		return false
	}
}
