package value

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// nullKey is the key of NULL. It is above the first byte of every other key, which is a Kind.
const nullKey = 0xf0

const signBit = 1 << 63

// keyUse selects one of the two formats of keys. The older one is in stored state and decides partitions, and
// has no room between two milliseconds or two large integers. So it can tell finer values apart, but not order them.
type keyUse bool

const (
	forEquality keyUse = false
	forOrder    keyUse = true
)

// fineTimeKey is added to the first byte of an equality key whose time has a fraction of a millisecond.
const fineTimeKey = 0x40

// AppendKey appends bytes that are equal for equal values, and only for those. No key is a prefix of another.
// After a byte with the value's class, a key has:
//
//	text    each byte plus 1 | 0
//	number  nearest float64 (8 bytes) | remainder (2 bytes) or, from 2^63 on, length (2 bytes) and digits
//	bytea   the bytes, with 0xff after each 0 | 0 | 1
//	array   the keys of the elements | 0
//	object  for each member: 1 | name, as text | key of the value; then 0
//	other   N (8 bytes)
//
// A numeric that equals no integer or double, and a time with a fraction of a millisecond, have first bytes of
// their own. The keys of all other values sort as the values do.
func AppendKey(dst []byte, v Value) []byte { return appendKey(dst, v, forEquality) }

// AppendSortKey appends bytes that are equal for equal values and sort as the values do, in a direction and with
// a place for NULL. No key is a prefix of another.
func AppendSortKey(dst []byte, v Value, descending, nullsFirst bool) []byte {
	return appendDirectedKey(dst, v, forOrder, descending, nullsFirst)
}

// AppendSortKeyV1 is AppendSortKey for the state of plans of version 1. It has the order of AppendKey.
func AppendSortKeyV1(dst []byte, v Value, descending, nullsFirst bool) []byte {
	return appendDirectedKey(dst, v, forEquality, descending, nullsFirst)
}

func appendDirectedKey(dst []byte, v Value, use keyUse, descending, nullsFirst bool) []byte {
	switch {
	case v.IsNull() && nullsFirst:
		return append(dst, 0)
	case v.IsNull():
		return append(dst, 0xff)
	}
	start := len(dst)
	dst = appendKey(dst, v, use)
	if descending {
		invert(dst[start:])
	}
	return dst
}

func invert(key []byte) {
	for i := range key {
		key[i] = ^key[i]
	}
}

func appendKey(dst []byte, v Value, use keyUse) []byte {
	if v.IsNull() {
		return append(dst, nullKey)
	}
	class := v.Class()
	dst = append(dst, byte(class))
	switch class {
	case Text, Verbatim:
		return appendTextKey(dst, v.S)
	case Bigint:
		if use == forOrder {
			return appendNumberOrder(dst, v)
		}
		return appendNumberKey(dst, v)
	case Bytea:
		return append(append(dst, strings.ReplaceAll(v.S, "\x00", "\x00\xff")...), 0, 1)
	case Array:
		for it := v.Items(); it.Next(); {
			dst = appendKey(dst, it.Value(), use)
		}
		return append(dst, 0)
	case Object:
		return appendObjectKey(dst, v, use)
	}
	if use == forEquality && v.extra != 0 {
		dst[len(dst)-1] += fineTimeKey
	}
	dst = binary.BigEndian.AppendUint64(dst, uint64(v.N)^signBit)
	if use == forOrder || v.extra != 0 {
		dst = binary.BigEndian.AppendUint16(dst, uint16(v.extra))
	}
	return dst
}

// appendFloatKey relies on the bits of a float sorting like its value once positives have the sign bit set and
// negatives are inverted.
func appendFloatKey(dst []byte, f float64) []byte {
	bits := math.Float64bits(f) | signBit // also turns -0 into 0
	if f < 0 {
		bits = ^bits
	}
	return binary.BigEndian.AppendUint64(dst, bits)
}

// appendNumberKey continues the equality key of a number, whose first byte ends dst.
func appendNumberKey(dst []byte, v Value) []byte {
	if v.Kind == Numeric {
		v = narrowed(v)
		if v.Kind == Numeric {
			dst[len(dst)-1] = byte(Numeric)
			return appendDecimalKey(dst, v)
		}
	}
	f, rest := v.split()
	dst = appendFloatKey(dst, f)
	if math.Abs(f) >= 1<<63 {
		return appendDigitsKey(dst, v)
	}
	return binary.BigEndian.AppendUint16(dst, uint16(rest+1<<15)) // biased, because rest may be negative
}

// appendNumberOrder appends the nearest float64, a byte for whether the number is below, at or above it and,
// unless it is at it, the number's digits.
func appendNumberOrder(dst []byte, v Value) []byte {
	f := v.Float()
	side := 0
	switch {
	case v.Kind == Double && !v.isWideInteger(), v.Kind == Bigint && math.Abs(f) < exactIntegers:
	case math.IsInf(f, 0):
		side = 1
	case v.Kind != Numeric || !v.fitsDouble():
		side = compareDecimals(exactValue(v), exactValue(Float(f)))
	}
	dst = append(appendFloatKey(dst, f), byte(side+1))
	if side == 0 {
		return dst
	}
	return appendDecimalKey(dst, exactValue(v))
}

// appendDecimalKey appends a key that orders bigints and numerics other than 0: the sign, the place of the first
// digit, and the digits without trailing zeros.
func appendDecimalKey(dst []byte, v Value) []byte {
	digits := v.digits()
	place := len(digits) - v.Scale()
	start := len(dst)
	dst = append(dst, 0xff)
	dst = binary.BigEndian.AppendUint16(dst, uint16(place+1<<15)) // biased, because place may be negative
	dst = append(dst, strings.TrimRight(digits, "0")...)
	dst = append(dst, 0)
	if v.N < 0 {
		invert(dst[start:])
	}
	return dst
}

// appendDigitsKey separates large integers that have the same nearest float64.
func appendDigitsKey(dst []byte, v Value) []byte {
	digits := v.S
	if v.Kind == Bigint {
		digits = strconv.FormatInt(v.N, 10)
	} else if !v.isWideInteger() {
		digits = strconv.FormatFloat(v.Float(), 'f', 0, 64)
	}
	start := len(dst)
	dst = append(binary.BigEndian.AppendUint16(dst, uint16(len(digits))), digits...)
	if digits[0] == '-' { // of negative numbers, the longer and larger digits sort first
		invert(dst[start:])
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
func appendObjectKey(dst []byte, v Value, use keyUse) []byte {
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
			dst = appendKey(appendTextKey(append(dst, 1), m.name), m.value, use)
		}
	}
	return append(dst, 0)
}

// jsonNullKey stands for JSON's null where its JSON must differ from that of NULL. PostgreSQL has no such member name.
const jsonNullKey = `{"\u0000":null}`

// Canonical returns a value whose JSON is the same for all values equal to v, and only for those.
func Canonical(v Value) Value {
	switch {
	case v.Kind == Numeric:
		return narrowed(v).WithPadding(false)
	case v.IsJSONNull():
		return Value{Kind: Object, S: jsonNullKey}
	case v.Kind == Interval:
		return DurationMicros(v.Micros())
	case v.Kind == Double && v.extra == writtenDouble:
		return Canonical(Float(v.Float()))
	case v.Kind == Double && v.Float() == math.Trunc(v.Float()) && v.S == "":
		if n, ok := toInt(v.Float()); ok {
			return Int(n)
		}
		v.extra = plainDouble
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
