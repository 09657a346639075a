package sink

import (
	"context"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// This file finds the table of a shape, and has the tableEditor create or alter the table if the config allows that.

func (s *settings) noTable(id database.TableID) error {
	return fmt.Errorf("table %v does not exist; create it, set %s, or correct %s",
		id, s.names.create, s.names.tableFormat)
}

// missingTables returns an error for each topic in the property topics whose table does not exist.
func (s *sink) missingTables(ctx context.Context) (missing []error, err error) {
	properties := s.env.Config.Original()
	if strings.Contains(s.tableFormat, "${source.") ||
		strings.Contains(s.tableFormat, "${topic}") && properties["transforms"] != "" {
		return nil, nil // the names of the tables depend on the records
	}
	for topic := range strings.FieldsFuncSeq(properties["topics"], func(r rune) bool { return r == ',' || r == ' ' }) {
		id, err := s.tableID(s.tableFormat, topic)
		if err != nil {
			return nil, err
		}
		if table, err := s.conn.Describe(ctx, id); err != nil {
			return nil, err
		} else if table == nil {
			missing = append(missing, s.noTable(id))
		}
	}
	return missing, nil
}

// ensureTable returns the table for a shape, after it has created it, added missing columns and widened columns, as far
// as the config allows. For a delete or a truncation whose table is yet to be created, it returns nil.
func (s *sink) ensureTable(
	ctx context.Context, id database.TableID, sh *shape, op database.Op,
) (table *database.Table, err error) {
	if table = s.tables[id]; table == nil {
		if table, err = s.conn.Describe(ctx, id); err != nil {
			return nil, fmt.Errorf("cannot describe table %v: %w", id, err)
		}
		// Another task may have just created the table, so forget the shapes that skip deletes for lack of a table.
		if table != nil && s.absent {
			clear(s.shapes)
		}
	}
	switch {
	case table != nil:
	case !s.create:
		return nil, s.noTable(id)
	// A delete or a truncation has no columns from which to create the table, and no row to remove.
	case op != s.op:
		s.absent = true
		return nil, nil
	default:
		if table, err = s.editor.createTable(ctx, id, sh); err != nil {
			return nil, err
		}
	}
	s.tables[id] = table
	// The source's primary key has changed. The columns are left alone, because the caller either replaces the table's
	// key or skips the record.
	if sh.otherKey = s.hasOtherKey(table, sh, op); sh.otherKey {
		// The description is cached, and the user may have altered the table. This error makes Put read the catalog
		// again.
		if s.reused {
			return nil, badRecordf("table %v has another key than the record", id)
		}
		s.absent = true
		return table, nil
	}
	return s.editor.fit(ctx, table, sh, op)
}

func (s *sink) connection() *database.Conn { return s.conn }

// tableChanged caches the new description of a table. It drops the cached shapes, which refer to the old columns, or
// skip deletes because there was no table.
func (s *sink) tableChanged(table *database.Table) {
	s.tables[table.ID] = table
	clear(s.shapes)
}

// anyRow reports whether a row of a table meets a condition.
func anyRow(ctx context.Context, conn *database.Conn, table database.TableID, condition string) (found bool, _ error) {
	query := "SELECT 1 FROM " + conn.QuoteTable(table) + " WHERE " + condition + " LIMIT 1"
	err := conn.Query(ctx, query, nil, func([]any) error {
		found = true
		return nil
	})
	return found, err
}
