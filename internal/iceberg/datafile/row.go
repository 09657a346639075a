// Package datafile writes and reads the Parquet files of Iceberg tables: data files, with the column
// metrics that manifests record, and position delete files.
//
// Columns are identified by field ID, so a file stays readable after its table's columns have been
// renamed, added or widened. The package does no I/O of its own; the caller passes a writer or a
// reader. No type is safe for concurrent use.
//
// To run the main tests of this package:
//
//	go test ./internal/iceberg/datafile ./internal/iceberg/maintain ./connect/iceberg
package datafile

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/big"

	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/iceberg"
)

// A Row is the values of one row, encoded for one schema. It has no pointers, so that it can be
// copied and spooled without allocations. The encoding exists only within a process:
//
//	optional field   Null, or Present and the value
//	boolean          one byte
//	int, date, float 4 bytes, little-endian
//	long, double,    8 bytes, little-endian; times and timestamps in microseconds
//	time, timestamp
//	decimal          the unscaled value in 16 bytes, big-endian two's complement
//	uuid, fixed      their bytes
//	string, binary   a length of 4 bytes, then the bytes
//	struct           its fields in order
//	list, map        a count of 4 bytes, then the elements, or the keys and values in turn
//
// Functions that take a Row trust that it was encoded for their schema.
type Row []byte

// The first byte of an optional field.
const (
	Null    byte = 0
	Present byte = 1
)

const (
	decimalBytes = 16
	uuidBytes    = 16
	lengthBytes  = 4
)

// Entry is a key and its value in a map.
type Entry struct{ Key, Value any }

// AppendBool appends a boolean.
func (r Row) AppendBool(v bool) Row {
	if v {
		return append(r, 1)
	}
	return append(r, 0)
}

// AppendInt appends an int or a date.
func (r Row) AppendInt(v int32) Row { return binary.LittleEndian.AppendUint32(r, uint32(v)) }

// AppendLong appends a long, a time or a timestamp.
func (r Row) AppendLong(v int64) Row { return binary.LittleEndian.AppendUint64(r, uint64(v)) }

// AppendFloat appends a float.
func (r Row) AppendFloat(v float32) Row {
	return binary.LittleEndian.AppendUint32(r, math.Float32bits(v))
}

// AppendDouble appends a double.
func (r Row) AppendDouble(v float64) Row {
	return binary.LittleEndian.AppendUint64(r, math.Float64bits(v))
}

// AppendCount appends the number of elements of a list or map.
func (r Row) AppendCount(n int) Row { return r.AppendInt(int32(n)) }

// AppendString appends a string.
func (r Row) AppendString(v string) Row { return append(r.AppendCount(len(v)), v...) }

// AppendBinary appends a binary value.
func (r Row) AppendBinary(v []byte) Row { return append(r.AppendCount(len(v)), v...) }

// AppendDecimal appends an unscaled value, which must have at most 38 digits.
func (r Row) AppendDecimal(unscaled *big.Int) Row {
	if unscaled.IsInt64() {
		return twos.Append128(r, unscaled.Int64())
	}
	return twos.Append(r, unscaled, decimalBytes)
}

func (r Row) int32() int32 { return int32(binary.LittleEndian.Uint32(r)) }
func (r Row) int64() int64 { return int64(binary.LittleEndian.Uint64(r)) }

// width returns the size of a primitive, or 0 if it starts with its length.
func width(t *iceberg.Type) int {
	switch t.Kind {
	case iceberg.Boolean:
		return 1
	case iceberg.Int, iceberg.Date, iceberg.Float:
		return 4
	case iceberg.Long, iceberg.Double, iceberg.Time, iceberg.Timestamp, iceberg.TimestampTz:
		return 8
	case iceberg.Decimal:
		return decimalBytes
	case iceberg.UUID:
		return uuidBytes
	case iceberg.Fixed:
		return t.Length
	}
	return 0
}

// cut splits the primitive at the start of r, without its length, from the rest.
func (r Row) cut(width int) (value, rest Row) {
	if width == 0 {
		width = int(r.int32())
		r = r[lengthBytes:]
	}
	return r[:width], r[width:]
}

// skip returns what follows the field at the start of r.
func (r Row) skip(f *iceberg.Field) Row {
	if !f.Required {
		if r[0] == Null {
			return r[1:]
		}
		r = r[1:]
	}
	switch t := &f.Type; t.Kind {
	case iceberg.Struct:
		for i := range t.Fields {
			r = r.skip(&t.Fields[i])
		}
	case iceberg.List, iceberg.Map:
		count := r.int32()
		r = r[lengthBytes:]
		for range count {
			if t.Kind == iceberg.List {
				r = r.skip(t.Element)
			} else {
				r = r.skip(t.Key).skip(t.Value)
			}
		}
	default:
		_, r = r.cut(width(t))
	}
	return r
}

// rootField returns the struct of a schema's columns.
func rootField(schema *iceberg.Schema) *iceberg.Field {
	return &iceberg.Field{Required: true, Type: iceberg.Type{Kind: iceberg.Struct, Fields: schema.Fields}}
}

// Encode appends a row. A primitive is a value of package iceberg, a struct or a list is []any, and a
// map is []Entry.
func Encode(dst Row, schema *iceberg.Schema, values []any) (Row, error) {
	return dst.appendField(rootField(schema), values)
}

func (r Row) appendField(f *iceberg.Field, value any) (Row, error) {
	switch {
	case value == nil && f.Required:
		return nil, fmt.Errorf("field %s is required, but its value is null", f.Name)
	case value == nil:
		return append(r, Null), nil
	case !f.Required:
		r = append(r, Present)
	}
	t := &f.Type
	var err error
	switch v := value.(type) {
	case []any:
		if t.Kind == iceberg.List {
			r = r.AppendCount(len(v))
		} else if t.Kind != iceberg.Struct || len(v) != len(t.Fields) {
			break
		}
		for i := 0; i < len(v) && err == nil; i++ {
			child := t.Element
			if t.Kind == iceberg.Struct {
				child = &t.Fields[i]
			}
			r, err = r.appendField(child, v[i])
		}
		return r, err
	case []Entry:
		if t.Kind == iceberg.Map {
			return r.appendEntries(t, v)
		}
	default:
		if row, ok := r.appendPrimitive(t, value); ok {
			return row, nil
		}
	}
	return nil, fmt.Errorf("field %s has type %s, which cannot hold this %T", f.Name, t, value)
}

func (r Row) appendEntries(t *iceberg.Type, entries []Entry) (_ Row, err error) {
	r = r.AppendCount(len(entries))
	for _, e := range entries {
		if r, err = r.appendField(t.Key, e.Key); err != nil {
			return nil, err
		}
		if r, err = r.appendField(t.Value, e.Value); err != nil {
			return nil, err
		}
	}
	return r, nil
}

func (r Row) appendPrimitive(t *iceberg.Type, value any) (_ Row, ok bool) {
	switch v := value.(type) {
	case bool:
		return r.AppendBool(v), t.Kind == iceberg.Boolean
	case int32:
		if t.Kind == iceberg.Long {
			return r.AppendLong(int64(v)), true
		}
		return r.AppendInt(v), t.Kind == iceberg.Int || t.Kind == iceberg.Date
	case int64:
		return r.AppendLong(v), width(t) == 8 && t.Kind != iceberg.Double && t.Kind != iceberg.Fixed
	case float32:
		if t.Kind == iceberg.Double {
			return r.AppendDouble(float64(v)), true
		}
		return r.AppendFloat(v), t.Kind == iceberg.Float
	case float64:
		return r.AppendDouble(v), t.Kind == iceberg.Double
	case string:
		return r.AppendString(v), t.Kind == iceberg.String
	case []byte:
		if t.Kind == iceberg.Binary {
			return r.AppendBinary(v), true
		}
		return append(r, v...), len(v) == width(t) && (t.Kind == iceberg.Fixed || t.Kind == iceberg.UUID)
	case *big.Int:
		if t.Kind == iceberg.Decimal && v.BitLen() < 8*decimalBytes {
			return r.AppendDecimal(v), true
		}
	}
	return r, false
}

// Decode returns the values of a row, as Encode takes them. They do not refer to the row.
func Decode(schema *iceberg.Schema, row Row) []any {
	value, _ := row.decode(rootField(schema))
	values, _ := value.([]any)
	return values
}

func (r Row) decode(f *iceberg.Field) (value any, rest Row) {
	if !f.Required {
		if r[0] == Null {
			return nil, r[1:]
		}
		r = r[1:]
	}
	t := &f.Type
	switch t.Kind {
	case iceberg.Struct:
		values := make([]any, len(t.Fields))
		for i := range values {
			values[i], r = r.decode(&t.Fields[i])
		}
		return values, r
	case iceberg.List:
		values := make([]any, r.int32())
		r = r[lengthBytes:]
		for i := range values {
			values[i], r = r.decode(t.Element)
		}
		return values, r
	case iceberg.Map:
		entries := make([]Entry, r.int32())
		r = r[lengthBytes:]
		for i := range entries {
			entries[i].Key, r = r.decode(t.Key)
			entries[i].Value, r = r.decode(t.Value)
		}
		return entries, r
	}
	encoded, rest := r.cut(width(t))
	return encoded.primitive(t.Kind), rest
}

// primitive decodes what cut has returned.
func (r Row) primitive(kind iceberg.Kind) any {
	switch kind {
	case iceberg.Boolean:
		return r[0] != 0
	case iceberg.Int, iceberg.Date:
		return r.int32()
	case iceberg.Long, iceberg.Time, iceberg.Timestamp, iceberg.TimestampTz:
		return r.int64()
	case iceberg.Float:
		return math.Float32frombits(uint32(r.int32()))
	case iceberg.Double:
		return math.Float64frombits(uint64(r.int64()))
	case iceberg.Decimal:
		return twos.Decode(r)
	case iceberg.String:
		return string(r)
	}
	return append([]byte{}, r...)
}
