package maintain

import (
	"context"
	"slices"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// equalitySchema returns the columns that an equality delete file compares. Dropped, nested and floating-point
// columns are not supported; the data files that such deletes apply to are left as they are.
func equalitySchema(schema iceberg.Schema, ids []int) (compared iceberg.Schema, supported bool) {
	for _, field := range schema.Fields {
		isFloat := field.Type.Kind == iceberg.Float || field.Type.Kind == iceberg.Double
		if slices.Contains(ids, field.ID) && field.Type.IsPrimitive() && !isFloat {
			compared.Fields = append(compared.Fields, field)
		}
	}
	return compared, len(ids) > 0 && len(compared.Fields) == len(ids)
}

// An equalityFilter matches the rows that the equality deletes of other engines have deleted from one data file.
type equalityFilter struct {
	schema *iceberg.Schema
	files  map[string]*keySet // by the path of the delete file
	key    []byte
}

// A keySet has the rows of one equality delete file.
type keySet struct {
	columns []*datafile.Accessor // in the rows of the table
	keys    map[string]struct{}
}

// load makes the filter that of the next data file. It keeps what that shares with the previous one.
func (f *equalityFilter) load(ctx context.Context, r *rewrite, deletes []iceberg.Entry) error {
	files := map[string]*keySet{}
	for _, entry := range deletes {
		if entry.File.Content != iceberg.EqualityDeletes {
			continue
		}
		set := f.files[entry.File.Path]
		if set == nil {
			var err error
			set, err = f.read(ctx, r, entry.File)
			if err != nil {
				return err
			}
		}
		files[entry.File.Path] = set
	}
	f.files = files
	return nil
}

func (f *equalityFilter) read(ctx context.Context, r *rewrite, file iceberg.DataFile) (*keySet, error) {
	compared, _ := equalitySchema(*f.schema, file.EqualityIDs)
	inDeletes, err := accessors(&compared, file.EqualityIDs)
	if err != nil {
		return nil, err
	}
	inTable, err := accessors(f.schema, file.EqualityIDs)
	if err != nil {
		return nil, err
	}
	set := &keySet{columns: inTable, keys: map[string]struct{}{}}
	for row, err := range r.rows(ctx, file, &compared) {
		if err != nil {
			return nil, err
		}
		set.keys[string(f.keyOf(inDeletes, row))] = struct{}{}
	}
	return set, nil
}

func accessors(schema *iceberg.Schema, ids []int) ([]*datafile.Accessor, error) {
	columns := make([]*datafile.Accessor, len(ids))
	for i, id := range ids {
		var err error
		columns[i], err = datafile.NewAccessor(schema, id)
		if err != nil {
			return nil, err
		}
	}
	return columns, nil
}

// keyOf returns bytes that are valid until the next call.
func (f *equalityFilter) keyOf(columns []*datafile.Accessor, row datafile.Row) []byte {
	f.key = f.key[:0]
	for _, column := range columns {
		f.key = column.AppendKey(f.key, row)
	}
	return f.key
}

func (f *equalityFilter) matches(row datafile.Row) bool {
	for _, set := range f.files {
		if _, deleted := set.keys[string(f.keyOf(set.columns, row))]; deleted {
			return true
		}
	}
	return false
}
