package sink

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// This file finds the table of a topic, and creates the table or its missing columns if the config allows that. Names
// follow the Java connectors, so that an existing config reaches the same tables: Debezium's sink writes the topic
// shop.orders to the table shop_orders, and Confluent's to the table orders in the schema shop. Several tasks can try
// to create the same table at once, so the sink judges DDL by its result, and not by its error.

// identifier returns a name as the database stores it. PostgreSQL keeps 63 bytes, and converts only
// ASCII letters to lower case.
func (s *sink) identifier(name string) string {
	if s.target.Dialect != database.Postgres {
		return name
	}
	if s.foldCase {
		name = strings.Map(func(r rune) rune {
			if 'A' <= r && r <= 'Z' {
				return r + 'a' - 'A'
			}
			return r
		}, name)
	}
	// The limit may fall inside a character, whose remaining bytes are dropped.
	return strings.ToValidUTF8(name[:min(len(name), 63)], "")
}

// columnName returns the name of a field's column. Debezium may have adjusted the field's name for Avro, and can pass
// the source's column name in a parameter.
func (s *sink) columnName(f field) string {
	if s.debezium {
		return s.identifier(cmp.Or(f.schema.Parameter("__debezium.source.column.name"), f.name))
	}
	return s.identifier(f.name)
}

func (s *sink) quotedColumns(fields []field) string {
	names := make([]string, len(fields))
	for i, f := range fields {
		names[i] = s.conn.Quote(s.columnName(f))
	}
	return strings.Join(names, ", ")
}

// tableID returns the table of a topic. In SQLite, which has no schemas, dots are part of the name.
func (s *sink) tableID(format, topic string) (database.TableID, error) {
	if s.debezium {
		topic = strings.ReplaceAll(topic, ".", "_")
	}
	name := strings.ReplaceAll(format, "${topic}", topic)
	d := s.target.Dialect
	parts, ok := splitName(name, s.quoteMarks())
	if !ok {
		return database.TableID{}, fmt.Errorf("invalid table name %q: a quote must enclose a whole name; correct %s",
			name, s.names.tableFormat)
	}
	// PostgreSQL accepts DATABASE.SCHEMA.TABLE for the current database.
	if len(parts) == 3 && d == database.Postgres && parts[0] == s.target.Database {
		parts = parts[1:]
	}
	switch {
	case d == database.SQLite:
		return database.TableID{Name: strings.Join(parts, ".")}, nil
	case len(parts) == 1 && d == database.MySQL && s.target.Database == "":
		return database.TableID{}, fmt.Errorf("table %s has no database; add one to connection.url or to %s",
			name, s.names.tableFormat)
	case len(parts) == 1 && d == database.MySQL:
		return database.TableID{Schema: s.target.Database, Name: parts[0]}, nil
	case len(parts) == 1:
		return database.TableID{Name: s.identifier(parts[0])}, nil
	case len(parts) == 2:
		return database.TableID{Schema: s.identifier(parts[0]), Name: s.identifier(parts[1])}, nil
	}
	return database.TableID{}, fmt.Errorf(
		"invalid table name %q: it must be TABLE or SCHEMA.TABLE; set %s, or rename the topic with the RegexRouter transform",
		name, s.names.tableFormat)
}

const debeziumQuotes = "\"'`"

// quoteMarks returns the characters that the Java connector removes from around a part of a name.
func (s *sink) quoteMarks() string {
	switch {
	case s.debezium:
		return debeziumQuotes
	case s.target.Dialect == database.Postgres:
		return `"`
	}
	return "`"
}

// splitName splits a qualified name at its dots. marks has the quote characters. A part in quotes may contain dots, and
// its quote character if that is doubled. splitName reports false if a quote is not closed at the end of its part.
func splitName(name, marks string) (parts []string, ok bool) {
	for {
		part, rest, more := strings.Cut(name, ".")
		if name != "" && strings.Contains(marks, name[:1]) {
			if part, rest, ok = cutQuoted(name); !ok {
				return nil, false
			}
			rest, more = strings.CutPrefix(rest, ".")
			if !more && rest != "" {
				return nil, false
			}
		}
		parts = append(parts, part)
		if !more {
			return parts, true
		}
		name = rest
	}
}

// cutQuoted returns the text in the quotes with which text starts, and what follows them.
func cutQuoted(text string) (inside, rest string, closed bool) {
	mark := text[:1]
	var pieces []string
	rest = text
	for strings.HasPrefix(rest, mark) {
		var piece string
		if piece, rest, closed = strings.Cut(rest[1:], mark); !closed {
			return "", "", false
		}
		pieces = append(pieces, piece)
	}
	return strings.Join(pieces, mark), rest, true
}

func (s *sink) noTable(id database.TableID) error {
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
		if table, err = s.createTable(ctx, id, sh); err != nil {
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
	// Keep checking the added columns in which an earlier task has found nulls.
	s.resumeUnfilled(table)
	if table, err = s.addColumns(ctx, table, sh); err != nil || !s.evolve {
		return table, err
	}
	return s.widen(ctx, table, sh, op)
}

// addColumns returns the table with a column for each field. The column of a required field without a default is
// nullable, because the existing rows have no value for it.
func (s *sink) addColumns(ctx context.Context, table *database.Table, sh *shape) (*database.Table, error) {
	id := table.ID
	for i, f := range sh.fields {
		name := s.columnName(f)
		switch {
		case table.Column(s.target.Dialect, name) != nil:
			continue
		case !s.evolve:
			return nil, badRecordf("table %v has no column %q; add it, set %s, or drop the field",
				id, name, s.names.evolve)
		case i < sh.keys:
			return nil, badRecordf(
				"cannot add column %q to table %v, because the field is in the key; add the column yourself", name, id)
		}
		if err := s.installExtension(ctx, f); err != nil {
			return nil, err
		}
		// The column's default is what the existing rows get, so use the value that the source has announced for them.
		f = s.withOldValue(table, sh, f)
		definition, err := s.columnDefinition(f, addedColumn, "")
		if err != nil {
			return nil, err
		}
		ddl := "ALTER TABLE " + s.conn.QuoteTable(id) + " ADD COLUMN " + definition + s.markColumns(id, f)
		var ran bool
		if table, ran, err = s.alter(ctx, id, name, ddl); err != nil {
			return nil, err
		}
		h := s.histories[sh.topic]
		// If this task has added the column, withOldValue has taken care of the old rows.
		if ran {
			delete(h.unchecked, f.name)
		}
		// The old rows have null in a required field. Warn until they are filled, unless the source is already sending
		// them again.
		if !f.schema.Optional && f.schema.Default == nil && !h.repairing {
			s.unfilled[unfilledColumn{id, name}] = time.Time{}
		}
	}
	return table, nil
}

func (s *sink) createTable(ctx context.Context, id database.TableID, sh *shape) (_ *database.Table, err error) {
	if s.replica {
		if err := s.conn.EnsureSchema(ctx, id.Schema); err != nil {
			return nil, fmt.Errorf("cannot create the schema of table %v: %w; create it, "+
				"or grant the user CREATE on the database", id, err)
		}
	}
	var collation string
	// MySQL's default collations ignore case and accents, and would merge different text keys.
	if s.target.Dialect == database.MySQL {
		if collation, err = s.conn.ExactCollation(ctx); err != nil {
			return nil, fmt.Errorf("cannot list the collations: %w", err)
		}
	}
	var parts []string
	for _, i := range s.columnOrder(sh) {
		f := sh.fields[i]
		if err := s.installExtension(ctx, f); err != nil {
			return nil, err
		}
		role := valueColumn
		if i < sh.keys {
			role = keyColumn
		}
		definition, err := s.columnDefinition(f, role, collation)
		if err != nil {
			return nil, err
		}
		parts = append(parts, definition)
	}
	if sh.keys > 0 {
		parts = append(parts, "PRIMARY KEY ("+s.quotedColumns(sh.fields[:sh.keys])+")")
	}
	ddl := "CREATE TABLE " + s.conn.QuoteTable(id) + " (" + strings.Join(parts, ", ") + ")"
	table, ran, err := s.alter(ctx, id, "", ddl+s.markColumns(id, sh.fields...))
	if ran { // a new table has no old rows
		clear(s.histories[sh.topic].unchecked)
	}
	return table, err
}

// alter runs DDL that creates a table or a column, and returns the table. An error does not count
// if another task has been faster; ran is then false.
func (s *sink) alter(
	ctx context.Context, id database.TableID, column, ddl string,
) (_ *database.Table, ran bool, _ error) {
	ddlErr := s.conn.Exec(ctx, ddl)
	table, err := s.conn.Describe(ctx, id)
	if err == nil && table != nil && (column == "" || table.Column(s.target.Dialect, column) != nil) {
		if ddlErr == nil {
			s.env.Log.Info("changed the database's schema", "statement", ddl)
		}
		// Drop the cached shapes, which may skip deletes because there was no table.
		s.tables[id] = table
		s.shapes = map[shapeID]*shape{}
		return table, ddlErr == nil, nil
	}
	if column == "" && database.IsDenied(ddlErr) {
		return nil, false, s.withGrant(ctx, id, ddlErr)
	}
	return nil, false, fmt.Errorf("cannot run %.2000s: %w", ddl,
		cmp.Or(ddlErr, err, fmt.Errorf("the change is not visible in table %v", id)))
}
