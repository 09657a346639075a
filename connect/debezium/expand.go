package debezium

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cache"
)

// The limits of an expanded payload, without which a small one could take much memory.
const (
	maxExpandedPath   = 1024 // bytes in the path of a member, which is its schema's name
	maxExpandedDepth  = 64
	maxExpandedFields = 4096    // in one struct
	maxExpandedValues = 4 << 20 // in all structs, including the nulls of absent members
)

// expander turns the text of a JSON object into a struct, whose schema it infers.
type expander struct {
	name                     string
	nulls, emptyArrays, avro bool
	values                   int                                  // in the structs of the current payload
	schemas                  cache.Cache[string, *connect.Schema] // by shape, so that converters see few schemas
}

func newExpander(cfg connect.Config) *expander {
	return &expander{
		name:        cfg.String("table.field.event.payload"),
		nulls:       cfg.String("table.json.payload.null.behavior") != "ignore",
		emptyArrays: cfg.String("table.json.payload.empty.array.behavior") != "ignore",
		avro:        cfg.String("field.name.adjustment.mode") == "avro",
	}
}

func (e *expander) expand(text string) (*connect.Struct, error) {
	if !strings.HasPrefix(text, "{") {
		return nil, errors.New("it is not a JSON object")
	}
	parsed, err := convert.ParseJSON([]byte(text))
	if err != nil {
		return nil, err
	}
	schema, err := e.infer(e.name, parsed, 0)
	if err != nil {
		return nil, err
	}
	shape := appendShape(nil, schema)
	if known, ok := e.schemas.Entries[string(shape)]; ok {
		schema = known
	} else {
		e.schemas.Put(string(shape), schema, 32*len(shape))
	}
	object, _ := parsed.(connect.Map)
	e.values = 0
	return e.fillStruct(schema, object)
}

func appendShape(dst []byte, s *connect.Schema) []byte {
	dst = strconv.AppendBool(append(dst, byte(s.Type)), s.Optional)
	if s.Value != nil {
		dst = appendShape(dst, s.Value)
	}
	for _, f := range s.Fields {
		dst = appendShape(convert.AppendJSONString(dst, f.Name), f.Schema)
	}
	return append(dst, 0)
}

func (e *expander) fieldName(key any) string {
	if e.avro {
		return avroName(convert.ToString(key), false)
	}
	return convert.ToString(key)
}

// infer returns the schema of a value, or nil if the value is left out.
func (e *expander) infer(name string, value any, depth int) (_ *connect.Schema, err error) {
	if depth > maxExpandedDepth {
		return nil, fmt.Errorf("it is nested deeper than the limit of %d levels", maxExpandedDepth)
	}
	s := &connect.Schema{Type: convert.TypeOf(value), Optional: true}
	switch v := value.(type) {
	case connect.Decimal: // Debezium gives every fraction this type, and consumers rely on the schema
		s.Type = connect.TypeFloat64
		if v.Scale == 0 {
			return nil, fmt.Errorf("the number in %s does not fit the type %v", name, connect.TypeInt64)
		}
	case nil:
		s.Type = connect.TypeBytes
		if !e.nulls {
			return nil, nil
		}
	case int64:
		if v == int64(int32(v)) {
			s.Type = connect.TypeInt32
		}
	case []any:
		if len(v) > 0 {
			s.Value, err = e.inferElements(name, v, depth+1)
		} else {
			s.Value = (&connect.Schema{Type: connect.TypeString, Optional: true})
			if !e.emptyArrays {
				return nil, nil
			}
		}
	case connect.Map:
		if len(name) > maxExpandedPath || len(v) > maxExpandedFields {
			return nil, errTooLarge()
		}
		s.Type = connect.TypeStruct
		s.Name = name
		for _, entry := range v {
			f := connect.Field{Name: e.fieldName(entry.Key)}
			if f.Schema, err = e.infer(strings.TrimPrefix(name+"."+f.Name, "."), entry.Value, depth+1); err != nil {
				return nil, err
			}
			if f.Schema != nil && (!e.avro || s.Index(f.Name) < 0) {
				s.Fields = append(s.Fields, f)
			}
		}
	}
	return s, err
}

// inferElements returns the common schema of an array's elements.
func (e *expander) inferElements(name string, elements []any, depth int) (common *connect.Schema, err error) {
	for _, element := range elements {
		if element == nil {
			continue
		}
		elementName := name
		if _, nested := element.([]any); nested {
			elementName = ""
		}
		s, err := e.infer(elementName, element, depth)
		switch {
		case err != nil:
			return nil, err
		case s == nil:
		case common == nil:
			common = s
		case s.Type != common.Type:
			return nil, fmt.Errorf("the array %s has elements of the types %v and %v", name, common.Type, s.Type)
		case s.Type == connect.TypeStruct && !s.Equal(common):
			merge(common, s)
			if len(common.Fields) > maxExpandedFields {
				return nil, errTooLarge()
			}
		}
	}
	if common == nil {
		if common, err = e.infer("", nil, depth); err == nil && common == nil {
			err = fmt.Errorf("the type of the elements of the array %s is unknown", name)
		}
	}
	return common, err
}

func errTooLarge() error {
	return fmt.Errorf("it exceeds a limit: %d members in an object, %d values in all, or %d bytes in a path",
		maxExpandedFields, maxExpandedValues, maxExpandedPath)
}

// merge adds the fields of b to a new struct schema. Bytes stand for null, and give way.
func merge(merged, b *connect.Schema) {
	merged.Optional = false // as in Debezium
	for _, f := range b.Fields {
		if i := merged.Index(f.Name); i < 0 {
			merged.Fields = append(merged.Fields, f)
		} else if merged.Fields[i].Schema.Type == connect.TypeBytes {
			merged.Fields[i] = f
		}
	}
}

func (e *expander) fillStruct(s *connect.Schema, object connect.Map) (_ *connect.Struct, err error) {
	if e.values += len(s.Fields); e.values > maxExpandedValues {
		return nil, errTooLarge()
	}
	out := connect.NewStruct(s)
	next := 0
	for _, entry := range object {
		name := e.fieldName(entry.Key)
		i := next
		if i >= len(s.Fields) || s.Fields[i].Name != name {
			i = s.Index(name)
		}
		if i < 0 {
			if list, isList := entry.Value.([]any); entry.Value != nil && (!isList || len(list) > 0) {
				return nil, fmt.Errorf("the objects of an array differ in the nested member %q", name)
			}
			continue
		}
		if out.Values[i], err = e.fill(s.Fields[i].Schema, entry.Value); err != nil {
			return nil, err
		}
		next = i + 1
	}
	return out, nil
}

func (e *expander) fill(s *connect.Schema, value any) (_ any, err error) {
	if n, ok := value.(int64); ok && s.Type == connect.TypeInt32 && n == int64(int32(n)) {
		return int32(n), nil
	}
	if d, ok := value.(connect.Decimal); ok && s.Type == connect.TypeFloat64 {
		return strconv.ParseFloat(d.String(), 64)
	}
	if object, ok := value.(connect.Map); ok && s.Type == connect.TypeStruct {
		return e.fillStruct(s, object)
	}
	if value == nil && !s.Optional || value != nil && convert.TypeOf(value) != s.Type {
		return nil, fmt.Errorf("an array has both %v and %s in one place", s.Type, convert.Describe(value))
	}
	elements, _ := value.([]any)
	for i := 0; i < len(elements) && err == nil; i++ {
		elements[i], err = e.fill(s.Value, elements[i])
	}
	return value, err
}
