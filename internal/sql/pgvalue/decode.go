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
		v, ok := value.ParseJSON(text)
		if !ok {
			return v, value.ErrCast
		}
		return v, nil
	case t.OID == pgtype.TimestampOID:
		return value.ParseLocalTime(text)
	case t.OID == pgtype.JSONArrayOID, t.OID == pgtype.JSONBArrayOID, t.OID == pgtype.TimestampArrayOID:
		return parseElements(text, t.element())
	}
	// A length or precision belongs to the column, and must not truncate what is compared with it.
	return value.CastTo(value.String(text), t.Unsized())
}

// parseElements reads an array whose elements a cast from text would read in another way than parse does.
func parseElements(text string, element Type) (value.Value, error) {
	texts, err := value.CastTo(value.String(text), value.ArrayOf(value.TypeText()))
	if err != nil {
		return texts, err
	}
	array := []byte{'['}
	separator := ""
	for it := texts.Items(); it.Next(); separator = "," {
		item := it.Value()
		if item.Kind == value.Array {
			item, err = parseElements(item.S, element)
		} else if !item.IsNull() {
			item, err = parse(item.S, element)
		}
		if err != nil {
			return item, err
		}
		array = append(array, separator...)
		array = value.AppendTyped(array, item)
	}
	return value.Value{Kind: value.Array, S: string(append(array, ']'))}, nil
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

func checkTime(valid bool) error {
	if !valid {
		return errTimeRange
	}
	return nil
}
