package schema

import (
	"bytes"
	"encoding/base64"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/avro"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/text/rawjson"
)

// This file writes the typed JSON of stored SQL plans of version 1, whose keys and state depend on it, so it must
// not change. It keeps some of the kinds that the usual JSON forms lose:
// 64-bit integers and decimals are numbers, a float always has a fraction or an exponent, a union is
// its value, and a timestamp is @ followed by its milliseconds since the Unix epoch.

func appendTypedTime(out []byte, ms int64) []byte { return strconv.AppendInt(append(out, '@'), ms, 10) }

func appendTypedFloat(out []byte, f float64, bits int) ([]byte, error) {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return rawjson.AppendFloat(out, f), nil
	}
	start := len(out)
	if out = strconv.AppendFloat(out, f, 'g', -1, bits); !bytes.ContainsAny(out[start:], ".e") {
		out = append(out, ".0"...)
	}
	return out, nil
}

// appendTypedAvro appends a scalar whose typed form differs from its JSON form, and otherwise
// reports false.
func appendTypedAvro(out []byte, n *avro.SchemaNode, v any) (_ []byte, ok bool, err error) {
	switch v := v.(type) {
	case []byte:
		if isDecimal(n) {
			return append(out, decimal(v, n.Scale)...), true, nil
		}
	case float32:
		out, err = appendTypedFloat(out, float64(v), 32)
		return out, true, err
	case float64:
		out, err = appendTypedFloat(out, v, 64)
		return out, true, err
	case int32:
		if n.LogicalType == "date" {
			return appendTypedTime(out, int64(v)*24*60*60*1000), true, nil
		}
		return strconv.AppendInt(out, int64(v), 10), true, nil
	case int64:
		perMilli := int64(1)
		switch strings.TrimPrefix(n.LogicalType, "local-") {
		case "timestamp-millis":
		case "timestamp-micros":
			perMilli = 1e3
		case "timestamp-nanos":
			perMilli = 1e6
		default:
			return strconv.AppendInt(out, v, 10), true, nil
		}
		ms := v / perMilli
		if v%perMilli < 0 {
			ms--
		}
		return appendTypedTime(out, ms), true, nil
	}
	return out, false, nil
}

// appendTyped appends a message. A field that has presence and is not set is null.
func (c protoCodec) appendTyped(out []byte, m protoreflect.Message) (_ []byte, err error) {
	of := m.Descriptor()
	fields := of.Fields()
	if of.ParentFile().Package() == "google.protobuf" {
		// A schema may redefine the well-known types, so their fields are checked.
		is := func(i int, name protoreflect.Name) bool {
			return i < fields.Len() && fields.Get(i).Name() == name &&
				fields.Get(i).Cardinality() != protoreflect.Repeated
		}
		switch {
		case of.Name() == "Timestamp" && is(0, "seconds") && is(1, "nanos") &&
			fields.Get(0).Kind() == protoreflect.Int64Kind && fields.Get(1).Kind() == protoreflect.Int32Kind:
			return appendTypedTime(out, m.Get(fields.Get(0)).Int()*1000+m.Get(fields.Get(1)).Int()/1e6), nil
		case strings.HasSuffix(string(of.Name()), "Value") && fields.Len() == 1 && is(0, "value") &&
			fields.Get(0).Message() == nil:
			return c.appendTypedValue(out, fields.Get(0), m.Get(fields.Get(0)))
		}
		text, err := c.marshal(m.Interface())
		return append(out, text...), err
	}
	out = append(out, '{')
	for i := 0; i < fields.Len() && err == nil; i++ {
		f := fields.Get(i)
		out = append(append(append(decode.AppendSeparator(out, i), '"'), f.Name()...), `":`...)
		switch {
		case f.HasPresence() && !m.Has(f):
			out = append(out, "null"...)
		case f.IsMap():
			out, err = c.appendTypedMap(out, f.MapValue(), m.Get(f).Map())
		case f.IsList():
			out = append(out, '[')
			for list, j := m.Get(f).List(), 0; j < list.Len() && err == nil; j++ {
				out, err = c.appendTypedValue(decode.AppendSeparator(out, j), f, list.Get(j))
			}
			out = append(out, ']')
		default:
			out, err = c.appendTypedValue(out, f, m.Get(f))
		}
	}
	return append(out, '}'), err
}

func (c protoCodec) appendTypedMap(
	out []byte, of protoreflect.FieldDescriptor, m protoreflect.Map,
) (_ []byte, err error) {
	var keys []protoreflect.MapKey
	m.Range(func(key protoreflect.MapKey, _ protoreflect.Value) bool {
		keys = append(keys, key)
		return true
	})
	slices.SortFunc(keys, func(a, b protoreflect.MapKey) int { return strings.Compare(a.String(), b.String()) })
	out = append(out, '{')
	for i := 0; i < len(keys) && err == nil; i++ {
		if out, err = appendJSON(decode.AppendSeparator(out, i), keys[i].String()); err == nil {
			out, err = c.appendTypedValue(append(out, ':'), of, m.Get(keys[i]))
		}
	}
	return append(out, '}'), err
}

func (c protoCodec) appendTypedValue(
	out []byte, of protoreflect.FieldDescriptor, v protoreflect.Value,
) ([]byte, error) {
	switch of.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return c.appendTyped(out, v.Message())
	case protoreflect.FloatKind:
		return appendTypedFloat(out, v.Float(), 32)
	case protoreflect.DoubleKind:
		return appendTypedFloat(out, v.Float(), 64)
	case protoreflect.BytesKind:
		return appendJSON(out, base64.StdEncoding.EncodeToString(v.Bytes()))
	case protoreflect.EnumKind:
		if known := of.Enum().Values().ByNumber(v.Enum()); known != nil {
			return appendJSON(out, known.Name())
		}
	}
	return appendJSON(out, v.Interface())
}
