package rows

import (
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// An evolution changes a copy of a table's schema so that a record fits. Say the table has the required columns id
// int and name, and a record's schema has id int64 and email. Then id becomes a long, email is added, and name becomes
// optional. Columns are never dropped or renamed, and keep their field IDs, so existing data files remain valid.
type evolution struct {
	rules       Rules
	identifiers []int
	lastID      int // the highest field ID that has been assigned
	// declared means that the record has a schema. A schemaless record only adds columns, because a single value is too
	// little evidence to widen a type or to drop a constraint.
	declared bool
}

// Evolved returns the schema that a table needs for a record, as far as Iceberg allows the changes.
// It may be the same as current.
func (r Rules) Evolved(
	current iceberg.Schema, lastID int, schema *connect.Schema, value any,
) (iceberg.Schema, error) {
	incoming, err := r.columnsOf(schema, value)
	if err != nil {
		return iceberg.Schema{}, err
	}
	e := evolution{
		rules:       r,
		identifiers: current.IdentifierFieldIDs,
		lastID:      lastID,
		declared:    schema != nil && schema.Type == connect.TypeStruct,
	}
	next := current.Clone()
	next.Fields = e.mergeFields(next.Fields, incoming)
	// A table that is already above the limit still takes records that add no column.
	if e.lastID > lastID && countFields(iceberg.Type{Kind: iceberg.Struct, Fields: next.Fields}) > MaxFields {
		return iceberg.Schema{}, errTooManyFields()
	}
	return next, next.Validate()
}

// mergeFields returns the columns of one struct, adapted to the fields that a record has there.
func (e *evolution) mergeFields(columns, incoming []iceberg.Field) []iceberg.Field {
	// The length allows for each incoming field to become a new column.
	matched := make([]bool, len(columns)+len(incoming))
	for _, f := range incoming {
		i := e.rules.Find(columns, f.Name)
		if i < 0 {
			i = len(columns)
			columns = append(columns, e.newColumn(f))
		} else {
			e.mergeField(&columns[i], &f)
		}
		matched[i] = true
	}
	for i := range columns {
		if !matched[i] {
			e.allowNull(&columns[i]) // the source has dropped the column
		}
	}
	return columns
}

// newColumn returns an optional field, because the table's earlier rows have no value for it.
func (e *evolution) newColumn(f iceberg.Field) iceberg.Field {
	if e.rules.ForceOptional {
		makeOptional(&f.Type)
	}
	e.lastID++
	column := iceberg.Field{ID: e.lastID, Name: f.Name}
	column.Type = iceberg.AssignIDs(f.Type, &e.lastID)
	return column
}

// mergeField adapts an existing column to a field. It leaves any other difference of types than int to long and float
// to double to the encoder, which converts or rejects each value.
func (e *evolution) mergeField(column, incoming *iceberg.Field) {
	if !incoming.Required {
		e.allowNull(column)
	}
	switch t, other := &column.Type, &incoming.Type; {
	case t.Kind == iceberg.Struct && other.Kind == iceberg.Struct:
		t.Fields = e.mergeFields(t.Fields, other.Fields)
	case t.Kind == iceberg.List && other.Kind == iceberg.List:
		e.mergeField(t.Element, other.Element)
	case t.Kind == iceberg.Map && other.Kind == iceberg.Map:
		// The type of a map's keys stays as it is.
		e.mergeField(t.Value, other.Value)
	case t.Kind == iceberg.Int && other.Kind == iceberg.Long, t.Kind == iceberg.Float && other.Kind == iceberg.Double:
		if e.declared {
			t.Kind = other.Kind
		}
	}
}

func (e *evolution) allowNull(column *iceberg.Field) {
	if e.declared && !e.identifies(*column) {
		column.Required = false
	}
}

// identifies reports whether a field is or contains an identifier field, which must stay required.
func (e *evolution) identifies(f iceberg.Field) bool {
	return slices.Contains(e.identifiers, f.ID) || slices.ContainsFunc(f.Type.Fields, e.identifies)
}
