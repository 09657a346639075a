package schema

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/value"
)

// avroNode converts what the Avro library has decoded to typed JSON.
type avroNode struct {
	schema   *decode.Schema
	fields   []*avroNode
	elem     *avroNode
	branches map[string]*avroNode // of a union, by the name with which the library tags a value
}

// avroNodes holds the node of each record, so that a recursive schema becomes a cycle.
type avroNodes map[*format.Avro]*avroNode

func (known avroNodes) node(a *format.Avro) *avroNode {
	if n := known[a]; n != nil {
		return n
	}
	name := cmp.Or(a.Props.String("connect.name"), a.Name)
	n := &avroNode{}
	switch a.Type {
	case "union":
		return known.union(a)
	case "record":
		known[a] = n
		n.schema = decode.NewObject(name, connectParameters(a.Props))
		n.schema.Fields = make([]decode.Field, len(a.Fields))
		for i, f := range a.Fields {
			field := known.node(f.Type)
			n.fields = append(n.fields, field)
			n.schema.Fields[i] = decode.Field{Name: f.Name, Schema: field.schema, Required: !f.HasDefault}
		}
	case "map":
		n.elem = known.node(a.Elem)
		n.schema = decode.NewObject(name, connectParameters(a.Props))
		n.schema.Elem = n.elem.schema
	case "array":
		n.elem = known.node(a.Elem)
		n.schema = decode.NewArray(n.elem.schema)
	default:
		n.schema = avroScalar(a, name)
	}
	return n
}

func (known avroNodes) union(a *format.Avro) *avroNode {
	n := &avroNode{schema: decode.NewAny(), branches: map[string]*avroNode{}}
	optional := false
	for _, b := range a.Branches {
		if b.Type == "null" {
			optional = true
		} else {
			n.branches[cmp.Or(b.Name, b.Type)] = known.node(b)
		}
	}
	if len(n.branches) == 1 {
		for _, only := range n.branches {
			n.schema = only.schema
		}
	}
	if optional {
		n.schema = n.schema.AsOptional()
	}
	return n
}

// connectParameters returns the parameters that a converter has put into an Avro schema or a JSON Schema.
func connectParameters(attributes format.Object) map[string]string {
	parameters := map[string]string{}
	object, _ := attributes.Get("connect.parameters").(format.Object)
	for _, m := range object {
		parameters[m.Name] = fmt.Sprint(m.Value)
	}
	return parameters
}

func avroScalar(a *format.Avro, name string) *decode.Schema {
	stored, annotated := decode.ConnectType(a.Props.String("connect.type"))
	if plain := avroType(a.Type); !annotated || stored.Kind != plain.Kind {
		stored = plain
	}
	parameters := connectParameters(a.Props)
	logical := decode.AvroPrefix + a.Props.String("logicalType")
	switch {
	case logical == decode.AvroPrefix+"decimal":
		parameters[decode.ScaleParameter] = strconv.Itoa(a.Props.Int("scale"))
		parameters[decode.PrecisionParameter] = strconv.Itoa(a.Props.Int("precision"))
	case logical == decode.AvroPrefix+"uuid" && a.Type == "fixed":
		logical = decode.AvroFixedUUID
	}
	s := decode.NewSchema(stored, name, parameters)
	s.UseLogicalType(logical)
	s.HasDefault = a.Props.Get("connect.default") != nil
	s.Name = cmp.Or(s.Name, a.Props.String("logicalType"))
	return s
}

func avroType(name string) value.Type {
	switch name {
	case "int":
		return value.TypeInteger()
	case "long":
		return value.TypeBigint()
	case "fixed":
		return value.TypeBytea()
	case "enum":
		return value.TypeText()
	case "null":
		return value.TypeJSON()
	}
	t, _ := decode.ConnectType(name) // the other primitive types have the same names in Connect
	return t
}

func (n *avroNode) append(dst []byte, v any, depth int) ([]byte, error) {
	switch v := v.(type) {
	case nil:
		return append(dst, "null"...), nil
	case bool:
		return n.schema.Append(dst, value.Bool(v))
	case int32:
		return n.schema.Append(dst, value.Int(int64(v)))
	case int64:
		return n.schema.Append(dst, value.Int(v))
	case float32:
		return n.schema.Append(dst, decode.Float(float64(v), 32))
	case float64:
		return n.schema.Append(dst, decode.Float(v, 64))
	case string:
		return n.schema.Append(dst, validText(v))
	case []byte:
		return n.schema.Append(dst, value.Binary(string(v)))
	case []any:
		return n.appendArray(dst, v, depth)
	case map[string]any:
		if n.branches != nil {
			return n.appendUnion(dst, v, depth)
		}
		return n.appendObject(dst, v, depth)
	}
	return nil, fmt.Errorf("unexpected Avro value of type %T", v)
}

func (n *avroNode) appendUnion(dst []byte, tagged map[string]any, depth int) ([]byte, error) {
	for name, v := range tagged { // it has one entry
		if branch := n.branches[name]; branch != nil {
			return branch.append(dst, v, depth)
		}
	}
	return nil, fmt.Errorf("the Avro union has no branch of type %v", slices.Collect(maps.Keys(tagged)))
}

func (n *avroNode) appendArray(dst []byte, items []any, depth int) (_ []byte, err error) {
	if err := decode.CheckLimits(dst, depth); err != nil {
		return nil, err
	}
	dst = append(dst, '[')
	for i, item := range items {
		if err := decode.CheckLimits(dst, depth); err != nil {
			return nil, err
		}
		if dst, err = n.elem.append(decode.AppendSeparator(dst, i), item, depth+1); err != nil {
			return nil, err
		}
	}
	return append(dst, ']'), nil
}

// appendObject appends a record in the order of its fields, or a map in the order of its keys.
func (n *avroNode) appendObject(dst []byte, members map[string]any, depth int) (_ []byte, err error) {
	if err := decode.CheckLimits(dst, depth); err != nil {
		return nil, err
	}
	start := len(dst)
	dst = append(dst, '{')
	for i, field := range n.fields {
		name := n.schema.Fields[i].Name
		if dst, err = field.append(decode.AppendMemberName(dst, i, name), members[name], depth+1); err != nil {
			return nil, decode.InField(name, err)
		}
	}
	if n.elem != nil {
		for i, key := range slices.Sorted(maps.Keys(members)) {
			dst = decode.AppendMemberName(dst, i, validText(key).S)
			if dst, err = n.elem.append(dst, members[key], depth+1); err != nil {
				return nil, decode.InField(key, err)
			}
		}
	}
	return n.schema.FinishObject(append(dst, '}'), start)
}

// avroDecoder returns the function for decode.Codec.Decode. read decodes the data with the library.
func avroDecoder(root *format.Avro, read func([]byte) (any, error)) decodeFunc {
	n := avroNodes{}.node(root)
	return func(data []byte) ([]byte, *decode.Schema, error) {
		v, err := read(data)
		if err != nil {
			return nil, nil, err
		}
		text, err := n.append(make([]byte, 0, typedSizeFactor*len(data)), v, 0)
		return text, n.schema, err
	}
}
