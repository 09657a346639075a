package schema

import (
	"cmp"
	"fmt"
	"strconv"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/value"
)

// describe gives a node and those in it the schemas of their typed values. a is the same type with its annotations.
func (n *avroNode) describe(a *format.Avro) *decode.Schema {
	if n.schema != nil {
		return n.schema
	}
	name := cmp.Or(a.Props.String("connect.name"), a.Name)
	switch n.kind {
	case avroUnion:
		n.schema = n.describeUnion(a)
	case avroRecord:
		n.schema = decode.NewObject(name, connectParameters(a.Props)) // before the fields, which may refer to it
		n.schema.Fields = make([]decode.Field, len(a.Fields))
		for i, f := range a.Fields {
			field := n.children[i].describe(f.Type)
			n.schema.Fields[i] = decode.Field{Name: f.Name, Schema: field, Required: !f.HasDefault}
		}
	case avroMap:
		n.schema = decode.NewObject(name, connectParameters(a.Props))
		n.schema.Elem = n.children[0].describe(a.Elem)
	case avroArray:
		n.schema = decode.NewArray(n.children[0].describe(a.Elem))
	default:
		n.schema = avroScalar(a, name)
		n.isPlain = !n.schema.Converts()
	}
	n.checked = n.kind != avroUnion && n.schema.MayReject()
	return n.schema
}

func (n *avroNode) describeUnion(a *format.Avro) *decode.Schema {
	s := decode.NewAny()
	optional := false
	for i, b := range n.children {
		branch := b.describe(a.Branches[i])
		if i == n.onlyBranch {
			s = branch
		}
		optional = optional || b.kind == avroNull
	}
	if optional {
		return s.AsOptional()
	}
	return s
}

// decode is decode.Codec.Decode.
func (n *avroNode) decode(data []byte) ([]byte, *decode.Schema, error) {
	text, err := n.toJSON(data, typedStyle)
	return text, n.schema, err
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
