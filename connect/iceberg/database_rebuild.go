package iceberg

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/maintain"
)

// A migration can give a source table another primary key, say code instead of id. The source connector then writes
// rows with the new key, deletes the old keys, and reads the table again. The rows in the Iceberg table may have no
// code, or may no longer exist in the source, so the new records cannot replace them one by one.
//
// A sink that copies a database therefore rebuilds the table at the first row with the new key: it deletes all rows,
// and gives the empty table a whole new schema. A table that is already empty also gets a new schema if only column
// types have changed, which the source does not announce for an empty table.

// followDefinition gives the table the key and the types of the current record, as far as it can. It may commit, so
// it must be called before the table gets the record.
func (u *upserter) followDefinition(ctx context.Context, r *connect.SinkRecord) error {
	t := u.table
	c := &u.task.change
	// Records with the same schemas are compared only once. After a rejected record the comparison is repeated, because
	// the obstacle to a rebuild may be gone when the record is delivered again.
	wasChecked := c.row.schema == u.checkedRow && c.key.schema == u.checkedKey && !t.addFailed
	row, isStruct := c.row.value.(*connect.Struct)
	// Only a Debezium event with a new row, a schema and a key with fields describes its source table. A table that
	// does not exist yet gets its definition when this record creates it.
	if wasChecked || !isStruct || c.op != opUpsert || !c.envelope || !isObject(c.key.value) || t.meta == nil {
		return nil
	}
	// A record that the table has, or that the source sends again, may have an outdated definition.
	if err := u.refreshState(); err != nil || u.hasPassed() || u.isRepeated(c) || u.isObsolete(c) {
		return err
	}

	names := keyColumns(c)
	if u.mayRebuild(c) && (u.changesKey(names) || len(u.changedTypes(row.Schema)) > 0) {
		if err := u.rebuild(ctx, r, names); err != nil {
			return fmt.Errorf("table %s: %w", t.settings.name, err)
		}
	}
	// A table from createTables has the fields of the record key as identifier fields, but no state that says so.
	// Record that here, so that rowWithIDs rejects a key with more fields, whose distinct rows would otherwise replace
	// each other.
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

// mayRebuild reports whether the sink may delete the table's rows and replace its schema. The sink must have created
// the table, all rows must come from the source table of c, and no partition spec, sort order or other branch may
// depend on the field IDs.
func (u *upserter) mayRebuild(c *change) bool {
	id := c.source.TableID()
	if known := u.state.Writers.Tables; c.tombstone && len(known) > 0 { // a tombstone names no source
		id = known[0].TableID
	}
	// foreignSource finds other source tables that other connectors write to this table, and HasOthers finds this
	// connector's. A MongoDB document has no table definition to follow.
	if _, hasForeign := u.foreignSource(id); hasForeign || u.state.writersFor(id).HasOthers(id) || c.document {
		return false
	}
	t := u.table
	m := t.meta.Metadata
	isArranged := slices.ContainsFunc(t.layout.schema.Fields, func(f iceberg.Field) bool {
		return partitionsOrSortsBy(m, f.ID)
	})
	isOwn := maintain.Created(m, t.env.Config.WithPrefix(createPropsPrefix)) && !hasOtherBranch(m, t.settings.branch)
	// ID columns from the config are the user's choice, and do not follow the source's primary key.
	return t.rules.Evolve && isOwn && !isArranged && len(t.settings.idColumns) == 0
}

// changesKey reports whether the table's rows are identified by other columns than key.
func (u *upserter) changesKey(key []string) bool {
	differs := func(names []string) bool { return len(names) > 0 && !haveSameNames(names, key) }
	// The state still has the old key if a task has ended between a rebuild and its next commit.
	return differs(u.idColumns()) || differs(u.state.KeyColumns)
}

// changedTypes returns the fields whose columns cannot evolve to their types.
func (u *upserter) changedTypes(row *connect.Schema) (names []string) {
	l := u.table.layout
	for _, f := range row.Fields {
		i := l.rules.Find(l.schema.Fields, f.Name)
		declared, ok := l.rules.Declared(f.Schema)
		if i >= 0 && ok && needsReplacement(l.schema.Fields[i].Type, declared) {
			names = append(names, f.Name)
		}
	}
	return names
}

// hasFormerKey reports whether a record's key has the fields that identified the table's rows before a rebuild.
func (u *upserter) hasFormerKey(c *change) bool {
	return slices.ContainsFunc(u.state.FormerKeys, func(key []string) bool { return haveSameNames(key, keyColumns(c)) })
}

// isObsolete reports whether a record with a former key changes no row. The source repeats events after a restart,
// and it clears a compacted topic with a delete for each former key.
func (u *upserter) isObsolete(c *change) bool {
	if !u.hasFormerKey(c) {
		return false
	}
	// A row with a former key that is from a snapshot, or is beyond the highest known log position, is new: the source
	// has gone back to that key.
	return c.op == opDelete || (!c.source.InSnapshot && !c.sourcePosition().isAfter(u.state.Position))
}

// hasOtherKey reports whether a record's key has other fields or types than the key of a table that may be rebuilt. It
// is no error if such a record matches no row, because the source reads the table again after a change of the key.
func (u *upserter) hasOtherKey(c *change) bool {
	if u.task.sink.database == nil || u.table.meta == nil || c.key.schema == nil || !u.state.Events {
		return false
	}
	differs := u.changesKey(keyColumns(c)) || len(u.changedTypes(c.key.schema)) > 0
	return differs && u.mayRebuild(c)
}

// rebuild gives the table the schema of the current record, with key as the ID columns, if prepareSchema allows that.
func (u *upserter) rebuild(ctx context.Context, r *connect.SinkRecord, key []string) error {
	t := u.table
	// A rebuild must be able to commit the staged changes, and needs a row that has all new key columns.
	if u.delaysCommit() || t.commitErr != nil || !u.hasIDs(u.task.change.row.value, key) {
		return nil
	}
	if t.buffered > 0 { // the staged changes have keys of the old schema
		if err := t.commit(ctx); err != nil {
			return err
		}
	}
	return t.retry(ctx, func() error {
		if err := t.loadOnce(ctx); err != nil {
			return err
		}
		next, err := u.prepareSchema(ctx, r, key)
		if next == nil || err != nil {
			return err
		}
		updated, err := iceberg.UpdateSchema(ctx, t.catalog, t.meta, *next)
		if err != nil {
			return fmt.Errorf("cannot give the table the columns and the key of its source: %w", err)
		}
		t.env.Log.Info("gave a table the columns and the key of its source", "table", t.settings.name.String())
		u.adoptKey(key)
		return t.adopt(updated)
	})
}

// prepareSchema returns the schema for the current record, or nil if the table's rows do not allow one. It deletes
// the rows if the key changes.
func (u *upserter) prepareSchema(ctx context.Context, r *connect.SinkRecord, key []string) (*iceberg.Schema, error) {
	t := u.table
	row := u.task.change.row
	if !t.hasNoRows() {
		// RepairHeader promises that the source sends all rows again. Only then is another type of a key column a
		// reason to delete the rows.
		_, repairing := header(r, rowchange.RepairHeader)
		keySchema := u.task.change.key.schema
		retypesKey := repairing && keySchema != nil && len(u.changedTypes(keySchema)) > 0
		if !retypesKey && !u.changesKey(key) {
			return nil, nil
		}
		if err := t.deleteAllRows(ctx); err != nil {
			return nil, err
		}
	}
	// Iceberg allows no optional or floating-point identifier fields. Such a key is stored only in the sink's state.
	if !u.areIdentifiers(row, key) {
		key = nil
	}
	fresh, err := t.rules.NewSchema(row.schema, row.value, key)
	if err != nil {
		return nil, badRecord(err)
	}
	return new(renumbered(fresh, t.meta.Metadata.LastColumnID)), nil
}

// adoptKey switches the state to new key columns, and forgets everything that refers to the old schema.
func (u *upserter) adoptKey(key []string) {
	s := &u.state
	// A key that comes back, as in id, code, id, is no longer a former key.
	s.FormerKeys = slices.DeleteFunc(append(s.FormerKeys, s.KeyColumns), func(former []string) bool {
		return former == nil || haveSameNames(former, key)
	})
	s.KeyColumns = key
	s.Fields = nil
	s.Dropped = nil
	s.Defaults = nil
	u.keys = tableKeys{}
	u.columns = columnPlan{}
}

func (t *table) rekeyedProperty() string {
	return iceberg.IncompleteProperty(lossRekeyed, t.writerName())
}

// deleteAllRows removes all files of the table. The same commit marks the table as incomplete until the source starts
// to read it again, which not every source does by itself.
func (t *table) deleteAllRows(ctx context.Context) error {
	change := iceberg.Change{Operation: iceberg.OpDelete, Branch: t.settings.branch}
	change.Properties = map[string]string{
		t.rekeyedProperty(): "its key has changed, so it lacks the earlier rows until the source reads the table " +
			"again, by itself or after `ottla connect snapshot`",
	}
	for entry, err := range t.meta.LiveFiles(ctx, t.meta.Metadata.Base(t.settings.branch)) {
		if err != nil {
			return err
		}
		change.Remove = append(change.Remove, entry)
	}
	next, err := iceberg.Commit(ctx, t.catalog, t.meta, change)
	if err != nil {
		return err
	}
	return t.adopt(next)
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
