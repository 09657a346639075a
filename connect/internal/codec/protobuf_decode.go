package codec

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"
	pr "google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
)

type (
	protoValueReader func(pr.Value) (any, error)
	protoFieldReader func(pr.Message) (any, error)
)

// protoReader makes a Connect schema, and the function that reads its values, from a message.
type protoReader struct {
	protoCodec
	budget
	source *format.Protobuf
	values *allowance // of the record being decoded
}

func (c protoCodec) decoder(source format.Schema) (decoder, error) {
	type plan struct {
		schema *connect.Schema
		read   protoValueReader
		err    error
	}
	file := source.(*format.Protobuf)
	plans := map[pr.FullName]plan{}
	values := new(allowance)
	return func(data []byte) (*connect.Schema, any, error) {
		desc, data, err := format.IndexedMessage(file.File(), data)
		if err != nil {
			return nil, nil, fmt.Errorf("invalid Protobuf data: %w", err)
		}
		p, ok := plans[desc.FullName()]
		if !ok {
			p.schema, p.read, p.err = (&protoReader{
				protoCodec: c,
				source:     file,
				values:     values,
			}).message(desc, nil, c.rawPrimitives)
			plans[desc.FullName()] = p
		}
		if p.err != nil {
			return nil, nil, p.err
		}
		m := dynamicpb.NewMessage(desc)
		if err := (proto.UnmarshalOptions{
			DiscardUnknown: true,
			RecursionLimit: format.MaxDepth,
		}).Unmarshal(data, m); err != nil {
			return nil, nil, fmt.Errorf("invalid Protobuf data: %w", err)
		}
		*values = allowanceFor(data)
		v, err := p.read(pr.ValueOfMessage(m))
		return p.schema, v, err
	}, nil
}

// numbered returns a field of a well-known message, or nil.
func numbered(v pr.Value, n pr.FieldNumber) any {
	if f := v.Message().Descriptor().Fields().ByNumber(n); f != nil {
		return v.Message().Get(f).Interface()
	}
	return nil
}

func (c protoCodec) logicalFromProto(name pr.FullName, params map[string]string) (*connect.Schema, protoValueReader) {
	part := func(v pr.Value, n pr.FieldNumber) int {
		i, _ := numbered(v, n).(int32)
		return int(i)
	}
	switch name {
	case "google.protobuf.Timestamp":
		s := connect.TimestampSchema()
		return s, func(v pr.Value) (any, error) {
			seconds, _ := numbered(v, 1).(int64)
			return c.exact.time(s, time.Unix(seconds, int64(part(v, 2)))), nil
		}
	case "google.type.Date":
		return connect.DateSchema(), func(v pr.Value) (any, error) {
			return time.Date(part(v, 1), time.Month(part(v, 2)), part(v, 3), 0, 0, 0, 0, time.UTC), nil
		}
	case "google.type.TimeOfDay":
		s := connect.TimeSchema()
		return s, func(v pr.Value) (any, error) {
			return c.exact.time(s, time.Date(1970, 1, 1, part(v, 1), part(v, 2), part(v, 3), part(v, 4), time.UTC)), nil
		}
	case "confluent.type.Decimal":
		scale, err := strconv.Atoi(params["scale"])
		s := connect.DecimalSchema(scale)
		if params["precision"] != "" {
			setParameter(s, precisionName, params["precision"])
		}
		return s, func(v pr.Value) (any, error) {
			b, _ := numbered(v, 1).([]byte)
			d := connect.DecimalFromBytes(b, part(v, 3))
			if err != nil { // the schema declares no scale
				return d, checkScale(d.Scale)
			}
			return rescaled(d, scale)
		}
	}
	return nil, nil
}

func (r *protoReader) message(
	m pr.MessageDescriptor, params map[string]string, unwrap bool,
) (*connect.Schema, protoValueReader, error) {
	if s, read := r.logicalFromProto(m.FullName(), params); s != nil {
		return s, read, nil
	}
	if unwrap && isWrapper(m) && !m.Fields().Get(0).IsList() {
		f := m.Fields().Get(0)
		s, read, err := r.element(f, params)
		return s, func(v pr.Value) (any, error) { return read(v.Message().Get(f)) }, err
	}
	s := &connect.Schema{Type: connect.TypeStruct, Name: string(m.Name())}
	if r.enhanced {
		s.Name = string(m.FullName())
	}
	var readers []protoFieldReader
	for i := range m.Oneofs().Len() {
		if o := m.Oneofs().Get(i); !o.IsSynthetic() {
			field, read, err := r.oneof(o)
			if err != nil {
				return nil, nil, err
			}
			s.Fields = append(s.Fields, field)
			readers = append(readers, read)
		}
	}
	members, err := r.fields(s, m.Fields(), false)
	read := r.structReader(s, append(readers, members...))
	return s, func(v pr.Value) (any, error) { return read(v.Message()) }, err
}

func (r *protoReader) structReader(s *connect.Schema, fields []protoFieldReader) protoFieldReader {
	return func(m pr.Message) (_ any, err error) {
		if err := r.values.use(len(fields)); err != nil {
			return nil, err
		}
		st := connect.NewStruct(s)
		for i, read := range fields {
			if st.Values[i], err = read(m); err != nil {
				return nil, inField(s.Fields[i].Name, err)
			}
		}
		return st, nil
	}
}

func (r *protoReader) oneof(o pr.OneofDescriptor) (connect.Field, protoFieldReader, error) {
	s := &connect.Schema{Type: connect.TypeStruct, Name: protoUnion + "." + string(o.Name()), Optional: true}
	name := string(o.Name())
	if r.unionIndex {
		name += "_" + strconv.Itoa(o.Index())
	}
	members, err := r.fields(s, o.Fields(), true)
	read := r.structReader(s, members)
	return connect.Field{Name: name, Schema: s}, func(m pr.Message) (any, error) {
		if m.WhichOneof(o) == nil {
			return nil, nil
		}
		return read(m)
	}, err
}

// fields adds to s either the fields that are in a oneof or those that are not.
func (r *protoReader) fields(
	s *connect.Schema, list pr.FieldDescriptors, inOneof bool,
) (readers []protoFieldReader, err error) {
	for i := range list.Len() {
		f := list.Get(i)
		if o := f.ContainingOneof(); inOneof != (o != nil && !o.IsSynthetic()) {
			continue
		}
		schema, read, err := r.field(f)
		if err != nil {
			return nil, r.innermost(string(f.Name()), err)
		}
		schema.Optional = true
		setParameter(schema, protoTag, strconv.Itoa(int(f.Number())))
		s.Fields = append(s.Fields, connect.Field{Name: string(f.Name()), Schema: schema})
		readers = append(readers, func(m pr.Message) (any, error) {
			if f.HasPresence() && !m.Has(f) && (inOneof || !f.HasDefault()) {
				return nil, nil
			}
			return read(m.Get(f))
		})
	}
	return readers, nil
}

func (r *protoReader) field(f pr.FieldDescriptor) (*connect.Schema, protoValueReader, error) {
	if f.IsMap() {
		return r.mapField(f)
	}
	params := r.source.FieldParameters(f)
	s, read, err := r.element(f, params)
	if err != nil {
		return nil, nil, err
	}
	if isWrapped := s.Type == connect.TypeStruct && isWrapper(f.Message()); !isWrapped {
		restoreDebeziumType(s, params)
	}
	if !f.IsList() {
		return s, read, nil
	}
	return &connect.Schema{Type: connect.TypeArray, Value: s}, func(v pr.Value) (_ any, err error) {
		list := make([]any, v.List().Len())
		for i := 0; i < len(list) && err == nil; i++ {
			list[i], err = read(v.List().Get(i))
		}
		return list, err
	}, nil
}

// restoreDebeziumType sets what fieldMeta has written for ottla.logical.type.names.
func restoreDebeziumType(s *connect.Schema, params map[string]string) {
	if name := params[typeNameParameter]; isDebeziumType(name) {
		s.Name = name
	}
	for _, name := range slices.Sorted(maps.Keys(params)) {
		if isDebeziumParameter(name) {
			setParameter(s, name, params[name])
		}
	}
}

func (r *protoReader) mapField(f pr.FieldDescriptor) (*connect.Schema, protoValueReader, error) {
	key, readKey, keyErr := r.element(f.MapKey(), nil)
	value, readValue, err := r.element(f.MapValue(), r.source.FieldParameters(f))
	return &connect.Schema{Type: connect.TypeMap, Key: key, Value: value}, func(v pr.Value) (_ any, err error) {
		var keys []pr.MapKey
		v.Map().Range(func(k pr.MapKey, _ pr.Value) bool {
			keys = append(keys, k)
			return true
		})
		slices.SortFunc(keys, func(a, b pr.MapKey) int { return cmp.Compare(a.String(), b.String()) })
		m := make(connect.Map, len(keys))
		for i := 0; i < len(keys) && err == nil; i++ {
			if m[i].Key, err = readKey(keys[i].Value()); err == nil {
				m[i].Value, err = readValue(v.Map().Get(keys[i]))
			}
		}
		return m, err
	}, cmp.Or(keyErr, err)
}

func (r *protoReader) element(
	f pr.FieldDescriptor, params map[string]string,
) (*connect.Schema, protoValueReader, error) {
	defer r.leave()
	if err := r.enter(); err != nil {
		return nil, nil, err
	}
	s := &connect.Schema{}
	read := protoValueReader(func(v pr.Value) (any, error) { return v.Interface(), nil })
	switch f.Kind() {
	case pr.MessageKind, pr.GroupKind:
		return r.message(f.Message(), params, r.wrappers)
	case pr.EnumKind:
		s, read = r.enum(f.Enum())
	case pr.BoolKind:
		s.Type = connect.TypeBoolean
	case pr.StringKind:
		s.Type = connect.TypeString
	case pr.BytesKind:
		s.Type = connect.TypeBytes
		read = func(v pr.Value) (any, error) { return append([]byte{}, v.Bytes()...), nil }
	case pr.FloatKind:
		s.Type = connect.TypeFloat32
	case pr.DoubleKind:
		s.Type = connect.TypeFloat64
	case pr.Int64Kind, pr.Sint64Kind, pr.Sfixed64Kind:
		s.Type = connect.TypeInt64
	case pr.Uint32Kind, pr.Fixed32Kind, pr.Uint64Kind, pr.Fixed64Kind:
		s.Type = connect.TypeInt64
		read = func(v pr.Value) (any, error) { return int64(v.Uint()), nil }
	default:
		s.Type = cmp.Or(
			map[string]connect.Type{"int8": connect.TypeInt8, "int16": connect.TypeInt16}[params["connect.type"]],
			connect.TypeInt32)
		read = func(v pr.Value) (any, error) { return fromInteger(s, v.Int()) }
	}
	return s, read, nil
}

func (r *protoReader) enum(e pr.EnumDescriptor) (*connect.Schema, protoValueReader) {
	s := &connect.Schema{Type: connect.TypeString, Name: string(e.Name())}
	if r.enhanced {
		s.Name = string(e.FullName())
	}
	setParameter(s, protoEnum, s.Name)
	r.nodes += e.Values().Len() / 8
	for i := range e.Values().Len() {
		v := e.Values().Get(i)
		s.Parameters = append(s.Parameters, connect.Parameter{
			Name:  protoEnum + "." + string(v.Name()),
			Value: strconv.Itoa(int(v.Number())),
		})
	}
	if r.intEnums {
		s.Type = connect.TypeInt32
		return s, func(v pr.Value) (any, error) { return int32(v.Enum()), nil }
	}
	return s, func(v pr.Value) (any, error) {
		if value := e.Values().ByNumber(v.Enum()); value != nil {
			return string(value.Name()), nil
		}
		return fmt.Sprintf("UNKNOWN_ENUM_VALUE_%s_%d", e.Name(), v.Enum()), nil
	}
}
