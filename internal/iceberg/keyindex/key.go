package keyindex

import (
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// NoField stands for a key column that the table does not have yet, and that is null in all rows.
const NoField = -1

// A KeyEncoder turns the key columns of a row into the bytes under which the index stores the row. It has an accessor
// for each key column of one schema, or nil for NoField.
//
// The int 7 and the long 7 have the same key, so the index stays valid when a column is widened. And no key is a prefix
// of another key, because the index appends a location to each key and looks keys up by prefix: a lookup of "a" must
// not find "ab".
type KeyEncoder []*datafile.Accessor

// NewKeyEncoder returns the encoder for the key columns with some field IDs.
func NewKeyEncoder(schema *iceberg.Schema, fieldIDs []int) (KeyEncoder, error) {
	encoder := make(KeyEncoder, len(fieldIDs))
	for i, id := range fieldIDs {
		if id == NoField {
			continue
		}
		accessor, err := datafile.NewAccessor(schema, id)
		if err != nil {
			return nil, err
		}
		encoder[i] = accessor
	}
	return encoder, nil
}

// Append appends the key of a row.
func (e KeyEncoder) Append(dst []byte, row datafile.Row) []byte {
	for _, accessor := range e {
		if accessor == nil {
			dst = append(dst, datafile.Null)
		} else {
			dst = accessor.AppendKey(dst, row)
		}
	}
	return dst
}

// IsNull reports whether a column of the key is null in a row.
func (e KeyEncoder) IsNull(column int, row datafile.Row) bool {
	return e[column] == nil || e[column].IsNull(row)
}

// Project returns a schema with only the given fields and the structs that contain them. Reading a file with it skips
// all other columns.
func Project(schema *iceberg.Schema, fieldIDs []int) *iceberg.Schema {
	wanted := map[int]bool{}
	for _, id := range fieldIDs {
		wanted[id] = true
	}
	return &iceberg.Schema{ID: schema.ID, Fields: projectFields(schema.Fields, wanted)}
}

func projectFields(fields []iceberg.Field, wanted map[int]bool) (kept []iceberg.Field) {
	for _, field := range fields {
		if !wanted[field.ID] {
			field.Type.Fields = projectFields(field.Type.Fields, wanted)
			if len(field.Type.Fields) == 0 {
				continue
			}
		}
		kept = append(kept, field)
	}
	return kept
}
