package source

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	"ottla.dev/ottla/internal/text/java"
)

// unconstrainedScale is the scale for PostgreSQL's numeric without one, because a Decimal schema
// needs a fixed scale. It is Confluent's: JSON without schemas has only the unscaled value, so its
// consumers depend on the number.
const unconstrainedScale = 127

// decoder converts a value of a result that is not null. It returns an exactvalue.Value if Confluent's
// type for the column cannot hold the value.
type decoder func(any) (any, error)

// fieldType returns a new schema and the decoder for a column, or nil if the column is omitted.
func (s *settings) fieldType(f database.Field) (*connect.Schema, decoder) {
	if t := s.integerType(f); t != 0 {
		return &connect.Schema{Type: t}, integerDecoder(t)
	}
	if schema, decode := s.temporalType(f); schema != nil {
		return schema, decode
	}
	d := s.target.Dialect
	plain := func(t connect.Type, decode decoder) (*connect.Schema, decoder) {
		return &connect.Schema{Type: t}, decode
	}
	switch {
	case f.Type == "numeric" || f.Type == "decimal":
		return s.numericType(f)
	case f.Type == "bool" || f.Type == "boolean" || d == database.Postgres && f.Type == "bit" && f.Precision == 1:
		return plain(connect.TypeBoolean, func(v any) (any, error) { return strconv.ParseBool(database.Text(v)) })
	case d == database.MySQL && f.Type == "bit":
		return bitType(f)
	case f.Type == "float4" || d == database.MySQL && f.Type == "float":
		return plain(connect.TypeFloat32, func(v any) (any, error) {
			x, err := strconv.ParseFloat(database.Text(v), 32)
			return float32(x), err
		})
	case f.Type == "float8" || f.Type == "real" || f.Type == "float" || strings.HasPrefix(f.Type, "double"):
		return plain(connect.TypeFloat64, decodeFloat)
	case f.Type == "bytea":
		return plain(connect.TypeBytes, func(v any) (any, error) {
			return hex.DecodeString(strings.TrimPrefix(database.Text(v), `\x`))
		})
	case d != database.Postgres &&
		(strings.HasSuffix(f.Type, "blob") || strings.HasSuffix(f.Type, "binary") || f.Type == "geometry" ||
			f.Type == "vector"):
		return plain(connect.TypeBytes, func(v any) (any, error) {
			if b, ok := v.([]byte); ok {
				return append([]byte{}, b...), nil
			}
			return []byte(database.Text(v)), nil
		})
	case d != database.Postgres || !s.Bool(omitProperty) ||
		slices.Contains([]string{"text", "char", "uuid", "xml", "json", "jsonb"}, f.Type):
		return plain(connect.TypeString, func(v any) (any, error) {
			if b, ok := v.([]byte); ok {
				return java.String(b), nil
			}
			return database.Text(v), nil
		})
	}
	return nil, nil
}

// integerType returns the smallest type that holds an integer column, or 0 for another column.
func (s *settings) integerType(f database.Field) connect.Type {
	if s.target.Dialect == database.SQLite && strings.Contains(f.Type, "int") { // any of its integers can have 64 bits
		return connect.TypeInt64
	}
	if f.Type == "year" && !s.target.YearIsDate() {
		return connect.TypeInt16
	}
	switch f.Type {
	case "tinyint":
		return connect.TypeInt8
	case "int2", "smallint", "unsigned tinyint":
		return connect.TypeInt16
	case "int4", "int", "mediumint", "unsigned smallint":
		return connect.TypeInt32
	case "int8", "oid", "bigint", "unsigned mediumint", "unsigned int", "unsigned bigint":
		return connect.TypeInt64
	}
	return 0
}

func toInt(v any, bits int) (int64, error) {
	if n, ok := v.(int64); ok && n<<(64-bits)>>(64-bits) == n {
		return n, nil
	}
	text := database.Text(v)
	if whole, fraction, _ := strings.Cut(text, "."); strings.Trim(fraction, "0") == "" {
		if n, err := strconv.ParseInt(whole, 10, bits); err == nil {
			return n, nil
		}
	}
	return 0, fmt.Errorf("%.40q is not a signed integer of %d bits; cast the column in a view or in query", text, bits)
}

func integerDecoder(t connect.Type) decoder {
	return func(v any) (any, error) {
		n, err := toInt(v, 8<<(t-connect.TypeInt8))
		switch t {
		case connect.TypeInt8:
			return int8(n), err
		case connect.TypeInt16:
			return int16(n), err
		case connect.TypeInt32:
			return int32(n), err
		}
		return n, err
	}
}

func decodeFloat(v any) (any, error) {
	const mantissaBits = 53
	switch x := v.(type) {
	case float64:
		return x, nil
	case int64: // SQLite keeps all 64 bits in a NUMERIC column
		if x > 1<<mantissaBits || x < -1<<mantissaBits {
			return exactvalue.Value{StandIn: float64(x), Text: database.Text(v)}, nil
		}
	}
	return strconv.ParseFloat(database.Text(v), 64)
}

// bitType maps MySQL's BIT. The length is unknown in a query.
func bitType(f database.Field) (*connect.Schema, decoder) {
	t := connect.TypeInt8
	if f.Precision > 7 {
		t = connect.TypeInt64
	}
	narrow := integerDecoder(t)
	return &connect.Schema{Type: t}, func(v any) (any, error) {
		b, ok := v.([]byte)
		if !ok {
			return narrow(v)
		}
		var n int64
		for _, octet := range bytes.TrimLeft(b, "\x00") {
			n = n<<8 | int64(octet)
		}
		return narrow(n)
	}
}

// numericType applies numeric.mapping. As in JDBC, it concerns NUMERIC but not DECIMAL, which is
// what MySQL reports for both.
func (s *settings) numericType(f database.Field) (*connect.Schema, decoder) {
	mapping := s.String("numeric.mapping")
	if mapping == "" && s.Bool("numeric.precision.mapping") {
		mapping = "precision_only"
	}
	if f.Type != "numeric" {
		mapping = ""
	}
	bestFit := strings.HasPrefix(mapping, "best_fit")
	scale := f.Scale
	if f.Precision == 0 {
		scale = unconstrainedScale
	}
	switch digits := f.Precision - min(scale, 0); {
	case f.Precision == 0 && s.target.Dialect == database.SQLite:
		return &connect.Schema{Type: connect.TypeFloat64}, decodeFloat
	case digits < 19 && (scale == 0 && mapping == "precision_only" || scale <= 0 && bestFit):
		t := connect.TypeInt8
		for _, limit := range []int{math.MaxInt8, math.MaxInt16, math.MaxInt32} {
			if digits >= len(strconv.Itoa(limit)) {
				t++
			}
		}
		return &connect.Schema{Type: t}, orNonFinite(integerDecoder(t))
	case scale > 0 && (mapping == "best_fit_eager_double" || bestFit && f.Precision > 0 && f.Precision < 19):
		return &connect.Schema{Type: connect.TypeFloat64}, decodeFloat
	}
	schema := connect.DecimalSchema(scale)
	schema.Parameters = append(schema.Parameters, connect.Parameter{
		Name:  "connect.decimal.precision",
		Value: strconv.Itoa(f.Precision), // 0 if there is none, as in Confluent's schema
	})
	return schema, orNonFinite(decimalDecoder(scale, f.Precision == 0))
}

// orNonFinite extends the decoder of a numeric to NaN and the infinities, whose stand-in is null.
func orNonFinite(decode decoder) decoder {
	return func(v any) (any, error) {
		if v == "NaN" || v == "Infinity" || v == "-Infinity" {
			return exactvalue.Value{Text: database.Text(v)}, nil
		}
		return decode(v)
	}
}

// decimalDecoder returns the decoder for a Decimal schema. hasOwnScales means that the column has no fixed scale.
func decimalDecoder(scale int, hasOwnScales bool) decoder {
	return func(v any) (any, error) {
		text := database.Text(v)
		d, err := connect.ParseDecimal(text)
		if err != nil {
			return nil, err
		}
		d, fits := d.Rescale(scale)
		x, isDouble := v.(float64)
		switch {
		case fits && hasOwnScales:
			return exactvalue.Value{StandIn: d, Text: text, Equivalent: true}, nil
		case fits:
			return d, nil
		case !isDouble || scale < 0:
			return nil, fmt.Errorf("%.60q has more than %d decimal places; round the column in a view or in query",
				text, scale)
		}
		// SQLite has no decimals, and ignores the column's scale. The digits that a double does not keep are only
		// the error of its arithmetic, as in 0.1 + 0.2.
		const doubleDigits = 15
		rounded := strconv.FormatFloat(x, 'f', scale, 64)
		d, err = connect.ParseDecimal(rounded)
		nearest, _ := strconv.ParseFloat(rounded, 64)
		isNoise := strconv.FormatFloat(x, 'g', doubleDigits, 64) == strconv.FormatFloat(nearest, 'g', doubleDigits, 64)
		if err != nil || isNoise {
			return d, err
		}
		return exactvalue.Value{StandIn: d, Text: text}, nil
	}
}
