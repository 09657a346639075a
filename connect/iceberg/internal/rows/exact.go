package rows

import (
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// useString is the remedy for a value that no other type of Iceberg holds.
const useString = "use a table in which it is a string"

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
	remedy := useString
	if schema == nil { // a string column would get the other rows' times and decimals in their encodings
		remedy = "use a converter that has schemas, or " + useString
	}
	return nil, c.mismatch(schema, v.StandIn, "the column cannot hold the field's exact value; "+remedy+
		", or set "+badrecord.AcceptStandIns+" to write null or an approximation")
}

// readsText reports whether the column either reads an exact text with its meaning, or rejects it. A binary column
// would read the bit string 0010 as base64, and a long column as the number 10.
func (c *Column) readsText(schema *connect.Schema, v exactvalue.Value) bool {
	name := SchemaName(schema)
	switch c.field.Type.Kind {
	// An equivalent value should keep the notation of the other rows, which is another one for an array or a count.
	case iceberg.String:
		_, isArray := v.StandIn.([]any)
		return !v.Equivalent || !isArray && (!c.rules.AcceptStandIns || !strings.HasSuffix(name, "Duration"))
	case iceberg.Int, iceberg.Long, iceberg.Float, iceberg.Double, iceberg.Decimal:
		return name != "io.debezium.data.Bits"
	case iceberg.Date, iceberg.Time, iceberg.Timestamp, iceberg.TimestampTz:
		return true
	default:
		return false
	}
}
