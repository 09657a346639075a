package parquetjson

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/variant"

	"ottla.dev/ottla/internal/text/rawjson"
)

// A VARIANT column has values of any type. Its group has the names of all object members in "metadata", and the encoded
// value in "value". A writer may move ("shred") the values of one type into the ordinary column "typed_value". The
// members of a shredded object, and the elements of a shredded array, are again groups of "value" and "typed_value".

func (n *node) child(name string) *node {
	if i := slices.IndexFunc(n.children, func(c *node) bool { return c.name == name }); i >= 0 {
		return n.children[i]
	}
	return nil
}

// takeBytes returns the next value of a leaf, or nil if it is null. n may be nil.
func (n *node) takeBytes(values columnValues) []byte {
	if n == nil || n.skipAbsent(values) {
		return nil
	}
	b := values[n.first][0].ByteArray()
	values[n.first] = values[n.first][1:]
	return b
}

func (n *node) appendVariant(dst []byte, values columnValues) ([]byte, error) {
	names, err := variant.DecodeMetadata(n.child("metadata").takeBytes(values))
	if err == nil {
		dst, err = n.appendShreddedOrNull(dst, names, values)
	}
	if err != nil {
		return nil, fmt.Errorf("column %s: %w", n.path, err)
	}
	return dst, nil
}

func (n *node) appendShreddedOrNull(dst []byte, names variant.Metadata, values columnValues) ([]byte, error) {
	out, err := n.appendShredded(dst, names, values)
	if err == nil && len(out) == len(dst) {
		out = append(out, "null"...)
	}
	return out, err
}

// appendShredded writes a group of "value" and "typed_value". It writes nothing if both are null, which stands for a
// member that its object lacks.
func (n *node) appendShredded(dst []byte, names variant.Metadata, values columnValues) (_ []byte, err error) {
	var rest variant.Value
	encoded := n.child("value").takeBytes(values)
	if encoded != nil {
		if rest, err = variant.Decode(names, encoded); err != nil {
			return nil, err
		}
	}
	typed := n.child("typed_value")
	switch isTyped := typed != nil && !typed.skipAbsent(values); {
	case !isTyped && encoded == nil:
		return dst, nil
	case !isTyped:
		return appendVariantValue(dst, rest)
	case encoded != nil && (typed.scalar != nil || typed.inner != nil || rest.Basic() != variant.BasicObject):
		return nil, errors.New("a variant has both a value and a typed_value")
	case typed.scalar != nil:
		return typed.appendPresent(dst, values)
	case typed.inner != nil && typed.inner.inner != nil:
		return typed.inner.appendItems(dst, values, func(dst []byte) ([]byte, error) {
			return typed.inner.inner.appendShreddedOrNull(dst, names, values)
		})
	}
	dst = append(dst, '{')
	for _, member := range typed.children {
		if member.skipAbsent(values) {
			continue
		}
		named := append(appendString(appendComma(dst), member.name), ':')
		complete, err := member.appendShredded(named, names, values)
		if err != nil {
			return nil, err
		}
		if len(complete) > len(named) {
			dst = complete
		}
	}
	isShredded := func(f variant.Field) bool { return typed.child(f.Name) != nil }
	return appendMembers(dst, slices.DeleteFunc(rest.ObjectValue().Fields, isShredded))
}

// appendComma separates the next member or element from the previous one, if there is one.
func appendComma(dst []byte) []byte {
	if last := dst[len(dst)-1]; last != '{' && last != '[' {
		return append(dst, ',')
	}
	return dst
}

// appendMembers completes an object.
func appendMembers(dst []byte, members []variant.Field) (_ []byte, err error) {
	for _, m := range members {
		if dst, err = appendVariantValue(append(appendString(appendComma(dst), m.Name), ':'), m.Value); err != nil {
			return nil, err
		}
	}
	return append(dst, '}'), nil
}

func appendVariantValue(dst []byte, v variant.Value) (_ []byte, err error) {
	switch v.Basic() {
	case variant.BasicObject:
		return appendMembers(append(dst, '{'), v.ObjectValue().Fields)
	case variant.BasicArray:
		dst = append(dst, '[')
		for _, element := range v.ArrayValue().Elements {
			if dst, err = appendVariantValue(appendComma(dst), element); err != nil {
				return nil, err
			}
		}
		return append(dst, ']'), nil
	case variant.BasicShortString:
		return appendText(dst, parquet.ValueOf(v.Str()))
	default:
		return appendPrimitive(dst, v)
	}
}

// appendPrimitive writes a variant's primitive as the column of the same type would be written.
func appendPrimitive(dst []byte, v variant.Value) ([]byte, error) {
	integer := parquet.Int64Value(v.Int())
	switch t := v.Type(); t {
	case variant.PrimitiveNull:
		return append(dst, "null"...), nil
	case variant.PrimitiveTrue, variant.PrimitiveFalse:
		return strconv.AppendBool(dst, v.BoolValue()), nil
	case variant.PrimitiveInt8, variant.PrimitiveInt16, variant.PrimitiveInt32, variant.PrimitiveInt64:
		return strconv.AppendInt(dst, v.Int(), 10), nil
	case variant.PrimitiveFloat:
		return rawjson.AppendFloat(dst, float32(v.FloatValue())), nil
	case variant.PrimitiveDouble:
		return rawjson.AppendFloat(dst, v.FloatValue()), nil
	case variant.PrimitiveDecimal4, variant.PrimitiveDecimal8:
		return decimal(int(v.Scale()), parquet.Int64)(dst, integer)
	case variant.PrimitiveDecimal16:
		digits := v.Decimal16Value()
		slices.Reverse(digits[:]) // they are little-endian
		return decimal(int(v.Scale()), parquet.ByteArray)(dst, parquet.ByteArrayValue(digits[:]))
	case variant.PrimitiveDate:
		return instant(secondsPerDay*time.Second, time.DateOnly)(dst, integer)
	case variant.PrimitiveTime:
		return instant(time.Microsecond, timeLayout)(dst, integer)
	case variant.PrimitiveTimestamp, variant.PrimitiveTimestampNTZ:
		return instant(time.Microsecond, timestampLayout+zone(t == variant.PrimitiveTimestamp))(dst, integer)
	case variant.PrimitiveTimestampNanos, variant.PrimitiveTimestampNTZNanos:
		return instant(time.Nanosecond, timestampLayout+zone(t == variant.PrimitiveTimestampNanos))(dst, integer)
	case variant.PrimitiveBinary:
		return appendBase64(dst, parquet.ByteArrayValue(v.Bytes()))
	case variant.PrimitiveString:
		return appendText(dst, parquet.ValueOf(v.Str()))
	case variant.PrimitiveUUID:
		return strconv.AppendQuote(dst, v.UUIDValue().String()), nil
	default:
		return nil, fmt.Errorf("unknown type %d of a variant", t)
	}
}
