package sink

import (
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// An empty type means that the dialect has no column for the schema.
func TestEachSchemaHasAColumnTypeInEachDialect(t *testing.T) {
	integers := &connect.Schema{Type: connect.TypeArray, Value: required(connect.TypeInt32)}
	money := connect.DecimalSchema(2)
	money.Parameters = append(money.Parameters, connect.Parameter{Name: "connect.decimal.precision", Value: "8"})
	varchar := &connect.Schema{Type: connect.TypeString, Parameters: []connect.Parameter{
		{Name: "__debezium.source.column.type", Value: "VARCHAR"},
		{Name: "__debezium.source.column.length", Value: "40"},
	}}
	uuid := debeziumSchema(connect.TypeString, "data.Uuid")
	zoned := debeziumSchema(connect.TypeString, "time.ZonedTimestamp")
	for name, c := range map[string]struct {
		debezium                bool
		schema                  *connect.Schema
		postgres, mysql, sqlite string
	}{
		"int8":      {false, required(connect.TypeInt8), "smallint", "tinyint", "INTEGER"},
		"int32":     {false, required(connect.TypeInt32), "integer", "int", "INTEGER"},
		"int64":     {false, required(connect.TypeInt64), "bigint", "bigint", "INTEGER"},
		"float64":   {false, required(connect.TypeFloat64), "double precision", "double", "REAL"},
		"boolean":   {false, required(connect.TypeBoolean), "boolean", "tinyint", "INTEGER"},
		"bytes":     {false, required(connect.TypeBytes), "bytea", "varbinary(1024)", "BLOB"},
		"decimal":   {false, money, "numeric", "decimal(65,2)", "NUMERIC"},
		"timestamp": {false, connect.TimestampSchema(), "timestamp", "datetime(6)", "TIMESTAMP"},
		"array":     {false, integers, "integer[]", "json", "JSON"},
		"struct":    {false, required(connect.TypeStruct), "jsonb", "json", "JSON"},
		"UUID":      {false, uuid, "text", "text", "TEXT"},

		"Debezium's decimal":         {true, money, "decimal(8,2)", "decimal(8,2)", "decimal(8,2)"},
		"Debezium's array":           {true, integers, "integer[]", "json", "TEXT"},
		"Debezium's UUID":            {true, uuid, "uuid", "longtext", "TEXT"},
		"Debezium's zoned timestamp": {true, zoned, "timestamptz(6)", "datetime(6)", "TIMESTAMP"},
		"Debezium's propagated type": {true, varchar, "varchar(40)", "varchar(40)", "varchar(40)"},
	} {
		for dialect, want := range map[database.Dialect]string{
			database.Postgres: c.postgres, database.MySQL: c.mysql, database.SQLite: c.sqlite,
		} {
			if got := newMapper(t, c.debezium, dialect).columnType(c.schema, false); got != want {
				t.Errorf("%s in %v: got %q, want %q", name, dialect, got, want)
			}
		}
	}
}

func TestAColumnDefinitionHasTheConstraintsOfItsRole(t *testing.T) {
	text := required(connect.TypeString)
	withDefault := &connect.Schema{Type: connect.TypeString, Default: "it's"}
	for _, c := range []struct {
		dialect database.Dialect
		schema  *connect.Schema
		role    columnRole
		want    string
	}{
		{database.Postgres, optional(connect.TypeString), keyColumn, `"c" text NOT NULL`},
		{database.Postgres, optional(connect.TypeString), valueColumn, `"c" text`},
		{database.Postgres, text, valueColumn, `"c" text NOT NULL`},
		{database.Postgres, text, addedColumn, `"c" text`},
		{database.Postgres, withDefault, addedColumn, `"c" text NOT NULL DEFAULT E'it''s'`},
		{database.MySQL, text, keyColumn, "`c` varchar(256) CHARACTER SET utf8mb4 COLLATE exact NOT NULL" + mysqlMark},
		{
			database.MySQL, withDefault, valueColumn,
			"`c` text NOT NULL DEFAULT (CONVERT(X'69742773' USING utf8mb4))" + mysqlMark,
		},
	} {
		m := newMapper(t, false, c.dialect)
		got, err := m.columnDefinition(field{name: "c", schema: c.schema}, c.role, "exact")
		if got != c.want || err != nil {
			t.Errorf("got %q and the error %v, want %q", got, err, c.want)
		}
	}
}
