package datafile

import (
	"encoding/binary"
	"fmt"
	"math"

	"ottla.dev/ottla/internal/iceberg"
)

// An Accessor finds one primitive field in the rows of a schema.
type Accessor struct {
	root *iceberg.Field
	path []int // the position of the field in each enclosing struct
	kind iceberg.Kind
}

// NewAccessor returns the accessor of a primitive field that is not inside a list or map.
func NewAccessor(schema *iceberg.Schema, fieldID int) (*Accessor, error) {
	field, exists := schema.FieldByID(fieldID)
	if !exists {
		return nil, fmt.Errorf("the schema has no field with ID %d", fieldID)
	}
	path, direct := schema.PathOf(fieldID)
	if !direct || !field.Type.IsPrimitive() {
		return nil, fmt.Errorf("field %s must have a primitive type and be outside lists and maps", field.Name)
	}
	return &Accessor{root: rootField(schema), path: path, kind: field.Type.Kind}, nil
}

func (a *Accessor) find(row Row) (value Row, present bool) {
	field := a.root
	for _, position := range a.path {
		fields := field.Type.Fields
		for i := range position {
			row = row.skip(&fields[i])
		}
		field = &fields[position]
		if field.Required {
			continue
		}
		if row[0] == Null {
			return nil, false
		}
		row = row[1:]
	}
	value, _ = row.cut(width(&field.Type))
	return value, true
}

// Value returns the field's value, or nil if it or an enclosing struct is null.
func (a *Accessor) Value(row Row) any {
	value, present := a.find(row)
	if !present {
		return nil
	}
	return value.primitive(a.kind)
}

// IsNull reports whether Value would return nil.
func (a *Accessor) IsNull(row Row) bool {
	_, present := a.find(row)
	return !present
}

// AppendKey appends bytes that identify the field's value. They stay the same when the field's type
// is promoted, and no key is a prefix of another, so the keys of several fields can be concatenated.
func (a *Accessor) AppendKey(dst []byte, row Row) []byte {
	value, present := a.find(row)
	if !present {
		return append(dst, Null)
	}
	dst = append(dst, Present)
	// Numbers are big-endian, so that consecutive keys are neighbors in a sorted index.
	switch a.kind {
	case iceberg.Int, iceberg.Date:
		return binary.BigEndian.AppendUint64(dst, uint64(value.int32()))
	case iceberg.Long, iceberg.Time, iceberg.Timestamp, iceberg.TimestampTz:
		return binary.BigEndian.AppendUint64(dst, uint64(value.int64()))
	case iceberg.Float:
		widened := float64(math.Float32frombits(uint32(value.int32())))
		return Row(dst).AppendDouble(widened)
	case iceberg.String, iceberg.Binary:
		dst = binary.AppendUvarint(dst, uint64(len(value)))
	}
	return append(dst, value...)
}
