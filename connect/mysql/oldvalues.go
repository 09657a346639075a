package mysql

import (
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// announceOldValues tells sinks what older rows have in the columns that were added.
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

// storesAsWritten reports whether parseDefault returns what the server stores for a literal. The server may also
// unescape, pad, round or reorder it, or convert it from the session's time zone.
func (f *field) storesAsWritten(literal string) bool {
	switch f.kind {
	case kindInteger, kindDecimal, kindBits:
		return true
	case kindFloat:
		return f.column.Scale < 0
	case kindText:
		isKeyword := strings.EqualFold(literal, "true") || strings.EqualFold(literal, "false")
		return !isKeyword && !strings.ContainsAny(literal, `\'"`) && !strings.HasSuffix(literal, " ")
	case kindEnum:
		return slices.Contains(f.labels, literal)
	case kindDate, kindDateTime:
		isPlain := len(literal) == len(time.DateOnly) || len(literal) == len(time.DateTime)
		_, err := parseCivil(literal)
		return err == nil && literal != ddl.Now && isPlain
	default:
		return false
	}
}
