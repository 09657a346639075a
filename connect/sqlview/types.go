package sqlview

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/value"
)

// A SQL type becomes the type that change capture gives the same column of PostgreSQL, which the sinks already know.

var errMisfit = errors.New("the value does not have that type")

// A mapping converts the JSON of one SQL type.
type mapping struct {
	schema *connect.Schema
	// read converts the current item of an object or array.
	read func(item *value.Items) (any, error)
}

func mappingOf(t value.Type) mapping {
	var m mapping
	switch t.Kind {
	case value.Null, value.Object:
		m = document(t)
	case value.Array:
		m = array(mappingOf(t.Element()))
	default:
		m = scalar(t)
	}
	m.schema.Optional = true
	return mapping{m.schema, func(item *value.Items) (v any, err error) {
		if item.Raw() != "null" {
			v, err = m.read(item)
		}
		return v, err
	}}
}

func document(t value.Type) mapping {
	schema := cdc.Semantic(connect.TypeString, "data.Json")
	if t != value.TypeJSON() {
		schema.Parameters = []connect.Parameter{{Name: "__debezium.source.column.type", Value: "JSONB"}}
	}
	return mapping{schema, func(item *value.Items) (any, error) { return item.Raw(), nil }}
}

func array(element mapping) mapping {
	schema := &connect.Schema{Type: connect.TypeArray, Value: element.schema}
	return mapping{schema, func(item *value.Items) (any, error) {
		if item.Value().Kind != value.Array {
			return nil, errMisfit
		}
		all := []any{}
		for items := item.Value().Items(); items.Next(); {
			v, err := element.read(&items)
			if err != nil {
				return nil, err
			}
			all = append(all, v)
		}
		return all, nil
	}}
}

func scalar(t value.Type) mapping {
	schema, toConnect := scalarType(t)
	return mapping{schema, func(item *value.Items) (any, error) {
		written := item.Value()
		if written.IsNumber() { // a cast from the text loses no digit, and does not round 1.5 to an integer
			written = value.String(item.Raw())
		}
		v, err := value.CastTo(written, t.Unsized())
		if err != nil {
			return nil, errMisfit
		}
		if converted := toConnect(v); converted != nil {
			return converted, nil
		}
		return nil, errMisfit
	}}
}

// A conversion returns Connect's form of a value, or nil if the schema cannot hold the value.
type conversion func(value.Value) any

func scalarType(t value.Type) (*connect.Schema, conversion) {
	text := func(v value.Value) any { return string(value.AppendText(nil, v)) }
	switch t.Kind {
	case value.Boolean:
		return &connect.Schema{Type: connect.TypeBoolean}, func(v value.Value) any { return v.IsTrue() }
	case value.Bigint:
		return integerType(t)
	case value.Double:
		if t == value.TypeReal() {
			return &connect.Schema{Type: connect.TypeFloat32}, func(v value.Value) any { return float32(v.Float()) }
		}
		return &connect.Schema{Type: connect.TypeFloat64}, func(v value.Value) any { return v.Float() }
	case value.Numeric:
		return numericType(t)
	case value.Bytea:
		return &connect.Schema{Type: connect.TypeBytes}, func(v value.Value) any { return []byte(v.S) }
	case value.UUID:
		return cdc.Semantic(connect.TypeString, "data.Uuid"), text
	case value.Date:
		days := func(v value.Value) any { return convert.Integer(connect.TypeInt32, v.Days()) }
		return cdc.Semantic(connect.TypeInt32, "time.Date"), days
	case value.TimeOfDay:
		return cdc.Semantic(connect.TypeInt64, "time.MicroTime"), func(v value.Value) any { return v.N }
	case value.Timestamp:
		if t.IsZoned() {
			iso := func(v value.Value) any { return v.Time().UTC().Format(time.RFC3339Nano) }
			return cdc.Semantic(connect.TypeString, "time.ZonedTimestamp"), iso
		}
		return cdc.Semantic(connect.TypeInt64, "time.MicroTimestamp"), func(v value.Value) any { return v.Micros() }
	case value.Interval:
		return cdc.Semantic(connect.TypeString, "time.Interval"), isoInterval
	default:
		return &connect.Schema{Type: connect.TypeString}, text
	}
}

// integerType returns a type that is wide enough, because the cast to t has checked the range.
func integerType(t value.Type) (*connect.Schema, conversion) {
	width := connect.TypeInt64
	switch t {
	case value.TypeSmallint():
		width = connect.TypeInt16
	case value.TypeInteger():
		width = connect.TypeInt32
	}
	return &connect.Schema{Type: width}, func(v value.Value) any { return convert.Integer(width, v.N) }
}

func numericType(t value.Type) (*connect.Schema, conversion) {
	decimal := func(v value.Value) connect.Decimal { return connect.Decimal{Unscaled: v.Unscaled(), Scale: v.Scale()} }
	if !t.Sized {
		schema := cdc.Struct("io.debezium.data.VariableScaleDecimal",
			cdc.Required("scale", connect.TypeInt32), cdc.Required("value", connect.TypeBytes))
		return schema, func(v value.Value) any {
			scale := convert.Integer(connect.TypeInt32, int64(v.Scale()))
			return &connect.Struct{Schema: schema, Values: []any{scale, decimal(v).Bytes()}}
		}
	}
	schema := connect.DecimalSchema(t.Scale)
	precision := connect.Parameter{Name: "connect.decimal.precision", Value: strconv.Itoa(t.Precision)}
	schema.Parameters = append(schema.Parameters, precision)
	return schema, func(v value.Value) any {
		if rescaled, isExact := decimal(v).Rescale(t.Scale); isExact {
			return rescaled
		}
		return nil
	}
}

// isoInterval returns an interval in the form P1Y2M3DT4H5M6.5S.
func isoInterval(v value.Value) any {
	const (
		monthsPerYear = 12
		minute        = int64(time.Minute / time.Microsecond)
		hour          = int64(time.Hour / time.Microsecond)
	)
	months, days, micros := v.Parts()
	seconds := float64(micros%minute) / float64(time.Second/time.Microsecond)
	return fmt.Sprintf("P%dY%dM%dDT%dH%dM%sS", months/monthsPerYear, months%monthsPerYear, days,
		micros/hour, micros%hour/minute, strconv.FormatFloat(seconds, 'f', -1, 64))
}
