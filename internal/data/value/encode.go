package value

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/data/sqlstate"
)

// The first bytes of stored values, other than kinds.
const (
	// storedDigits precedes the text of a double that keeps its digits.
	storedDigits = 0x80
	// storedFull is added to the kind of a value that is stored with all its parts: N, extra and S.
	storedFull = 0x40
)

// usesText reports whether the values of a kind consist of S alone.
func (k Kind) usesText() bool {
	return k == Text || k == Array || k == Object || k == Bytea || k == UUID || k == Verbatim
}

// Append appends the stored form of v: its kind, then a varint, or a length and bytes, or all its parts.
func Append(dst []byte, v Value) []byte {
	switch {
	case v.Kind == Null:
		return append(dst, byte(Null))
	case v.Kind.usesText() && v.extra == 0:
		return appendSized(append(dst, byte(v.Kind)), v.S)
	case v.extra == 0 && v.S == "":
		return binary.AppendVarint(append(dst, byte(v.Kind)), v.N)
	case v.isWideInteger():
		return appendSized(append(dst, storedDigits, byte(Text)), v.S)
	}
	dst = append(dst, byte(v.Kind)+storedFull)
	dst = binary.AppendVarint(dst, v.N)
	dst = binary.AppendVarint(dst, int64(v.extra))
	return appendSized(dst, v.S)
}

func appendSized(dst []byte, s string) []byte {
	return append(binary.AppendVarint(dst, int64(len(s))), s...)
}

var errCorrupt = sqlstate.Errorf(sqlstate.DataCorrupted, "corrupt value in the state of the query")

// Decode reads the value that Append wrote at the start of data.
func Decode(data string) (v Value, rest string, err error) {
	if data == "" {
		return v, "", errCorrupt
	}
	v.Kind = Kind(data[0])
	ok := true
	switch {
	case v.Kind == Null:
		rest = data[1:]
	case v.Kind.usesText():
		v.S, rest, ok = cutSized(data[1:])
	case v.Kind <= UUID:
		v.N, rest, ok = cutVarint(data[1:])
	case data[0] == storedDigits:
		v, rest, ok = cutDigits(data[1:])
	default:
		v, rest, ok = cutFull(v.Kind-storedFull, data[1:])
	}
	if !ok {
		return Value{}, "", errCorrupt
	}
	return v, rest, nil
}

func cutVarint(data string) (n int64, rest string, ok bool) {
	// binary.Varint would need a copy of the bytes.
	var zigzag uint64
	for i := range min(len(data), binary.MaxVarintLen64) {
		b := data[i]
		zigzag |= uint64(b&0x7f) << (7 * i)
		if b < 0x80 {
			return int64(zigzag>>1) ^ -int64(zigzag&1), data[i+1:], i < binary.MaxVarintLen64-1 || b <= 1
		}
	}
	return 0, data, false
}

func cutSized(data string) (s, rest string, ok bool) {
	n, rest, ok := cutVarint(data)
	if !ok || n < 0 || n > int64(len(rest)) {
		return "", "", false
	}
	return rest[:n], rest[n:], true
}

func cutDigits(data string) (v Value, rest string, ok bool) {
	if data == "" || Kind(data[0]) != Text {
		return v, "", false
	}
	digits, rest, ok := cutSized(data[1:])
	if ok {
		v, ok = ParseNumber(digits)
	}
	return v, rest, ok
}

func cutFull(kind Kind, data string) (v Value, rest string, ok bool) {
	n, rest, hasN := cutVarint(data)
	extra, rest, hasExtra := cutVarint(rest)
	s, rest, hasS := cutSized(rest)
	v = Value{Kind: kind, extra: int32(extra), N: n, S: s}
	switch kind {
	case Double:
		ok = extra == realDouble || extra == writtenDouble
	case Array, Object:
		ok = extra == keepsSpaces
	case Numeric:
		ok = extra >= 0 && v.Scale() <= MaxDigits
	case Timestamp, Interval:
		ok = extra >= 0 && extra < microsPerMilli && (s == "" || len(s) == calendarSize)
	}
	return v, rest, ok && hasN && hasExtra && hasS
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
func (c RowCodec) Decode(data string) (Row, error) { return c.DecodeInto(nil, data) }

// DecodeInto is like Decode, but overwrites row if that has enough capacity.
func (c RowCodec) DecodeInto(row Row, data string) (_ Row, err error) {
	if row == nil || cap(row) < c.Width+c.Spare {
		row = make(Row, c.Width+c.Spare)
	}
	row = row[:c.Width]
	for i := 0; i < len(row) && err == nil; i++ {
		row[i], data, err = Decode(data)
	}
	return row, err
}
