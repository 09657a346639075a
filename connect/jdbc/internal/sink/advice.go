package sink

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// A copy that was made from a dump does not follow when its source gets a longer varchar or loses a required column,
// because the sink alters only the columns that it has created. This file names the statement for such a row.

// withAlterations adds to the error of a rejected row the statements that make its table hold it, if any are known.
func (s *sink) withAlterations(c *change, cause error) error {
	if !s.replica || s.hidesValues || s.target.Dialect == database.SQLite {
		return cause
	}
	var statements []string
	for i := range c.shape.table.Columns {
		if ddl := s.alterationFor(c, &c.shape.table.Columns[i], cause); ddl != "" {
			statements = append(statements, ddl+";")
		}
	}
	if len(statements) == 0 {
		return cause
	}
	return fmt.Errorf("%w; if the source table was altered, do the same in the target, or run: %s",
		cause, strings.Join(statements, " "))
}

// alterationFor returns the statement that a column needs for a change, or "".
func (s *sink) alterationFor(c *change, column *database.Column, cause error) string {
	a := alteration{column: column}
	bound := slices.IndexFunc(c.statement.Columns, func(b database.Binding) bool { return b.Column == column.Name })
	if i := slices.IndexFunc(c.shape.fields, func(f field) bool { return f.column == column }); i >= 0 {
		a.field = &c.shape.fields[i]
	}
	switch {
	case a.field == nil:
		inserts := c.statement.Op == database.Upsert || c.statement.Op == database.Insert
		a.nullable = inserts && column.NotNull && !column.HasDefault && !column.Generated
	case bound < 0:
	case c.values[bound] == nil:
		a.nullable = column.NotNull
	case database.LacksLabel(cause, column.FullType, database.Text(c.values[bound])):
		return "ALTER TYPE " + column.FullType + " ADD VALUE IF NOT EXISTS " + s.conn.Literal(c.values[bound])
	default:
		a.wider = s.widerFor(a.field, database.Text(c.values[bound]), bound < c.shape.keys)
	}
	if !a.nullable && a.wider == "" {
		return ""
	}
	ddl, err := s.alterationSQL(c.shape.table.ID, a)
	if err != nil {
		return ""
	}
	ddl = strings.TrimSuffix(ddl, mysqlMark) // the column stays the user's
	if column.AutoIncrement {
		ddl += s.pick("", " AUTO_INCREMENT", "")
	}
	return ddl
}

// widerFor returns a type for all values of a field if this value is too large for its column, or "". The value decides,
// because a record's schema seldom has the source's length.
func (s *sink) widerFor(f *field, value string, isKey bool) string {
	d := s.target.Dialect
	whole, _, _ := strings.Cut(strings.TrimLeft(value, "-0"), ".")
	switch t := parseType(d, f.column.SizedType); {
	case t.array != "":
		return ""
	case t.family == characters && utf8.RuneCountInString(value) > t.size,
		t.family == integers && len(whole) >= t.size,
		t.family == decimals && len(whole) > t.size,
		t.family == enums && !slices.Contains(t.labels, d.Literal(value)):
		_, wider := compare(d, f.column.SizedType, s.columnType(f.schema, isKey), isKey)
		return wider
	}
	return ""
}
