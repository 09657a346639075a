package iceberg

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// Rows are encoded when their records arrive, and the table's schema can change before they are written. The functions
// here convert an encoded row to a later schema. They match columns by field ID, as Iceberg does, with one exception.
// When 12.5 follows 12 in schemaless JSON, the sink replaces the long column by a double with the same name and a new
// field ID (a "widening"; see widen.go). Matching by ID would lose the 12, so such a column is matched by name.

// maxExactInteger is the magnitude up to which a double holds every whole number.
const maxExactInteger = 1 << 53

// upgradeRow converts a row to a later schema of its table. It fails rather than round a value.
func upgradeRow(row datafile.Row, from, to *iceberg.Schema) (datafile.Row, error) {
	values := upgradeFields(datafile.Decode(from, row), from.Fields, to.Fields)
	upgraded, err := datafile.Encode(nil, to, values)
	if err != nil {
		return nil, badRecord(fmt.Errorf("a double would round a value of an earlier row: %w", err))
	}
	return upgraded, nil
}

// predecessor returns the index of the earlier field that has the values of to[i], or -1.
func predecessor(from, to []iceberg.Field, i int) int {
	if old := columnIndex(from, to[i].ID); old >= 0 {
		return old
	}
	// If the old column still exists under another name, it was renamed and not replaced.
	return slices.IndexFunc(from, func(f iceberg.Field) bool {
		return f.Name == to[i].Name && isWidened(&f.Type, &to[i].Type) && columnIndex(to, f.ID) < 0
	})
}

// isWidened reports whether from and to are the types of a column before and after a widening.
func isWidened(from, to *iceberg.Type) bool {
	if from.Kind == iceberg.List && to.Kind == iceberg.List {
		return isWidened(&from.Element.Type, &to.Element.Type)
	}
	return from.Kind == iceberg.Long && to.Kind == iceberg.Double
}

// hasWidened reports whether a widening has replaced any of the earlier fields, at any depth.
func hasWidened(from, to []iceberg.Field) bool {
	for i, f := range to {
		old := predecessor(from, to, i)
		if old >= 0 && (from[old].ID != f.ID || hasWidened(from[old].Type.Children(), f.Type.Children())) {
			return true
		}
	}
	return false
}

// upgradeFields arranges the values of a struct for a later version of its type, with null in new fields. Iceberg's own
// promotions, such as int to long, are left to datafile.Encode.
func upgradeFields(values []any, from, to []iceberg.Field) []any {
	upgraded := make([]any, len(to))
	for i := range to {
		if old := predecessor(from, to, i); old >= 0 {
			upgraded[i] = upgrade(values[old], &from[old].Type, &to[i].Type)
		}
	}
	return upgraded
}

func upgrade(value any, from, to *iceberg.Type) any {
	switch v := value.(type) {
	case int64:
		// A larger number stays a long, which datafile.Encode rejects.
		if to.Kind == iceberg.Double && -maxExactInteger <= v && v <= maxExactInteger {
			return float64(v)
		}
	// Structs and lists are both decoded as slices.
	case []any:
		if to.Kind == iceberg.Struct {
			return upgradeFields(v, from.Fields, to.Fields)
		}
		elements := make([]any, len(v))
		for i := range v {
			elements[i] = upgrade(v[i], &from.Element.Type, &to.Element.Type)
		}
		return elements
	case []datafile.Entry:
		entries := make([]datafile.Entry, len(v))
		for i, e := range v {
			entries[i].Key = upgrade(e.Key, &from.Key.Type, &to.Key.Type)
			entries[i].Value = upgrade(e.Value, &from.Value.Type, &to.Value.Type)
		}
		return entries
	}
	return value
}
