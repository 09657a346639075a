package database

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// Op is what a statement does with its rows.
type Op int8

// The operations. All but Insert and Truncate need key columns.
const (
	Insert Op = iota
	Upsert
	Update
	Delete
	Truncate
)

// Statement is an operation on some columns of a table, for any number of rows.
type Statement struct {
	Op      Op
	Table   TableID
	Columns []Binding // the key columns first
	Keys    int
	// KeyPrefix marks an upsert in MySQL whose unique index has only the start of a key column. Write
	// then returns ErrKeyCollision if two keys have the same start.
	KeyPrefix bool
	// OtherIndex marks an upsert in MySQL that can match a row through another unique index than the
	// key's. Write then returns ErrOtherRow if that row has another key.
	OtherIndex bool
	// Unchanged is a column that an update without other columns than the key's sets to itself. Such an update
	// only shows whether its rows exist.
	Unchanged string
	// Only leaves out the tables that inherit from the table in PostgreSQL.
	Only bool
	// Referenced marks the truncation of a table to which a foreign key refers. PostgreSQL rejects TRUNCATE for it.
	Referenced bool
}

// Binding is a column of a statement.
type Binding struct {
	Column string
	// Expr is the SQL for the value, in which the first ? stands for the parameter. In PostgreSQL
	// the parameter is text, so Expr must cast it.
	Expr string
	// Exact is set for a key column whose collation is inexact. It is the SQL for the text
	// that the column stores. Write returns ErrKeyCollision if the key matches a row with other text.
	Exact string
	// Generated marks a key column that the database computes. Its value only finds the row.
	Generated bool
	// Identity is as in Column. Write returns ErrIdentity if the stored row has another value.
	Identity bool
}

// Batch is a statement with its rows. Each row has a value for each column. Two rows of an upsert
// or update must not have the same key.
type Batch struct {
	*Statement
	Rows [][]any
}

// each formats the columns from first to before end, and joins the results. In format, %[1]s is
// the quoted name and %[2]s is the value.
func (s *Statement) each(d Dialect, first, end int, format, separator string) string {
	parts := make([]string, 0, end-first)
	for i := first; i < end; i++ {
		value := s.Columns[i].Expr
		if d == Postgres {
			value = strings.Replace(value, "?", "u.c"+strconv.Itoa(i), 1)
		}
		parts = append(parts, fmt.Sprintf(format, d.Quote(s.Columns[i].Column), value))
	}
	return strings.Join(parts, separator)
}

// updateAssignments returns what an update does to a row.
func (s *Statement) updateAssignments(d Dialect) string {
	if assignments := s.eachUpdated(d, "%[1]s = %[2]s"); assignments != "" {
		return assignments
	}
	column := d.Quote(s.Unchanged)
	if d == Postgres {
		return column + " = t." + column
	}
	return column + " = " + column
}

func (s *Statement) onConflict(d Dialect) string {
	if s.Op != Upsert {
		return ""
	}
	if d == MySQL {
		return " ON DUPLICATE KEY UPDATE " + s.mysqlAssignments()
	}
	clause := " ON CONFLICT (" + s.each(d, 0, s.Keys, "%[1]s", ", ") + ") DO "
	assignments := s.eachUpdated(d, "%[1]s = EXCLUDED.%[1]s")
	// Only a row that is updated is returned for the check of its key.
	switch inexact := s.firstInexactKey(); {
	case assignments != "":
		return clause + "UPDATE SET " + assignments
	case inexact < 0:
		return clause + "NOTHING"
	case d == Postgres:
		return clause + "UPDATE SET " + s.each(d, inexact, inexact+1, "%[1]s = t.%[1]s", "")
	default:
		return clause + "UPDATE SET " + s.each(d, inexact, inexact+1, "%[1]s = %[1]s", "")
	}
}

// mysqlAssignments returns what an upsert does to an existing row. It needs at least one assignment.
func (s *Statement) mysqlAssignments() string {
	const assign = "%[1]s = VALUES(%[1]s)"
	n := len(s.Columns)
	switch {
	case s.Keys < n && s.OtherIndex:
		return s.otherRowGuard() + ", " + s.each(MySQL, s.Keys, n, assign, ", ")
	case s.Keys < n:
		return s.each(MySQL, s.Keys, n, assign, ", ")
	case s.OtherIndex:
		return s.otherRowGuard()
	case s.hasInexactKey() || s.KeyPrefix: // checkKeys needs the stored key
		return s.each(MySQL, 0, 1, "%[1]s = %[1]s", "")
	}
	// The table's own key may have only some of the columns, as with pk.mode=record_value without pk.fields.
	return s.each(MySQL, 0, n, assign, ", ")
}

// rowsOf returns the table as a statement names it to read, update or delete rows.
func (s *Statement) rowsOf(d Dialect) string {
	if s.Only {
		return "ONLY " + d.QuoteTable(s.Table)
	}
	return d.QuoteTable(s.Table)
}

// postgresRows returns the parameters of postgresSQL as the table u.
func (s *Statement) postgresRows() string {
	n := len(s.Columns)
	arrays := make([]string, n)
	names := make([]string, n)
	for i := range n {
		arrays[i] = "$" + strconv.Itoa(i+1) + "::text[]"
		names[i] = "c" + strconv.Itoa(i)
	}
	return "unnest(" + strings.Join(arrays, ", ") + ") AS u(" + strings.Join(names, ", ") + ")"
}

// postgresSQL returns the statement with one array parameter per column.
func (s *Statement) postgresSQL() string {
	const d = Postgres
	table := s.rowsOf(d)
	rows := s.postgresRows()
	switch s.Op {
	case Truncate:
		if s.Referenced {
			return "DELETE FROM " + table
		}
		return "TRUNCATE TABLE " + table
	case Delete:
		return "DELETE FROM " + table + " AS t USING " + rows + " WHERE " +
			s.each(d, 0, s.Keys, "t.%[1]s = %[2]s", " AND ") + s.postgresCollisions(rows)
	case Update:
		return "UPDATE " + table + " AS t SET " + s.updateAssignments(d) + " FROM " + rows +
			" WHERE " + s.each(d, 0, s.Keys, "t.%[1]s = %[2]s", " AND ") + s.postgresCollisions(rows)
	}
	return "INSERT INTO " + d.QuoteTable(s.Table) + " AS t (" + s.eachInserted(d, "%[1]s") + ") " +
		"OVERRIDING SYSTEM VALUE SELECT " + s.eachInserted(d, "%[2]s") + " FROM " + rows +
		s.onConflict(d) + s.postgresCollisions(rows)
}

// valuesSQL returns the statement with one parameter per value. An update has one row.
func (s *Statement) valuesSQL(d Dialect, rows int) string {
	table := d.QuoteTable(s.Table)
	repeat := func(text, separator string) string { return strings.Repeat(text+separator, rows-1) + text }
	where := s.each(d, 0, s.Keys, "%[1]s = %[2]s", " AND ")
	switch {
	case s.Op == Truncate: // MySQL's TRUNCATE would commit the transaction
		return "DELETE FROM " + table
	case s.Op == Delete && s.Keys == 1:
		return "DELETE FROM " + table + " WHERE " + d.Quote(s.Columns[0].Column) + " IN (" +
			repeat(s.Columns[0].Expr, ", ") + ")"
	case s.Op == Delete:
		return "DELETE FROM " + table + " WHERE " + repeat("("+where+")", " OR ")
	case s.Op == Update:
		return "UPDATE " + table + " SET " + s.updateAssignments(d) + " WHERE " + where
	}
	return "INSERT INTO " + table + " (" + s.eachInserted(d, "%[1]s") + ") VALUES " +
		repeat("("+s.eachInserted(d, "%[2]s")+")", ", ") + s.onConflict(d)
}

// Literal returns a bound value as a constant, for DDL, which cannot have parameters. The result
// has the same meaning whether or not the server treats backslashes as escapes.
func (d Dialect) Literal(v any) string {
	if d == Postgres {
		return "E'" +
			strings.NewReplacer(`\`, `\\`, "'", "''", "\x00", `\000`).Replace(string(AppendPostgres(nil, v))) + "'"
	}
	switch v := v.(type) {
	case []byte:
		return "X'" + hex.EncodeToString(v) + "'"
	case string:
		if strings.ContainsRune(v, 0) || d == MySQL && strings.Contains(v, `\`) {
			return d.Literal([]byte(v))
		}
		return "'" + strings.ReplaceAll(v, "'", "''") + "'"
	}
	return Text(v)
}
