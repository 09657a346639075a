package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// table is a table that a task reads, or the configured query.
type table struct {
	*settings
	id        database.TableID // zero for the query
	partition connect.SourcePartition
	cursor    cursor
	window    window
	layout    *layout // nil before the first poll

	now              time.Time // by the database's clock, at the start of the poll; zero without timestamps
	polled, lastRead time.Time // when the current poll and the last poll with rows began

	writers, bystanders horizon         // in PostgreSQL: of the table's writers, and of all transactions
	uncommitted         uncommittedPage // in MySQL
	waits               bool            // the window is full
	blindness           string          // the warning that open transactions cannot be found

	// untimed and nulls count the rows without a valid cursor that errors.tolerance has let the task skip.
	untimed, nulls int64
	nullsChecked   time.Time
}

// layout is what follows from a table's columns. It is kept while they stay the same, because
// converters cache their work by the schema's address.
type layout struct {
	fields   []database.Field
	topic    string
	schema   *connect.Schema
	columns  []column // one for each field of the schema
	warnings []string

	idColumn, timeColumn string // the SQL for the parts of the cursor
	// storedTime is the SQL for the timestamp as it is stored, which in SQLite may be any value.
	storedTime string
	localTime  bool // a timestamp column has no zone
	// nullable has the SQL for the parts of a query's cursor that may be null.
	nullable []string
}

// column is a column that the records contain.
type column struct {
	index  int // in the result
	decode decoder
}

// row is a row of a result.
type row struct {
	value  *connect.Struct
	cursor cursor
	err    error // why there is no value

	hasExact bool // a field of value is an exactvalue.Value
}

func (t *table) label() string {
	if t.query != "" {
		return "the query"
	}
	return "table " + t.id.String()
}

// from returns the table or query for a FROM clause, under the name q. The line break ends a comment.
func (t *table) from() string {
	if t.query != "" {
		return "(" + t.query + "\n) AS q"
	}
	return t.target.Dialect.QuoteTable(t.id) + " AS q"
}

// describe updates the layout.
func (t *table) describe(ctx context.Context, conn *database.Conn) error {
	fields, err := conn.Fields(ctx, t.from())
	if err != nil || t.layout != nil && slices.Equal(fields, t.layout.fields) {
		return err
	}
	l := &layout{
		fields: fields,
		topic:  t.String("topic.prefix") + t.id.Name,
		schema: &connect.Schema{Type: connect.TypeStruct, Name: t.id.Name},
	}
	described := &database.Table{}
	if t.query == "" {
		if described, err = conn.Describe(ctx, t.id); err != nil {
			return err
		} else if described == nil {
			return errors.New("it no longer exists")
		}
	}
	fields = slices.Clone(fields)
	for i, f := range fields {
		if c := described.Column(conn.Dialect, f.Name); c != nil && conn.Dialect == database.SQLite { // its results lack this
			fields[i].Nullable = !c.NotNull
		} else if c != nil && conn.Dialect == database.MySQL && f.Type == "bit" {
			f.Precision, _ = strconv.Atoi(strings.Trim(c.FullType, "bit()"))
		}
		schema, decode := t.fieldType(f)
		if schema == nil {
			l.warnings = append(l.warnings, fmt.Sprintf(
				"column %q of %s is omitted, because it has the type %s; to read it as text, remove %s",
				f.Name, t.label(), f.Type, omitProperty))
			continue
		}
		if l.schema.Index(f.Name) >= 0 {
			return fmt.Errorf("two columns have the name %q; rename one with AS", f.Name)
		}
		schema.Optional = fields[i].Nullable
		l.schema.Fields = append(l.schema.Fields, connect.Field{Name: f.Name, Schema: schema})
		l.columns = append(l.columns, column{i, decode})
	}
	if t.incrementing {
		if err := t.findID(l, fields, described); err != nil {
			return err
		}
	}
	if t.timestamped {
		if err := t.findTimestamp(l, fields); err != nil {
			return err
		}
	}
	t.layout = l
	return nil
}

// findField returns a column by its name, ignoring case if there is no exact match.
func findField(fields []database.Field, name, property string) (database.Field, error) {
	i := slices.IndexFunc(fields, func(f database.Field) bool { return f.Name == name })
	if i < 0 {
		i = slices.IndexFunc(fields, func(f database.Field) bool { return strings.EqualFold(f.Name, name) })
	}
	if i < 0 {
		return database.Field{}, fmt.Errorf(
			"it has no column %q; correct %s, or select only tables that have the column", name, property)
	}
	return fields[i], nil
}

// checkNotNull handles a part of the cursor. The columns of a query often only seem nullable, so its rows are checked.
func (t *table) checkNotNull(l *layout, sql string, nullable bool, names ...string) error {
	if nullable && t.query != "" {
		l.nullable = append(l.nullable, sql)
	}
	if nullable && t.query == "" && t.Bool("validate.non.null") {
		return fmt.Errorf(
			"the column %s can be null, and such a row would never be read; make it NOT NULL, or set validate.non.null=false",
			strings.Join(names, " or "))
	}
	return nil
}

// findID adds the incrementing column to a layout.
func (t *table) findID(l *layout, fields []database.Field, described *database.Table) error {
	names := t.columnsFor(t.id, t.incrementingBy, "incrementing.column.name")
	i := slices.IndexFunc(described.Columns, func(c database.Column) bool { return c.AutoIncrement })
	if len(names) == 0 && i >= 0 {
		names = []string{described.Columns[i].Name}
	}
	if len(names) != 1 {
		return errors.New("it has no auto-increment column; name one column in incrementing.column.name")
	}
	f, err := findField(fields, names[0], "incrementing.column.name")
	if err != nil {
		return err
	}
	if t.integerType(f) == 0 && (f.Type != "numeric" && f.Type != "decimal" || f.Scale > 0) && f.Type != "" {
		return fmt.Errorf("the incrementing column %q has the type %s; it must be an integer", f.Name, f.Type)
	}
	l.idColumn = "q." + t.target.Dialect.Quote(f.Name)
	return t.checkNotNull(l, l.idColumn, f.Nullable, f.Name)
}

// findTimestamp adds the timestamp columns to a layout.
func (t *table) findTimestamp(l *layout, fields []database.Field) error {
	names := t.columnsFor(t.id, t.timeBy, "timestamp.column.name")
	nullable := true
	if len(names) == 0 {
		return errors.New("no entry of timestamp.columns.mapping matches it; add one, or exclude the table")
	}
	quoted := make([]string, len(names))
	d := t.target.Dialect
	for i, name := range names {
		f, err := findField(fields, name, "timestamp.column.name")
		if err != nil {
			return err
		}
		if d != database.SQLite && !strings.HasPrefix(f.Type, "timestamp") && f.Type != "datetime" {
			return fmt.Errorf("the timestamp column %q has the type %s; it must be a timestamp or datetime",
				f.Name, f.Type)
		}
		quoted[i] = "q." + d.Quote(f.Name)
		nullable = nullable && f.Nullable
		l.localTime = l.localTime || f.Type != "timestamptz"
	}
	l.storedTime = quoted[0]
	if len(quoted) > 1 {
		l.storedTime = "COALESCE(" + strings.Join(quoted, ", ") + ")"
	}
	l.timeColumn = l.storedTime
	if d == database.SQLite { // a column can hold text, Julian days or milliseconds
		l.timeColumn = fmt.Sprintf(
			"CASE typeof(%[1]s) WHEN 'integer' THEN %[1]s ELSE CAST(round(unixepoch(%[1]s, 'subsec') * 1000) AS INTEGER) END",
			l.storedTime)
	}
	return t.checkNotNull(l, l.storedTime, nullable, names...)
}

// decode converts a row of the result of a poll. It fails only if the row has no valid cursor.
func (t *table) decode(values []any) (r row, err error) {
	l := t.layout
	extra := values[min(len(values), len(l.fields)):]
	if want := len(l.fields) + len(l.order()); len(values) != want {
		return r, fmt.Errorf("the result has %d columns instead of %d, because the table was altered",
			len(values), want)
	}
	if r.cursor, err = t.decodeCursor(extra); err != nil {
		return r, err
	}
	fields := make([]any, len(l.columns))
	for i, c := range l.columns {
		if v := values[c.index]; v != nil {
			if fields[i], err = c.decode(v); err != nil {
				r.err = fmt.Errorf("column %q: %w", l.schema.Fields[i].Name, err)
				return r, nil
			}
		}
		_, isExact := fields[i].(exactvalue.Value)
		r.hasExact = r.hasExact || isExact
		// The null is from an outer join, a zero date or NaN.
		if f := l.schema.Fields[i]; exactvalue.StandIn(fields[i]) == nil && !f.Schema.Optional {
			l.schema = l.schema.Clone()
			l.schema.Fields[i].Schema = f.Schema.AsOptional()
		}
	}
	r.value = &connect.Struct{Schema: l.schema, Values: fields}
	return r, nil
}

// decodeCursor converts the values of the columns in order.
func (t *table) decodeCursor(values []any) (c cursor, err error) {
	if t.timestamped {
		if c.time, err = t.instant(values[0], t.zone); err != nil {
			return c, fmt.Errorf("timestamp column: %w", err)
		}
		c.hasTime = true
		values = values[1:]
	}
	if t.incrementing {
		if c.id, err = toInt(values[0], 64); err != nil {
			return c, fmt.Errorf("incrementing column: %w", err)
		}
		c.hasID = true
	}
	return c, nil
}

// order returns the SQL for the parts of the cursor, the timestamp first.
func (l *layout) order() []string {
	switch {
	case l.timeColumn != "" && l.idColumn != "":
		return []string{l.timeColumn, l.idColumn}
	case l.timeColumn != "" || l.idColumn != "":
		return []string{l.timeColumn + l.idColumn}
	}
	return nil
}
