package mysql

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// workload makes random changes to the tables whose names start with t. It keeps no model of them, because a failover
// can undo changes: it asks the server for names, and a statement that the server rejects is not counted.
//
// Each table has the key columns a and b and the value v. A column's name is its identity, an underscore
// and a version, so that it can be found after it has been renamed.
type workload struct {
	*rand.Rand
	db      *sql.DB
	mariaDB bool
	serial  int
	trace   []string
	counts  map[string]int // of the kinds of statements that succeeded, in all seeds
	causes  []string       // parts of the errors with which the task may stop
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func identity(column string) string {
	id, _, _ := strings.Cut(column, "_")
	return id
}

// try runs statements up to the first that fails, and reports whether none did.
func (w *workload) try(kind, format string, args ...any) bool {
	statements := fmt.Sprintf(format, args...)
	if _, err := w.db.Exec(statements); err != nil {
		w.trace = append(w.trace, fmt.Sprintf("%s -- %v", statements, err))
		must(w.db.Exec("ROLLBACK"))
		return false
	}
	w.trace = append(w.trace, statements)
	w.counts[kind]++
	return true
}

func (w *workload) next() int {
	w.serial++
	return w.serial
}

func (w *workload) tables() []string { return column(w.db, "SHOW TABLES LIKE 't%'") }

func (w *workload) columns(table string) []string { return column(w.db, "SHOW COLUMNS FROM "+table) }

// keyColumns returns the current names of a and b.
func (w *workload) keyColumns(table string) (a, b string) {
	for _, name := range w.columns(table) {
		switch identity(name) {
		case "a":
			a = name
		case "b":
			b = name
		}
	}
	return a, b
}

// indexes returns the names of the indexes that can be the key, and of the others, which all contain v.
func (w *workload) indexes(table string) (keys, others []string) {
	const (
		name       = 2
		columnName = 4
	)
	parts := queryRows(w.db, "SHOW INDEX FROM "+table)
	for _, part := range parts {
		if part[columnName] == "v" || part[columnName] == "" {
			others = append(others, part[name])
		}
	}
	for _, part := range parts {
		if !slices.Contains(others, part[name]) && !slices.Contains(keys, part[name]) {
			keys = append(keys, part[name])
		}
	}
	return keys, others
}

func (w *workload) values() string {
	return fmt.Sprintf("(%d, '%s', %s)", w.IntN(20), pick(w.Rand, "x", "yé", "z😀"),
		pick(w.Rand, "NULL", fmt.Sprint(w.next())))
}

// write changes rows in one transaction.
func (w *workload) write() {
	var statements []string
	tables := w.tables()
	for range 1 + w.IntN(3) {
		t := pick(w.Rand, tables...)
		a, b := w.keyColumns(t)
		some := fmt.Sprintf("WHERE %s %% 4 = %d", a, w.IntN(4))
		statements = append(statements, pick(w.Rand,
			fmt.Sprintf("INSERT IGNORE %s (%s, %s, v) VALUES %s, %s, %s", t, a, b, w.values(), w.values(), w.values()),
			fmt.Sprintf("REPLACE %s (%s, %s, v) VALUES %s, %s", t, a, b, w.values(), w.values()),
			fmt.Sprintf("UPDATE IGNORE %s SET v = %d %s", t, w.next(), some),
			fmt.Sprintf("UPDATE IGNORE %s SET %s = (%[2]s + 7) %% 20, %s = UPPER(%[3]s) %s", t, a, b, some),
			fmt.Sprintf("DELETE FROM %s %s", t, some)))
	}
	w.try("write", "BEGIN; %s; %s", strings.Join(statements, "; "),
		pick(w.Rand, "COMMIT", "COMMIT", "COMMIT", "ROLLBACK"))
}

// create creates a table with one of several kinds of key, after an index that cannot be one.
func (w *workload) create(table string) {
	key := pick(w.Rand, "PRIMARY KEY (a_0)", "PRIMARY KEY (b_0, a_0)", "UNIQUE (a_0)", "UNIQUE named (b_0(1), a_0)")
	decoy := pick(w.Rand, "KEY (a_0, v)", "UNIQUE (a_0, v)", "UNIQUE (a_0, (v + 1))")
	if w.mariaDB {
		decoy = strings.Replace(decoy, "(v + 1)", "v DESC", 1)
	}
	if !w.try(
		"create", "CREATE TABLE %s (v int, a_0 int NOT NULL, b_0 varchar(9) NOT NULL, %s, %s)", table, decoy, key,
	) {
		return
	}
	if w.IntN(3) == 0 { // harmless, because the table has had no rows
		w.rekey(table)
	}
	w.try("write", "INSERT IGNORE %s (a_0, b_0, v) VALUES %s, %s, %s", table, w.values(), w.values(), w.values())
}

// rekey replaces the key of a table.
func (w *workload) rekey(table string) bool {
	a, b := w.keyColumns(table)
	keys, _ := w.indexes(table)
	add := fmt.Sprintf("ADD %s (%s, %s)", pick(w.Rand, "UNIQUE", "PRIMARY KEY"), a, b)
	return w.try("replace key", "ALTER TABLE %s DROP INDEX `%s`, %s", table, keys[0], add)
}

func (w *workload) partition(table string) bool {
	a, _ := w.keyColumns(table)
	return w.try("partition", "ALTER TABLE %s PARTITION BY RANGE (%s) "+
		"(PARTITION p VALUES LESS THAN (10), PARTITION q VALUES LESS THAN MAXVALUE)", table, a)
}

// swap replaces a table with a copy of the rows that meet a condition.
func (w *workload) swap(kind, table, condition string) bool {
	a, b := w.keyColumns(table)
	copied := pick(w.Rand, "copy", "_"+table+"_gho")
	if condition != "TRUE" {
		copied = "copy" // the tools copy all rows
	}
	exchange := pick(w.Rand,
		fmt.Sprintf("RENAME TABLE %s TO _%[1]s_del, %s TO %[1]s; DROP TABLE _%[1]s_del", table, copied),
		fmt.Sprintf("DROP TABLE %s; ALTER TABLE %s RENAME TO %[1]s", table, copied))
	return w.try(kind,
		"DROP TABLE IF EXISTS %[2]s; CREATE TABLE %[2]s LIKE %[1]s; ALTER TABLE %[2]s ADD x%[3]d int FIRST; "+
			"INSERT %[2]s (%[4]s, %[5]s, v) SELECT %[4]s, %[5]s, v FROM %[1]s WHERE %[6]s; %[7]s",
		table, copied, w.next(), a, b, condition, exchange)
}

// rename gives a table a name that none has had.
func (w *workload) rename(table string) {
	w.try("rename table", "RENAME TABLE %s TO t%d", table, w.next())
}

// migrate runs everyday DDL.
func (w *workload) migrate() {
	t := pick(w.Rand, w.tables()...)
	a, b := w.keyColumns(t)
	keys, others := w.indexes(t)
	pick(w.Rand,
		func() { w.create(fmt.Sprint("t", w.next())) },
		func() { w.try("rename key column", "ALTER TABLE %s RENAME COLUMN %s TO a_%d", t, a, w.next()) },
		func() {
			w.try("rename key column", "ALTER TABLE %s CHANGE %s b_%d varchar(20) NOT NULL FIRST", t, b, w.next())
		},
		func() { w.try("widen key column", "ALTER TABLE %s MODIFY %s bigint NOT NULL AFTER v", t, a) },
		func() {
			w.try("add generated column", "ALTER TABLE %s ADD g%d int AS (v + 1) %s %s", t, w.next(),
				pick(w.Rand, "VIRTUAL", "STORED"), pick(w.Rand, "", "INVISIBLE", "AFTER v"))
		},
		func() {
			if c := pick(w.Rand, w.columns(t)...); c[0] == 'g' || c[0] == 'x' {
				w.try("drop column", "ALTER TABLE %s DROP %s", t, c)
			}
		},
		func() { w.try("add index", "CREATE UNIQUE INDEX i%d ON %s (v, %s, %s)", w.next(), t, a, b) },
		func() { w.try("drop index", "DROP INDEX `%s` ON %s", pick(w.Rand, append(others, "missing")...), t) },
		func() { w.try("rename index", "ALTER TABLE %s RENAME INDEX `%s` TO k%d", t, keys[0], w.next()) },
		func() { w.partition(t) },
		func() { w.try("remove partitioning", "ALTER TABLE %s REMOVE PARTITIONING", t) },
		func() { w.try("truncate", "TRUNCATE %s", t) },
		func() { w.swap("swap with a copy", t, "TRUE") },
		func() { w.rename(t) },
		func() { w.try("recreate", "RENAME TABLE %s TO gone; CREATE TABLE %[1]s LIKE gone; DROP TABLE gone", t) },
	)()
}

// diverge runs DDL that changes rows or keys without row events.
func (w *workload) diverge() {
	t := pick(w.Rand, w.tables()...)
	a, b := w.keyColumns(t)
	pick(w.Rand,
		func() {
			w.rekey(t)
			w.try("write", "INSERT IGNORE %s (%s, %s, v) VALUES (1, 'm', -1), (1, 'n', -2)", t, a, b)
		},
		func() {
			w.partition(t)
			w.try("empty partition", "ALTER TABLE %s %s PARTITION p", t, pick(w.Rand, "DROP", "TRUNCATE"))
		},
		func() {
			w.partition(t)
			w.try("exchange partition", "CREATE TABLE other LIKE %s; ALTER TABLE other REMOVE PARTITIONING; "+
				"ALTER TABLE %[1]s EXCHANGE PARTITION p WITH TABLE other", t)
		},
		func() {
			w.try("redefine generated column", "ALTER TABLE %s ADD h int AS (v + 1) STORED; "+
				"UPDATE IGNORE %[1]s SET v = 1000 + %s; ALTER TABLE %[1]s MODIFY h int AS (v + 2) STORED", t, a)
		},
		func() {
			w.try("add filled column", "ALTER TABLE %s ADD x%d int NOT NULL DEFAULT 5", t, w.next())
		},
		func() {
			w.try("statement", "SET binlog_format = STATEMENT; DELETE FROM %s WHERE %s < 9", t, a)
			must(w.db.Exec("SET binlog_format = ROW"))
		},
		func() { w.swap("swap with other rows", t, a+" > 9") },
		func() {
			other := pick(w.Rand, w.tables()...)
			w.try("exchange names", "RENAME TABLE %s TO t999, %s TO %[1]s, t999 TO %[2]s", t, other)
		},
	)()
}

// queryRows returns the rows of a query as text. NULL is empty.
func queryRows(db *sql.DB, query string) (all [][]string) {
	rows := must(db.Query(query))
	defer rows.Close()
	for rows.Next() {
		values := make([]sql.NullString, len(must(rows.Columns())))
		pointers := make([]any, len(values))
		for i := range values {
			pointers[i] = &values[i]
		}
		must(0, rows.Scan(pointers...))
		row := make([]string, len(values))
		for i, value := range values {
			row[i] = value.String
		}
		all = append(all, row)
	}
	must(0, rows.Err())
	return all
}

// column returns the first column of a query's rows.
func column(db *sql.DB, query string) (values []string) {
	for _, row := range queryRows(db, query) {
		values = append(values, row[0])
	}
	return values
}
