package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
)

// table is one version of a table, with a decoder for each column.
type table struct {
	*cdc.Table
	relation        relation
	qualified       string // the name, as in the ledger
	columns         []column
	namespace, name any  // for the source block
	keyInIdentity   bool // an old key in the stream has all columns of the record's key

	// tolerate reports whether a value of an optional column may become null after an error.
	tolerate func(column string, err error) bool
}

type column struct {
	decode      decoder // nil if no record has the column
	required    bool
	missing     any             // stands for a required value that an old key lacks
	unavailable any             // stands for a TOASTed value that was not sent
	labels      map[string]bool // of an enum
}

// snapshotTable is newTable for a snapshot. It fails if the stream could not give the same key.
func (t *task) snapshotTable(ctx context.Context, rel relation) (*table, error) {
	if err := t.checkKeyIsSent(rel.id, rel); err != nil {
		return nil, err
	}
	if l := t.position.ledger; l != nil { // there is none with snapshot.mode=initial_only
		if err := t.checkOverrideIsWhole(rel.id, rel, l.key(rel.oid)); err != nil {
			return nil, err
		}
	}
	return t.newTable(ctx, rel)
}

func (t *task) newTable(ctx context.Context, rel relation) (*table, error) {
	result := &table{
		relation:      rel,
		qualified:     rel.id.String(),
		columns:       make([]column, len(rel.columns)),
		namespace:     rel.id.Namespace,
		name:          rel.id.Name,
		keyInIdentity: true,
	}
	described := make([]cdc.Column, len(rel.columns))
	var conditions []string
	for i, a := range rel.columns {
		if a.unsent {
			described[i] = cdc.Column{Name: a.name}
			continue
		}
		typ, err := t.dataType(ctx, a.typ)
		if err != nil {
			return nil, err
		}
		described[i], result.columns[i] = t.types.column(a, typ, rel.streamed)
		if described[i].Schema == nil && t.IncludesColumn(rel.id, a.name) {
			conditions = append(conditions, fmt.Sprintf(
				"column %s.%s is left out, because its type %s is not supported; "+
					"set include.unknown.datatypes=true, or add it to column.exclude.list",
				rel.id,
				a.name,
				typ.name,
			))
		}
	}
	var err error
	if result.Table, err = t.NewTable(rel.id, described, rel.key, t.sourceSchema); err != nil {
		return nil, err
	}
	if t.KeyOverride(rel.id, rel.columnNames()) == nil {
		result.SparseKey = rel.sparse
		if rel.deferrable {
			conditions = append(conditions, fmt.Sprintf(
				"the key of %s is deferrable, so a statement that shifts or swaps keys can give the delete of a key "+
					"after the record of its new row; make the constraint NOT DEFERRABLE, or set message.key.columns",
				rel.id,
			))
		}
	}
	for i := range result.columns {
		if !result.Uses(i) {
			result.columns[i] = column{}
		}
	}
	for _, i := range result.KeyColumns {
		result.keyInIdentity = result.keyInIdentity && rel.columns[i].inIdentity
	}
	// Without any replica identity there are no deletes, and validation has warned.
	if !result.keyInIdentity && !t.Skips(cdc.Delete) &&
		slices.ContainsFunc(rel.columns, func(a attribute) bool { return a.inIdentity }) {
		conditions = append(conditions, fmt.Sprintf(
			"deletes of %s get a wrong key, because its replica identity lacks a key column; run: ALTER TABLE %s REPLICA IDENTITY FULL;",
			rel.id,
			quoteTable(rel.id),
		))
	}
	t.setConditions(rel.oid, conditions)
	mode := t.cfg.String("event.converting.failure.handling.mode")
	result.tolerate = func(column string, err error) bool {
		if mode == "warn" {
			t.warn(fmt.Sprintf(
				"values of column %s.%s are replaced with null: %v; to stop instead, set event.converting.failure.handling.mode=fail",
				rel.id,
				column,
				err,
			))
		}
		return mode != "fail"
	}
	return result, nil
}

// decode converts a row. Its errors do not contain values.
func (t *table) decode(text *tuple) ([]any, error) {
	row := make([]any, len(t.columns))
	for i := range t.columns {
		c := &t.columns[i]
		value := text.values[i]
		if value == nil || c.decode == nil {
			row[i] = c.missing
			continue
		}
		v, err := c.decode(value)
		if err == nil && v == nil && c.required {
			err = errors.New("NaN and infinity have no decimal value; set decimal.handling.mode to string or double")
		}
		if err == nil {
			row[i] = v
		} else if name := t.relation.columns[i].name; c.required || slices.Contains(t.KeyColumns, i) ||
			!t.tolerate(name, err) {
			return nil, fmt.Errorf("column %s: %w", name, err)
		}
	}
	for _, i := range text.unchanged {
		row[i] = t.columns[i].unavailable
	}
	return row, nil
}

// contradicted returns a corrected definition if a whole row has a null in a required column, or a
// label that its enum lacks.
func (t *table) contradicted(row *tuple) (rel relation, stale bool) {
	for i := range t.columns {
		c := &t.columns[i]
		value := row.values[i]
		null := value == nil && c.required && !slices.Contains(row.unchanged, i)
		if !null && (value == nil || c.labels == nil || c.labels[string(value)]) {
			continue
		}
		if !stale {
			rel = t.relation
			stale = true
			rel.columns = slices.Clone(rel.columns)
		}
		a := &rel.columns[i]
		if null {
			a.notNull = false
		} else {
			a.labels = append(slices.Clip(a.labels), string(value))
		}
	}
	return rel, stale
}
