package schema

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/value"
)

// The parameters of a field that have the name and the default of its Connect schema.
const (
	nameParameter    = "connect.name"
	defaultParameter = "connect.default"
)

// protoSchemas derives the schemas of typed values from the messages of a registered file.
type protoSchemas struct {
	source   *format.Protobuf
	messages map[protoreflect.MessageDescriptor]*decode.Schema
}

// wrappedField returns the only field of a wrapper such as google.protobuf.Int64Value, or nil.
func wrappedField(m protoreflect.MessageDescriptor) protoreflect.FieldDescriptor {
	if m.FullName().Parent() != "google.protobuf" || m.Fields().Len() != 1 {
		return nil
	}
	if f := m.Fields().Get(0); f.Name() == "value" && f.Message() == nil && !f.IsList() {
		return f
	}
	return nil
}

// hasOwnJSON reports whether a message is one such as Struct or Any, for which Protobuf defines a JSON form.
func hasOwnJSON(m protoreflect.MessageDescriptor) bool {
	return m.FullName().Parent() == "google.protobuf" && m.Name() != "Timestamp" && m.Name() != "Duration"
}

// messageName restores the name of Debezium's decimal. Converters nest it in the row's message, without its package.
func messageName(m protoreflect.MessageDescriptor) string {
	if m.Name() == "VariableScaleDecimal" && m.Fields().ByName("scale") != nil && m.Fields().ByName("value") != nil {
		return decode.VariableDecimal
	}
	return string(m.FullName())
}

func (d *protoSchemas) messageSchema(m protoreflect.MessageDescriptor) *decode.Schema {
	if s := d.messages[m]; s != nil {
		return s
	}
	switch wrapped := wrappedField(m); {
	case wrapped != nil:
		d.messages[m] = d.elementSchema(wrapped, nil)
	case hasOwnJSON(m):
		d.messages[m] = decode.NewAny()
	default:
		s := decode.NewObject(messageName(m), nil)
		s.Fields = make([]decode.Field, m.Fields().Len())
		d.messages[m] = s // before the fields, which may refer to it
		for i := range s.Fields {
			f := m.Fields().Get(i)
			s.Fields[i] = decode.Field{
				Name:     string(f.Name()),
				Schema:   d.fieldSchema(f),
				Required: f.Cardinality() == protoreflect.Required,
			}
		}
	}
	return d.messages[m]
}

func (d *protoSchemas) fieldSchema(f protoreflect.FieldDescriptor) *decode.Schema {
	parameters := d.source.FieldParameters(f)
	switch {
	case f.IsMap():
		s := decode.NewObject("", nil)
		s.Elem = d.elementSchema(f.MapValue(), parameters)
		return s
	case f.IsList():
		return decode.NewArray(d.elementSchema(f, parameters))
	case f.HasPresence():
		s := d.elementSchema(f, parameters).AsOptional()
		_, s.HasDefault = parameters[defaultParameter]
		return s
	}
	return d.elementSchema(f, parameters)
}

func (d *protoSchemas) elementSchema(f protoreflect.FieldDescriptor, parameters map[string]string) *decode.Schema {
	m := f.Message()
	if m == nil {
		stored := protoType(f.Kind())
		if annotated, ok := decode.ConnectType(parameters["connect.type"]); ok && annotated.Kind == stored.Kind {
			stored = annotated
		}
		return decode.NewSchema(stored, parameters[nameParameter], parameters)
	}
	if wrapped := wrappedField(m); wrapped != nil {
		return d.elementSchema(wrapped, parameters)
	}
	s := d.messageSchema(m)
	if m.FullName() != decode.ProtobufDecimal || len(parameters) == 0 {
		return s
	}
	parameters[decode.PrecisionParameter] = parameters["precision"]
	sized := decode.NewObject(s.Name, parameters)
	sized.Fields = s.Fields
	return sized
}

func protoType(kind protoreflect.Kind) value.Type {
	switch kind {
	case protoreflect.BoolKind:
		return value.TypeBoolean()
	case protoreflect.StringKind, protoreflect.EnumKind:
		return value.TypeText()
	case protoreflect.BytesKind:
		return value.TypeBytea()
	case protoreflect.FloatKind:
		return value.TypeReal()
	case protoreflect.DoubleKind:
		return value.TypeDouble()
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return value.TypeInteger()
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return value.TypeNumeric()
	default:
		return value.TypeBigint()
	}
}
