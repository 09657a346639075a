package pgvalue

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

var errRagged = sqlstate.Errorf(sqlstate.DatatypeMismatch,
	"an array whose inner arrays differ in length has no binary format")

// isDimension reports whether an item of an array is a further dimension, and not an element.
func isDimension(item value.Value, element Type) bool {
	return item.Kind == value.Array && !element.isJSON()
}

func appendVector(dst []byte, vector value.Value) []byte {
	separator := ""
	for it := vector.Items(); it.Next(); separator = " " {
		dst = append(dst, separator...)
		dst = value.AppendText(dst, it.Value())
	}
	return dst
}

func appendTextArray(dst []byte, array value.Value, element Type) (_ []byte, err error) {
	dst = append(dst, '{')
	separator := ""
	for it := array.Items(); it.Next(); separator = "," {
		dst = append(dst, separator...)
		switch item := it.Value(); {
		case item.IsNull():
			dst = append(dst, "NULL"...)
		case isDimension(item, element):
			dst, err = appendTextArray(dst, item, element)
		default:
			dst, err = appendTextElement(dst, item, element)
		}
		if err != nil {
			return nil, err
		}
	}
	return append(dst, '}'), nil
}

func appendTextElement(dst []byte, v value.Value, t Type) ([]byte, error) {
	text, err := Append(nil, v, t, Text)
	if err != nil {
		return nil, err
	}
	needsQuotes := len(text) == 0 || bytes.ContainsAny(text, "{},\"\\ \t\n\r\v\f") ||
		strings.EqualFold(string(text), "null")
	if !needsQuotes {
		return append(dst, text...), nil
	}
	dst = append(dst, '"')
	for _, b := range text {
		if b == '"' || b == '\\' {
			dst = append(dst, '\\')
		}
		dst = append(dst, b)
	}
	return append(dst, '"'), nil
}

// appendBinaryArray writes the number of dimensions, whether an element is NULL, the type of the elements, the length
// and first subscript of each dimension, and the elements.
func appendBinaryArray(dst []byte, array value.Value, element Type) ([]byte, error) {
	lengths, elements, err := flatten(array, element)
	if err != nil {
		return nil, err
	}
	hasNull := value.Bool(slices.ContainsFunc(elements, value.Value.IsNull))
	dst = appendInt32(dst, int64(len(lengths)))
	dst = appendInt32(dst, hasNull.N)
	dst = appendInt32(dst, int64(element.OID))
	for _, length := range lengths {
		dst = appendInt32(dst, length)
		dst = appendInt32(dst, 1)
	}
	for _, v := range elements {
		dst, err = AppendSized(dst, v, element, Binary)
		if err != nil {
			return nil, err
		}
	}
	return dst, nil
}

// flatten returns the lengths of an array's dimensions and its elements. An empty array has no dimensions.
func flatten(array value.Value, element Type) (lengths []int64, items []value.Value, _ error) {
	items = []value.Value{array}
	for len(lengths) == 0 || isDimension(items[0], element) {
		length := items[0].Len()
		var inner []value.Value
		for _, item := range items {
			if item.Kind != value.Array || item.Len() != length {
				return nil, nil, errRagged
			}
			for it := item.Items(); it.Next(); {
				inner = append(inner, it.Value())
			}
		}
		if length == 0 {
			return nil, nil, nil
		}
		lengths = append(lengths, length)
		items = inner
	}
	return lengths, items, nil
}

// arrayReader reads a binary array. It allocates only for elements that are present, whatever the header claims.
type arrayReader struct {
	size    int // of the whole array
	rest    []byte
	element Type
	err     error
}

func decodeBinaryArray(data []byte, element Type) (value.Value, error) {
	r := &arrayReader{size: len(data), rest: data, element: element}
	dimensions := r.int32()
	r.int32() // whether an element is NULL
	elementOID := uint32(r.int32())
	if dimensions < 0 || dimensions > value.MaxDimensions || elementOID != element.OID {
		return value.Value{}, errBinary
	}
	var lengths []int
	for range dimensions {
		lengths = append(lengths, r.int32())
		r.int32() // the first subscript
	}
	text := []byte("[]")
	if dimensions > 0 && !slices.Contains(lengths, 0) {
		text = r.appendDimension(nil, lengths)
	}
	if len(r.rest) > 0 {
		r.fail()
	}
	return value.Value{Kind: value.Array, S: string(text)}, r.err
}

func (r *arrayReader) fail() {
	if r.err == nil {
		r.err = errBinary
	}
}

func (r *arrayReader) take(n int) []byte {
	if n < 0 || n > len(r.rest) {
		r.fail()
		return nil
	}
	taken := r.rest[:n]
	r.rest = r.rest[n:]
	return taken
}

func (r *arrayReader) int32() int {
	const size = 4
	data := r.take(size)
	if len(data) < size {
		return 0
	}
	return int(int32(binary.BigEndian.Uint32(data)))
}

func (r *arrayReader) appendDimension(dst []byte, lengths []int) []byte {
	if lengths[0] < 0 {
		r.fail()
	}
	dst = append(dst, '[')
	for i := 0; i < lengths[0] && r.err == nil; i++ {
		if i > 0 {
			dst = append(dst, ',')
		}
		if len(lengths) > 1 {
			dst = r.appendDimension(dst, lengths[1:])
		} else {
			dst = value.AppendTyped(dst, r.nextElement().AsElement())
		}
		if r.err == nil {
			r.err = CheckGrowth(r.size, len(dst))
		}
	}
	return append(dst, ']')
}

func (r *arrayReader) nextElement() (v value.Value) {
	length := r.int32()
	if length == nullLength {
		return v
	}
	data := r.take(length)
	if r.err == nil {
		v, r.err = Decode(data, r.element, Binary)
	}
	return v
}
