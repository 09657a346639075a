package formats

import (
	"cmp"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// This file converts a column's value to the JSON from which package encoding/json sets a field. That package alone
// would round a long decimal to a float64, read NULL as zero, and take a number of microseconds for a time.Duration.

// A goField is a field of a struct, as package encoding/json sees it.
type goField struct {
	name     string
	typ      reflect.Type
	index    []int
	optional bool   // it has the option omitempty or omitzero
	sqlType  string // from the tag sql
}

func (f goField) takesNull() bool {
	nilable := []reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface}
	return f.optional || slices.Contains(nilable, f.typ.Kind())
}

// fieldsOf returns the fields of a struct, with those of the structs that it embeds. As in package encoding/json, a
// field hides a more deeply embedded one of the same name.
func fieldsOf(t reflect.Type) []goField {
	all := declaredFields(t)
	return slices.DeleteFunc(slices.Clone(all), func(f goField) bool {
		return slices.ContainsFunc(all, func(other goField) bool {
			return other.name == f.name && len(other.index) < len(f.index)
		})
	})
}

func declaredFields(t reflect.Type) (fields []goField) {
	for f := range t.Fields() {
		tag := strings.Split(f.Tag.Get("json"), ",")
		embedded := f.Type
		if embedded.Kind() == reflect.Pointer {
			embedded = embedded.Elem()
		}
		switch {
		case f.Tag.Get("json") == "-":
		case f.Anonymous && tag[0] == "" && embedded.Kind() == reflect.Struct && embedded != t:
			for _, inner := range declaredFields(embedded) {
				inner.index = slices.Concat(f.Index, inner.index)
				fields = append(fields, inner)
			}
		case f.IsExported():
			optional := slices.Contains(tag[1:], "omitempty") || slices.Contains(tag[1:], "omitzero")
			fields = append(fields, goField{cmp.Or(tag[0], f.Name), f.Type, f.Index, optional, f.Tag.Get("sql")})
		}
	}
	return fields
}

func implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

// isCustom reports whether a type is not read by its kind.
func isCustom(t reflect.Type) bool {
	return t == reflect.TypeFor[json.Number]() || implements[json.Unmarshaler](t) ||
		implements[encoding.TextUnmarshaler](t)
}

func isPlainStruct(t reflect.Type) bool { return t.Kind() == reflect.Struct && !isCustom(t) }

func isBytes(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8
}

// describeType appends all that the conversion to a type depends on. outer has the types that contain it.
func describeType(dst []byte, t reflect.Type, outer []reflect.Type) []byte {
	dst = fmt.Append(dst, t.Kind(), t.String())
	if slices.Contains(outer, t) {
		return dst
	}
	outer = append(outer, t)
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return describeType(dst, t.Elem(), outer)
	case reflect.Struct:
		for _, f := range fieldsOf(t) {
			dst = describeType(fmt.Append(dst, f.name, f.optional, f.sqlType), f.typ, outer)
		}
	default:
	}
	return dst
}

// A converter belongs to one goroutine.
type converter struct {
	hasSchema bool // the record's logical types have been applied, so text is not base64
	fields    map[reflect.Type][]goField
}

func (c *converter) appendField(dst []byte, v value.Value, f goField) ([]byte, error) {
	if v.IsNull() && f.takesNull() {
		return append(dst, "null"...), nil
	}
	if v.IsNull() {
		return dst, fmt.Errorf("NULL does not fit %v; use a pointer, or the tag option omitzero or omitempty", f.typ)
	}
	t := f.typ
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[json.RawMessage]():
		return appendGoJSON(dst, c.document(v)), nil
	case kind == reflect.Interface:
		return c.appendAny(dst, v, t)
	case isCustom(t) || isBytes(t):
	case kind == reflect.Struct || kind == reflect.Map || kind == reflect.Slice || kind == reflect.Array:
		return c.appendItems(dst, c.document(v), t)
	}
	v = decode.FromExtendedJSON(v)
	result, fits := c.appendScalar(dst, v, t)
	if !fits {
		return dst, misfit(v, t)
	}
	return result, nil
}

// document parses the string in which a record without a schema has a column of JSON.
func (c *converter) document(v value.Value) value.Value {
	if v.Kind == value.Text && !c.hasSchema {
		if parsed, ok := value.ParseJSON(v.S); ok {
			return parsed
		}
	}
	return v
}

func misfit(v value.Value, t reflect.Type) error {
	advice := "use a type that holds it, such as string"
	if v.Kind == value.Bigint && (t == reflect.TypeFor[time.Time]() || t == reflect.TypeFor[time.Duration]()) {
		advice = "the record does not show its unit, so state the column's type in a tag such as sql:\"timestamp(6)\""
	}
	return fmt.Errorf("a value of type %v does not fit %v exactly; %s", v.Kind, t, advice)
}

// appendAny converts a value for an empty interface, in which each number becomes a float64.
func (c *converter) appendAny(dst []byte, v value.Value, t reflect.Type) ([]byte, error) {
	switch {
	case v.Kind == value.Object:
		return c.appendItems(dst, v, reflect.TypeFor[map[string]any]())
	case v.Kind == value.Array:
		return c.appendItems(dst, v, reflect.TypeFor[[]any]())
	case v.IsNumber():
		return c.appendField(dst, v, goField{typ: reflect.TypeFor[float64]()})
	case v.Kind == value.TimeOfDay || v.Kind == value.Interval:
		return dst, misfit(v, t)
	}
	return appendGoJSON(dst, v), nil
}

// appendItems converts an array or an object.
func (c *converter) appendItems(dst []byte, v value.Value, t reflect.Type) (_ []byte, err error) {
	isList := t.Kind() == reflect.Slice || t.Kind() == reflect.Array
	switch {
	case v.IsNull():
		return append(dst, "null"...), nil
	case isList && v.Kind != value.Array, !isList && v.Kind != value.Object,
		t.Kind() == reflect.Array && v.Len() != int64(t.Len()):
		return dst, misfit(v, t)
	}
	it := v.Items()
	dst = append(dst, it.Opening())
	for n := 0; it.Next(); n++ {
		f, found := c.itemOf(t, &it)
		if !found {
			n--
			continue
		}
		if isList {
			dst = decode.AppendSeparator(dst, n)
		} else {
			dst = decode.AppendMemberName(dst, n, it.Name())
		}
		if dst, err = c.appendField(dst, it.Value(), f); err != nil && f.name != "" {
			return dst, decode.InField(f.name, err)
		} else if err != nil {
			return dst, err
		}
	}
	return append(dst, it.Closing()), nil
}

// itemOf returns the field or the element of a type that takes an item.
func (c *converter) itemOf(t reflect.Type, it *value.Items) (_ goField, found bool) {
	if t.Kind() != reflect.Struct {
		return goField{typ: t.Elem()}, true
	}
	if c.fields == nil {
		c.fields = map[reflect.Type][]goField{}
	}
	if c.fields[t] == nil {
		c.fields[t] = fieldsOf(t)
	}
	name := it.Name()
	i := slices.IndexFunc(c.fields[t], func(f goField) bool { return strings.EqualFold(f.name, name) })
	if i < 0 {
		return goField{}, false
	}
	return c.fields[t][i], true
}

func (c *converter) appendScalar(dst []byte, v value.Value, t reflect.Type) (_ []byte, fits bool) {
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[time.Time]():
		return appendTime(dst, v)
	case t == reflect.TypeFor[time.Duration]():
		return appendDuration(dst, v)
	case t == reflect.TypeFor[json.Number]():
		digits, ok := digitsOf(v)
		return append(dst, digits...), ok
	case implements[json.Unmarshaler](t):
		return appendGoJSON(dst, v), true
	case kind == reflect.String || isCustom(t):
		if digits, ok := digitsOf(v); ok && v.IsNumber() {
			return value.AppendQuoted(dst, digits), true
		}
		return value.AppendQuoted(dst, string(value.AppendText(nil, v))), true
	case isBytes(t):
		return c.appendBytes(dst, v)
	case kind == reflect.Bool: // MySQL has 0 and 1
		fits = v.Kind == value.Boolean || v.Kind == value.Bigint && (v.N == 0 || v.N == 1)
		return strconv.AppendBool(dst, v.N != 0), fits
	case kind == reflect.Float32 || kind == reflect.Float64:
		return appendFloat(dst, v, t.Bits())
	case kind >= reflect.Int && kind <= reflect.Uint64:
		return appendInteger(dst, v, t)
	}
	return dst, false
}

func appendTime(dst []byte, v value.Value) (_ []byte, fits bool) {
	if v.Kind == value.Text {
		if t, err := time.Parse(time.RFC3339Nano, v.S); err == nil { // a cast would drop nanoseconds
			return value.AppendQuoted(dst, t.UTC().Format(time.RFC3339Nano)), true
		}
		v, _ = value.Cast(v, value.Timestamp)
	}
	return appendGoJSON(dst, v), v.Class() == value.Timestamp
}

func appendDuration(dst []byte, v value.Value) (_ []byte, fits bool) {
	if v.Kind == value.Text {
		v, _ = value.Cast(v, value.Interval)
	}
	if v.Kind == value.Interval {
		if months, _, _ := v.Parts(); months != 0 {
			return dst, false
		}
	} else if v.Kind != value.TimeOfDay {
		return dst, false
	}
	const limit = math.MaxInt64 / int64(time.Microsecond)
	return appendGoJSON(dst, v), -limit <= v.Micros() && v.Micros() <= limit
}

func (c *converter) appendBytes(dst []byte, v value.Value) (_ []byte, fits bool) {
	if v.Kind == value.Text && strings.HasPrefix(v.S, `\x`) { // as in the key of a view
		v, _ = value.Cast(v, value.Bytea)
	}
	if v.Kind == value.Text && !c.hasSchema {
		_, err := base64.StdEncoding.DecodeString(v.S)
		return value.AppendQuoted(dst, v.S), err == nil
	}
	return appendGoJSON(dst, v), v.Kind == value.Bytea
}

// digitsOf returns a number as JSON, with all digits that its record has.
func digitsOf(v value.Value) (string, bool) {
	var err error
	switch {
	case v.Kind == value.Double && v.S != "":
		return v.S, true
	case v.Kind == value.Text: // decimal.handling.mode=string
		v, err = value.ParseNumeric(v.S)
		v = v.WithPadding(true)
	case v.Kind == value.Object:
		v, err = decode.Logical(decode.VariableDecimal).Convert(v)
	}
	return string(value.AppendJSON(nil, v)), err == nil && v.IsNumber()
}

var errNoNumber = errors.New("the value is no number")

func decimalOf(v value.Value) (value.Value, error) {
	digits, ok := digitsOf(v)
	if !ok {
		return v, errNoNumber
	}
	return value.ParseNumeric(digits)
}

// appendFloat accepts a number that the nearest float prints again, such as 12.50, but not one with 20 digits.
func appendFloat(dst []byte, v value.Value, bits int) (_ []byte, fits bool) {
	if v.Kind == value.Double && v.S == "" && (v.IsReal() || bits == 64) {
		return value.AppendJSON(dst, v), true
	}
	number, err := decimalOf(v)
	if err != nil {
		return dst, false
	}
	f, err := strconv.ParseFloat(string(value.AppendJSON(nil, number)), bits)
	text := strconv.FormatFloat(f, 'f', -1, bits)
	printed, invalid := value.ParseNumeric(text)
	order, _ := value.Compare(number, printed)
	return append(dst, text...), err == nil && invalid == nil && order == 0
}

func appendInteger(dst []byte, v value.Value, t reflect.Type) (_ []byte, fits bool) {
	start := len(dst)
	if v.Kind == value.Bigint {
		dst = strconv.AppendInt(dst, v.N, 10)
	} else {
		number, err := decimalOf(v)
		whole, fraction, _ := strings.Cut(string(value.AppendJSON(nil, number)), ".")
		if err != nil || strings.Trim(fraction, "0") != "" {
			return dst, false
		}
		dst = append(dst, whole...)
	}
	var err error
	if t.Kind() >= reflect.Uint {
		_, err = strconv.ParseUint(string(dst[start:]), 10, t.Bits())
	} else {
		_, err = strconv.ParseInt(string(dst[start:]), 10, t.Bits())
	}
	return dst, err == nil
}
