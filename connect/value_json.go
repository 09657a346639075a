package connect

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"strconv"
	"time"

	"ottla.dev/ottla/internal/text/rawjson"
)

// MarshalJSON returns an object with the struct's fields in their order, so that a sink can pass any record's value to
// json.Marshal. A null field is null, even if it has a default.
//
// Unlike JsonConverter, which writes what Kafka's converter writes, MarshalJSON writes logical types so that they can
// be read without the schema: a Decimal as 12.50, a Date as "2024-03-01", a Time as "14:30:00.25", and a Timestamp in
// RFC 3339. Bytes are in base64. JSON has no numbers for "NaN", "Infinity" and "-Infinity", so they are strings.
func (s Struct) MarshalJSON() ([]byte, error) { return appendJSON(nil, nil, &s, 0) }

// MarshalJSON returns an object with the map's entries in their order, with values as in [Struct.MarshalJSON]. A key
// that is not a string is written as the text of its JSON, such as "7". Two keys with the same text are an error.
func (m Map) MarshalJSON() ([]byte, error) { return appendJSON(nil, nil, m, 0) }

// MarshalJSON returns a JSON number with all digits of the decimal.
func (d Decimal) MarshalJSON() ([]byte, error) { return []byte(d.orZero().String()), nil }

// UnmarshalJSON reads a JSON number, or a string that contains one. It also reads an object with the members Unscaled
// and Scale, which a program may have stored before Decimal had MarshalJSON.
func (d *Decimal) UnmarshalJSON(data []byte) error {
	if len(data) > 0 && data[0] == '{' {
		type fields Decimal // without this method
		return json.Unmarshal(data, (*fields)(d))
	}
	var number json.Number
	if err := json.Unmarshal(data, &number); err != nil || number == "" { // null leaves d unchanged
		return err
	}
	parsed, err := ParseDecimal(string(number))
	if err == nil {
		*d = parsed
	}
	return err
}

// orZero returns 0 for the zero value of Decimal, which a Go struct has in a field that was not set.
func (d Decimal) orZero() Decimal {
	if d.Unscaled == nil {
		d.Unscaled = new(big.Int)
	}
	return d
}

// timeLayout returns the layout of a time's text. s may be nil.
func timeLayout(s *Schema) string {
	switch {
	case s != nil && s.Name == DateName:
		return time.DateOnly
	case s != nil && s.Name == TimeName:
		return "15:04:05.999999999"
	}
	return time.RFC3339Nano
}

// appendJSON appends a value. s may be nil, and is needed only to tell dates and times from timestamps.
func appendJSON(dst []byte, s *Schema, value any, depth int) (_ []byte, err error) {
	if depth > maxDepth {
		return nil, errDepth()
	}
	switch v := value.(type) {
	case nil:
		return append(dst, "null"...), nil
	case string:
		return rawjson.AppendString(dst, v, rawjson.Go), nil
	case bool:
		return strconv.AppendBool(dst, v), nil
	case int8, int16, int32, int64:
		return strconv.AppendInt(dst, reflect.ValueOf(v).Int(), 10), nil
	case float32:
		return rawjson.AppendFloat(dst, v), nil
	case float64:
		return rawjson.AppendFloat(dst, v), nil
	case []byte:
		return append(base64.StdEncoding.AppendEncode(append(dst, '"'), v), '"'), nil
	case Decimal:
		return append(dst, v.orZero().String()...), nil
	case time.Time:
		return appendTime(dst, s, v), nil
	case *Struct:
		return appendStruct(dst, v, depth+1)
	case Map:
		return appendMap(dst, s, v, depth+1)
	case []any:
		dst = append(dst, '[')
		for i, element := range v {
			if dst, err = appendJSON(appendComma(dst, i), valueSchema(s), element, depth+1); err != nil {
				return nil, inElement(i, err)
			}
		}
		return append(dst, ']'), nil
	}

	// json.Marshal would start a new count of the depth, and so overflow the stack for a Go map in a Map that it
	// contains.
	if value, err = new(Normalizer).normalize(s, value, depth); err != nil {
		return nil, err
	}
	return appendJSON(dst, s, value, depth)
}

// appendComma appends the separator before element i.
func appendComma(dst []byte, i int) []byte {
	if i > 0 {
		return append(dst, ',')
	}
	return dst
}

func appendTime(dst []byte, s *Schema, t time.Time) []byte {
	const endOfDay = 24 * time.Hour
	layout := timeLayout(s)
	if layout != time.RFC3339Nano {
		t = t.UTC() // the layout has no zone
	}
	if s != nil && s.Name == TimeName && t.Sub(time.Unix(0, 0)) == endOfDay {
		return append(dst, `"24:00:00"`...) // SQL allows it, and the layout would turn it into the start of the day
	}
	return append(t.AppendFormat(append(dst, '"'), layout), '"')
}

func appendStruct(dst []byte, v *Struct, depth int) (_ []byte, err error) {
	if v == nil {
		return append(dst, "null"...), nil
	}
	if err := v.check(); err != nil {
		return nil, err
	}
	dst = append(dst, '{')
	for i, f := range v.Schema.Fields {
		dst = append(rawjson.AppendString(appendComma(dst, i), f.Name, rawjson.Go), ':')
		if dst, err = appendJSON(dst, f.Schema, v.Values[i], depth); err != nil {
			return nil, inField(f.Name, err)
		}
	}
	return append(dst, '}'), nil
}

func appendMap(dst []byte, s *Schema, v Map, depth int) ([]byte, error) {
	seen := map[string]bool{}
	dst = append(dst, '{')
	for i, e := range v {
		name, err := memberName(keySchema(s), e.Key, depth)
		if err != nil {
			return nil, inElement(i, err)
		}
		if seen[name] {
			return nil, errDuplicateKey(name)
		}
		seen[name] = true
		dst = append(rawjson.AppendString(appendComma(dst, i), name, rawjson.Go), ':')
		if dst, err = appendJSON(dst, valueSchema(s), e.Value, depth); err != nil {
			return nil, inField(name, err)
		}
	}
	return append(dst, '}'), nil
}

// memberName returns the name of a map's key in a JSON object.
func memberName(s *Schema, key any, depth int) (string, error) {
	if name, isString := key.(string); isString {
		return name, nil
	}
	// Each map within a key escapes the quotes of its own keys again, which doubles their length. The key therefore
	// gets only a few levels of nesting.
	const maxKeyDepth = 10
	text, err := appendJSON(nil, s, key, max(depth, maxDepth-maxKeyDepth))
	if err != nil {
		return "", fmt.Errorf("the map key cannot be written as JSON of at most %d levels", maxKeyDepth)
	}
	if text[0] == '"' { // a time or bytes
		return rawjson.Unescape(string(text[1 : len(text)-1])), nil
	}
	return string(text), nil
}
