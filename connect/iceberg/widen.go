package iceberg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/iceberg/maintain"
)

// JSON has one type of number, so a field whose first value is 12 may have 12.5 next. Its column starts as a long,
// which keeps large IDs exact. Iceberg cannot promote a long to a double, so at the first fraction, table.evolve
// performs a widening: it replaces the column by a double with the same name and a new field ID, and rewrites all rows
// in the same commit. If that would round or lose an existing value, the record is rejected instead.

// maxRewriteProperty limits the size of a table in which a column is replaced.
const maxRewriteProperty = "ottla.widening.max.bytes"

// A widening is the state of the attempts to replace columns for one record.
type widening struct {
	*table
	replaced []int // the field IDs of the longs that the last plan drops
	cause    error // the error of the first value that needs a double

	from       *iceberg.Schema // of the rows that conversion reads
	conversion *maintain.Conversion
}

// plan returns next, with doubles in place of the longs for which a value without a schema has fractions.
func (w *widening) plan(next iceberg.Schema, value any) (iceberg.Schema, error) {
	w.replaced = nil
	m := w.meta.Metadata
	lastID := max(m.LastColumnID, next.HighestFieldID())
	// Encoding stops at the first fraction, so repeat it until all affected columns are replaced.
	for {
		_, err := w.encodeWith(rows.NewRoot(&next, w.layout.rules), nil, value)
		fraction, found := errors.AsType[rows.FractionError](err)
		if !found {
			return next, nil
		}
		if w.replaced == nil {
			w.cause = fraction
		}
		column := replaceableField(next.Fields, fraction.FieldID)
		if reason := w.whyNotReplaceable(*column, fraction.FieldID); reason != "" {
			return next, fmt.Errorf("%w; the column stays a long, because %s", fraction, reason)
		}
		w.replaced = append(w.replaced, fraction.FieldID)
		makeDouble(column, fraction.FieldID)
		lastID++
		column.ID = lastID
		column.Type = iceberg.AssignIDs(column.Type, &lastID)
	}
}

func hasField(f iceberg.Field, id int) bool {
	_, found := iceberg.Schema{Fields: []iceberg.Field{f}}.FieldByID(id)
	return found
}

// replaceableField returns the innermost struct field that is or contains the field with an ID, or nil. The element of
// a list cannot be dropped, so it is replaced together with its list.
func replaceableField(fields []iceberg.Field, id int) *iceberg.Field {
	i := slices.IndexFunc(fields, func(f iceberg.Field) bool { return hasField(f, id) })
	if i < 0 {
		return nil
	}
	t := &fields[i].Type
	for t.Kind == iceberg.List {
		t = &t.Element.Type
	}
	return cmp.Or(replaceableField(t.Fields, id), &fields[i])
}

// makeDouble changes the type of a field, which is f or, through lists, its element.
func makeDouble(f *iceberg.Field, id int) {
	for f.ID != id {
		f = f.Type.Element
	}
	f.Type.Kind = iceberg.Double
}

// whyNotReplaceable returns why column, which is or contains the long with the field ID id, cannot be replaced, or "".
func (w *widening) whyNotReplaceable(column iceberg.Field, id int) string {
	m := w.meta.Metadata
	leaf := column
	for leaf.Type.Kind == iceberg.List {
		leaf = *leaf.Type.Element
	}
	switch {
	case !maintain.Created(m, w.env.Config.WithPrefix(createPropsPrefix)):
		return "the sink did not create the table"
	// The columns that the sink infers from schemaless values are optional, except for ID columns, and are never maps.
	// leaf is not the long itself only if the long is inside a map.
	case column.Required || leaf.ID != id:
		return "it is an ID column or was declared by a schema"
	case partitionsOrSortsBy(m, id):
		return "the table is partitioned or sorted by it"
	}
	if head := m.Base(w.settings.branch); head != nil {
		size, _ := head.Total(iceberg.SummaryTotalBytes)
		if limit := w.env.Config.Int(maxRewriteProperty); size > limit {
			return fmt.Sprintf("the change would rewrite %d bytes while the task waits, and %s is %d",
				size, maxRewriteProperty, limit)
		}
	}
	if hasOtherBranch(m, w.settings.branch) {
		return "the table has another branch, which would lose its values"
	}
	return ""
}

// hasOtherBranch reports whether the table has a branch besides the given branch. Such a branch is read with the
// table's current schema, so it would lose a replaced column. Tags keep their own schema, and do not count.
func hasOtherBranch(m *iceberg.Metadata, branch string) bool {
	for name, ref := range m.Refs {
		if ref.Type == iceberg.Branch && name != branch {
			return true
		}
	}
	return false
}

// partitionsOrSortsBy reports whether any partition spec or sort order has a field as its source.
func partitionsOrSortsBy(m *iceberg.Metadata, id int) bool {
	for _, spec := range m.Specs {
		if slices.ContainsFunc(spec.Fields, func(f iceberg.PartitionField) bool { return f.SourceID == id }) {
			return true
		}
	}
	return slices.ContainsFunc(m.SortOrders, func(order iceberg.SortOrder) bool {
		return slices.ContainsFunc(order.Fields, func(f iceberg.SortField) bool { return f.SourceID == id })
	})
}

// commit makes one attempt to change the table to the planned schema.
func (w *widening) commit(ctx context.Context, next iceberg.Schema) error {
	// A failure is cached. Otherwise, with errors.tolerance=all, each further fraction would cost another read of the
	// table.
	key := fmt.Sprint(w.replaced)
	if err := w.layout.failedWidenings[key]; err != nil {
		return err
	}
	// Another writer may have committed files with a column that an earlier widening has replaced. Convert them first,
	// because the rewrite reads only the current columns and would lose their values.
	if err := w.convertLateFilesOnce(ctx); err != nil {
		return err
	}
	defer w.report() // removes the rewrite's progress from the status
	var updated *iceberg.Table
	err := w.mode.checkReplacement(&next)
	if err == nil {
		conversion := w.conversionTo(next)
		// Store the replaced field IDs in the table, so that tasks can recognize files that are committed with them
		// later.
		conversion.Properties = w.widened.with(w.replaced...).properties(w.meta.Metadata)
		updated, err = conversion.Commit(ctx, w.meta)
	}
	// A value that a double would round, or a file that the sink may not rewrite, rejects only the record.
	if isBadRecord(err) || errors.Is(err, maintain.ErrForeignFile) {
		w.layout.failedWidenings[key] = badRecord(fmt.Errorf("%w; the column stays a long, because %w", w.cause, err))
		return w.layout.failedWidenings[key]
	}
	if err != nil {
		return fmt.Errorf("cannot change a column from long to double: %w", err)
	}
	w.env.Log.Info("changed a column from long to double", "table", w.settings.name.String(), "cause", w.cause)
	return w.adopt(updated)
}

// conversionTo returns the rewrite of the table to next. Unless a schema has changed, it reuses the conversion of the
// last attempt, so that a conflict does not rewrite all files again.
func (w *widening) conversionTo(next iceberg.Schema) *maintain.Conversion {
	from := w.layout.schema
	if w.conversion != nil && w.from.SameAs(*from) && w.conversion.Schema.SameAs(next) {
		return w.conversion
	}
	w.from = from
	w.conversion = w.newConversion(next, func(string) *iceberg.Schema { return from })
	return w.conversion
}

func (t *table) newConversion(next iceberg.Schema, from func(path string) *iceberg.Schema) *maintain.Conversion {
	return &maintain.Conversion{
		Options: maintainOptions(t.env, t.catalog, t.settings.branch),
		Schema:  next,
		From:    from,
		Convert: func(row datafile.Row, from *iceberg.Schema) (datafile.Row, error) {
			return upgradeRow(row, from, &next)
		},
		Progress: func(done, total int64) {
			activity := "changing a column of table " + t.settings.name.String() + " from long to double"
			t.env.Host.Report(connect.Progress{Activity: activity, Done: done, Total: total, Unit: "rows"})
		},
	}
}

// checkReplacement converts the buffered rows on trial, to find a long that a double would round.
func (a *appender) checkReplacement(next *iceberg.Schema) error {
	spool := a.table.rows
	for _, st := range spool.streams {
		err := spool.each(st, func(_ position, _ []byte, row datafile.Row) error {
			_, err := upgradeRow(row, st.layout.schema, next)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkReplacement returns an error if the keys or the staged changes depend on a column that next replaces, or if a
// double would round a staged value.
func (u *upserter) checkReplacement(next *iceberg.Schema) error {
	l := u.table.layout
	isReplaced := func(id int) bool {
		_, before := l.schema.FieldByID(id)
		_, after := next.FieldByID(id)
		return before && !after
	}
	for _, name := range u.idColumns() {
		if isReplaced(columnID(l.rules, l.schema.Fields, name)) {
			return badRecord(errors.New("it is an ID column"))
		}
	}
	// In the copy of a database table, some values are kept outside the staged rows, under a field ID that the
	// replacement would invalidate. Fills and defaults are the values that older rows get in a column that the source
	// has added.
	declared := badRecord(errors.New("the source table has declared its type"))
	isFilled := slices.ContainsFunc(u.batch.fills, func(f fill) bool { return isReplaced(f.column.ID) })
	if isFilled || slices.ContainsFunc(slices.Collect(maps.Keys(u.state.Defaults)), isReplaced) {
		return declared
	}
	return u.batch.entries.Scan(nil, func(_, data []byte) error {
		e := decodeEntry(data)
		// inherited lists the columns that an update has left out because their large values were unchanged. The commit
		// copies them from the previous row by field ID, so the trial conversion below would not notice their loss.
		if slices.ContainsFunc(e.inherited, isReplaced) {
			return declared
		}
		// A delete has no row to convert. It inherits nothing either, so the order of these two checks does not matter.
		if e.deleted {
			return nil
		}
		_, err := upgradeRow(e.row, u.batch.shapes[e.shape].schema, next)
		return err
	})
}
