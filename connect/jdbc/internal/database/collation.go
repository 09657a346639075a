package database

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/go-sql-driver/mysql"
)

// MySQL's collations that distinguish all strings. The other binary ones ignore trailing spaces.
const (
	exactInMySQL   = "utf8mb4_0900_bin"
	exactInMariaDB = "utf8mb4_nopad_bin"
	// PaddedCollation distinguishes all strings that differ in more than trailing spaces.
	PaddedCollation = "utf8mb4_bin"
)

// maxCheckedRows limits the keys in one query of a check.
const maxCheckedRows = 256

// maxUnsigned is the largest integer in MySQL.
const maxUnsigned = "18446744073709551615"

// ErrKeyCollision means that a statement has matched the row of another key, because the table
// considers the two keys equal. It counts as a bad row, and the transaction must be rolled back.
var ErrKeyCollision = errors.New("key collision: the table has a row with a different key that it considers equal")

// ErrOtherRow means that MySQL's upsert has matched the row of another key through another unique
// index. It counts as a bad row.
var ErrOtherRow = errors.New("duplicate value in a unique index: the upsert would overwrite the row of a different key")

// ExactCollation returns the MySQL collation that distinguishes the most strings.
func (c *Conn) ExactCollation(ctx context.Context) (string, error) {
	rows, err := texts(ctx, c,
		"SELECT collation_name FROM information_schema.collations WHERE collation_name IN (?, ?)"+
			" ORDER BY collation_name DESC", exactInMariaDB, exactInMySQL)
	if err != nil || len(rows) == 0 {
		return PaddedCollation, err
	}
	return rows[0][0], nil
}

// isInexactCollation reports whether a MySQL collation considers some different strings equal.
func isInexactCollation(name string) bool {
	return name != "" && name != exactInMySQL && name != exactInMariaDB
}

// firstInexactKey returns the index of a column, or -1.
func (s *Statement) firstInexactKey() int {
	return slices.IndexFunc(s.Columns, func(b Binding) bool { return b.Exact != "" })
}

func (s *Statement) hasInexactKey() bool { return s.firstInexactKey() >= 0 }

// postgresCollisions returns a RETURNING clause that is true for each changed row that belongs to
// another key. rows is the statement's parameters as a table.
func (s *Statement) postgresCollisions(rows string) string {
	if !s.hasInexactKey() {
		return ""
	}
	var stored, given []string
	for i, b := range s.Columns[:s.Keys] {
		exactly := ""
		if b.Exact != "" {
			exactly = `::text COLLATE "C"`
		}
		stored = append(stored, s.each(Postgres, i, i+1, "t.%[1]s", "")+exactly)
		given = append(given, s.each(Postgres, i, i+1, "%[2]s", "")+exactly)
	}
	clause := " RETURNING (" + strings.Join(stored, ", ") + ")"
	if s.Op == Upsert { // its RETURNING cannot refer to the proposed row
		return clause + " NOT IN (SELECT " + strings.Join(given, ", ") + " FROM " + rows + ")"
	}
	return clause + " <> (" + strings.Join(given, ", ") + ")"
}

// writeCheckedSQLite writes the rows one by one, and returns ErrKeyCollision if one of them changes
// the row of another key.
func (s *driverSession) writeCheckedSQLite(ctx context.Context, b Batch) (matched int64, _ error) {
	var differences []string
	var compared []int
	for i, column := range b.Columns {
		if column.Exact != "" {
			differences = append(differences,
				b.each(SQLite, i, i+1, "typeof(%[1]s) = 'text' AND %[1]s <> ? COLLATE BINARY", ""))
			compared = append(compared, i)
		}
	}
	query := b.valuesSQL(SQLite, 1) + " RETURNING " + strings.Join(differences, " OR ")
	for _, row := range b.Rows {
		args := slices.Clone(b.parameters(row))
		for _, i := range compared {
			args = append(args, row[i])
		}
		changed, err := texts(ctx, s, query, args...)
		if err != nil {
			return 0, err
		}
		if slices.ContainsFunc(changed, func(result []string) bool { return isTrue(result[0]) }) {
			return 0, ErrKeyCollision
		}
		matched += int64(len(changed))
	}
	return matched, nil
}

// otherRowGuard returns an assignment for MySQL's upsert that changes nothing, but fails if the
// matched row has another key. An expression cannot raise an error of its own, so it overflows.
func (s *Statement) otherRowGuard() string {
	sameKey := s.each(MySQL, 0, s.Keys, "%[1]s <=> VALUES(%[1]s)", " AND ")
	column := MySQL.Quote(s.Columns[0].Column)
	return column + " = IF(" + maxUnsigned + " + (NOT (" + sameKey + ")), " + column + ", NULL)"
}

// isOtherRow reports whether the error is that of otherRowGuard. The message quotes the expression.
func isOtherRow(err error) bool {
	const outOfRange = 1690
	e, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && e.Number == outOfRange && strings.Contains(e.Message, maxUnsigned)
}

// checkKeys returns ErrKeyCollision if one of the rows' keys matches the row of another key in MySQL. It
// runs before an update or delete. It runs after an upsert, whose rows can also collide with each other.
func (s *driverSession) checkKeys(ctx context.Context, statement *Statement, rows [][]any) error {
	if !statement.hasInexactKey() && !statement.KeyPrefix {
		return nil
	}
	for part := range slices.Chunk(rows, min(maxCheckedRows, max(1, maxParameters/(2*statement.Keys)))) {
		part, err := s.suspects(ctx, statement, part)
		if err != nil {
			return err
		} else if len(part) == 0 {
			continue
		}
		if statement.hasInexactKey() {
			others, err := s.countMatches(ctx, statement, part, true)
			if err != nil {
				return err
			} else if others > 0 {
				return ErrKeyCollision
			}
		}
		if statement.KeyPrefix {
			present, err := s.countMatches(ctx, statement, part, false)
			if err != nil {
				return err
			} else if present < len(part) {
				return ErrKeyCollision
			}
		}
	}
	return nil
}

// suspects returns the rows whose keys countMatches has to check, which are usually none. That query
// compares each match with each key, whereas this one only looks the keys up.
func (s *driverSession) suspects(ctx context.Context, statement *Statement, rows [][]any) ([][]any, error) {
	if statement.Op == Update { // without a unique index, two of its keys can match each other's rows
		return rows, nil
	}
	stored := map[string]bool{} // for each of the keys, whether the table has it in the same spelling
	var args []any
	for _, row := range rows {
		stored[keyText(row[:statement.Keys])] = false
		args = append(args, row[:statement.Keys]...)
	}
	columns := statement.each(MySQL, 0, statement.Keys, "%[1]s", ", ")
	key := "(" + statement.each(MySQL, 0, statement.Keys, "%[2]s", ", ") + ")"
	query := "SELECT " + columns + " FROM " + MySQL.QuoteTable(statement.Table) +
		" WHERE (" + columns + ") IN (" + strings.Repeat(key+", ", len(rows)-1) + key + ") FOR UPDATE"
	matchesOther := false
	err := s.Query(ctx, query, args, func(values []any) error {
		text := keyText(values)
		_, known := stored[text]
		matchesOther = matchesOther || !known
		stored[text] = true
		return nil
	})
	if err != nil || matchesOther {
		return rows, err
	}
	if statement.Op == Delete { // a key that is not stored deletes nothing, or a row that is to go anyway
		return nil, nil
	}
	isStored := func(row []any) bool { return stored[keyText(row[:statement.Keys])] }
	return slices.DeleteFunc(slices.Clone(rows), isStored), nil
}

func keyText(values []any) string {
	var text []byte
	for _, v := range values {
		text = strconv.AppendQuote(text, Text(v))
	}
	return string(text)
}

// countMatches counts the table's rows that match the key of one of the rows. With onlyOthers, it
// counts those whose key is spelled differently.
func (s *driverSession) countMatches(
	ctx context.Context, statement *Statement, rows [][]any, onlyOthers bool,
) (int, error) {
	condition := statement.each(MySQL, 0, statement.Keys, "%[1]s = %[2]s", " AND ")
	var differences []string
	var compared []int
	for i, b := range statement.Columns {
		if onlyOthers && b.Exact != "" {
			stored := "CAST(CONVERT(" + MySQL.Quote(b.Column) + " USING utf8mb4) AS BINARY)"
			differences = append(differences, stored+" <> CAST("+b.Exact+" AS BINARY)")
			compared = append(compared, i)
		}
	}
	if onlyOthers {
		condition += " AND (" + strings.Join(differences, " OR ") + ")"
	}
	var args []any
	for _, row := range rows {
		args = append(args, row[:statement.Keys]...)
		for _, i := range compared {
			args = append(args, row[i])
		}
	}
	// A locking read sees the rows that other tasks have committed since the transaction started.
	query := "SELECT count(*) FROM " + MySQL.QuoteTable(statement.Table) +
		" WHERE (" + strings.Repeat(condition+") OR (", len(rows)-1) + condition + ") FOR UPDATE"
	result, err := texts(ctx, s, query, args...)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(result[0][0])
}
