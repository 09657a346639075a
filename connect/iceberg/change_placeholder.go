package iceberg

import (
	"reflect"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/connect/internal/cdc"
	rowchange "ottla.dev/ottla/internal/data/change"
)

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

// isFiller reports whether a value is one that change capture writes for a column that it lacks.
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
	return isDefault || isEpochOrZeroUUID(d) || d.value == "{}" || reflect.ValueOf(d.value).IsZero()
}

// isEpochOrZeroUUID reports whether a value is what change capture makes of a default such as now().
func isEpochOrZeroUUID(d datum) bool {
	switch v := d.value.(type) {
	case time.Time:
		return v.UnixNano() == 0
	case string:
		return v == zeroUUID || strings.HasPrefix(v, "1970-01-01T00:00:00")
	}
	n, isInteger := rows.IntegerOf(d.value)
	return isInteger && n == 0 && rows.IsDebeziumTime(rows.SchemaName(d.schema))
}
