package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// When a source column changes from int to bigint or becomes nullable, the target would reject the new values. With
// schema evolution, the sink therefore widens the column or drops NOT NULL before it writes records of the new schema.
// It alters only managed columns, which it has created and marked with a comment, and never narrows a column, so
// records of an older schema still fit.

// An alteration is a change of a column that the records of a shape (one combination of schemas) need.
type alteration struct {
	column   *database.Column
	field    *field // nil if the records lack the column
	wider    string // the new type, if any
	nullable bool   // NOT NULL is dropped instead
}

// alterationID identifies an alteration that the database has rejected.
type alterationID struct {
	table         database.TableID
	column, wider string
	nullable      bool
}

func (a alteration) id(table database.TableID) alterationID {
	return alterationID{table, a.column.Name, a.wider, a.nullable}
}

// nextAlteration returns a change that the table needs for a shape, and that has not failed before.
func (s *sink) nextAlteration(table *database.Table, sh *shape, op database.Op) (alteration, bool) {
	d := s.target.Dialect
	for i := range table.Columns {
		column := &table.Columns[i]
		if !column.Managed || table.View {
			continue
		}
		a := alteration{column: column}
		j := slices.IndexFunc(sh.fields, func(f field) bool { return table.Column(d, s.columnName(f)) == column })
		isKey := 0 <= j && j < sh.keys
		// An omitted column without a default is null in a new row.
		getsNull := (op == database.Insert || op == database.Upsert) && !column.HasDefault
		if j >= 0 {
			a.field = &sh.fields[j]
			getsNull = a.field.schema.Optional
			_, a.wider = compare(d, column.SizedType, s.columnType(a.field.schema, isKey), isKey)
		}
		// Nulls are not equal in a unique index, so a column of such an index keeps NOT NULL.
		identifies := slices.ContainsFunc(table.Unique, func(index []string) bool {
			return slices.Contains(index, column.Name)
		})
		// The two changes are separate statements, because the database may reject only one.
		if a.wider != "" && !s.failed[a.id(table.ID)] {
			return a, true
		}
		a.wider = ""
		a.nullable = column.NotNull && getsNull && !isKey && !identifies
		if a.nullable && !s.failed[a.id(table.ID)] {
			return a, true
		}
	}
	return alteration{}, false
}

// widen alters the table until it fits the shape as far as it can, and returns it.
func (s *sink) widen(ctx context.Context, table *database.Table, sh *shape, op database.Op) (*database.Table, error) {
	// In a replica, key columns have the source's types, which only a row's schema carries (see propagateKeyTypes). A
	// delete has no row, and would widen a varchar(3) key to text.
	if s.replica && op == database.Delete {
		return table, nil
	}
	// A column needs at most two statements. The limit guards against a change that the catalog does not show.
	for range 2 * len(table.Columns) {
		a, needed := s.nextAlteration(table, sh, op)
		if !needed {
			break
		}
		id := table.ID
		var ddl string
		s.report(fmt.Sprintf("altering column %q of table %v", a.column.Name, id))
		// Another task may have widened the column further, so the decision is made again under the lock.
		err := s.conn.Alter(ctx, id, func(current *database.Table) (_ string, err error) {
			if next, needed := s.nextAlteration(current, sh, op); needed {
				a = next
				ddl, err = s.alterationSQL(id, a)
			}
			return ddl, err
		})
		s.report("")
		switch {
		case database.IsTransient(err) || ctx.Err() != nil:
			err = errors.Join(err, ctx.Err())
			return nil, fmt.Errorf("cannot alter column %q of table %v: %w", a.column.Name, id, err)
		// The database rejects the change, for example because a view uses the column. Continue with a warning, because
		// the values that fit the old column can still be written.
		case err != nil:
			s.failed[a.id(id)] = true
			s.warn(fmt.Sprintf("table %v: cannot widen column %q: %v; alter it yourself, "+
				"or remove the cause and restart the task", id, a.column.Name, s.explain(err)))
		case ddl != "":
			s.env.Log.Info("changed the database's schema", "statement", ddl)
		}
		if table, err = s.conn.Describe(ctx, id); err != nil {
			return nil, fmt.Errorf("cannot describe table %v: %w", id, err)
		} else if table == nil {
			return nil, s.noTable(id)
		}
		s.tables[id] = table
		// The cached shapes refer to the old definition of the column.
		clear(s.shapes)
	}
	return table, nil
}

func (s *sink) alterationSQL(id database.TableID, a alteration) (string, error) {
	d := s.target.Dialect
	start := "ALTER TABLE " + d.QuoteTable(id)
	name := d.Quote(a.column.Name)
	switch {
	case d == database.MySQL:
		definition, err := s.mysqlRedefinition(a)
		return start + " MODIFY " + name + " " + definition, err
	case a.nullable:
		return start + " ALTER COLUMN " + name + " DROP NOT NULL", nil
	}
	return start + " ALTER COLUMN " + name + " TYPE " + a.wider, nil
}

// mysqlRedefinition returns a whole definition, because MODIFY drops the attributes that it omits.
func (s *sink) mysqlRedefinition(a alteration) (string, error) {
	sqlType := cmp.Or(a.wider, a.column.SizedType)
	definition := sqlType
	if a.column.Collation != "" {
		definition += " COLLATE " + a.column.Collation
	}
	if a.column.NotNull && !a.nullable {
		definition += " NOT NULL"
	}
	// The default is restated from the field's schema, because the sink knows only whether the column has a default.
	if a.field != nil && a.column.HasDefault {
		clause, err := s.defaultClause(*a.field, sqlType)
		if err != nil {
			return "", err
		}
		definition += clause
	}
	return definition + mysqlMark, nil
}

// unfilledColumn is a column that was added for a required field, and so is null in the older rows.
type unfilledColumn struct {
	table database.TableID
	name  string
}

func (c unfilledColumn) warning() string {
	return fmt.Sprintf("table %v: column %q is required in the records, but null in rows that were "+
		"written before it was added; unless records for them follow, %s", c.table, c.name, readAgain)
}

// resumeUnfilled makes checkUnfilled continue with the columns of which an earlier task has warned.
func (s *sink) resumeUnfilled(table *database.Table) {
	for _, column := range table.Columns {
		c := unfilledColumn{table.ID, column.Name}
		// An earlier task's warnings are in a table of the target database. The zero time makes the check due at once.
		if _, known := s.unfilled[c]; !known && len(s.warnings.stored) > 0 && s.warnings.has(c.warning()) {
			s.unfilled[c] = time.Time{}
		}
	}
}

// checkUnfilled keeps a warning for each added column that is still null in a row.
// The check can scan the table, so it takes only a small share of the time.
func (s *sink) checkUnfilled(ctx context.Context) {
	const restFactor = 20
	for _, c := range slices.Collect(maps.Keys(s.unfilled)) {
		start := time.Now()
		if start.Before(s.unfilled[c]) {
			continue
		}
		found, err := s.anyRow(ctx, c.table, s.conn.Quote(c.name)+" IS NULL")
		s.unfilled[c] = time.Now().Add(restFactor * time.Since(start))
		// If the query fails, nulls may remain, so the warning stays.
		if found || err != nil {
			s.warnOfLoss(lossUnfilled, c.warning())
		} else if s.forgetWarning(ctx, c.warning()) == nil {
			delete(s.unfilled, c)
		}
	}
}
