package debezium

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
)

// documentConverter turns BSON values into Connect's. While a schema is inferred, nil stands for
// that of a null, which fits any other.
type documentConverter struct {
	arraysAsStructs bool
	// rejectsMixed makes an error, and not a struct, of an array whose elements have different types.
	rejectsMixed bool
	avroNames    bool
}

func (c documentConverter) fieldName(name string) string {
	if c.avroNames {
		return avroName(name, false)
	}
	return name
}

func (c documentConverter) schemaName(name string) string {
	parts := strings.Split(name, ".")
	for i, part := range parts {
		parts[i] = c.fieldName(part)
	}
	return strings.Join(parts, ".")
}

func optionalSchema(t connect.Type) *connect.Schema { return &connect.Schema{Type: t, Optional: true} }

// asDocument returns the fields of a value that becomes a struct.
func (c documentConverter) asDocument(value any) (_ bson.D, ok bool) {
	switch v := value.(type) {
	case bson.D:
		return v, true
	case bson.Regex:
		return bson.D{{Key: "regex", Value: v.Pattern}, {Key: "options", Value: v.Options}}, true
	case bson.CodeWithScope:
		return bson.D{{Key: "code", Value: v.Code}, {Key: "scope", Value: v.Scope}}, true
	case bson.A:
		if !c.arraysAsStructs {
			return nil, false
		}
		doc := make(bson.D, len(v))
		for i, element := range v {
			doc[i] = bson.E{Key: "_" + strconv.Itoa(i), Value: element}
		}
		return doc, true
	}
	return nil, false
}

func (c documentConverter) structSchema(name string, doc bson.D) (*connect.Schema, error) {
	s := &connect.Schema{Type: connect.TypeStruct, Optional: true, Name: name}
	seen := make(map[string]bool, len(doc))
	for _, field := range doc {
		if field.Value == (bson.Undefined{}) {
			continue
		}
		fieldName := c.fieldName(field.Key)
		if seen[fieldName] {
			return nil, fmt.Errorf("duplicate field %q in %s after the adjustment of names", fieldName, name)
		}
		seen[fieldName] = true
		schema, err := c.schema(name+"."+fieldName, field.Value)
		if err != nil {
			return nil, err
		}
		s.Fields = append(s.Fields, connect.Field{Name: fieldName, Schema: schema})
	}
	return s, nil
}

func (c documentConverter) schema(name string, value any) (*connect.Schema, error) {
	switch v := value.(type) {
	case nil, bson.Undefined:
		return nil, nil
	case string, bson.JavaScript, bson.Symbol, bson.ObjectID, bson.Decimal128, bson.MinKey, bson.MaxKey:
		return optionalSchema(connect.TypeString), nil
	case int32:
		return optionalSchema(connect.TypeInt32), nil
	case int64:
		return optionalSchema(connect.TypeInt64), nil
	case float64:
		return optionalSchema(connect.TypeFloat64), nil
	case bool:
		return optionalSchema(connect.TypeBoolean), nil
	case bson.Binary:
		return optionalSchema(connect.TypeBytes), nil
	case bson.DateTime, bson.Timestamp:
		return connect.TimestampSchema().AsOptional(), nil
	case bson.Regex:
		name = "io.debezium.mongodb.regex"
	case bson.D:
		if len(v) == 0 {
			name = ""
		}
	case bson.A:
		if !c.arraysAsStructs {
			return c.arraySchema(name, v)
		}
	}
	doc, ok := c.asDocument(value)
	if !ok {
		return nil, fmt.Errorf("field %s has the type %T, which Connect lacks; leave it out with field.exclude.list",
			name, value)
	}
	return c.structSchema(name, doc)
}

func (c documentConverter) arraySchema(name string, array bson.A) (*connect.Schema, error) {
	s := optionalSchema(connect.TypeArray)
	for _, element := range array {
		schema, err := c.schema(name, element)
		if err != nil {
			return nil, err
		}
		var ok bool
		switch s.Value, ok = unify(s.Value, schema); {
		case ok:
		case c.rejectsMixed:
			return nil, fmt.Errorf("the elements of the array %s have different types; set array.encoding=document",
				name)
		default:
			c.arraysAsStructs = true
			return c.schema(name, array)
		}
	}
	return s, nil
}

// unify returns a schema for the values of both a and b. It may change a.
func unify(a, b *connect.Schema) (_ *connect.Schema, ok bool) {
	switch {
	case a == nil:
		return b, true
	case b == nil:
		return a, true
	// An int32 fits both of the wider numbers, as in [1, 2.5].
	case a.Type == connect.TypeInt32 && isWideNumber(b):
		return b, true
	case b.Type == connect.TypeInt32 && isWideNumber(a):
		return a, true
	case a.Type != b.Type || a.Type != connect.TypeStruct && a.Name != b.Name:
		return nil, false
	case a.Name == "":
		a.Name = b.Name
	}
	for _, f := range b.Fields {
		i := a.Index(f.Name)
		if i < 0 {
			a.Fields = append(a.Fields, f)
		} else if a.Fields[i].Schema, ok = unify(a.Fields[i].Schema, f.Schema); !ok {
			return nil, false
		}
	}
	a.Value, ok = unify(a.Value, b.Value)
	return a, ok
}

func isWideNumber(s *connect.Schema) bool {
	return s.Type == connect.TypeFloat64 || s.Type == connect.TypeInt64 && s.Name == ""
}

// resolveNulls makes an optional string of each value that was only ever null.
func resolveNulls(s *connect.Schema) *connect.Schema {
	if s == nil {
		return optionalSchema(connect.TypeString)
	}
	for i, f := range s.Fields {
		s.Fields[i].Schema = resolveNulls(f.Schema)
	}
	if s.Type == connect.TypeArray {
		s.Value = resolveNulls(s.Value)
	}
	return s
}

func (c documentConverter) structValue(s *connect.Schema, doc bson.D) *connect.Struct {
	out := connect.NewStruct(s)
	for i, field := range doc {
		name := c.fieldName(field.Key)
		at := i
		if i >= len(s.Fields) || s.Fields[i].Name != name {
			at = s.Index(name)
		}
		if at >= 0 {
			out.Values[at] = c.value(s.Fields[at].Schema, field.Value)
		}
	}
	return out
}

func (c documentConverter) value(s *connect.Schema, value any) any {
	c.arraysAsStructs = s.Type == connect.TypeStruct
	if doc, ok := c.asDocument(value); ok {
		return c.structValue(s, doc)
	}
	switch v := value.(type) {
	case bson.A:
		elements := make([]any, len(v))
		for i, element := range v {
			elements[i] = c.value(s.Value, element)
		}
		return elements
	case int32:
		if s.Type == connect.TypeFloat64 {
			return float64(v)
		} else if s.Type == connect.TypeInt64 {
			return int64(v)
		}
	case bson.Undefined:
		return nil
	case bson.JavaScript:
		return string(v)
	case bson.Symbol:
		return string(v)
	case bson.MinKey:
		return "MinKey"
	case bson.MaxKey:
		return "MaxKey"
	case bson.ObjectID:
		return v.Hex()
	case bson.Decimal128:
		return v.String()
	case bson.Binary:
		return v.Data
	case bson.DateTime:
		return v.Time().UTC()
	case bson.Timestamp:
		return time.Unix(int64(v.T), 0).UTC()
	}
	return value
}
