package schema

import (
	"encoding/base64"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"time"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

// GoEncoder returns a function that encodes what package encoding/json has written for a value of a Go type. It fails
// if the type cannot fit the schema, whatever its value.
func (r *Registered) GoEncoder(t reflect.Type) (func(text []byte) ([]byte, error), error) {
	types := goTypes{}
	root := types.describe(t)
	if err := (typeCheck{r.Format, map[typePair]bool{}}).check(root, r.Schema); err != nil {
		return nil, err
	}
	anything := types.describe(reflect.TypeFor[any]())
	encode := func(text []byte, omitsNulls bool) ([]byte, error) {
		native, err := goJSON{r.Format, anything, omitsNulls}.append(nil, root, r.Schema, string(text))
		if err != nil {
			return nil, err
		}
		return r.FromJSON(native)
	}
	return func(text []byte) ([]byte, error) {
		data, err := encode(text, false)
		if err != nil && r.Format == decode.JSONSchema {
			// A nil pointer is null, but a JSON Schema often allows a property to be absent and not to be null.
			return encode(text, true)
		}
		return data, err
	}, nil
}

// goJSON converts the JSON of package encoding/json to the JSON that FromJSON expects. A time.Time is text where Avro
// counts milliseconds, a []byte is base64, and a nil slice is null where the schema has an array.
type goJSON struct {
	format     decode.Format
	anything   *goType
	omitsNulls bool
}

// append appends the JSON value raw, which is valid and compact. Its schema s is nil if it is not known.
func (c goJSON) append(dst []byte, g *goType, s *decode.Schema, raw string) ([]byte, error) {
	switch {
	case s == nil || s.Kind == value.Null:
	case raw == "null":
		return c.appendNull(dst, g, s)
	case raw[0] == '{' && s.Kind == value.Object:
		return c.appendObject(dst, g, s, raw)
	case raw[0] == '[' && s.Kind == value.Array:
		return c.appendArray(dst, g, s, raw)
	case raw[0] == '"' && (s.Kind == value.Timestamp || s.Kind == value.Date):
		return appendGoTime(dst, s, raw)
	case s.Kind == value.TimeOfDay || s.Kind == value.Interval:
		return c.appendDuration(dst, s, raw)
	case raw[0] == '"' && s.Kind == value.Bytea && c.format == decode.Avro:
		bytes, err := base64.StdEncoding.DecodeString(unquote(raw))
		return appendAvroBytes(dst, string(bytes)), err
	}
	return append(dst, raw...), nil
}

func unquote(raw string) string { return rawjson.Unescape(raw[1 : len(raw)-1]) }

func (c goJSON) appendNull(dst []byte, g *goType, s *decode.Schema) ([]byte, error) {
	switch {
	case s.Optional:
	case g.nilIsEmpty && s.Kind == value.Array:
		return append(dst, "[]"...), nil
	case g.nilIsEmpty && s.Kind == value.Object:
		return append(dst, "{}"...), nil
	case g.nilIsEmpty && (s.Kind == value.Bytea || g.kind == value.Bytea):
		return append(dst, `""`...), nil
	case c.format == decode.Avro: // FromJSON would take a top-level null for the string "null"
		return nil, errors.New("the value is nil, and the schema does not allow null")
	}
	return append(dst, "null"...), nil
}

func (c goJSON) appendArray(dst []byte, g *goType, s *decode.Schema, raw string) (_ []byte, err error) {
	dst = append(dst, '[')
	it := rawjson.ItemsAt(raw, 0, false)
	for i := 0; it.Next(); i++ {
		if dst, err = c.append(decode.AppendSeparator(dst, i), g.elem, s.Elem, it.Raw()); err != nil {
			return nil, err
		}
	}
	return append(dst, ']'), nil
}

// A goMember is a member of a JSON object, with the Go type of its value.
type goMember struct {
	name, raw string
	of        *goType
}

// members returns the members of an object. It restores the zero values that a tag such as omitempty has left out,
// because Avro would write the field's default in their place, and a required field would be missing.
func (c goJSON) members(g *goType, s *decode.Schema, raw string) []goMember {
	members := make([]goMember, 0, len(g.fields))
	for it := rawjson.ItemsAt(raw, 0, false); it.Next(); {
		m := goMember{it.Name(), it.Raw(), g.elem}
		if i := slices.IndexFunc(g.fields, func(f goField) bool { return f.name == m.name }); i >= 0 {
			m.of = g.fields[i].of
		} else if m.of == nil {
			m.of = c.anything
		}
		members = append(members, m)
	}
	for _, f := range g.fields {
		omitted := f.zero != "" && !slices.ContainsFunc(members, func(m goMember) bool { return m.name == f.name })
		if omitted && (c.format == decode.Avro || fieldNamed(s, f.name).Required) {
			members = append(members, goMember{f.name, f.zero, f.of})
		}
	}
	return members
}

func (c goJSON) appendObject(dst []byte, g *goType, s *decode.Schema, raw string) (_ []byte, err error) {
	dst = append(dst, '{')
	written := 0
	for _, m := range c.members(g, s, raw) {
		f := fieldNamed(s, m.name)
		if c.omitsNulls && m.raw == "null" && !f.Required {
			continue
		}
		if dst, err = c.append(decode.AppendMemberName(dst, written, f.Name), m.of, f.Schema, m.raw); err != nil {
			return nil, decode.InField(f.Name, err)
		}
		written++
	}
	return append(dst, '}'), nil
}

// appendGoTime appends a time.Time as the number that the schema stores. If the schema stores text, the text stays.
func appendGoTime(dst []byte, s *decode.Schema, raw string) ([]byte, error) {
	t, err := time.Parse(time.RFC3339Nano, unquote(raw))
	if err != nil {
		return nil, err
	}
	v := value.FromTime(t)
	if s.Kind == value.Date {
		// The date is that in the time's own zone: midnight in Oslo is still the day before in UTC.
		const secondsPerDay = 24 * 60 * 60
		year, month, day := t.Date()
		v = value.DateFromDays(time.Date(year, month, day, 0, 0, 0, 0, time.UTC).Unix() / secondsPerDay)
	}
	if stored := s.StoredTime(v); stored.Kind == value.Bigint {
		return strconv.AppendInt(dst, stored.N, 10), nil
	}
	if s.Kind == value.Date {
		return value.AppendQuoted(dst, t.Format(time.DateOnly)), nil
	}
	return append(dst, raw...), nil
}

// appendDuration appends a time.Duration as a time of day or an interval.
func (c goJSON) appendDuration(dst []byte, s *decode.Schema, raw string) ([]byte, error) {
	nanos, err := strconv.ParseInt(raw, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("%.100s is not a time.Duration", raw)
	}
	if s.Name == "google.protobuf.Duration" {
		const nanoScale = 9
		return append(value.AppendText(append(dst, '"'), value.Decimal(nanos, nanoScale)), `s"`...), nil
	}
	v := value.Clock(time.Duration(nanos).Microseconds())
	if s.Kind == value.Interval {
		v = value.DurationMicros(v.N)
	}
	if v = s.StoredTime(v); v.Kind != value.Bigint {
		return nil, fmt.Errorf("the logical type %s cannot be written", s.Name)
	}
	return strconv.AppendInt(dst, v.N, 10), nil
}
