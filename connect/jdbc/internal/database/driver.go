package database

import (
	"context"
	"database/sql/driver"
	"fmt"
	"io"
	"math/bits"
	"slices"
	"strings"
)

const (
	// maxPrepared limits the prepared statements of a session, which use the server's memory.
	maxPrepared = 64
	// maxStatementBytes keeps a statement of several rows below MySQL's max_allowed_packet.
	maxStatementBytes = 1 << 20
	// maxParameters is below the limits of both MySQL and SQLite.
	maxParameters = 8192
)

// driverSession is a session with MySQL or SQLite, on the driver's connection without a pool.
type driverSession struct {
	dialect  Dialect
	conn     driver.Conn
	link     *link
	prepared map[preparedKey]driver.Stmt
	args     []driver.NamedValue
}

type preparedKey struct {
	statement *Statement
	rows      int
}

func (s *driverSession) socket() *link { return s.link }

func (s *driverSession) Close() {
	s.closePrepared()
	_ = s.conn.Close()
	s.link.abort()
}

func (s *driverSession) closePrepared() {
	for _, stmt := range s.prepared {
		_ = stmt.Close()
	}
	s.prepared = nil
}

func (s *driverSession) Exec(ctx context.Context, sql string) error {
	_, err := s.conn.(driver.ExecerContext).ExecContext(ctx, sql, nil)
	return err
}

func (s *driverSession) prepare(ctx context.Context, sql string) (driver.Stmt, error) {
	return s.conn.(driver.ConnPrepareContext).PrepareContext(ctx, sql)
}

func appendArgs(args []driver.NamedValue, values []any) []driver.NamedValue {
	for _, v := range values {
		args = append(args, driver.NamedValue{Ordinal: len(args) + 1, Value: v})
	}
	return args
}

// withRows runs a query and passes its result to use.
func (s *driverSession) withRows(ctx context.Context, sql string, args []any, use func(driver.Rows) error) error {
	stmt, err := s.prepare(ctx, sql)
	if err != nil {
		return err
	}
	defer stmt.Close()
	rows, err := stmt.(driver.StmtQueryContext).QueryContext(ctx, appendArgs(nil, args))
	if err != nil {
		return err
	}
	if err := use(rows); err != nil {
		s.link.abort() // or else Close reads the remaining rows
		_ = rows.Close()
		return err
	}
	return rows.Close()
}

func (s *driverSession) Query(ctx context.Context, sql string, args []any, row func([]any) error) error {
	return s.withRows(ctx, sql, args, func(rows driver.Rows) error {
		raw := make([]driver.Value, len(rows.Columns()))
		values := make([]any, len(rows.Columns()))
		for {
			if err := rows.Next(raw); err == io.EOF { // a wrapped EOF is a broken connection
				return nil
			} else if err != nil {
				return err
			}
			for i, v := range raw {
				values[i] = v
			}
			if err := row(values); err != nil {
				return err
			}
		}
	})
}

func (s *driverSession) Fields(ctx context.Context, from string) (fields []Field, err error) {
	err = s.withRows(ctx, "SELECT * FROM "+from+" LIMIT 0", nil, func(rows driver.Rows) error {
		for i, name := range rows.Columns() {
			f := Field{
				Name: name,
				Type: strings.ToLower(rows.(driver.RowsColumnTypeDatabaseTypeName).ColumnTypeDatabaseTypeName(i)),
			}
			f.Nullable, _ = rows.(driver.RowsColumnTypeNullable).ColumnTypeNullable(i)
			if base, size, ok := strings.Cut(f.Type, "("); ok { // as declared in SQLite
				f.Type = strings.TrimSpace(base)
				_, _ = fmt.Sscanf(strings.ReplaceAll(size, " ", ""), "%d,%d", &f.Precision, &f.Scale) // both are optional
			} else if f.Type == "decimal" {
				precision, scale, _ := rows.(driver.RowsColumnTypePrecisionScale).ColumnTypePrecisionScale(i)
				f.Precision = int(precision)
				f.Scale = int(scale)
			}
			fields = append(fields, f)
		}
		return nil
	})
	if err != nil || s.dialect != SQLite || !slices.ContainsFunc(fields, func(f Field) bool { return f.Type == "" }) {
		return fields, err
	}
	// In SQLite, an expression has no declared type, so the first row decides.
	return fields, s.Query(ctx, "SELECT * FROM "+from+" LIMIT 1", nil, func(values []any) error {
		for i, v := range values {
			if fields[i].Type == "" {
				fields[i].Type = map[string]string{
					"int64": "integer", "float64": "real", "[]uint8": "blob",
				}[fmt.Sprintf("%T", v)]
			}
		}
		return nil
	})
}

func (s *driverSession) Write(ctx context.Context, batches []Batch) ([]int64, error) {
	matched := make([]int64, len(batches))
	for i, b := range batches {
		var err error
		if matched[i], err = s.writeBatch(ctx, b); err != nil {
			return nil, err
		}
	}
	return matched, nil
}

func (s *driverSession) writeBatch(ctx context.Context, b Batch) (matched int64, _ error) {
	if s.dialect == SQLite && b.hasInexactKey() {
		return s.writeCheckedSQLite(ctx, b)
	}
	if b.Op != Upsert {
		if err := s.checkKeys(ctx, b.Statement, b.Rows); err != nil {
			return 0, err
		}
	}
	for rows := b.Rows; len(rows) > 0; {
		n := s.chunk(b.Statement, rows)
		count, err := s.write(ctx, b.Statement, rows[:n])
		if isOtherRow(err) {
			return 0, ErrOtherRow
		} else if err != nil {
			return 0, err
		}
		matched += count
		rows = rows[n:]
	}
	if b.Op == Upsert {
		return matched, s.checkKeys(ctx, b.Statement, b.Rows)
	}
	return matched, nil
}

// chunk returns the number of rows for the next statement. It is a power of two, so that few
// statements need to be prepared.
func (s *driverSession) chunk(statement *Statement, rows [][]any) int {
	limit := min(len(rows), 256, maxParameters/max(1, len(statement.Columns)))
	if statement.Op == Update || statement.Op == Truncate {
		limit = 1
	} else if s.dialect == SQLite { // it has no round trips to save
		limit = min(limit, 16)
	}
	n := 0
	size := 0
	for ; n < limit && size <= maxStatementBytes; n++ {
		for _, v := range rows[n] {
			switch v := v.(type) {
			case string:
				size += len(v)
			case []byte:
				size += len(v)
			}
		}
	}
	if size > maxStatementBytes {
		n--
	}
	return 1 << (bits.Len(uint(max(n, 1))) - 1)
}

func (s *driverSession) write(ctx context.Context, statement *Statement, rows [][]any) (int64, error) {
	key := preparedKey{statement, len(rows)}
	stmt := s.prepared[key]
	if stmt == nil {
		var err error
		if stmt, err = s.prepare(ctx, statement.valuesSQL(s.dialect, len(rows))); err != nil {
			return 0, err
		}
		if s.prepared == nil || len(s.prepared) >= maxPrepared {
			s.closePrepared()
			s.prepared = map[preparedKey]driver.Stmt{}
		}
		s.prepared[key] = stmt
	}
	s.args = s.args[:0]
	for _, row := range rows {
		s.args = appendArgs(s.args, statement.parameters(row))
	}
	result, err := stmt.(driver.StmtExecContext).ExecContext(ctx, s.args)
	clear(s.args)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}
