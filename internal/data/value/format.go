package value

import (
	"encoding/hex"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"ottla.dev/ottla/internal/text/rawjson"
)

// Bytes returns a key, value or header as text: unchanged if it is UTF-8, and otherwise as \x and
// hexadecimal digits, as PostgreSQL prints binary data.
func Bytes(b string) Value {
	if utf8.ValidString(b) {
		return String(b)
	}
	return String(`\x` + hex.EncodeToString([]byte(b)))
}

// AppendJSON appends v as compact JSON, with all control characters escaped.
func AppendJSON(dst []byte, v Value) []byte {
	switch v.Kind {
	case Null:
		return append(dst, "null"...)
	case Text:
		return AppendQuoted(dst, v.S)
	case Verbatim:
		if v = v.Normal(); v.Kind == Verbatim {
			return append(dst, v.S...)
		}
		return AppendJSON(dst, v)
	case Bytea:
		return append(AppendText(append(dst, `"\`...), v), '"') // with the backslash escaped
	case Timestamp, Interval, Date, TimeOfDay, UUID:
		return append(AppendText(append(dst, '"'), v), '"')
	case Array, Object:
		if rawjson.IsCompact(v.S) {
			return append(dst, v.S...)
		}
		it := v.Items()
		dst = append(dst, it.Opening())
		for n := 0; it.Next(); n++ {
			if n > 0 {
				dst = append(dst, ',')
			}
			if v.Kind == Object {
				dst = append(AppendQuoted(dst, it.Name()), ':')
			}
			dst = it.AppendJSON(dst)
		}
		return append(dst, it.Closing())
	}
	return AppendText(dst, v)
}

// AppendQuoted appends s as a JSON string.
func AppendQuoted(dst []byte, s string) []byte {
	return rawjson.AppendString(dst, s, rawjson.Printable)
}

// AppendText appends v as a query prints it: timestamps in RFC 3339, arrays and objects as JSON.
func AppendText(dst []byte, v Value) []byte {
	switch v.Kind {
	case Null:
		return append(dst, "NULL"...)
	case Text, UUID:
		return append(dst, v.S...)
	case Bigint:
		return strconv.AppendInt(dst, v.N, 10)
	case Double:
		return appendDouble(dst, v)
	case Numeric:
		return appendNumeric(dst, v)
	case Boolean:
		return strconv.AppendBool(dst, v.N != 0)
	case Timestamp:
		t := v.Time()
		dst = append(appendWallClock(append(appendDate(dst, t), 'T'), t), '.')
		dst = appendDigits(dst, int64(t.Nanosecond())/int64(time.Millisecond), 3)
		if v.extra != 0 {
			dst = appendDigits(dst, int64(v.extra), 3)
		}
		return append(dst, 'Z')
	case Date:
		return appendDate(dst, v.Time())
	case TimeOfDay:
		return appendClock(dst, v.N)
	case Interval:
		return appendInterval(dst, v)
	case Bytea:
		return hex.AppendEncode(append(dst, `\x`...), []byte(v.S))
	case Verbatim:
		if v = v.Normal(); v.Kind != Verbatim {
			return AppendText(dst, v)
		}
	}
	return AppendJSON(dst, v)
}

// appendDouble appends the fewest digits that identify a double, with an exponent where PostgreSQL has one.
func appendDouble(dst []byte, v Value) []byte {
	if v.isWideInteger() {
		return append(dst, v.S...)
	}
	if short, ok := shortDecimal(v); ok {
		return appendNumeric(dst, short)
	}
	bitSize := 64
	smallest := 1e-4
	limit := 1e15
	if v.IsReal() {
		bitSize = 32
		smallest = float64(float32(1e-4))
		limit = 1e6
	}
	format := byte('f')
	if size := math.Abs(v.Float()); size != 0 && (size < smallest || size >= limit) {
		format = 'e'
	}
	return strconv.AppendFloat(dst, v.Float(), format, -1, bitSize)
}

// shortDecimal returns the numeric that is printed like a double with up to four digits after its point, as most amounts
// have. No two decimals of 15 digits have the same nearest double, so a decimal that gives this double is its shortest.
func shortDecimal(v Value) (_ Value, ok bool) {
	const (
		digits = 4
		unit   = 1e4
		limit  = 1e15 / unit
	)
	f := v.Float()
	unscaled := math.RoundToEven(f * unit)
	if f == 0 || math.Abs(f) >= limit || unscaled/unit != f || v.IsReal() {
		return Value{}, false
	}
	n := int64(unscaled)
	scale := digits
	for ; scale > 0 && n%10 == 0; scale-- {
		n /= 10
	}
	return Decimal(n, scale).WithPadding(false), true
}

// Describe returns the kind and the start of a value, for a message.
func (v Value) Describe() string {
	if v.IsNull() {
		return "NULL"
	}
	text := string(AppendJSON(nil, v))
	if len(text) > 60 {
		text = strings.ToValidUTF8(text[:57], "") + "…"
	}
	return v.Kind.String() + " " + text
}
