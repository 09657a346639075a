package iceberg

import (
	"reflect"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/reshape"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// Not every value in a change event is real. If an update leaves a large (TOAST) value unchanged, PostgreSQL does not
// send it, and the event has a placeholder text instead. And the old row of a delete may have 0 or "" in the required
// columns that the database did not send. These helpers recognize both kinds, so that the sink does not take them for
// data.

// unchangedFields returns the names of a row's fields that have the placeholder.
func unchangedFields(p *rowchange.Placeholder, row any) (names []string) {
	eachField(row, func(name string, d datum) {
		if rowchange.IsUnchanged(cdc.Values{}, p, d.value) {
			names = append(names, name)
		}
	})
	return names
}

const zeroUUID = "00000000-0000-0000-0000-000000000000"

// isFiller reports whether change capture may have made up a value for a column that the database did not send: a null,
// the field's default, or the zero value of its type. A real value can look the same.
func isFiller(d datum) bool {
	switch v := d.value.(type) {
	case nil:
		return true
	case connect.Decimal:
		if v.Unscaled.Sign() == 0 {
			return true
		}
	case []byte, []any, connect.Map:
		if reflect.ValueOf(v).Len() == 0 {
			return true
		}
	}
	isDefault := d.schema != nil && reflect.DeepEqual(d.value, d.schema.Default)
	// "{}" is the empty value of a JSON column.
	return isDefault || isEpochOrZeroUUID(d) || d.value == "{}" || reflect.ValueOf(d.value).IsZero()
}

// isEpochOrZeroUUID reports whether a value is the start of 1970 or the zero UUID. Change capture puts these values in
// place of a default that is a function, such as now().
func isEpochOrZeroUUID(d datum) bool {
	switch v := d.value.(type) {
	case time.Time:
		return v.UnixNano() == 0
	case string:
		return v == zeroUUID || strings.HasPrefix(v, "1970-01-01T00:00:00")
	}
	n, isInteger := reshape.Int64(d.value)
	return isInteger && n == 0 && rows.IsDebeziumTime(rows.SchemaName(d.schema))
}
