package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/twos"
)

func (c avroCodec) encoder(s *connect.Schema, target format.Schema) (encoder, error) {
	a := target.(*format.Avro)
	if a.Type == "bytes" && s.Type == connect.TypeBytes { // at the top level, bytes have no length
		return func(dst []byte, v any) ([]byte, error) {
			b, err := avroBytes(s, a, v)
			return append(dst, b...), err
		}, nil
	}
	return c.nullable(s, a)
}

// nullable returns an encoder that also accepts null.
func (c avroCodec) nullable(s *connect.Schema, a *format.Avro) (encoder, error) {
	null := slices.IndexFunc(a.Branches, func(b *format.Avro) bool { return b.Type == "null" })
	encode, err := c.required(s, a)
	return func(dst []byte, v any) ([]byte, error) {
		if v = c.orDefault(s, v); v != nil {
			return encode(dst, v)
		}
		if null < 0 {
			return nil, mismatch(s, nil)
		}
		return binary.AppendVarint(dst, int64(null)), nil
	}, err
}

func (c avroCodec) required(s *connect.Schema, a *format.Avro) (encoder, error) {
	switch {
	case a.Type == "union" && s.Name == avroUnion:
		return c.unionEncoder(s, a)
	case a.Type == "union":
		return c.branchEncoder(s, a)
	case a.Type == "record" && s.Type == connect.TypeStruct:
		return c.recordEncoder(s, a)
	case a.Type == "array" && s.Type == connect.TypeArray:
		element, err := c.nullable(s.Value, a.Elem)
		return blockEncoder[[]any](s, element), err
	case a.Type == "map" && s.Type == connect.TypeMap:
		return c.mapEncoder(s, &format.Avro{Type: "string"}, a.Elem)
	case a.Type == "array" && s.Type == connect.TypeMap && isMapEntry(a.Elem):
		return c.mapEncoder(s, a.Elem.Fields[0].Type, a.Elem.Fields[1].Type)
	}
	if encode := avroNumberEncoder(s, a); encode != nil {
		return encode, nil
	}
	if encode := avroTextEncoder(s, a); encode != nil {
		return encode, nil
	}
	return nil, fmt.Errorf("a value of type %s cannot be written as Avro's %s", s.Type, a.Type)
}

// branchEncoder writes the branch with the schema's name, or else the first that fits.
func (c avroCodec) branchEncoder(s *connect.Schema, a *format.Avro) (encoder, error) {
	var best encoder
	err := fmt.Errorf("no branch of the union fits a value of type %s", s.Type)
	for i, b := range a.Branches {
		named := b.Name != "" && b.Name == c.fullName(s.Name)
		if best != nil && !named || b.Type == "null" {
			continue
		}
		encode, e := c.required(s, b)
		err = e
		if e == nil {
			best = func(dst []byte, v any) ([]byte, error) { return encode(binary.AppendVarint(dst, int64(i)), v) }
		}
	}
	if best == nil {
		return nil, err
	}
	return best, nil
}

func structOf(s *connect.Schema, v any) (*connect.Struct, error) {
	if st, ok := v.(*connect.Struct); ok && st != nil && len(st.Values) == len(s.Fields) {
		return st, nil
	}
	return nil, mismatch(s, v)
}

func (c avroCodec) unionEncoder(s *connect.Schema, a *format.Avro) (_ encoder, err error) {
	members := make([]encoder, len(s.Fields))
	for i, f := range s.Fields {
		j := slices.IndexFunc(a.Branches, func(b *format.Avro) bool { return c.unionField(b) == f.Name })
		if j < 0 {
			members[i], err = c.branchEncoder(f.Schema, a)
		} else {
			var encode encoder
			encode, err = c.required(f.Schema, a.Branches[j])
			members[i] = func(dst []byte, v any) ([]byte, error) {
				return encode(binary.AppendVarint(dst, int64(j)), v)
			}
		}
		if err != nil {
			return nil, inField(f.Name, err)
		}
	}
	return func(dst []byte, v any) ([]byte, error) {
		st, err := structOf(s, v)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(st.Values, func(v any) bool { return v != nil }); i >= 0 {
			return members[i](dst, st.Values[i])
		}
		return nil, mismatch(s, nil)
	}, nil
}

func (c avroCodec) recordEncoder(s *connect.Schema, a *format.Avro) (_ encoder, err error) {
	index := map[string]int{}
	for i, f := range s.Fields {
		index[c.name(f.Name)] = i
	}
	from := make([]int, len(a.Fields))
	fields := make([]encoder, len(a.Fields))
	for i, f := range a.Fields {
		j, ok := index[f.Name]
		delete(index, f.Name)
		from[i] = j
		if ok {
			fields[i], err = c.nullable(s.Fields[j].Schema, f.Type)
		} else {
			from[i] = -1
			fields[i], err = c.defaultEncoder(f)
		}
		if err != nil {
			return nil, inField(f.Name, err)
		}
	}
	var unknown []int // the fields that a schema from the registry lacks
	if c.rejectsUnknown {
		unknown = slices.Sorted(maps.Values(index))
	}
	return func(dst []byte, v any) ([]byte, error) {
		st, err := structOf(s, v)
		if err != nil {
			return nil, err
		}
		for _, i := range unknown {
			if st.Values[i] != nil {
				return nil, fmt.Errorf("the Avro record %s has no field %s; register a schema with it, or set the "+
					"converter's %s=ignore to drop its value", a.Name, s.Fields[i].Name, convert.UnknownFieldsProperty)
			}
		}
		for i, encode := range fields {
			var value any
			if from[i] >= 0 {
				value = st.Values[from[i]]
			}
			if dst, err = encode(dst, value); err != nil {
				return nil, inField(a.Fields[i].Name, err)
			}
		}
		return dst, nil
	}, nil
}

// defaultEncoder writes the default of a field that the record lacks.
func (c avroCodec) defaultEncoder(f format.AvroField) (encoder, error) {
	c.keepNulls = false
	s, _, err := (&avroReader{avroCodec: c}).field(f)
	if err != nil {
		return nil, err
	}
	if !f.HasDefault || f.Default != nil && s.Default == nil {
		return nil, errors.New("the record lacks it, and it has no usable default")
	}
	return c.nullable(s, f.Type)
}

func blockEncoder[L ~[]E, E any](s *connect.Schema, element func([]byte, E) ([]byte, error)) encoder {
	return func(dst []byte, v any) (_ []byte, err error) {
		list, ok := v.(L)
		if !ok {
			return nil, mismatch(s, v)
		}
		if len(list) > 0 {
			dst = binary.AppendVarint(dst, int64(len(list)))
		}
		for _, e := range list {
			if dst, err = element(dst, e); err != nil {
				return nil, err
			}
		}
		return append(dst, 0), nil
	}
}

func (c avroCodec) mapEncoder(s *connect.Schema, keys, values *format.Avro) (encoder, error) {
	key, err := c.nullable(s.Key, keys)
	if err != nil {
		return nil, err
	}
	value, err := c.nullable(s.Value, values)
	return blockEncoder[connect.Map](s, func(dst []byte, e connect.Entry) ([]byte, error) {
		dst, err := key(dst, e.Key)
		if err != nil {
			return nil, err
		}
		return value(dst, e.Value)
	}), err
}

func avroNumberEncoder(s *connect.Schema, a *format.Avro) encoder {
	switch integer := isInteger(s.Type); {
	case a.Type == "long" && integer, a.Type == "int" && integer && s.Type != connect.TypeInt64:
		return func(dst []byte, v any) ([]byte, error) {
			n, err := integerOf(s, v)
			return binary.AppendVarint(dst, n), err
		}
	case a.Type == "float" && (integer || s.Type == connect.TypeFloat32):
		return func(dst []byte, v any) ([]byte, error) {
			f, err := floatOf(s, v)
			return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f))), err
		}
	case a.Type == "double" && (integer || s.Type == connect.TypeFloat32 || s.Type == connect.TypeFloat64):
		return func(dst []byte, v any) ([]byte, error) {
			f, err := floatOf(s, v)
			return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f)), err
		}
	case a.Type == "boolean" && s.Type == connect.TypeBoolean:
		return func(dst []byte, v any) ([]byte, error) {
			switch v {
			case true:
				return append(dst, 1), nil
			case false:
				return append(dst, 0), nil
			}
			return nil, mismatch(s, v)
		}
	}
	return nil
}

func avroTextEncoder(s *connect.Schema, a *format.Avro) encoder {
	switch {
	case s.Type == connect.TypeString && (a.Type == "string" || a.Type == "bytes"):
		return func(dst []byte, v any) ([]byte, error) {
			text, ok := v.(string)
			if !ok {
				return nil, mismatch(s, v)
			}
			return append(binary.AppendVarint(dst, int64(len(text))), text...), nil
		}
	case s.Type == connect.TypeString && a.Type == "enum":
		return func(dst []byte, v any) ([]byte, error) {
			text, _ := v.(string)
			if i := slices.Index(a.Symbols, text); i >= 0 {
				return binary.AppendVarint(dst, int64(i)), nil
			}
			return nil, fmt.Errorf("the value is not a symbol of the enum %s", a.Name)
		}
	case s.Type == connect.TypeBytes && a.Type == "bytes":
		return func(dst []byte, v any) ([]byte, error) {
			b, err := avroBytes(s, a, v)
			return append(binary.AppendVarint(dst, int64(len(b))), b...), err
		}
	case s.Type == connect.TypeBytes && a.Type == "fixed":
		return func(dst []byte, v any) ([]byte, error) {
			b, err := avroBytes(s, a, v)
			if _, decimal := v.(connect.Decimal); err == nil && decimal && len(b) < a.Size && a.Size <= 1024 {
				b = twos.AppendExtended(make([]byte, 0, a.Size), b, a.Size)
			}
			if err == nil && len(b) != a.Size {
				err = fmt.Errorf("%d bytes do not fit the fixed type %s of size %d", len(b), a.Name, a.Size)
			}
			return append(dst, b...), err
		}
	}
	return nil
}

func avroBytes(s *connect.Schema, a *format.Avro, v any) ([]byte, error) {
	switch v := v.(type) {
	case []byte:
		return v, nil
	case connect.Decimal:
		d, err := rescaled(v, a.Props.Int("scale"))
		return d.Bytes(), err
	}
	return nil, mismatch(s, v)
}
