package iceberg

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/connect/internal/cdc"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/iceberg/keyindex"
)

// After ADD COLUMN state DEFAULT 'open', all existing rows of the source table have 'open', but the database writes no
// events for them. Iceberg's format version 2 has no column defaults, so these old rows would have null in the copy.
//
// The sink therefore compares the fields of each record schema with the fields that it has seen. For a new field, the
// next commit rewrites the old rows with the value that the source connector announces in a record header. The default
// in the record's schema is not enough, because it may have changed since the column was added.

// trustDefaults is the value of addedColumnsProperty that takes a field's default for the old rows' value.
const trustDefaults = "default"

// awaitRequired is the value of addedColumnsProperty that continues if a column cannot be null in the source.
const awaitRequired = "auto"

// unannounced explains why the old rows' value is unknown if the source has not announced it.
const unannounced = "the source does not state them, and the column may have been added with another default than " +
	"its events show; if it was not, set " + addedColumnsProperty + "=" + trustDefaults

// A columnPlan caches the result of comparing the last record's schema with the table.
type columnPlan struct {
	schema   *connect.Schema
	layout   *layout
	repeated bool // the source sent the record again, so its schema may be outdated
	// defaults are for the added columns that the schema lacks, because it is older.
	defaults []fill
}

// A columnChange is the difference between a record's fields and the fields of earlier records.
type columnChange struct {
	added   []connect.Field
	dropped []string
	known   []string // the earlier fields
	// unfilled names the added fields in which the old rows have null until the source writes these rows again.
	unfilled []string
}

// isCaptured reports whether a row comes from change capture of a single relational table. Only the schema of such a
// row is known to list all columns of its source.
func (u *upserter) isCaptured(c *change) bool {
	if c.envelope {
		return !c.document && u.state.Source != severalSources
	}
	return rowchange.IsRowSchema(rows.SchemaName(c.key.schema), rows.SchemaName(c.row.schema))
}

// isRepeated reports whether the source has sent a change before. The row of a snapshot never counts: it is the
// table's current row, and has no position in the log.
func (u *upserter) isRepeated(c *change) bool {
	return c.envelope && !c.source.InSnapshot && u.state.Position.isAfter(c.sourcePosition())
}

// fieldsOf returns the schema of a row. For a schemaless change event, it builds a schema with only the field names. It
// returns nil for other schemaless rows, whose fields may come and go.
func (u *upserter) fieldsOf(c *change, row datum) *connect.Schema {
	if s, isStruct := row.value.(*connect.Struct); isStruct {
		return s.Schema
	}
	if !c.envelope || !u.isCaptured(c) {
		return nil
	}
	entries, _ := row.value.(connect.Map)
	sameName := func(e connect.Entry, f connect.Field) bool { return rows.KeyName(e.Key) == f.Name }
	// Return the same pointer for the same names, because addedColumns compares schemas by address.
	if last := u.columns.schema; last != nil && slices.EqualFunc(entries, last.Fields, sameName) {
		return last
	}
	names := &connect.Schema{Type: connect.TypeStruct}
	for _, e := range entries {
		names.Fields = append(names.Fields, connect.Field{Name: rows.KeyName(e.Key), Schema: u.task.untyped})
	}
	return names
}

// addedColumns compares a row's schema with the earlier fields, before the table evolves for the row. It returns nil if
// there is nothing to compare.
func (u *upserter) addedColumns(
	ctx context.Context, r *connect.SinkRecord, c *change, schema *connect.Schema,
) (*columnChange, error) {
	// A repeated event is not trusted to show dropped columns, so its schema is compared again with the next record.
	alreadyCompared := schema == u.columns.schema && !u.columns.repeated
	if schema == nil || alreadyCompared {
		return nil, nil
	}

	diff := &columnChange{known: u.state.Fields}
	// No schema has been remembered yet, so the table's columns stand for the earlier fields.
	if diff.known == nil {
		for _, f := range schema.Fields {
			if u.table.meta == nil || u.hasColumns([]string{f.Name}) {
				diff.known = append(diff.known, f.Name)
			}
		}
	}

	// A dropped field that reappears counts as added only in an event that is known to be new. A record without a log
	// position may be a repetition from before the drop, and the column then still has the right values.
	isCurrent := c.envelope && u.isCaptured(c) && !u.isRepeated(c)
	for _, f := range schema.Fields {
		if !slices.Contains(diff.known, f.Name) && (isCurrent || !slices.Contains(u.state.Dropped, f.Name)) {
			diff.added = append(diff.added, f)
		}
	}
	// Only the current schema of a captured table has all its columns. Any other may just lack a field.
	if u.isCaptured(c) && !u.isRepeated(c) {
		diff.dropped = slices.DeleteFunc(slices.Clone(diff.known), func(name string) bool {
			return schema.Index(name) >= 0
		})
	}
	if len(diff.added) == 0 {
		return diff, nil
	}
	return diff, u.checkAdded(ctx, r, c, diff)
}

// checkAdded determines the old rows' value of each added field, and makes it the field's default in diff.added. If a
// value is unknown, checkAdded fails, unless later events may supply the values or the configuration accepts nulls.
func (u *upserter) checkAdded(ctx context.Context, r *connect.SinkRecord, c *change, diff *columnChange) error {
	t := u.table
	if len(u.idColumns()) > 0 {
		if err := u.syncIndex(ctx); err != nil {
			return err
		}
	}
	if u.index.Rows() == 0 && u.batch.bytes == 0 { // there are no old rows
		diff.added = nil
		return nil
	}

	announced, err := u.task.announcedOldValues(ctx, r.Origin.Topic)
	if err != nil {
		return err
	}
	// The sink keeps the columns that the source drops. If such a column is missing, the user may have renamed it in
	// the Iceberg table, and the added field's column then has its values already.
	renamedInTable := slices.ContainsFunc(diff.dropped, func(name string) bool { return !u.hasColumns([]string{name}) })
	_, repairing := header(r, rowchange.RepairHeader) // the source is sending all rows again
	_, repairsRenames := header(r, rowchange.AutoRepairHeader)

	var known []connect.Field
	for _, f := range diff.added {
		if renamedInTable && u.hasColumns([]string{f.Name}) {
			continue
		}
		f, reason := u.withOldValue(c, f, announced)
		// A migration may add a column, fill it by an UPDATE and then make it NOT NULL. The events of that UPDATE will
		// supply the values.
		mayBeFilled := reason != unannounced && u.mayBeRequired(c, f)
		// Events show a rename as a dropped and an added column. A rename can be ruled out only if the source promises
		// to send all rows again after a rename (rowchange.AutoRepairHeader), and is not doing so.
		renameRuledOut := repairsRenames && !repairing
		if len(diff.dropped) > 0 && !renamedInTable && !renameRuledOut {
			reason = fmt.Sprintf("it may be the renamed column %q, which you can rename in the Iceberg table too",
				diff.dropped[0])
			mayBeFilled = false
		}

		// An unknown value can be left null for now in two cases: the column is NOT NULL in the source, so the
		// remaining nulls show which rows are wrong (see upsert_unfilled.go), or the source is sending all rows again.
		awaits := reason != "" && mayBeFilled && t.env.Config.String(addedColumnsProperty) != failSetting
		if awaits {
			diff.unfilled = append(diff.unfilled, f.Name)
		}
		if awaits || (reason != "" && repairing) {
			f.Schema = f.Schema.Clone()
			f.Schema.Default = nil
			reason = ""
		}
		if reason == "" {
			known = append(known, f)
			continue
		}

		message := fmt.Sprintf("the old rows' values of the added column %.200q are unknown: %s", f.Name, reason)
		if t.env.Config.String(addedColumnsProperty) != "null" {
			return fmt.Errorf("%s; to continue with nulls, set %s=null, and then read the source table again "+
				"with `ottla connect snapshot`", message, addedColumnsProperty)
		}
		t.markIncomplete(lossOldValues, fmt.Sprintf("the old rows have null in the added column %.200q until an "+
			"incremental snapshot of the source table", f.Name))
	}
	diff.added = known
	return nil
}

// withOldValue returns an added field whose default is the value of the old rows, or why that is unknown.
// announced is the source's cdc.OldValuesHeader, or nil.
func (u *upserter) withOldValue(
	c *change, f connect.Field, announced *connect.Struct,
) (_ connect.Field, reason string) {
	old := cdc.OldValueOf(announced, f.Name)
	// An announced null overrides the field's default, which was set only after the column was added.
	if old.Known && old.Value == nil {
		f.Schema = f.Schema.Clone()
		f.Schema.Default = nil
		return f, ""
	}
	if old.Announced {
		if !old.Known {
			return f, "its default differs for each row, was set after the column was added, or is not a plain literal"
		}
		// Without schemas, the column gets the type of the value's JSON.
		isPlain := old.Schema.Type <= connect.TypeString && !strings.HasPrefix(old.Schema.Name, "org.apache.")
		if f.Schema == u.task.untyped && !isPlain {
			return f, "its default needs records with schemas"
		}
		schema := f.Schema.Clone()
		if f.Schema == u.task.untyped {
			schema.Type = old.Schema.Type
		}
		schema.Default = old.Value
		return connect.Field{Name: f.Name, Schema: schema}, ""
	}

	// Nothing was announced. The cases without a reason accept the field's default as the old rows' value.
	switch {
	case !c.envelope && (!u.isCaptured(c) || strings.HasPrefix(f.Name, "__")):
		// Outside a database, a field's default is by definition its value in older records.
	case !u.isCaptured(c) && f.Schema.Default == nil: // other documents or source tables lack the field
	case f.Schema.Default == nil && !f.Schema.Optional:
		reason = "it is NOT NULL, and its events show no default"
	case isEpochOrZeroUUID(datum{f.Schema, f.Schema.Default}), f.Schema.Parameter(cdc.ComputedDefaultParameter) != "":
		reason = "its default is a function"
	case f.Schema.Default == nil && c.source.IsPostgres():
		// Events of PostgreSQL that are already in a topic may lack the announcement that the old rows have null.
	case u.table.env.Config.String(addedColumnsProperty) != trustDefaults:
		reason = unannounced
	}
	return f, reason
}

// createFilledColumns adds the columns for which a row without a schema has only a null, but the old rows a value.
func (u *upserter) createFilledColumns(ctx context.Context, row datum, diff *columnChange) error {
	entries, isMap := row.value.(connect.Map)
	if diff == nil || !isMap || !u.table.rules.Evolve {
		return nil
	}
	for _, f := range diff.added {
		if value, _ := entries.Get(f.Name); value != nil || f.Schema.Default == nil {
			continue
		}
		// A null has no type, so the table evolves for a copy of the row that has the old rows' value.
		example := slices.Clone(entries)
		i := slices.IndexFunc(example, func(e connect.Entry) bool { return e.Key == f.Name })
		example[i].Value = f.Schema.Default
		if _, err := u.table.encode(ctx, row.schema, example); err != nil {
			return err
		}
	}
	return nil
}

// adoptColumns applies the result of addedColumns, once the table has accepted the row.
func (u *upserter) adoptColumns(c *change, schema *connect.Schema, diff *columnChange) error {
	if schema == nil {
		u.columns = columnPlan{}
		return nil
	}
	// The record's schema is unchanged. The cached defaults refer to the table's columns, so they remain valid only
	// while the table's schema (its layout) is unchanged too.
	if diff == nil && u.columns.layout == u.table.layout {
		return nil
	}
	if diff != nil {
		for _, f := range diff.added {
			if err := u.fillColumn(f); err != nil {
				return err
			}
		}
		u.awaitValues(diff.unfilled)
		u.rememberFields(c, schema, diff)
	}
	u.columns = columnPlan{schema: schema, layout: u.table.layout, repeated: u.isRepeated(c)}
	return u.planDefaults(schema)
}

// rememberFields updates the current and the dropped fields in the state.
func (u *upserter) rememberFields(c *change, schema *connect.Schema, diff *columnChange) {
	state := &u.state
	fields := slices.DeleteFunc(slices.Clone(diff.known), func(name string) bool {
		return slices.Contains(diff.dropped, name)
	})
	state.Dropped = append(state.Dropped, diff.dropped...)
	for _, f := range schema.Fields {
		droppedAt := slices.Index(state.Dropped, f.Name)
		// After a restart, the source replays events from before DROP COLUMN. Their schema must not bring the
		// column back.
		replayed := droppedAt >= 0 && u.isRepeated(c)
		if replayed || slices.Contains(fields, f.Name) {
			continue
		}
		fields = append(fields, f.Name)
		if droppedAt >= 0 {
			state.Dropped = slices.Delete(state.Dropped, droppedAt, droppedAt+1)
		}
	}
	state.Fields = fields
	// Later rows lack a dropped column, and must not be taken for old rows that need its default.
	if c.envelope {
		l := u.table.layout
		for _, name := range diff.dropped {
			delete(state.Defaults, columnID(l.rules, l.schema.Fields, name))
		}
	}
}

// fillColumn makes the next commit write the default of a field into the existing rows.
func (u *upserter) fillColumn(f connect.Field) error {
	t := u.table
	i := t.layout.rules.Find(t.layout.schema.Fields, f.Name)
	// A column that the source has dropped and added again still has its former values.
	returns := slices.Contains(u.state.Dropped, f.Name)
	// The old rows already read as null in a new column, so a null default needs no rewrite.
	if i < 0 || (f.Schema.Default == nil && !returns) {
		return nil
	}

	// Convert the default to the column's type by encoding it as a row with one column.
	column := t.layout.schema.Fields[i]
	projection := keyindex.Project(t.layout.schema, []int{column.ID})
	schema := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{f}}
	row, err := t.encodeAs(projection, schema, &connect.Struct{Schema: schema, Values: []any{f.Schema.Default}})
	if err != nil {
		return fmt.Errorf("cannot give the old rows the default of an added column: %v", err) //nolint:errorlint // not skippable
	}
	value := datafile.Decode(projection, row)[0]

	u.batch.fills = append(u.batch.fills, fill{column: column, value: value, replaces: returns})
	u.batch.mustCommit = true
	// Records from before the column can still arrive, and their rows need the value too (withDefaults).
	if value != nil && column.Type.IsPrimitive() {
		if u.state.Defaults == nil {
			u.state.Defaults = map[int][]byte{}
		}
		u.state.Defaults[column.ID] = append([]byte{}, iceberg.EncodeValue(column.Type, value)...)
	}
	t.env.Log.Info("rewriting the old rows with the default of an added column",
		"table", t.settings.name.String(), "column", column.Name)
	return nil
}

// planDefaults finds the added columns that a record schema lacks, and their values for withDefaults.
func (u *upserter) planDefaults(schema *connect.Schema) error {
	l := u.table.layout
	for id, encoded := range u.state.Defaults {
		i := columnIndex(l.schema.Fields, id)
		inRecord := slices.ContainsFunc(schema.Fields, func(f connect.Field) bool {
			return l.rules.Find(l.schema.Fields, f.Name) == i
		})
		if i < 0 || inRecord {
			continue
		}
		column := l.schema.Fields[i]
		value, err := iceberg.DecodeValue(column.Type, encoded)
		if err != nil {
			return fmt.Errorf("invalid table property %s: %w", u.stateProperty(), err)
		}
		u.columns.defaults = append(u.columns.defaults, fill{column: column, value: value})
	}
	return nil
}

// withDefaults completes a row whose record is older than a column.
func (u *upserter) withDefaults(row datafile.Row) (datafile.Row, error) {
	if len(u.columns.defaults) == 0 {
		return row, nil
	}
	schema := u.table.layout.schema
	values := datafile.Decode(schema, row)
	applyFills(values, schema, u.columns.defaults)
	return datafile.Encode(nil, schema, values)
}
