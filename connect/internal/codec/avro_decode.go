package codec

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
)

// avroInput is data being decoded. After the first error, reads return zeros.
type avroInput struct {
	data   []byte
	err    error
	values allowance
}

func (in *avroInput) fail(err error) {
	in.data = nil
	if in.err == nil {
		in.err = err
	}
}

func (in *avroInput) long() int64 {
	n, size := binary.Varint(in.data)
	if size <= 0 {
		in.fail(errors.New("truncated or invalid number"))
		return 0
	}
	in.data = in.data[size:]
	return n
}

func (in *avroInput) take(n int64) []byte {
	if n < 0 || n > int64(len(in.data)) {
		in.fail(fmt.Errorf("a length of %d with %d bytes left", n, len(in.data)))
		return make([]byte, 8)
	}
	b := in.data[:n:n]
	in.data = in.data[n:]
	return b
}

func (in *avroInput) index(limit int) (int, bool) {
	i := in.long()
	if i < 0 || i >= int64(limit) {
		in.fail(fmt.Errorf("index %d in a union or enum of %d", i, limit))
	}
	return int(i), in.err == nil
}

func (in *avroInput) spend(n int) bool {
	if err := in.values.use(n); err != nil {
		in.fail(err)
	}
	return in.err == nil
}

// blocks calls element for each element of an array or map.
func (in *avroInput) blocks(element func()) {
	for n := in.long(); n != 0; n = in.long() {
		if n < 0 {
			n = -n
			in.long() // the size of the block
		}
		for ; n != 0 && in.spend(1); n-- {
			element()
		}
	}
}

type avroValue func(*avroInput) any

// avroReader makes a Connect schema, and the function that reads its values, from an Avro schema.
type avroReader struct {
	avroCodec
	budget
}

func (c avroCodec) decoder(source format.Schema) (decoder, error) {
	a := source.(*format.Avro)
	s, read, err := (&avroReader{avroCodec: c}).schema(a)
	return func(data []byte) (*connect.Schema, any, error) {
		if a.Type == "bytes" { // at the top level, bytes have no length
			return s, fromBytes(s, data), nil
		}
		in := avroInput{data: data, values: allowanceFor(data)}
		v := read(&in)
		if in.err != nil {
			return nil, nil, fmt.Errorf("invalid Avro data: %w", in.err)
		}
		return s, v, nil
	}, err
}

func fromBytes(s *connect.Schema, b []byte) any {
	if s.Name == connect.DecimalName {
		return connect.DecimalFromBytes(b, scaleOf(s))
	}
	return b
}

func (r *avroReader) schema(a *format.Avro) (s *connect.Schema, read avroValue, err error) {
	defer r.leave()
	if err := r.enter(); err != nil {
		return nil, nil, err
	}
	switch {
	case a.Type == "union":
		return r.union(a)
	case a.Type == "record":
		s, read, err = r.record(a)
	case a.Type == "map":
		s, read, err = r.entries(&format.Avro{Type: "string"}, a.Elem)
	case a.Type == "array" && isMapEntry(a.Elem):
		s, read, err = r.entries(a.Elem.Fields[0].Type, a.Elem.Fields[1].Type)
	case a.Type == "array":
		s, read, err = r.array(a)
	default:
		r.nodes += len(a.Symbols) / 8
		if s, err = r.primitiveFromAvro(a); err == nil {
			read = avroPrimitive(s, a)
		}
	}
	if err != nil {
		return nil, nil, err
	}
	s.Name = cmp.Or(a.Props.String("connect.name"), s.Name)
	s.Doc = a.Props.String("connect.doc")
	if err := readVersionAndParameters(s, a.Props); err != nil {
		return nil, nil, err
	}
	r.setDefault(s, a.Props.Get("connect.default"))
	return s, read, nil
}

// setDefault ignores a default that does not fit its type, which registries accept.
func (r *avroReader) setDefault(s *connect.Schema, tree any) {
	if tree != nil {
		if v, err := r.defaults().value(s, tree); err == nil {
			s.Default = v
		}
	}
}

func (r *avroReader) field(f format.AvroField) (*connect.Schema, avroValue, error) {
	s, read, err := r.schema(f.Type)
	if err == nil {
		r.setDefault(s, f.Default)
	}
	return s, read, err
}

func (r *avroReader) record(a *format.Avro) (*connect.Schema, avroValue, error) {
	s := &connect.Schema{Type: connect.TypeStruct}
	if !strings.HasPrefix(a.Name, avroUnnamed) {
		s.Name = a.Name
	}
	r.keep(s, avroRecordDoc, a.Doc)
	var fields []avroValue
	for _, f := range a.Fields {
		r.keep(s, avroFieldDoc+f.Name, f.Doc)
		schema, read, err := r.field(f)
		if err != nil {
			return nil, nil, r.innermost(f.Name, err)
		}
		s.Fields = append(s.Fields, connect.Field{Name: f.Name, Schema: schema})
		fields = append(fields, read)
	}
	return s, func(in *avroInput) any {
		if !in.spend(len(fields)) {
			return nil
		}
		st := connect.NewStruct(s)
		for i, read := range fields {
			st.Values[i] = r.orDefault(s.Fields[i].Schema, read(in))
		}
		return st
	}, nil
}

func (r *avroReader) array(a *format.Avro) (*connect.Schema, avroValue, error) {
	element, read, err := r.schema(a.Elem)
	return &connect.Schema{Type: connect.TypeArray, Value: element}, func(in *avroInput) any {
		list := []any{}
		in.blocks(func() { list = append(list, read(in)) })
		return list
	}, err
}

func (r *avroReader) entries(keys, values *format.Avro) (*connect.Schema, avroValue, error) {
	key, readKey, err := r.schema(keys)
	if err != nil {
		return nil, nil, err
	}
	value, readValue, err := r.schema(values)
	return &connect.Schema{Type: connect.TypeMap, Key: key, Value: value}, func(in *avroInput) any {
		m := connect.Map{}
		in.blocks(func() { m = append(m, connect.Entry{Key: readKey(in), Value: readValue(in)}) })
		return m
	}, err
}

// union reads null and one other type as that type, and any other union as a struct with a field
// for each type.
func (r *avroReader) union(a *format.Avro) (*connect.Schema, avroValue, error) {
	s := &connect.Schema{Type: connect.TypeStruct, Name: avroUnion}
	s.Optional = slices.ContainsFunc(a.Branches, func(b *format.Avro) bool { return b.Type == "null" })
	branches := make([]avroValue, len(a.Branches))
	for i, b := range a.Branches {
		if b.Type == "null" {
			branches[i] = func(*avroInput) any { return nil }
			continue
		}
		member, read, err := r.schema(b)
		if err != nil {
			return nil, nil, err
		}
		member.Optional = true
		if s.Optional && len(a.Branches) == 2 {
			s = member
			branches[i] = read
			continue
		}
		position := len(s.Fields)
		s.Fields = append(s.Fields, connect.Field{Name: r.unionField(b), Schema: member})
		branches[i] = func(in *avroInput) any {
			in.spend(len(s.Fields) / 4)
			st := connect.NewStruct(s)
			st.Values[position] = read(in)
			return st
		}
	}
	return s, func(in *avroInput) any {
		if i, ok := in.index(len(branches)); ok {
			return branches[i](in)
		}
		return nil
	}, nil
}

func avroPrimitive(s *connect.Schema, a *format.Avro) avroValue {
	switch a.Type {
	case "boolean":
		return func(in *avroInput) any { return in.take(1)[0] != 0 }
	case "float":
		return func(in *avroInput) any { return math.Float32frombits(binary.LittleEndian.Uint32(in.take(4))) }
	case "double":
		return func(in *avroInput) any { return math.Float64frombits(binary.LittleEndian.Uint64(in.take(8))) }
	case "string":
		return func(in *avroInput) any { return string(in.take(in.long())) }
	case "bytes":
		return func(in *avroInput) any { return fromBytes(s, in.take(in.long())) }
	case "fixed":
		return func(in *avroInput) any { return fromBytes(s, in.take(int64(a.Size))) }
	case "enum":
		return func(in *avroInput) any {
			if i, ok := in.index(len(a.Symbols)); ok {
				return a.Symbols[i]
			}
			return nil
		}
	}
	return func(in *avroInput) any {
		v, err := fromInteger(s, in.long())
		if err != nil {
			in.fail(err)
		}
		return v
	}
}

// AvroFileDecoder is the reverse of AvroFile. Its function reads one record from the start of a block.
func AvroFileDecoder(a *format.Avro) (*connect.Schema, func([]byte) (_ any, rest []byte, _ error), error) {
	c := avroCodec{options: options{keepNulls: true}, metadata: true, enhanced: true, namesTimes: true}
	s, read, err := (&avroReader{avroCodec: c}).schema(a)
	return s, func(data []byte) (any, []byte, error) {
		in := avroInput{data: data, values: allowanceFor(data)}
		v := read(&in)
		if in.err != nil {
			return nil, nil, fmt.Errorf("invalid Avro data: %w", in.err)
		}
		return v, in.data, nil
	}, err
}
