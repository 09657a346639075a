package pgvalue

import (
	"encoding/binary"
	"errors"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgtype"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

var (
	errBinary    = sqlstate.Errorf(sqlstate.InvalidBinaryRepresentation, "incorrect binary data format")
	errEncoding  = sqlstate.Errorf(sqlstate.CharacterNotInRepertoire, "invalid byte sequence for encoding UTF8")
	errTimeRange = sqlstate.Errorf(sqlstate.DatetimeFieldOverflow, "date or time out of range")
	errNotFinite = sqlstate.Errorf(sqlstate.NumericValueOutOfRange, "NaN and Infinity are not supported")
)

// A value can be much larger than its text: the numeric 1e999 has a thousand digits.
const (
	maxGrowth = 4
	// freeGrowth is the size to which parameters may grow however short they are.
	freeGrowth = 4 << 20
)

// CheckGrowth returns an error if parameters have grown out of proportion while they were decoded. Both sizes are in
// bytes.
func CheckGrowth(sent, decoded int) error {
	if limit := max(maxGrowth*sent, freeGrowth); decoded > limit {
		return sqlstate.Errorf(sqlstate.ProgramLimitExceeded,
			"parameters too large: %d bytes decode to more than %d, which is the limit for that size", sent, limit)
	}
	return nil
}

// Decode reads a parameter that is not NULL. The result does not refer to data.
func Decode(data []byte, t Type, format Format) (value.Value, error) {
	switch {
	case format == Text, t.Kind == value.Text, t.OID == pgtype.JSONOID:
		return Parse(string(data), t)
	case t.OID == pgtype.JSONBOID:
		if len(data) == 0 || data[0] != jsonbVersion {
			return value.Value{}, errBinary
		}
		return Parse(string(data[1:]), t)
	case t.Kind == value.Array:
		return decodeBinaryArray(data, t.element())
	case t.Kind == value.Bytea:
		return value.Binary(string(data)), nil
	case t.Kind == value.Numeric:
		return decodeNumeric(data)
	case len(data) != int(t.Size()):
		return value.Value{}, errBinary
	}
	return decodeFixed(data, t)
}

// Parse reads the text of a value.
func Parse(text string, t Type) (value.Value, error) {
	if !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		return value.Value{}, errEncoding
	}
	v, err := parse(text, t)
	if errors.Is(err, value.ErrCast) {
		code := sqlstate.InvalidTextRepresentation
		if t.Kind.Class() == value.Timestamp || t.Kind == value.TimeOfDay || t.Kind == value.Interval {
			code = sqlstate.InvalidDatetimeFormat
		}
		return v, sqlstate.Errorf(code, "invalid input syntax for type %s: %.60q", t.Type, text)
	}
	return v, err
}

func parse(text string, t Type) (value.Value, error) {
	switch {
	case t.isJSON():
		v, ok := value.ParseDocument(text, t.Type)
		if !ok {
			return v, value.ErrCast
		}
		return v, nil
	case t.OID == pgtype.TimestampOID:
		return value.ParseLocalTime(text)
	case t.Kind == value.Array:
		return parseArray(text, t)
	}
	// A length or precision belongs to the column, and must not truncate what is compared with it.
	return value.CastInZone(value.String(text), value.TypeText(), t.Unsized(), t.Zone.Location())
}

// parseArray is the cast of a text to an array, which stops at the limit of CheckGrowth.
func parseArray(text string, t Type) (value.Value, error) {
	untyped := value.Type{Kind: value.Array} // a cast to it leaves the elements as they are
	items, err := value.CastTo(value.String(text), untyped)
	if err == nil {
		err = CheckGrowth(len(text), len(items.S))
	}
	if err != nil {
		return value.Value{}, err
	}
	array, err := appendElements(nil, items, t, len(text))
	return value.Value{Kind: value.Array, S: string(array)}, err
}

// appendElements appends a dimension of an array of type t, whose text has the size sent.
func appendElements(dst []byte, items value.Value, t Type, sent int) (_ []byte, err error) {
	dst = append(dst, '[')
	separator := ""
	for it := items.Items(); it.Next(); separator = "," {
		dst = append(dst, separator...)
		if item := it.Value(); item.Kind == value.Array {
			dst, err = appendElements(dst, item, t, sent)
		} else {
			item, err = parseElement(item, t)
			dst = value.AppendTyped(dst, item.AsElement())
		}
		if err == nil {
			err = CheckGrowth(sent, len(dst))
		}
		if err != nil {
			return nil, err
		}
	}
	return append(dst, ']'), nil
}

func parseElement(item value.Value, array Type) (value.Value, error) {
	switch {
	case item.IsNull():
		return item, nil
	// A cast from text would read these in another way than parse does.
	case array.OID == pgtype.JSONArrayOID, array.OID == pgtype.JSONBArrayOID, array.OID == pgtype.TimestampArrayOID:
		text, err := value.CastTo(item, value.TypeText())
		if err != nil {
			return text, err
		}
		return parse(text.S, array.element())
	}
	return value.CastInZone(item, value.TypeText(), array.Unsized().Element(), array.Zone.Location())
}

// decodeFixed reads a binary value that has the size of its type.
func decodeFixed(data []byte, t Type) (value.Value, error) {
	switch t.OID {
	case pgtype.BoolOID:
		return value.Bool(data[0] != 0), nil
	case pgtype.Int2OID:
		return value.Int(int64(int16(binary.BigEndian.Uint16(data)))), nil
	case pgtype.Int4OID:
		return value.Int(int32At(data)), nil
	case pgtype.Int8OID:
		return value.Int(int64At(data)), nil
	case pgtype.Float4OID:
		f := math.Float32frombits(binary.BigEndian.Uint32(data))
		return value.Real(f), checkFinite(float64(f))
	case pgtype.Float8OID:
		f := math.Float64frombits(binary.BigEndian.Uint64(data))
		return value.Float(f), checkFinite(f)
	case pgtype.UUIDOID:
		return value.UUIDFromBytes([16]byte(data)), nil
	case pgtype.DateOID:
		date := value.DateFromDays(int32At(data) + epochDays)
		return date, checkTime(value.ValidTime(date.N))
	case pgtype.TimeOID:
		const microsPerDay = value.Day * 1000
		micros := int64At(data)
		return value.Clock(micros), checkTime(0 <= micros && micros <= microsPerDay)
	case pgtype.TimestampOID, pgtype.TimestamptzOID:
		// A sum that overflows is far below the first valid time.
		timestamp := value.TimeMicros(int64At(data) + epochMicros)
		return timestamp, checkTime(value.ValidTime(timestamp.N))
	case pgtype.IntervalOID:
		micros := int64At(data)
		days := int32At(data[8:])
		months := int32At(data[12:])
		return value.MakeInterval(months, days, micros)
	}
	return value.Int(int64(binary.BigEndian.Uint32(data))), nil // an oid
}

func int32At(data []byte) int64 { return int64(int32(binary.BigEndian.Uint32(data))) }

func int64At(data []byte) int64 { return int64(binary.BigEndian.Uint64(data)) }

func checkFinite(f float64) error {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return errNotFinite
	}
	return nil
}

// checkTime returns the error for a date or time that is out of range. That includes PostgreSQL's infinity, which
// asyncpg sends for Python's date.min and date.max.
func checkTime(valid bool) error {
	if !valid {
		return errTimeRange
	}
	return nil
}
