package database

import (
	"context"
	"slices"
	"strconv"
	"strings"
)

// Exists reports whether a table exists. It costs less than Describe.
func (c *Conn) Exists(ctx context.Context, id TableID) (bool, error) {
	query := "SELECT 1 FROM sqlite_schema WHERE name = ? COLLATE NOCASE"
	args := []any{id.Name}
	switch c.Dialect {
	case Postgres:
		query = "SELECT 1 WHERE to_regclass($1) IS NOT NULL"
		args = []any{c.QuoteTable(id)}
	case MySQL:
		query = "SELECT 1 FROM information_schema.tables WHERE table_schema = ? AND table_name = ?"
		args = []any{id.Schema, id.Name}
	}
	rows, err := texts(ctx, c, query, args...)
	return len(rows) > 0, err
}

// Find returns columns of a stored row that has one of the keys of a batch, or nil if there is no such row. The values
// can be bound again.
func (c *Conn) Find(ctx context.Context, b Batch, columns []string) (found []any, _ error) {
	selected := []string{"1"}
	for _, name := range columns {
		column := c.Quote(name)
		if c.Dialect == SQLite { // its driver parses the text of a date column, but not of an expression
			column = "+" + column
		}
		selected = append(selected, column)
	}
	start := "SELECT " + strings.Join(selected, ", ") + " FROM " + b.rowsOf(c.Dialect) + " WHERE "
	for rows := range slices.Chunk(b.Rows, maxCheckedRows) {
		condition, args := b.keyCondition(c.Dialect, rows)
		err := c.Query(ctx, start+condition+" LIMIT 1", args, func(row []any) error {
			found = make([]any, len(columns))
			for i, v := range row[1:] {
				found[i] = bindable(v)
			}
			return nil
		})
		if err != nil || found != nil {
			return found, err
		}
	}
	return nil, nil
}

// keyCondition returns the SQL that matches the keys of the rows, with its parameters.
func (s *Statement) keyCondition(d Dialect, rows [][]any) (condition string, args []any) {
	var keys []string
	for _, row := range rows {
		parts := make([]string, s.Keys)
		for i, b := range s.Columns[:s.Keys] {
			args = append(args, row[i])
			parts[i] = b.Expr
			if d == Postgres {
				parts[i] = strings.Replace(b.Expr, "?", "$"+strconv.Itoa(len(args))+"::text", 1)
			}
			if s.Keys > 1 {
				parts[i] = d.Quote(b.Column) + " = " + parts[i]
			}
		}
		keys = append(keys, strings.Join(parts, " AND "))
	}
	if s.Keys == 1 {
		return d.Quote(s.Columns[0].Column) + " IN (" + strings.Join(keys, ", ") + ")", args
	}
	return strings.Join(keys, " OR "), args
}

// bindable returns a copy of a result's value in a type that can be bound.
func bindable(v any) any {
	switch value := v.(type) {
	case nil, string, int64, float64:
		return v
	case []byte:
		return append([]byte{}, value...)
	case float32:
		return float64(value)
	}
	return Text(v)
}
