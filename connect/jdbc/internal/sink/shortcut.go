package sink

import (
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	"ottla.dev/ottla/internal/data/exact"
)

// shortcut returns a cheaper way than a field's codec and its checks to encode the usual values of a common type, or
// nil. The function returns nil for a value that needs the codec.
func (s *sink) shortcut(f *field) func(any) any {
	digits, isSized := lastSize(f.column.SizedType)
	switch name := f.column.Type; {
	case s.target.Dialect == database.SQLite:
	case f.schema.Name == "" && isInteger(name):
		return integerShortcut
	case f.schema.Name == connect.DecimalName && (name == "numeric" || name == "decimal"):
		return func(v any) any {
			d, ok := v.(connect.Decimal)
			if !ok || !d.Unscaled.IsInt64() || d.Scale < 0 || (isSized && d.Scale > digits) {
				return nil
			}
			var unscaled, text [32]byte
			return string(exact.AppendScaled(
				text[:0], strconv.AppendInt(unscaled[:0], d.Unscaled.Int64(), 10), d.Scale,
			))
		}
	case s.semantic(f.schema) == "time.ZonedTimestamp" && name == "timestamptz" && !s.julian &&
		(!isSized || digits == postgresFractionDigits):
		return instantShortcut
	}
	return nil
}

func integerShortcut(v any) any {
	switch n := v.(type) {
	case int64:
		return v
	case int32:
		return int64(n)
	}
	return nil
}

// instantShortcut passes an instant in UTC with at most microseconds to PostgreSQL, which reads ISO 8601 except for its
// years before 1.
func instantShortcut(v any) any {
	text, _ := v.(string)
	if len(text) <= len(time.DateTime) || len(text) > len("2006-01-02T15:04:05.999999Z") ||
		text[0] < '1' || text[len(time.DateOnly)] != 'T' || !strings.HasSuffix(text, "Z") {
		return nil
	}
	return v
}
