package iceberg

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/maintain"
)

// A migration can give a table another primary key, after which the source deletes all rows and writes them again. It
// can also change the types of a table that has never had a row, which the source does not announce. Iceberg has no
// evolution for either, but a table without rows can get a whole new schema.

// followDefinition rebuilds the schema of an empty table for the current record, if that needs it. It may commit, so
// it must be called before the table gets the record.
func (u *upserter) followDefinition(ctx context.Context) error {
	t := u.table
	c := &u.task.change
	wasChecked := c.row.schema == u.checkedRow && c.key.schema == u.checkedKey
	row, isStruct := c.row.value.(*connect.Struct)
	if wasChecked || !isStruct || c.op != opUpsert || !c.envelope || !isObject(c.key.value) || t.meta == nil {
		return nil
	}
	if err := u.start(); err != nil || u.hasPassed() || u.isRepeated(c) {
		return err
	}

	names := keyColumns(c)
	if u.mayRebuild() && u.isCaptured(c) && u.needsRebuild(row.Schema, names) {
		if err := u.rebuildIfEmpty(ctx, names); err != nil {
			return fmt.Errorf("table %s: %w", t.settings.name, err)
		}
	}
	// The identifier fields of a table from createTables are the record key's. rowWithIDs must know that, because
	// the rows of a longer key would replace each other.
	if u.state.KeyColumns == nil && len(t.settings.idColumns) == 0 && haveSameNames(names, u.idColumns()) {
		u.state.KeyColumns = u.idColumns()
	}
	u.checkedRow = c.row.schema
	u.checkedKey = c.key.schema
	return nil
}

func haveSameNames(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// mayRebuild reports whether the table is the sink's own, and nothing refers to its field IDs.
func (u *upserter) mayRebuild() bool {
	t := u.table
	m := t.meta.Metadata
	isArranged := slices.ContainsFunc(t.layout.schema.Fields, func(f iceberg.Field) bool {
		return arrangesRows(m, f.ID)
	})
	isOwn := maintain.Created(m, t.env.Config.WithPrefix(createPropsPrefix)) && !hasOtherBranch(m, t.settings.branch)
	return t.rules.evolve && isOwn && !isArranged && len(t.settings.idColumns) == 0
}

func (u *upserter) needsRebuild(row *connect.Schema, key []string) bool {
	differs := func(names []string) bool { return len(names) > 0 && !haveSameNames(names, key) }
	// The state still has the old key if a task has ended between a rebuild and its next commit.
	if differs(u.idColumns()) || differs(u.state.KeyColumns) {
		return true
	}
	l := u.table.layout
	return slices.ContainsFunc(row.Fields, func(f connect.Field) bool {
		i := l.rules.find(l.schema.Fields, f.Name)
		declared, ok := l.rules.declared(f.Schema)
		return i >= 0 && ok && needsReplacement(l.schema.Fields[i].Type, declared)
	})
}

func (u *upserter) rebuildIfEmpty(ctx context.Context, key []string) error {
	t := u.table
	c := &u.task.change
	if u.holds() || t.commitErr != nil || !u.hasIDs(c.row.value, key) {
		return nil
	}
	if t.buffered > 0 { // the staged deletes have keys of the old schema
		if err := t.commit(ctx); err != nil {
			return err
		}
	}
	identifiers := key
	if !u.areIdentifiers(c.row, key) {
		identifiers = nil
	}
	fresh, err := t.rules.newSchema(c.row.schema, c.row.value, identifiers)
	if err != nil {
		return misfit(err)
	}

	return t.retry(ctx, func() error {
		if err := t.loadOnce(ctx); err != nil || !t.hasNoRows() {
			return err
		}
		next := renumbered(fresh, t.meta.Metadata.LastColumnID)
		updated, err := iceberg.UpdateSchema(ctx, t.catalog, t.meta, next)
		if err != nil {
			return fmt.Errorf("cannot give the empty table the columns and the key of its source: %w", err)
		}
		t.env.Log.Info("replaced the schema of an empty table", "table", t.settings.name.String())
		u.state.KeyColumns = key
		u.state.Fields = nil
		u.state.Dropped = nil
		u.state.Defaults = nil
		u.keys = tableKeys{}
		u.columns = columnPlan{}
		return t.adopt(updated)
	})
}

// hasNoRows reports whether the table is known to have no committed rows.
func (t *table) hasNoRows() bool {
	if t.meta == nil {
		return true
	}
	head := t.meta.Metadata.Base(t.settings.branch)
	if head == nil {
		return true
	}
	rows, known := head.Rows()
	return known && rows == 0
}

// renumbered returns a schema whose field IDs follow lastID. Its identifiers must be at the top level.
func renumbered(schema iceberg.Schema, lastID int) iceberg.Schema {
	root := iceberg.AssignIDs(iceberg.Type{Kind: iceberg.Struct, Fields: schema.Fields}, &lastID)
	next := iceberg.Schema{Fields: root.Fields}
	for _, id := range schema.IdentifierFieldIDs {
		next.IdentifierFieldIDs = append(next.IdentifierFieldIDs, root.Fields[columnIndex(schema.Fields, id)].ID)
	}
	return next
}
