package pgvalue

import (
	"encoding/binary"
	"encoding/hex"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgcatalog"
)

// Append appends a value that is not NULL. It fails with DatatypeMismatch if the type cannot hold the value.
func Append(dst []byte, v value.Value, t Type, format Format) ([]byte, error) {
	if t.isJSON() {
		return appendJSON(dst, v, t, format), nil
	}
	if t.IsObjectReference() && v.Kind == value.Text && format == Text {
		return append(dst, v.S...), nil
	}
	if t.OID == regtypeOID && v.Kind == value.Text { // a query gives the name, but the binary format is the OID
		if named, err := value.ParseType(v.S); err == nil {
			v = value.Int(int64(pgcatalog.OID(named)))
		}
	}
	// The type of a field without one comes from a sample, and must not round a number that has more digits.
	if t.Kind == value.Double && v.IsNumber() && v.Kind != value.Double && format == Text {
		return value.AppendText(dst, v.WithPadding(false)), nil
	}
	v, err := fit(v, t)
	switch {
	case err != nil:
		return nil, err
	case t.Kind == value.Array && format == Binary:
		return appendBinaryArray(dst, v, t.element())
	case t.IsVector():
		return appendVector(dst, v), nil
	case t.Kind == value.Array:
		return appendTextArray(dst, v, t.element())
	case format == Binary:
		return appendBinary(dst, v, t)
	}
	return appendText(dst, v, t), nil
}

// AppendSized appends the length of a value, which is -1 for NULL, and then the value.
func AppendSized(dst []byte, v value.Value, t Type, format Format) ([]byte, error) {
	if v.IsNull() {
		return appendInt32(dst, nullLength), nil
	}
	lengthAt := len(dst)
	dst = appendInt32(dst, 0)
	start := len(dst)
	dst, err := Append(dst, v, t, format)
	if err != nil {
		return nil, err
	}
	binary.BigEndian.PutUint32(dst[lengthAt:], uint32(len(dst)-start))
	return dst, nil
}

func appendInt32(dst []byte, n int64) []byte { return binary.BigEndian.AppendUint32(dst, uint32(n)) }

func appendInt64(dst []byte, n int64) []byte { return binary.BigEndian.AppendUint64(dst, uint64(n)) }

// fit returns v with the kind of t.
func fit(v value.Value, t Type) (value.Value, error) {
	isNarrow := t.OID == pgtype.Int2OID || t.OID == pgtype.Int4OID
	if v.Kind == t.Kind && !isNarrow {
		return v, nil
	}
	if v.Kind == value.Double && t.Kind == value.Numeric { // a cast would keep only 15 digits
		return value.ParseNumeric(string(value.AppendText(nil, v)))
	}
	converted, err := value.CastTo(v, t.Unsized())
	if err == nil && isFaithful(v, converted) && (!t.Exact || keepsDigits(v)) {
		return converted, nil
	}
	return v, sqlstate.Errorf(sqlstate.DatatypeMismatch, "the type %s cannot hold the %s", t.Type, v.Describe())
}

// keepsDigits reports whether the nearest double of a number prints as that number.
func keepsDigits(v value.Value) bool {
	const exactIntegers = 1 << 53
	if v.Kind == value.Bigint && -exactIntegers <= v.N && v.N <= exactIntegers {
		return true
	}
	n, ok := value.Cast(v, value.Numeric)
	return ok && n.Shortened().Kind == value.Double
}

// isFaithful reports whether a cast has only changed the representation of a value.
func isFaithful(from, to value.Value) bool {
	switch {
	case from.IsNumber() && to.Kind == value.Double:
		return true
	case from.Kind == value.Text: // JSON has no other way to write times and bytes
		return !to.IsNumber() && to.Kind != value.Boolean && to.Kind != value.Array
	}
	order, sameClass := value.Compare(from, to)
	return sameClass && order == 0
}

func appendText(dst []byte, v value.Value, t Type) []byte {
	switch v.Kind {
	case value.Boolean:
		if v.IsTrue() {
			return append(dst, 't')
		}
		return append(dst, 'f')
	case value.Timestamp:
		if t.IsZoned() {
			return value.AppendTimestamp(dst, v, t.Zone.Location())
		}
		return value.AppendTimestamp(dst, v, nil)
	case value.Numeric:
		return value.AppendText(dst, v.WithPadding(true))
	case value.Interval:
		if t.ISOIntervals {
			return appendISOInterval(dst, v)
		}
	}
	return value.AppendText(dst, v)
}

// appendISOInterval writes a duration of ISO 8601, such as P1Y2M-3DT4.5S.
func appendISOInterval(dst []byte, v value.Value) []byte {
	const monthsPerYear = 12
	months, days, micros := v.Parts()
	if months == 0 && days == 0 && micros == 0 {
		return append(dst, "PT0S"...)
	}
	part := func(n int64, unit byte) {
		if n != 0 {
			dst = append(strconv.AppendInt(dst, n, 10), unit)
		}
	}
	dst = append(dst, 'P')
	part(months/monthsPerYear, 'Y')
	part(months%monthsPerYear, 'M')
	part(days, 'D')
	if micros == 0 {
		return dst
	}
	hour := time.Hour.Microseconds()
	minute := time.Minute.Microseconds()
	dst = append(dst, 'T')
	part(micros/hour, 'H')
	part(micros%hour/minute, 'M')
	if rest := micros % minute; rest != 0 {
		seconds := float64(rest) / float64(time.Second.Microseconds())
		dst = append(strconv.AppendFloat(dst, seconds, 'f', -1, 64), 'S')
	}
	return dst
}

func appendBinary(dst []byte, v value.Value, t Type) ([]byte, error) {
	switch v.Kind {
	case value.Boolean:
		return append(dst, byte(v.N)), nil
	case value.Bigint:
		return appendInteger(dst, v.N, t), nil
	case value.Double:
		if t.OID == pgtype.Float4OID {
			return binary.BigEndian.AppendUint32(dst, math.Float32bits(float32(v.Float()))), nil
		}
		return binary.BigEndian.AppendUint64(dst, math.Float64bits(v.Float())), nil
	case value.Numeric:
		return appendNumeric(dst, v), nil
	case value.Date:
		return appendInt32(dst, v.Days()-epochDays), nil
	case value.TimeOfDay:
		return appendInt64(dst, v.N), nil
	case value.Timestamp:
		return appendInt64(dst, v.Micros()-epochMicros), nil
	case value.Interval:
		months, days, micros := v.Parts()
		dst = appendInt64(dst, micros)
		dst = appendInt32(dst, days)
		return appendInt32(dst, months), nil
	case value.UUID:
		return hex.AppendDecode(dst, []byte(strings.ReplaceAll(v.S, "-", "")))
	}
	if t.OID == pgtype.QCharOID && v.S == "" {
		return append(dst, 0), nil
	}
	return append(dst, v.S...), nil
}

func appendInteger(dst []byte, n int64, t Type) []byte {
	switch t.OID {
	case pgtype.Int8OID:
		return appendInt64(dst, n)
	case pgtype.Int2OID:
		return binary.BigEndian.AppendUint16(dst, uint16(n))
	}
	return appendInt32(dst, n)
}

func appendJSON(dst []byte, v value.Value, t Type, format Format) []byte {
	if t.OID == pgtype.JSONOID {
		return value.AppendJSONText(dst, v)
	}
	if format == Binary {
		dst = append(dst, jsonbVersion)
	}
	return value.AppendJSONB(dst, v)
}
