package decode

import (
	"encoding/base64"
	"errors"
	"math"
	"strconv"
	"strings"
	"unsafe"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/value"
)

// DecodeJSON converts JSON that Connect's JsonConverter or a JSON Schema serializer wrote to typed JSON. The result
// may be a part of data.
func (s *Schema) DecodeJSON(data []byte) ([]byte, error) {
	text, err := s.convertJSON(view(data))
	return unsafe.Slice(unsafe.StringData(text), len(text)), err //nolint:gosec // the text is data, or a new buffer
}

func isNumberStart(c byte) bool { return c == '-' || '0' <= c && c <= '9' }

// appendFloat keeps the digits of a double, so that a cast to numeric is exact.
func (s *Schema) appendFloat(dst []byte, number string) []byte {
	if s.Type == value.TypeReal() {
		if f, err := strconv.ParseFloat(number, 32); err == nil {
			return value.AppendTyped(dst, value.Real(float32(f)))
		}
	}
	const exactDigits = 15 // a longer integer would change as a double
	dst = append(dst, number...)
	if len(number) <= exactDigits && !strings.ContainsAny(number, ".eE") {
		dst = append(dst, ".0"...)
	}
	return dst
}

// Float returns a floating-point number of 32 or 64 bits. NaN and the infinities are text, in Java's spelling.
func Float(f float64, bits int) value.Value {
	switch {
	case math.IsNaN(f):
		return value.String("NaN")
	case math.IsInf(f, 1):
		return value.String("Infinity")
	case math.IsInf(f, -1):
		return value.String("-Infinity")
	case bits == 32:
		return value.Real(float32(f))
	}
	return value.Float(f)
}

// fromJSON converts the JSON of a value with a logical type, or of bytes.
func (s *Schema) fromJSON(raw string) (value.Value, error) {
	if s.Name == ConnectDecimal && isNumberStart(raw[0]) { // decimal.format=NUMERIC
		return s.decimalFromText(raw)
	}
	v := parseTyped(raw)
	if s.stored != value.Bytea || v.S == change.DefaultPlaceholder {
		return s.Convert(v)
	}
	b, err := base64.StdEncoding.DecodeString(v.S)
	if v.Kind != value.Text || err != nil {
		return v, s.mismatch(v)
	}
	return s.Convert(value.Binary(view(b)))
}

// branchFor returns the only branch of a union that a JSON value with this first byte fits, or nil.
func (s *Schema) branchFor(first byte) (found *Schema) {
	for _, branch := range s.Branches {
		if !branch.canStartWith(first) {
			continue
		}
		if found != nil {
			return nil
		}
		found = branch
	}
	return found
}

func (s *Schema) canStartWith(first byte) bool {
	switch s.stored {
	case value.Object:
		return first == '{'
	case value.Array:
		return first == '['
	case value.Text, value.Bytea:
		return first == '"'
	case value.Bigint, value.Double:
		return isNumberStart(first)
	default:
		return false
	}
}

func (s *Schema) appendPair(dst []byte, raw string) ([]byte, error) {
	pair := parseTyped(raw)
	if pair.Len() != int64(len(s.Fields)) {
		return nil, errors.New("an entry of a map is not a pair of a key and a value")
	}
	dst = append(dst, '{')
	it := pair.Items()
	for i := 0; it.Next(); i++ {
		field := s.Fields[i]
		text, err := field.Schema.convertJSON(it.Raw())
		if err != nil {
			return nil, InField(field.Name, err)
		}
		dst = append(AppendMemberName(dst, i, field.Name), text...)
	}
	return append(dst, '}'), nil
}

// AppendSeparator appends what precedes the element with this index in a JSON array.
func AppendSeparator(dst []byte, index int) []byte {
	if index > 0 {
		return append(dst, ',')
	}
	return dst
}

// AppendMemberName appends what precedes the value of the member with this index in a JSON object.
func AppendMemberName(dst []byte, index int, name string) []byte {
	dst = value.AppendQuoted(AppendSeparator(dst, index), name)
	return append(dst, ':')
}
