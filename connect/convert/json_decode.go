package convert

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/text/rawjson"
)

// maxAbsentFields keeps a small message with many empty objects from taking much memory.
const maxAbsentFields = 4 << 20

// ParseJSON parses one JSON value without a schema. Unlike JsonConverter, it keeps the order of
// an object's members and rejects text after the value.
func ParseJSON(data []byte) (any, error) {
	r := reader{data: data}
	value, err := r.schemaless(false)
	r.peek()
	if err == nil && r.pos < len(data) {
		return nil, r.expected("the end of the text")
	}
	return value, err
}

// schemaless reads a value of any type. With hashOrder, objects get the order of Java's HashMap.
func (r *reader) schemaless(hashOrder bool) (any, error) {
	switch r.peek() {
	case '{':
		if hashOrder && r.shapes != nil {
			return r.shapes.object(r)
		}
		var b MapBuilder
		err := r.object(func(name []byte) error {
			value, err := r.schemaless(hashOrder)
			if err != nil {
				return inField(string(name), err)
			}
			b.Put(string(name), value)
			return nil
		})
		if hashOrder {
			return b.HashMap(defaultCapacity), err
		}
		return b.Map(), err
	case '[':
		elements := []any{}
		err := r.array(func() error {
			element, err := r.schemaless(hashOrder)
			elements = append(elements, element)
			return err
		})
		return elements, err
	case '"':
		text, err := r.string()
		return string(text), err
	case 't':
		return true, r.literal("true")
	case 'f':
		return false, r.literal("false")
	case 'n':
		return nil, r.literal("null")
	}
	text, whole, err := r.number()
	if err != nil {
		return r.notFinite(err)
	}
	return untypedNumber(text, whole)
}

// notFinite reads a bare NaN or infinity, as MongoDB's source writes it in a document. It returns invalid
// for other text.
func (r *reader) notFinite(invalid error) (any, error) {
	word := change.NotFinitePrefix(rawjson.View(r.data[r.pos:]))
	if !r.takesNotFinite || r.depth == 0 || word == "" || r.literal(word) != nil {
		return nil, invalid
	}
	return strconv.ParseFloat(word, 64)
}

// untypedNumber returns an int64 or a float64, as Kafka does, unless that would change the number. It then returns a
// Decimal.
func untypedNumber(text []byte, whole bool) (any, error) {
	if whole {
		if n, err := parseInteger(text, connect.TypeInt64); err == nil {
			return n, nil
		}
	} else if f := parseFloat(text, 64); printsAs(f, 64, text) {
		return f, nil
	}
	return connect.ParseDecimal(string(text))
}

// printsAs reports whether the shortest text of a float is the same number as the text from which it was parsed.
func printsAs(f float64, bits int, text []byte) bool {
	const safeDigits = 15 // a float64 keeps this many
	if bits == 64 && len(text) <= safeDigits+len(".") && !bytes.ContainsAny(text, "eE") {
		return true
	}
	var buf [32]byte
	if len(text) < len(buf) && bytes.Equal(strconv.AppendFloat(buf[:0], f, 'g', -1, bits), text) {
		return true
	}
	given, err := connect.ParseDecimal(string(text))
	if err != nil || math.IsInf(f, 0) || f == 0 {
		return err == nil && given.Unscaled.Sign() == 0
	}
	printed, _ := connect.ParseDecimal(strconv.FormatFloat(f, 'e', -1, bits)) // f is finite
	printed, isExact := printed.Rescale(given.Scale)
	return isExact && printed.Unscaled.Cmp(given.Unscaled) == 0
}

// value reads a value of a schema, which may be nil.
func (r *reader) value(s *connect.Schema) (any, error) {
	if s == nil {
		return r.schemaless(true)
	}
	switch c := r.peek(); {
	case c == 'n':
		if err := r.literal("null"); err != nil {
			return nil, err
		}
		return r.null(s)
	case c == '"':
		text, err := r.string()
		if err != nil {
			return nil, err
		}
		return fromString(s, text)
	case c == '-' || c-'0' <= 9:
		return r.numberValue(s)
	case (c == 't' || c == 'f') && s.Type == connect.TypeBoolean:
		return r.schemaless(false)
	case c == '{' && s.Type == connect.TypeStruct:
		return r.structValue(s)
	case s.Type == connect.TypeMap &&
		(c == '{' && s.Key.Type == connect.TypeString || c == '[' && s.Key.Type != connect.TypeString):
		return r.mapValue(s)
	case c == '[' && s.Type == connect.TypeArray:
		elements := []any{}
		err := r.array(func() error {
			element, err := r.value(s.Value)
			elements = append(elements, element)
			return err
		})
		return elements, err
	}
	found, err := r.schemaless(false)
	if err != nil {
		return nil, err
	}
	return nil, errType(s, found)
}

func (r *reader) numberValue(s *connect.Schema) (any, error) {
	if s.Type <= connect.TypeInt64 && s.Name != connect.DecimalName {
		start := r.pos
		if n, ok := r.natural(); ok && n>>(integerBits(s.Type)-1) == 0 {
			return fromInteger(s, n)
		}
		r.pos = start
	}
	text, _, err := r.number()
	if err != nil {
		return nil, err
	}
	return fromNumber(s, text)
}

func integerBits(t connect.Type) int { return 8 << (t - connect.TypeInt8) }

func (r *reader) null(s *connect.Schema) (any, error) {
	switch {
	case s.Default != nil && (!r.keepNulls || !s.Optional && !r.strict):
		return s.Default, nil
	case s.Optional:
		return nil, nil
	}
	return nil, errNull(s)
}

func (r *reader) structValue(s *connect.Schema) (any, error) {
	if r.fields += len(s.Fields); r.fields > maxAbsentFields+len(r.data) {
		return nil, fmt.Errorf("the message leaves out more than the limit of %d fields", maxAbsentFields)
	}
	if err := r.enter('{'); err != nil {
		return nil, err
	}
	v := connect.NewStruct(s)
	read, err := r.orderedMembers(v)
	switch {
	case err != nil:
		return nil, err
	case read == len(s.Fields) && r.take('}'):
		r.depth--
		return v, nil
	}
	return v, r.otherMembers(v, read)
}

// otherMembers reads the rest of a struct whose fields before next have been read.
func (r *reader) otherMembers(v *connect.Struct, next int) error {
	s := v.Schema
	for i, value := range v.Values[:next] {
		if value == nil {
			v.Values[i] = writtenNull{}
		}
	}
	var index map[string]int // for a wide struct whose members are out of order
	err := r.remaining(next == 0, '}', func() error {
		name, err := r.name()
		if err != nil {
			return err
		}
		i := next
		switch {
		case i < len(s.Fields) && s.Fields[i].Name == string(name):
		case len(s.Fields) <= linearSearch:
			i = s.Index(string(name))
		default:
			if index == nil {
				index = make(map[string]int, len(s.Fields))
				for j, f := range s.Fields {
					index[f.Name] = j + 1
				}
			}
			i = index[string(name)] - 1
		}
		if i < 0 {
			return r.skipUnknown(name)
		}
		if v.Values[i], err = r.value(s.Fields[i].Schema); err != nil {
			return inField(s.Fields[i].Name, err)
		}
		if v.Values[i] == nil {
			v.Values[i] = writtenNull{}
		}
		next = i + 1
		return nil
	})
	for i := 0; err == nil && i < len(s.Fields); i++ {
		switch v.Values[i].(type) {
		case writtenNull:
			v.Values[i] = nil
		case nil:
			if v.Values[i], err = r.absent(s.Fields[i].Schema); err != nil {
				err = inField(s.Fields[i].Name, err)
			}
		}
	}
	return err
}

// skipUnknown skips the value of a member that its struct's schema lacks, if no data is lost or the user accepts that.
func (r *reader) skipUnknown(name []byte) error {
	text, err := r.raw()
	if err == nil && r.rejectsUnknown && string(text) != "null" {
		return fmt.Errorf("the schema has no field %.100q; add it, or set the converter's %s=ignore to drop its value",
			name, UnknownFieldsProperty)
	}
	return err
}

// writtenNull tells a member that is null from one that is absent, while a struct is read.
type writtenNull struct{}

func (r *reader) absent(s *connect.Schema) (any, error) {
	if s.Default != nil && !r.strict {
		return s.Default, nil
	}
	return r.null(s)
}

func (r *reader) mapValue(s *connect.Schema) (_ any, err error) {
	var b MapBuilder
	if s.Key.Type == connect.TypeString {
		err = r.object(func(name []byte) error {
			value, err := r.value(s.Value)
			b.Put(string(name), value)
			return err
		})
		return b.HashMap(defaultCapacity), err
	}
	err = r.array(func() error {
		var pair [2]any
		n := 0
		err := r.array(func() (err error) {
			pair[n%2], err = r.value([2]*connect.Schema{s.Key, s.Value}[n%2])
			n++
			return err
		})
		if err == nil && n != 2 {
			err = fmt.Errorf("invalid map entry: expected a key and a value, but found %d elements", n)
		}
		b.Put(pair[0], pair[1])
		return err
	})
	return b.HashMap(defaultCapacity), err
}

func fromString(s *connect.Schema, text []byte) (any, error) {
	switch s.Type {
	case connect.TypeString:
		return string(text), nil
	case connect.TypeBytes:
		b, err := base64.StdEncoding.AppendDecode([]byte{}, text)
		if err != nil {
			return nil, fmt.Errorf("invalid bytes: %w", err)
		}
		if s.Name != connect.DecimalName {
			return b, nil
		}
		if len(b) == 0 {
			return nil, errors.New("invalid Decimal: it has no bytes")
		}
		scale, err := decimalScale(s)
		return connect.DecimalFromBytes(b, scale), err
	case connect.TypeFloat32, connect.TypeFloat64:
		if word := string(text); word == "NaN" || word == "Infinity" || word == "-Infinity" {
			return fromNumber(s, text)
		}
	default:
	}
	return nil, errType(s, "")
}

func fromNumber(s *connect.Schema, text []byte) (any, error) {
	switch {
	case s.Name == connect.DecimalName:
		return connect.ParseDecimal(string(text))
	case s.Type == connect.TypeFloat32:
		return float32(parseFloat(text, 32)), nil
	case s.Type == connect.TypeFloat64:
		return parseFloat(text, 64), nil
	case s.Type > connect.TypeInt64:
		return nil, fmt.Errorf("invalid value for a schema of type %v: a number", s.Type)
	}
	n, err := parseInteger(text, s.Type)
	if err != nil {
		return nil, err
	}
	return fromInteger(s, n)
}

func fromInteger(s *connect.Schema, n int64) (any, error) {
	switch s.Name {
	case connect.DateName:
		return time.UnixMilli(n * millisPerDay).UTC(), nil
	case connect.TimeName, connect.TimestampName:
		t := time.UnixMilli(n).UTC()
		_, err := TimeNumber(s, t)
		return t, err
	}
	return Integer(s.Type, n), nil
}

// Integer returns n as a value of an integer type, without the bits that do not fit.
func Integer(t connect.Type, n int64) any {
	switch t {
	case connect.TypeInt8:
		return int8(n)
	case connect.TypeInt16:
		return int16(n)
	case connect.TypeInt32:
		return int32(n)
	default:
		return n
	}
}

// parseInteger parses a JSON number that is an integer in any notation, such as 12, 12.0 or 1.2e1.
func parseInteger(text []byte, t connect.Type) (int64, error) {
	bits := integerBits(t)
	if n, ok := parseDigits(text); ok && n>>(bits-1) == 0 {
		return n, nil
	}
	n, err := strconv.ParseInt(string(text), 10, bits)
	if err == nil {
		return n, nil
	}
	if d, err := connect.ParseDecimal(string(text)); err == nil && max(d.Scale, -d.Scale) <= maxNumberLength {
		if whole, exact := d.Rescale(0); exact {
			if n, err := strconv.ParseInt(whole.String(), 10, bits); err == nil {
				return n, nil
			}
		}
	}
	return 0, fmt.Errorf("number does not fit the type %v", t)
}

// parseDigits is the fast path of parseInteger, for digits that are too few to overflow.
func parseDigits(text []byte) (n int64, ok bool) {
	const maxDigits = 18
	for _, c := range text {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = 10*n + int64(c-'0')
	}
	return n, len(text) > 0 && len(text) <= maxDigits
}

// parseFloat parses a valid number as Kafka does, through a decimal, which has no negative zero.
func parseFloat(text []byte, bits int) float64 {
	f, _ := strconv.ParseFloat(string(text), bits) // out of range is infinite, as in Java
	if f == 0 && len(bytes.Trim(text, "-0.")) == 0 {
		return math.Abs(f)
	}
	return f
}
