package sink

import (
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	"ottla.dev/ottla/internal/data/exact"
)

// shortcut returns a fast path for encoding a field, or nil if it has none. Normally each value passes through the
// field's codec and through checks for rounding. For an integer in an integer column, or 123.45 in a numeric(8,2), that
// work is unnecessary, and adds up in a snapshot of millions of rows.
//
// A fast path skips the checks, so it must accept only values that the column cannot round. It returns nil for any
// other value, which then takes the normal path.
func (m mapper) shortcut(f *field) func(any) any {
	digits, isSized := lastSize(f.column.SizedType)
	switch name := f.column.Type; {
	case m.target.Dialect == database.SQLite: // SQLite stores numbers by affinity, whatever their declared size
	// A named schema, such as Connect's Date, may need a conversion.
	case f.schema.Name == "" && isInteger(name):
		return integerShortcut
	case f.schema.Name == connect.DecimalName && (name == "numeric" || name == "decimal"):
		return func(v any) any {
			d, ok := v.(connect.Decimal)
			if !ok || !d.Unscaled.IsInt64() || d.Scale < 0 || (isSized && d.Scale > digits) {
				return nil
			}
			// Local buffers avoid allocations other than the result.
			var unscaled, text [32]byte
			return string(exact.AppendScaled(text[:0], strconv.AppendInt(unscaled[:0], d.Unscaled.Int64(), 10),
				d.Scale))
		}
	// Debezium's ZonedTimestamp is ISO 8601 text, which PostgreSQL reads itself unless the Julian calendar is
	// configured.
	case m.semantic(f.schema) == "time.ZonedTimestamp" && name == "timestamptz" && !m.julian &&
		(!isSized || digits == postgresFractionDigits):
		return instantShortcut
	}
	return nil
}

func integerShortcut(v any) any {
	switch n := v.(type) {
	case int64:
		// Returning v instead of n avoids allocating another interface value.
		return v
	case int32:
		return int64(n)
	}
	return nil
}

// instantShortcut passes an ISO 8601 instant in UTC with at most microseconds to PostgreSQL unchanged. Years that start
// with a sign or a zero are left to the codec, because PostgreSQL writes the years before 1 differently.
func instantShortcut(v any) any {
	text, _ := v.(string)
	if len(text) <= len(time.DateTime) || len(text) > len("2006-01-02T15:04:05.999999Z") ||
		text[0] < '1' || text[len(time.DateOnly)] != 'T' || !strings.HasSuffix(text, "Z") {
		return nil
	}
	return v
}
