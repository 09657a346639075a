package opensearch

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/logical"
)

const (
	maxMappingDepth  = 19 // below the default of index.mapping.depth.limit
	maxMappingFields = 100_000
	maxValueDepth    = 1000
	maxDefaultBytes  = 64 << 20 // that defaults may add to one document
)

type object = map[string]any

// mapper derives a mapping from a schema, and the values that fit that mapping. It is used for one
// schema or one value.
type mapper struct {
	compact bool
	widens  bool // numbers get the widest type of their kind
	// tolerates lets numeric and date fields keep the values of a database that the index cannot order, such as NaN and
	// infinity. They are then only in the document's source.
	tolerates    bool
	converts     func(logical.Kind) bool // reports whether the values of a kind are converted; may be nil
	fields       int
	defaultBytes int
}

func (m *mapper) isObject(s *connect.Schema) bool {
	return m.compact && (s.Key == nil || s.Key.Type == connect.TypeString)
}

// mapping returns nil for a part that is left to dynamic mapping.
func (m *mapper) mapping(s *connect.Schema, depth int) object {
	if m.fields++; s == nil || depth > maxMappingDepth || m.fields > maxMappingFields {
		return nil
	}
	fields := s.Fields
	switch kind := logical.KindOf(s); {
	case kind != logical.None && m.converts != nil && m.converts(kind):
		return convertedMapping(kind)
	case s.Type == connect.TypeArray:
		return m.mapping(s.Value, depth)
	case s.Type == connect.TypeMap && m.isObject(s):
		return object{"type": "object"}
	case s.Type == connect.TypeMap:
		fields = []connect.Field{{Name: "key", Schema: s.Key}, {Name: "value", Schema: s.Value}}
	case s.Type != connect.TypeStruct:
		return m.scalarMapping(s)
	}
	properties := object{}
	for _, f := range fields {
		if field := m.mapping(f.Schema, depth+1); field != nil && (depth > 0 || f.Name != idField) {
			properties[f.Name] = field
		}
	}
	return object{"properties": properties}
}

func convertedMapping(kind logical.Kind) object {
	switch kind {
	case logical.Decimal, logical.VariableDecimal:
		return object{"type": "double", "ignore_malformed": true}
	case logical.Instant:
		return object{"type": "date", "format": "strict_date_optional_time", "ignore_malformed": true}
	default:
		return object{"type": "keyword", "ignore_above": 256}
	}
}

func (m *mapper) scalarMapping(s *connect.Schema) object {
	kind := map[connect.Type]string{
		connect.TypeInt8: "byte", connect.TypeInt16: "short", connect.TypeInt32: "integer", connect.TypeInt64: "long",
		connect.TypeFloat32: "float",
		connect.TypeFloat64: "double",
		connect.TypeBoolean: "boolean",
		connect.TypeBytes:   "binary",
	}[s.Type]
	switch {
	case s.Type == connect.TypeString:
		return object{"type": "text", "fields": object{"keyword": object{"type": "keyword", "ignore_above": 256}}}
	case s.Name == connect.DateName, s.Name == connect.TimeName, s.Name == connect.TimestampName:
		kind = "date"
	case s.Name == connect.DecimalName:
		kind = "double"
	case m.widens && kind == "float":
		kind = "double"
	case m.widens && (kind == "byte" || kind == "short" || kind == "integer"):
		kind = "long"
	}
	mapping := object{"type": kind}
	if m.tolerates && (kind == "double" || kind == "float" || kind == "date") {
		mapping["ignore_malformed"] = true
	}
	if s.Default != nil && !s.Optional && kind != "binary" { // a search must not find a null as its default
		// Without a schema, a time is its milliseconds and a decimal is a number. Only NaN and infinity are quoted.
		if text, err := convert.AppendJSON(nil, nil, s.Default); err == nil && text[0] != '"' {
			mapping["null_value"] = json.RawMessage(text)
		}
	}
	return mapping
}

// place is where a value is in its document.
type place struct {
	depth     int
	isDefault bool       // it is part of a default
	dates     dateFields // at and below it
}

// member returns the place of a member of the object at p.
func (p place) member(name string) place {
	p.depth++
	p.dates = p.dates.of(name)
	return p
}

// value returns v without a schema: with defaults for required nulls, and dates and maps in the form that their
// mapping has.
func (m *mapper) value(s *connect.Schema, v any, at place) (any, error) {
	if at.isDefault {
		text, _ := v.(string)
		data, _ := v.([]byte)
		m.defaultBytes += 32 + len(text) + len(data)
	}
	if st, ok := v.(*connect.Struct); ok && st == nil {
		v = nil
	}
	switch {
	case at.depth > maxValueDepth || m.defaultBytes > maxDefaultBytes:
		return nil, errors.New("the value is nested too deeply, or the defaults of its null fields are too large")
	case s == nil:
		return v, nil
	case v == nil && !s.Optional && s.Default != nil:
		at.depth++
		at.isDefault = true
		return m.value(s, s.Default, at)
	case v == nil && !s.Optional:
		return nil, errors.New("null value for a required field that has no default")
	}
	switch v := v.(type) {
	case time.Time:
		return timeNumber(s, v, at.dates)
	case connect.Decimal:
		return withFraction(v), nil
	case *connect.Struct:
		return m.structValue(v, at)
	case connect.Map:
		return m.mapValue(s, v, at)
	case []any:
		at.depth++
		elements := make([]any, len(v))
		for i, element := range v {
			var err error
			if elements[i], err = m.value(s.Value, element, at); err != nil {
				return nil, err
			}
		}
		return elements, nil
	}
	return v, nil
}

// withFraction gives a whole number a decimal place, so that dynamic mapping does not take its field for a long.
func withFraction(d connect.Decimal) connect.Decimal {
	if d.Scale == 0 {
		d, _ = d.Rescale(1) // more digits are always exact
	}
	return d
}

func (m *mapper) structValue(v *connect.Struct, at place) (any, error) {
	if len(v.Values) != len(v.Schema.Fields) {
		return nil, fmt.Errorf("mismatching schema: the struct has %d values for %d fields",
			len(v.Values), len(v.Schema.Fields))
	}
	members := make(connect.Map, len(v.Values))
	for i, f := range v.Schema.Fields {
		value, err := m.value(f.Schema, v.Values[i], at.member(f.Name))
		if err != nil {
			return nil, fmt.Errorf("field %.100s: %w", f.Name, err)
		}
		if converted, isDecimal := value.(connect.Decimal); isDecimal && f.Schema == nil {
			value = withFraction(converted)
		}
		members[i] = connect.Entry{Key: f.Name, Value: value}
	}
	return members, nil
}

func (m *mapper) mapValue(s *connect.Schema, v connect.Map, at place) (any, error) {
	members := connect.Map{}
	entries := []any{}
	for _, e := range v {
		key, keyErr := m.value(s.Key, e.Key, at.member("key"))
		name := "value"
		if m.isObject(s) {
			name = convert.ToString(key)
		}
		value, err := m.value(s.Value, e.Value, at.member(name))
		switch {
		case keyErr != nil || err != nil:
			return nil, errors.Join(keyErr, err)
		case m.isObject(s):
			members = append(members, connect.Entry{Key: name, Value: value})
		default:
			entries = append(entries, connect.Map{{Key: "key", Value: key}, {Key: "value", Value: value}})
		}
	}
	if m.isObject(s) {
		return members, nil
	}
	return entries, nil
}
