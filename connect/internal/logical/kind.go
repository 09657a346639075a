package logical

import (
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// A Kind is a group of logical types that are converted alike.
type Kind int

// The kinds.
const (
	None            Kind = iota
	Decimal              // Connect's, which only loses its schema, so that it is written as a number
	VariableDecimal      // becomes a connect.Decimal
	Instant              // a date or a timestamp, which becomes text in the form of RFC 3339, with a local time as UTC
	Span                 // a time of day or a duration, which becomes text
	Bits                 // becomes a string of digits
)

const (
	debeziumPrefix = "io.debezium."
	millisName     = debeziumPrefix + "time.Timestamp"
	nanosName      = debeziumPrefix + "time.NanoTimestamp"
)

// KindOf returns the kind of a schema, which may be nil. Types that are text already need no conversion.
func KindOf(s *connect.Schema) Kind {
	switch {
	case s == nil, s.Type == connect.TypeString:
		return None
	case s.Name == connect.DecimalName:
		return Decimal
	case !strings.HasPrefix(s.Name, debeziumPrefix):
		return None
	}
	switch decode.Logical(s.Name).Kind {
	case value.Numeric:
		return VariableDecimal
	case value.Date, value.Timestamp:
		return Instant
	case value.TimeOfDay, value.Interval:
		return Span
	case value.Text:
		return Bits
	default:
		return None
	}
}

// AvroTypeParameter has the logicalType of Avro from which a schema has got the name of one of Debezium's times.
const AvroTypeParameter = "ottla.avro.logical.type"

// IsInstant reports whether a schema with the name of one of Debezium's local timestamps has a time in UTC instead.
func IsInstant(s *connect.Schema) bool {
	return strings.HasPrefix(s.Parameter(AvroTypeParameter), "timestamp-")
}

const microsPerDay = int64(24 * time.Hour / time.Microsecond)

var errMismatch = errors.New("the value does not match its schema")

// leaf returns the conversion for the values of a logical type.
func (c *Converter) leaf(s *connect.Schema) func(any) (any, error) {
	switch KindOf(s) {
	case Decimal:
		return func(v any) (any, error) { return v, nil }
	case VariableDecimal:
		return variableDecimal
	case Bits:
		return bits(s)
	default:
	}
	sql := decode.Logical(s.Name)
	isNative := c.NativeTimes && (sql.Kind == value.Date || s.Name == millisName)
	return func(v any) (any, error) {
		count, ok := reshape.Int64(v)
		if !ok {
			return nil, errMismatch
		}
		converted, err := sql.Convert(value.Int(count))
		switch {
		case err != nil:
			return nil, err
		case converted.Kind == value.Interval: // 100 hours are not 4 days and 4 hours, because days differ in length
			_, days, micros := converted.Parts()
			converted, err = value.MakeInterval(0, 0, days*microsPerDay+micros)
			return string(value.AppendText(nil, converted)), err
		case isNative && converted.Kind != value.Text:
			return converted.Time(), nil
		case converted.Kind != value.Timestamp:
			return string(value.AppendText(nil, converted)), nil
		case s.Name == nanosName: // SQL has only microseconds
			return time.Unix(0, count).UTC().Format(time.RFC3339Nano), nil
		}
		return converted.Time().Format(time.RFC3339Nano), nil
	}
}

// TimeText returns the text of a count whose schema has the kind Instant or Span.
func TimeText(s *connect.Schema, count any) (text string, isTime bool) {
	if kind := KindOf(s); kind != Instant && kind != Span {
		return "", false
	}
	converted, err := new(Converter).leaf(s)(count)
	text, isTime = converted.(string)
	return text, isTime && err == nil
}

// variableDecimal does not go through SQL's numeric, which has fewer digits than PostgreSQL's.
func variableDecimal(v any) (any, error) {
	row, _ := v.(*connect.Struct)
	scale, hasScale := row.Get("scale").(int32)
	unscaled, hasValue := row.Get("value").([]byte)
	switch {
	case !hasScale || !hasValue || scale > connect.MaxDecimalExponent || scale < -connect.MaxDecimalExponent:
		return nil, errMismatch
	case string(unscaled) == change.DefaultPlaceholder:
		return change.DefaultPlaceholder, nil
	}
	return connect.DecimalFromBytes(unscaled, int(scale)), nil
}

// BareNumeric returns the number in a VariableScaleDecimal that JSON without a schema has made a map.
func BareNumeric(v any) (_ connect.Decimal, isNumeric bool) {
	members, _ := v.(connect.Map)
	if len(members) != 2 {
		return connect.Decimal{}, false
	}
	scaleMember, _ := members.Get("scale")
	valueMember, _ := members.Get("value")
	scale, hasScale := reshape.Int64(scaleMember)
	text, _ := valueMember.(string)
	unscaled, err := base64.StdEncoding.Strict().DecodeString(text)
	if !hasScale || scale > connect.MaxDecimalExponent || scale < -connect.MaxDecimalExponent || err != nil ||
		text == "" || string(unscaled) == change.DefaultPlaceholder {
		return connect.Decimal{}, false
	}
	return connect.DecimalFromBytes(unscaled, int(scale)), true
}

func bits(s *connect.Schema) func(any) (any, error) {
	parameters := map[string]string{}
	for _, p := range s.Parameters {
		parameters[p.Name] = p.Value
	}
	sql := decode.NewSchema(value.Type{Kind: value.Bytea}, s.Name, parameters)
	return func(v any) (any, error) {
		data, ok := v.([]byte)
		if !ok {
			return nil, errMismatch
		}
		converted, err := sql.Convert(value.Binary(string(data)))
		return converted.S, err
	}
}

// AsDouble returns the double that a number in JSON without a schema stands for, if it is written as programs print a
// double: with the fewest digits, or with 17 as in C's 0.10000000000000001.
func AsDouble(d connect.Decimal) (_ float64, isDouble bool) {
	f, _ := strconv.ParseFloat(d.String(), 64) // an infinity is not printed as a decimal
	for _, fractionDigits := range []int{-1, 16} {
		printed, err := connect.ParseDecimal(strconv.FormatFloat(f, 'e', fractionDigits, 64))
		if err != nil {
			break
		}
		if printed, isExact := printed.Rescale(d.Scale); isExact && printed.Unscaled.Cmp(d.Unscaled) == 0 {
			return f, true
		}
	}
	return 0, false
}
