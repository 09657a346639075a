package value

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// nullKey is the key of NULL. It is above the first byte of every other key, which is a Kind.
const nullKey = 0xf0

const signBit = 1 << 63

// AppendKey appends bytes that are equal for equal values and sort as the values do, with NULL last.
// No key is a prefix of another. After a byte with the value's class, a key has:
//
//	text    each byte plus 1 | 0
//	number  nearest float64 (8 bytes) | remainder (2 bytes) or, from 2^63 on, length (2 bytes) and digits
//	array   the keys of the elements | 0
//	object  for each member: 1 | name, as text | key of the value; then 0
//	other   N (8 bytes)
func AppendKey(dst []byte, v Value) []byte {
	if v.IsNull() {
		return append(dst, nullKey)
	}
	dst = append(dst, byte(v.Class()))
	switch v.Kind {
	case Text:
		return appendTextKey(dst, v.S)
	case Bigint, Double:
		f, rest := v.split()
		// The bits of a float sort like its value once positives have the sign bit set and negatives are inverted.
		bits := math.Float64bits(f) | signBit // also turns -0 into 0
		if f < 0 {
			bits = ^bits
		}
		dst = binary.BigEndian.AppendUint64(dst, bits)
		if math.Abs(f) >= 1<<63 {
			return appendDigitsKey(dst, v)
		}
		return binary.BigEndian.AppendUint16(dst, uint16(rest+1<<15)) // biased, because rest may be negative
	case Array:
		for it := v.Items(); it.Next(); {
			dst = AppendKey(dst, it.Value())
		}
		return append(dst, 0)
	case Object:
		return appendObjectKey(dst, v)
	}
	return binary.BigEndian.AppendUint64(dst, uint64(v.N)^signBit)
}

// appendDigitsKey separates large integers that have the same nearest float64.
func appendDigitsKey(dst []byte, v Value) []byte {
	digits := v.S
	if v.Kind == Bigint {
		digits = strconv.FormatInt(v.N, 10)
	} else if digits == "" {
		digits = strconv.FormatFloat(v.Float(), 'f', 0, 64)
	}
	start := len(dst)
	dst = append(binary.BigEndian.AppendUint16(dst, uint16(len(digits))), digits...)
	if digits[0] == '-' { // of negative numbers, the longer and larger digits sort first
		for i := start; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
	}
	return dst
}

// appendTextKey adds 1 to each byte, so that 0 can end the text. UTF-8 has no byte 0xff.
func appendTextKey(dst []byte, s string) []byte {
	start := len(dst)
	dst = append(dst, s...)
	for i := start; i < len(dst); i++ {
		dst[i]++
	}
	return append(dst, 0)
}

// appendObjectKey appends the members in the order of their names. Of duplicates, the last counts.
func appendObjectKey(dst []byte, v Value) []byte {
	type member struct {
		name  string
		value Value
	}
	var all []member
	for it := v.Items(); it.Next(); {
		all = append(all, member{it.Name(), it.Value()})
	}
	slices.SortStableFunc(all, func(a, b member) int { return strings.Compare(a.name, b.name) })
	for i, m := range all {
		if i+1 == len(all) || all[i+1].name != m.name {
			dst = AppendKey(appendTextKey(append(dst, 1), m.name), m.value)
		}
	}
	return append(dst, 0)
}

// AppendSortKey is AppendKey with a direction and a place for NULL.
func AppendSortKey(dst []byte, v Value, descending, nullsFirst bool) []byte {
	switch {
	case v.IsNull() && nullsFirst:
		return append(dst, 0)
	case v.IsNull():
		return append(dst, 0xff)
	}
	start := len(dst)
	dst = AppendKey(dst, v)
	if descending {
		for i := start; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
	}
	return dst
}

// Append appends the stored form of v: its kind, then a varint or a length and bytes.
func Append(dst []byte, v Value) []byte {
	if v.Kind == Double && v.S != "" {
		return Append(append(dst, storedDigits), String(v.S))
	}
	dst = append(dst, byte(v.Kind))
	switch v.Kind {
	case Null:
		return dst
	case Text, Array, Object:
		return append(binary.AppendVarint(dst, int64(len(v.S))), v.S...)
	}
	return binary.AppendVarint(dst, v.N)
}

// storedDigits precedes the text of a double that keeps its digits.
const storedDigits = 0x80

var errCorrupt = errors.New("corrupt value in the state of the query")

// Decode reads the value that Append wrote at the start of data.
func Decode(data string) (v Value, rest string, err error) {
	if len(data) > 1 && data[0] == storedDigits && Kind(data[1]) == Text {
		digits, rest, err := Decode(data[1:])
		if v, ok := ParseNumber(digits.S); ok && err == nil {
			return v, rest, nil
		}
	}
	if data == "" || Kind(data[0]) > Object {
		return v, "", errCorrupt
	}
	v.Kind = Kind(data[0])
	data = data[1:]
	if v.Kind == Null {
		return v, data, nil
	}
	n, size := binary.Varint([]byte(data[:min(len(data), binary.MaxVarintLen64)]))
	switch {
	case size <= 0:
		return v, "", errCorrupt
	case v.Kind != Text && v.Kind < Array: // the varint is the value, and not a length
		v.N = n
		return v, data[size:], nil
	case n < 0 || n > int64(len(data)-size):
		return v, "", errCorrupt
	}
	v.S = data[size : size+int(n)]
	return v, data[size+int(n):], nil
}

// RowCodec stores rows of one width.
type RowCodec struct {
	Width int
	Spare int // capacity of a decoded row for further columns
}

// Append appends the stored form of a row.
func (RowCodec) Append(dst []byte, row Row) []byte {
	for _, v := range row {
		dst = Append(dst, v)
	}
	return dst
}

// Decode returns a new row.
func (c RowCodec) Decode(data string) (row Row, err error) {
	row = make(Row, c.Width, c.Width+c.Spare)
	for i := 0; i < len(row) && err == nil; i++ {
		row[i], data, err = Decode(data)
	}
	return row, err
}

// Canonical returns a value equal to v whose JSON is the same for all equal values.
func Canonical(v Value) Value {
	switch {
	case v.Kind == Double && v.Float() == math.Trunc(v.Float()) && v.S == "":
		if n, ok := toInt(v.Float()); ok {
			return Int(n)
		}
		v.S = strconv.FormatFloat(v.Float(), 'f', 0, 64)
	case v.Kind == Array:
		var parts []string
		for it := v.Items(); it.Next(); {
			parts = append(parts, string(AppendJSON(nil, Canonical(it.Value()))))
		}
		v.S = "[" + strings.Join(parts, ",") + "]"
	case v.Kind == Object:
		members := map[string]string{}
		for it := v.Items(); it.Next(); {
			members[it.Name()] = string(AppendJSON(append(AppendQuoted(nil, it.Name()), ':'), Canonical(it.Value())))
		}
		v.S = "{" + strings.Join(slices.Sorted(maps.Values(members)), ",") + "}"
	}
	return v
}
