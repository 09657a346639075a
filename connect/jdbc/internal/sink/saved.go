package sink

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// A savedRow is a row that the sink keeps as JSON in its own table, stateTable, to use it later: a row that conflicts
// in a unique index (see waiting.go), or the old values of a row whose key is changing (see moved.go). By then the
// offsets have passed the record, and another task may be running. So a savedRow has column names and encoded values,
// and needs neither the record nor its schema.
type savedRow struct {
	Schema string      `json:"schema,omitempty"`
	Table  string      `json:"table"`
	Keys   int         `json:"keys"`  // the number of key columns
	Cells  []savedCell `json:"cells"` // the key first
	// Unchanged is set if the change only updates a stored row. It names a column for which there is no value.
	Unchanged string `json:"unchanged,omitempty"`
}

// A savedCell is a column with a bound value, which is null unless one of the pointers is set.
type savedCell struct {
	Column string  `json:"column"`
	Text   *string `json:"text,omitempty"`
	Bytes  *[]byte `json:"bytes,omitempty"`
	Int    *int64  `json:"int,omitempty"`
	Float  *string `json:"float,omitempty"` // JSON has no NaN
	// Expr is the SQL around the parameter, such as a cast. Exact is set for a key column whose collation can take
	// different texts for equal, and is the SQL for the text that the row must have.
	Expr  string `json:"expr,omitempty"`
	Exact string `json:"exact,omitempty"`
}

func toSavedCell(b database.Binding, v any) savedCell {
	c := savedCell{Column: b.Column, Expr: b.Expr, Exact: b.Exact}
	switch v := v.(type) {
	case nil:
	case []byte:
		c.Bytes = &v
	case int64:
		c.Int = &v
	case float64:
		c.Float = new(strconv.FormatFloat(v, 'g', -1, 64))
	default:
		c.Text = new(database.Text(v))
	}
	return c
}

func (c savedCell) value() any {
	switch {
	case c.Text != nil:
		return *c.Text
	case c.Bytes != nil:
		return *c.Bytes
	case c.Int != nil:
		return *c.Int
	case c.Float != nil:
		f, _ := strconv.ParseFloat(*c.Float, 64) // toSavedCell has formatted it
		return f
	}
	return nil
}

// toSavedRow converts a change, one row of a statement. It stores nothing.
func toSavedRow(c *change) savedRow {
	st := c.statement
	row := savedRow{Schema: st.Table.Schema, Table: st.Table.Name, Keys: st.Keys}
	if st.Op == database.Update {
		row.Unchanged = st.Unchanged
	}
	for i, b := range st.Columns {
		row.Cells = append(row.Cells, toSavedCell(b, c.values[i]))
	}
	return row
}

func parseRow(content string) (row savedRow, _ error) {
	if err := json.Unmarshal([]byte(content), &row); err != nil || row.Keys < 1 || row.Keys > len(row.Cells) {
		return row, fmt.Errorf("table %s has an invalid row that starts with %.40q; delete it", stateTable, content)
	}
	return row, nil
}

func (r savedRow) String() string {
	text, _ := json.Marshal(r) // all its types have a JSON form
	return string(text)
}

func (r savedRow) has(column string) bool {
	return slices.ContainsFunc(r.Cells, func(c savedCell) bool { return c.Column == column })
}

// over returns a copy of r that also has the cells of older for the columns that r lacks.
func (r savedRow) over(older []savedCell) savedRow {
	r.Cells = slices.Clone(r.Cells)
	for _, c := range older {
		if !r.has(c.Column) {
			r.Cells = append(r.Cells, c)
		}
	}
	return r
}

// statementFor returns the statement and the values that write a saved row to the table as it is now.
func (s *sink) statementFor(table *database.Table, row savedRow) (_ *statement, values []any, _ error) {
	var fields []field
	for i, c := range row.Cells {
		f := field{column: table.Column(s.target.Dialect, c.Column)}
		switch {
		case f.column == nil && i < row.Keys:
			return nil, nil, fmt.Errorf("table %v no longer has the key column %q", table.ID, c.Column)
		case f.column == nil:
			// The column was dropped after the row was saved.
			continue
		}
		// PostgreSQL's cast is derived from the column's current type. MySQL and SQLite need none by default.
		f.expr = s.pick("?::"+f.column.FullType, "?", "?")
		if isConversion(c.Expr) {
			f.expr = c.Expr
		}
		if isConversion(c.Exact) {
			f.exact = c.Exact
		}
		// MySQL's upsert matches rows through any unique index, so guard against overwriting the row of another key.
		if i < row.Keys && s.target.Dialect == database.MySQL && !s.mergesKeys {
			f.bypassed = true
			f.prefixed = slices.Contains(table.Prefixed, c.Column)
		}
		fields = append(fields, f)
		values = append(values, c.value())
	}
	if row.Unchanged == "" {
		return s.statement(database.Upsert, table, fields, row.Keys, false), values, nil
	}
	// The row lacks a value, so an insert would store a wrong null. The update fails if it finds no row.
	st := s.statement(database.Update, table, fields, row.Keys, true)
	st.Unchanged = row.Unchanged
	return st, values, nil
}

// isConversion reports whether stored SQL is one of the expressions that mapper.codec and guardKeys produce. The sink
// runs no other stored SQL, because other database users may be able to write stateTable.
func isConversion(expr string) bool {
	const decimal = "CAST(? AS DECIMAL(65,%d))"
	var scale int
	_, _ = fmt.Sscanf(expr, decimal, &scale) // after an error, the comparison fails
	return slices.Contains([]string{
		"?", "?::numeric", "RTRIM(?)", fmt.Sprintf(decimal, scale), "STRING_TO_VECTOR(?)",
		"CONVERT_TZ(?, '+00:00', @@session.time_zone)",
	}, expr)
}

// storedCells returns the row that a table has for the key of a change, or nil.
func (s *sink) storedCells(ctx context.Context, table *database.Table, c *change) (cells []savedCell, _ error) {
	var names []string
	for _, column := range table.Columns {
		// The cells are written back later, and a generated column cannot be written.
		if !column.Generated {
			names = append(names, column.Name)
		}
	}
	values, err := s.conn.Find(ctx, database.Batch{Statement: &c.statement.Statement, Rows: [][]any{c.values}}, names)
	if err != nil {
		return nil, fmt.Errorf("table %v: %w", table.ID, err)
	}
	for i, v := range values {
		cells = append(cells, toSavedCell(database.Binding{Column: names[i]}, v))
	}
	return cells, nil
}
