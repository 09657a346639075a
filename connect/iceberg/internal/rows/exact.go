package rows

import (
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// appendExact appends a field whose schema cannot hold its value, such as NaN in a Decimal. A string or a double column
// holds that value, and a decimal column does not.
func (c *Column) appendExact(row datafile.Row, schema *connect.Schema, v exactvalue.Value) (datafile.Row, error) {
	if c.readsText(schema, v) {
		if longer, err := c.Append(row, schema, v.Text); err == nil {
			return longer, nil
		}
	}
	if v.Equivalent || c.rules.AcceptStandIns {
		return c.Append(row, schema, v.StandIn)
	}
	return nil, c.mismatch(schema, v.StandIn, "the column cannot hold the field's exact value; use a table in which "+
		"it is a string, or set "+badrecord.AcceptStandIns+" to write null or an approximation")
}

// readsText reports whether the column either reads an exact text with its meaning, or rejects it. A binary column
// would read the bit string 0010 as base64, and a long column as the number 10.
func (c *Column) readsText(schema *connect.Schema, v exactvalue.Value) bool {
	name := SchemaName(schema)
	switch c.field.Type.Kind {
	// The other rows have a duration or an array in another notation, which an equivalent value should keep.
	case iceberg.String:
		_, isArray := v.StandIn.([]any)
		return !v.Equivalent || !isArray && !strings.HasSuffix(name, "Duration")
	case iceberg.Int, iceberg.Long, iceberg.Float, iceberg.Double, iceberg.Decimal:
		return name != "io.debezium.data.Bits"
	case iceberg.Date, iceberg.Time, iceberg.Timestamp, iceberg.TimestampTz:
		return true
	default:
		return false
	}
}
