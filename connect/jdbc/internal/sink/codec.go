package sink

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// A codec converts the values of one field into parameters for one column. The conversion depends on both: true is
// bound as 1 for a tinyint and as "true" for a text column, and an array becomes an array literal for PostgreSQL's
// int[] but JSON elsewhere. The sink chooses the codec once per record schema and table, instead of for each value.
type codec struct {
	encode encoder
	expr   string // the SQL around the parameter, such as "?::uuid"
}

// An encoder converts a non-nil value of a record to a value that the driver can bind.
type encoder func(any) (any, error)

// typed returns an encoder for values of one Go type.
func typed[T any](f func(T) (any, error)) encoder {
	return func(v any) (any, error) {
		value, ok := v.(T)
		if !ok {
			return nil, fmt.Errorf("the value has the type %T, which does not match its schema", v)
		}
		return f(value)
	}
}

func isText(columnType string) bool {
	return strings.HasSuffix(columnType, "char") || strings.HasSuffix(columnType, "text") || columnType == "uuid"
}

func isInteger(columnType string) bool {
	return slices.Contains([]string{"int2", "int4", "int8", "int", "integer", "smallint", "mediumint", "bigint"},
		columnType)
}

// isJSON reports whether a column takes JSON. In MariaDB, json is an alias of longtext.
func (m mapper) isJSON(column *database.Column) bool {
	return strings.HasPrefix(column.Type, "json") || m.target.Dialect == database.MySQL && column.Type == "longtext"
}

// codec returns the codec for a field and its column. m.semantic is the name of a Debezium type without "io.debezium.".
func (m mapper) codec(schema *connect.Schema, column *database.Column) (c codec, err error) {
	if c.encode = m.encoder(schema, column); c.encode == nil {
		return c, m.unsupported(schema)
	}
	isDecimal := schema.Name == connect.DecimalName || m.semantic(schema) == "data.VariableScaleDecimal"
	isFraction := isDecimal || schema.Type == connect.TypeFloat32 || schema.Type == connect.TypeFloat64
	if m.isSQLiteDecimal(column) {
		c.encode = numberIfExact(c.encode)
	}
	c.expr = "?"
	switch d := m.target.Dialect; {
	case d == database.Postgres && isFraction && isInteger(column.Type): // text with a fraction is not a valid integer
		c.expr = "?::numeric"
	// PostgreSQL gets each parameter as text. FullType has no size, because a cast to varchar(2) would silently cut a
	// value that the assignment rejects.
	case d == database.Postgres:
		c.expr = "?::" + column.FullType
	case d != database.MySQL: // SQLite needs no cast
	// Decimals are bound as text, which MySQL would compare with a number as doubles. Two long keys could then match
	// the same row.
	case isDecimal && (column.Type == "decimal" || column.Type == "bigint"):
		var precision, scale int
		_, _ = fmt.Sscanf(column.FullType, "decimal(%d,%d)", &precision, &scale) // the scale of a bigint stays 0
		c.expr = fmt.Sprintf("CAST(? AS DECIMAL(65,%d))", scale)
	case m.takesUTC(column) && (m.semantic(schema) == "time.ZonedTimestamp" ||
		m.unitOf(column) != 0 && m.timeKindOf(schema) == notTime):
		// The value is encoded in UTC, but MySQL reads a timestamp in the session's time zone.
		c.expr = "CONVERT_TZ(?, '+00:00', @@session.time_zone)"
	case column.Type == "vector" && schema.Type == connect.TypeArray:
		c.expr = "STRING_TO_VECTOR(?)"
	}
	return c, nil
}

func (m mapper) isSQLiteDecimal(column *database.Column) bool {
	return m.target.Dialect == database.SQLite && strings.EqualFold(column.Type, sqliteDecimal)
}

// numberIfExact makes an encoder of decimals return an integer or a double if that has the same digits.
func numberIfExact(encode encoder) encoder {
	rounds := floatTest(64)
	return func(v any) (any, error) {
		encoded, err := encode(v)
		text, isText := encoded.(string)
		if !isText || exactNumber(text) == nil {
			return encoded, err
		}
		text = plainNumber(text)
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return n, nil
		}
		if rounds(text) {
			return text, nil
		}
		return strconv.ParseFloat(text, 64)
	}
}

// encode converts a value of a field, which may be nil, to a parameter.
func (m mapper) encode(f *field, v any) (_ any, err error) {
	if v == nil && (m.nullIsDefault || !f.schema.Optional) {
		v = f.schema.Default
	}
	if v == nil {
		return nil, nil
	}
	v, err = f.encode(v)
	if err != nil && m.hidesValues {
		return nil, badRecordf("field %q: the value does not fit its column", f.name)
	} else if err != nil {
		return nil, badRecord{fmt.Errorf("field %q: %w", f.name, err)}
	}
	return v, nil
}

// encoder returns the encoder for a field and a column, or nil if the field's type cannot be written to the column.
func (m mapper) encoder(schema *connect.Schema, column *database.Column) encoder {
	if e := m.unitEncoder(schema, column); e != nil {
		return e
	}
	if e := m.crossTypeEncoder(schema, column); e != nil {
		return e
	}
	if e := m.temporalEncoder(schema, column); e != nil {
		return e
	}
	if e := m.semanticEncoder(schema, column); e != nil {
		return e
	}
	isPostgres := m.target.Dialect == database.Postgres
	switch schema.Type {
	case connect.TypeArray:
		if isPostgres && strings.HasSuffix(column.FullType, "[]") {
			return m.arrayEncoder(schema, column)
		}
		return encodeJSON
	case connect.TypeMap:
		if column.Type == "hstore" {
			return typed(encodeHstore)
		}
		return encodeJSON
	case connect.TypeStruct:
		if m.isJSON(column) {
			return encodeJSON
		}
		return nil
	}
	return m.primitiveEncoder(column)
}

func (m mapper) primitiveEncoder(column *database.Column) encoder {
	d := m.target.Dialect
	text := isText(column.Type)
	numericBool := !text && !strings.HasPrefix(column.Type, "json")
	// MySQL compares a text column with a number as numbers, so that 1 would match the key '1st'.
	stringify := d == database.MySQL && text
	return func(v any) (any, error) {
		switch x := v.(type) {
		case string:
			return v, nil
		case []byte:
			if x == nil { // the drivers would bind null
				return []byte{}, nil
			}
			return v, nil
		case connect.Decimal:
			return x.String(), nil
		case bool:
			if !numericBool {
				return strconv.FormatBool(x), nil
			} else if x {
				return int64(1), nil
			}
			return int64(0), nil
		// Convert through the shortest decimal form, so that 0.1 stays 0.1 in a wider column.
		case float32:
			f, _ := strconv.ParseFloat(strconv.FormatFloat(float64(x), 'g', -1, 32), 64)
			// MySQL compares a float column as a double, so only the exact value would match a stored key.
			if column.Type == "float" && d == database.MySQL {
				f = float64(x)
			}
			return m.float(f)
		case float64:
			return m.float(x)
		}
		n, ok := reshape.Int64(v)
		if !ok {
			return nil, fmt.Errorf("the value has the type %T, which does not match its schema", v)
		} else if stringify {
			return strconv.FormatInt(n, 10), nil
		}
		return n, nil
	}
}

func (m mapper) float(f float64) (any, error) {
	if d := m.target.Dialect; d != database.Postgres && math.IsNaN(f) || d == database.MySQL && math.IsInf(f, 0) {
		return nil, fmt.Errorf("the database cannot store %v", f)
	}
	return f, nil
}

// semanticEncoder returns the encoder for a named type of Debezium other than a time, or nil if none applies.
func (m mapper) semanticEncoder(schema *connect.Schema, column *database.Column) encoder {
	switch name := m.semantic(schema); {
	case name == "data.VariableScaleDecimal":
		return typed(func(v *connect.Struct) (any, error) {
			scale, hasScale := v.Get("scale").(int32)
			unscaled, hasValue := v.Get("value").([]byte)
			if !hasScale || !hasValue || scale > connect.MaxDecimalExponent || scale < -connect.MaxDecimalExponent {
				return nil, errors.New("invalid VariableScaleDecimal")
			}
			return connect.DecimalFromBytes(unscaled, int(scale)).String(), nil
		})
	case name == "data.Json" && column.Type == "hstore":
		return typed(jsonToHstore)
	case strings.HasPrefix(name, "data.geometry.") && !m.isJSON(column):
		return typed(func(v *connect.Struct) (any, error) { return encodeGeometry(v, m.target.Dialect, column.Type) })
	}
	return nil
}

// elementColumn returns the column for an element of an array.
func elementColumn(array *connect.Schema, column *database.Column) *database.Column {
	// PostgreSQL's catalog calls an array of int4 "_int4".
	element := *column
	element.Type = strings.TrimSuffix(strings.TrimPrefix(column.Type, "_"), "[]")
	// In an array of arrays, the element keeps the brackets, so that it gets an array encoder too.
	if array.Value.Type != connect.TypeArray {
		element.FullType = strings.TrimRight(column.FullType, "[]")
	}
	return &element
}

// arrayEncoder returns an encoder of PostgreSQL's array literals.
func (m mapper) arrayEncoder(schema *connect.Schema, column *database.Column) encoder {
	element := elementColumn(schema, column)
	encode := m.encoder(schema.Value, element)
	nested := schema.Value.Type == connect.TypeArray
	if encode == nil {
		return nil
	}
	// These types have commas in their own text, so PostgreSQL separates their elements differently.
	delimiter := cmp.Or(map[string]byte{"box": ';', "geometry": ':', "geography": ':'}[element.Type], ',')
	return typed(func(items []any) (any, error) {
		b := []byte{'{'}
		for i, item := range items {
			if i > 0 {
				b = append(b, delimiter)
			}
			if item == nil {
				b = append(b, "NULL"...)
				continue
			}
			v, err := encode(item)
			if err != nil {
				return nil, err
			} else if nested {
				b = database.AppendPostgres(b, v)
			} else {
				b = appendQuoted(b, v)
			}
		}
		return string(append(b, '}')), nil
	})
}

// appendQuoted appends an element of an array or hstore.
func appendQuoted(dst []byte, v any) []byte {
	dst = append(dst, '"')
	for _, c := range database.AppendPostgres(nil, v) {
		if c == '"' || c == '\\' {
			dst = append(dst, '\\')
		}
		dst = append(dst, c)
	}
	return append(dst, '"')
}
