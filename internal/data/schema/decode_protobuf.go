package schema

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

// The parameters of a field that have the name and the default of its Connect schema.
const (
	nameParameter    = "connect.name"
	defaultParameter = "connect.default"
)

// protoDecoder converts the messages of a registered file to typed JSON.
type protoDecoder struct {
	protoCodec
	source *format.Protobuf

	mu       sync.Mutex
	messages map[protoreflect.MessageDescriptor]*decode.Schema
}

func (d *protoDecoder) decode(data []byte) ([]byte, *decode.Schema, error) {
	of, body, err := format.IndexedMessage(d.source.File(), data)
	if err != nil {
		return nil, nil, err
	}
	m := dynamicpb.NewMessage(of)
	options := proto.UnmarshalOptions{Resolver: d.types, RecursionLimit: value.MaxDepth}
	if err := options.Unmarshal(body, m); err != nil {
		return nil, nil, err
	}
	d.mu.Lock()
	s := d.messageSchema(of)
	d.mu.Unlock()
	text, err := d.appendMessage(make([]byte, 0, typedSizeFactor*len(data)), s, m, 0)
	return text, s, err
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

func (d *protoDecoder) messageSchema(m protoreflect.MessageDescriptor) *decode.Schema {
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

func (d *protoDecoder) fieldSchema(f protoreflect.FieldDescriptor) *decode.Schema {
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

func (d *protoDecoder) elementSchema(f protoreflect.FieldDescriptor, parameters map[string]string) *decode.Schema {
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

// appendMessage writes null for a field that has presence and is not set.
func (d *protoDecoder) appendMessage(
	dst []byte, s *decode.Schema, m protoreflect.Message, depth int,
) (_ []byte, err error) {
	of := m.Descriptor()
	if wrapped := wrappedField(of); wrapped != nil {
		return d.appendElement(dst, s, wrapped, m.Get(wrapped), depth)
	}
	if hasOwnJSON(of) {
		return d.appendOwnJSON(dst, m, depth)
	}
	if err := decode.CheckLimits(dst, depth); err != nil {
		return nil, err
	}
	start := len(dst)
	dst = append(dst, '{')
	for i, field := range s.Fields {
		f := of.Fields().Get(i)
		dst = decode.AppendMemberName(dst, i, field.Name)
		switch {
		case f.HasPresence() && !m.Has(f):
			dst = append(dst, "null"...)
		case f.IsMap():
			dst, err = d.appendMap(dst, field.Schema.Elem, f.MapValue(), m.Get(f).Map(), depth+1)
		case f.IsList():
			dst, err = d.appendList(dst, field.Schema.Elem, f, m.Get(f).List(), depth+1)
		default:
			dst, err = d.appendElement(dst, field.Schema, f, m.Get(f), depth+1)
		}
		if err != nil {
			return nil, decode.InField(field.Name, err)
		}
	}
	return s.FinishObject(append(dst, '}'), start)
}

func (d *protoDecoder) appendOwnJSON(dst []byte, m protoreflect.Message, depth int) ([]byte, error) {
	text, err := d.marshal(m.Interface())
	if err != nil {
		return nil, err
	}
	dst = append(dst, text...)
	return dst, decode.CheckLimits(dst, depth+rawjson.Nesting(string(text))-1)
}

func (d *protoDecoder) appendList(
	dst []byte, elem *decode.Schema, f protoreflect.FieldDescriptor, list protoreflect.List, depth int,
) (_ []byte, err error) {
	if err := decode.CheckLimits(dst, depth); err != nil {
		return nil, err
	}
	dst = append(dst, '[')
	for i := range list.Len() {
		if dst, err = d.appendElement(decode.AppendSeparator(dst, i), elem, f, list.Get(i), depth+1); err != nil {
			return nil, err
		}
	}
	return append(dst, ']'), nil
}

func (d *protoDecoder) appendMap(
	dst []byte, elem *decode.Schema, f protoreflect.FieldDescriptor, m protoreflect.Map, depth int,
) (_ []byte, err error) {
	if err := decode.CheckLimits(dst, depth); err != nil {
		return nil, err
	}
	var keys []protoreflect.MapKey
	for key := range m.Range {
		keys = append(keys, key)
	}
	slices.SortFunc(keys, func(a, b protoreflect.MapKey) int { return strings.Compare(a.String(), b.String()) })
	dst = append(dst, '{')
	for i, key := range keys {
		dst = decode.AppendMemberName(dst, i, validText(key.String()).S)
		if dst, err = d.appendElement(dst, elem, f, m.Get(key), depth+1); err != nil {
			return nil, decode.InField(key.String(), err)
		}
	}
	return append(dst, '}'), nil
}

func (d *protoDecoder) appendElement(
	dst []byte, s *decode.Schema, f protoreflect.FieldDescriptor, v protoreflect.Value, depth int,
) ([]byte, error) {
	switch x := v.Interface().(type) {
	case protoreflect.Message:
		return d.appendMessage(dst, s, x, depth)
	case protoreflect.EnumNumber:
		if known := f.Enum().Values().ByNumber(x); known != nil {
			return s.Append(dst, value.String(string(known.Name())))
		}
		return strconv.AppendInt(dst, int64(x), 10), nil
	case bool:
		return strconv.AppendBool(dst, x), nil
	case int32, int64:
		return s.Append(dst, value.Int(v.Int()))
	case uint32, uint64:
		return strconv.AppendUint(dst, v.Uint(), 10), nil
	case float32:
		return s.Append(dst, decode.Float(float64(x), 32))
	case float64:
		return s.Append(dst, decode.Float(x, 64))
	case string:
		return s.Append(dst, validText(x))
	case []byte:
		return s.Append(dst, value.Binary(string(x)))
	}
	return nil, fmt.Errorf("unexpected Protobuf value of kind %s", f.Kind())
}
