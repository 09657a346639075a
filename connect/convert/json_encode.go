package convert

import (
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/text/java"
	"ottla.dev/ottla/internal/text/rawjson"
)

const (
	millisPerDay    = 24 * 60 * 60 * 1000
	maxDefaultBytes = 64 << 20 // that defaults may add to one value
)

// JSONEncoder writes values as JsonConverter does with schemas.enable=false. It caches the field
// names of structs, and is not safe for concurrent use. The zero value has the converter's defaults.
type JSONEncoder struct {
	NumericDecimals bool // decimal.format=NUMERIC
	KeepNulls       bool // a null in an optional field is not replaced by its default

	strict bool // nor is one in a required field, which is then an error

	members      memberCache
	defaultBytes int // in the current value
}

// AppendJSON appends a value as JSON without its schema, which may be nil. For many values, a
// JSONEncoder is faster.
func AppendJSON(dst []byte, schema *connect.Schema, value any) ([]byte, error) {
	return new(JSONEncoder).Append(dst, schema, value)
}

// Append appends a value as JSON. Without a schema, a struct follows its own, a decimal is a
// number, and a time is its milliseconds since the epoch.
func (e *JSONEncoder) Append(dst []byte, schema *connect.Schema, value any) ([]byte, error) {
	e.defaultBytes = 0
	return e.append(dst, schema, value, 0)
}

func (e *JSONEncoder) append(dst []byte, s *connect.Schema, value any, depth int) ([]byte, error) {
	if depth > maxDepth {
		return nil, errDepth()
	}
	var t connect.Type
	var err error
	switch v := value.(type) {
	case nil:
		switch {
		case s != nil && s.Default != nil && (!e.KeepNulls || !s.Optional && !e.strict):
			return e.appendDefault(dst, s, depth+1)
		case s != nil && !s.Optional:
			return nil, errNull(s)
		}
		return append(dst, "null"...), nil
	case string:
		t = connect.TypeString
		dst = AppendJSONString(dst, v)
	case int64:
		t = connect.TypeInt64
		dst = strconv.AppendInt(dst, v, 10)
	case int32:
		t = connect.TypeInt32
		dst = strconv.AppendInt(dst, int64(v), 10)
	case int16:
		t = connect.TypeInt16
		dst = strconv.AppendInt(dst, int64(v), 10)
	case int8:
		t = connect.TypeInt8
		dst = strconv.AppendInt(dst, int64(v), 10)
	case bool:
		t = connect.TypeBoolean
		dst = strconv.AppendBool(dst, v)
	case float32:
		t = connect.TypeFloat32
		dst = appendJSONFloat(dst, float64(v), 32)
	case float64:
		t = connect.TypeFloat64
		dst = appendJSONFloat(dst, v, 64)
	case []byte:
		t = connect.TypeBytes
		dst = appendBase64(dst, v)
	case connect.Decimal:
		return e.appendDecimal(dst, s, v)
	case time.Time:
		n, err := TimeNumber(s, v)
		return strconv.AppendInt(dst, n, 10), err
	case *connect.Struct:
		if v == nil {
			return e.append(dst, s, nil, depth)
		}
		return e.appendStruct(dst, s, v, depth+1)
	case []any:
		t = connect.TypeArray
		dst, err = e.appendArray(dst, s, v, depth+1)
	case connect.Map:
		t = connect.TypeMap
		dst, err = e.appendMap(dst, s, v, depth+1)
	}
	if t == 0 || s != nil && s.Type != t {
		return nil, errType(s, value)
	}
	return dst, err
}

func (e *JSONEncoder) appendDefault(dst []byte, s *connect.Schema, depth int) ([]byte, error) {
	out, err := e.append(dst, s, s.Default, depth)
	if e.defaultBytes += len(out) - len(dst); err == nil && e.defaultBytes > maxDefaultBytes {
		return nil, fmt.Errorf("the defaults of null fields exceed the limit of %d bytes", maxDefaultBytes)
	}
	return out, err
}

func errNull(s *connect.Schema) error {
	return fmt.Errorf("null value for a required %v", s.Type)
}

func errType(s *connect.Schema, value any) error {
	if s == nil {
		return fmt.Errorf("unsupported value of Go type %T", value)
	}
	return fmt.Errorf("invalid value for a schema of type %v: %s", s.Type, Describe(value))
}

func (e *JSONEncoder) appendStruct(dst []byte, s *connect.Schema, v *connect.Struct, depth int) (_ []byte, err error) {
	switch {
	case s == nil:
		s = v.Schema
	case s.Type != connect.TypeStruct:
		return nil, errType(s, v)
	case s != v.Schema && !sameFields(s, v.Schema):
		return nil, errors.New("mismatching schema: the struct has other fields than its declared schema")
	}
	if len(v.Values) != len(s.Fields) {
		return nil, fmt.Errorf("mismatching schema: the struct has %d values for %d fields",
			len(v.Values), len(s.Fields))
	}
	m := e.members.of(s)
	dst = append(dst, '{')
	for i, name := range m.names {
		dst = append(dst, name...)
		isSource := i == m.sourceField && depth == 1
		if isSource && m.source != nil && v.Values[i] == m.source {
			dst = append(dst, m.sourceText...)
			continue
		}
		start := len(dst)
		if dst, err = e.append(dst, s.Fields[i].Schema, v.Values[i], depth); err != nil {
			return nil, inField(s.Fields[i].Name, err)
		}
		if isSource {
			m.keepSource(v.Values[i], dst[start:])
		}
	}
	return append(dst, '}'), nil
}

func sameFields(a, b *connect.Schema) bool {
	if len(a.Fields) != len(b.Fields) {
		return false
	}
	for i, f := range a.Fields {
		if f.Name != b.Fields[i].Name {
			return false
		}
	}
	return true
}

// comma appends the separator before element i.
func comma(dst []byte, i int) []byte {
	if i > 0 {
		return append(dst, ',')
	}
	return dst
}

func (e *JSONEncoder) appendArray(dst []byte, s *connect.Schema, v []any, depth int) (_ []byte, err error) {
	if s != nil {
		s = s.Value
	}
	dst = append(dst, '[')
	for i, element := range v {
		if dst, err = e.append(comma(dst, i), s, element, depth); err != nil {
			return nil, err
		}
	}
	return append(dst, ']'), nil
}

func (e *JSONEncoder) appendMap(dst []byte, s *connect.Schema, v connect.Map, depth int) (_ []byte, err error) {
	var keys, values *connect.Schema
	if s != nil {
		keys = s.Key
		values = s.Value
	}
	object := keys == nil || keys.Type == connect.TypeString
	for i := 0; keys == nil && object && i < len(v); i++ {
		_, object = v[i].Key.(string)
	}
	open := "["
	before := "["
	between := ","
	after := "]"
	end := "]"
	if object {
		open = "{"
		before = ""
		between = ":"
		after = ""
		end = "}"
	}
	dst = append(dst, open...)
	for i, entry := range v {
		if object && entry.Key == nil && keys.Optional && (keys.Default == nil || e.KeepNulls) {
			entry.Key = "null"
		}
		if dst, err = e.append(append(comma(dst, i), before...), keys, entry.Key, depth); err != nil {
			return nil, err
		}
		if dst, err = e.append(append(dst, between...), values, entry.Value, depth); err != nil {
			return nil, err
		}
		dst = append(dst, after...)
	}
	return append(dst, end...), nil
}

func (e *JSONEncoder) appendDecimal(dst []byte, s *connect.Schema, d connect.Decimal) ([]byte, error) {
	if s != nil && s.Name != connect.DecimalName {
		return nil, errType(s, d)
	}
	if s == nil || e.NumericDecimals {
		return java.AppendDecimal(dst, d.Unscaled, d.Scale), nil
	}
	scale, err := decimalScale(s)
	if err != nil {
		return nil, err
	}
	scaled := d
	exact := false
	if max(scale-d.Scale, d.Scale-scale) <= maxNumberLength {
		scaled, exact = d.Rescale(scale)
	}
	if !exact {
		return nil, fmt.Errorf("decimal of scale %d does not fit its schema's scale %d", d.Scale, scale)
	}
	var buf [16]byte
	return appendBase64(dst, twos.Append(buf[:0], scaled.Unscaled, 0)), nil
}

func decimalScale(s *connect.Schema) (int, error) {
	scale, err := strconv.Atoi(s.Parameter("scale"))
	if err != nil || scale < -connect.MaxDecimalExponent || scale > connect.MaxDecimalExponent {
		return 0, fmt.Errorf("invalid scale %.20q in a Decimal schema", s.Parameter("scale"))
	}
	return scale, nil
}

// TimeNumber returns the physical value of a Date (days), a Time or a Timestamp (milliseconds).
// Without a schema, t is a Timestamp.
func TimeNumber(s *connect.Schema, t time.Time) (int64, error) {
	millis := t.UnixMilli()
	switch {
	case s == nil || s.Name == connect.TimestampName:
		return millis, nil
	case s.Name == connect.DateName && millis%millisPerDay == 0:
		return millis / millisPerDay, nil
	case s.Name == connect.DateName:
		return 0, errors.New("invalid Date: it has a time of day")
	case s.Name == connect.TimeName && millis >= 0 && millis <= millisPerDay:
		return millis, nil
	case s.Name == connect.TimeName:
		return 0, errors.New("invalid Time: it is not on 1970-01-01")
	}
	return 0, errType(s, t)
}

func appendBase64(dst, b []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(dst, '"'), b), '"')
}

func appendJSONFloat(dst []byte, f float64, bits int) []byte {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return append(java.AppendFloat(append(dst, '"'), f, bits), '"')
	}
	return java.AppendFloat(dst, f, bits)
}

// AppendJSONString appends a quoted string with the escapes of Java's Jackson library: control
// characters, quotes, backslashes and characters beyond U+FFFF. Invalid UTF-8 becomes U+FFFD.
func AppendJSONString(dst []byte, s string) []byte {
	return rawjson.AppendString(dst, s, rawjson.Jackson)
}
