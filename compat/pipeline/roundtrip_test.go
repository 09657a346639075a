package pipeline_test

import (
	"cmp"
	"database/sql"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// These tests copy columns of every type with `ottla connect capture --to`, and read the source and the copy with the
// drivers that an application would use. The columns are in roundtrip_columns_test.go.

// A tripColumn is a column of the source, and what must become of it in the target.
type tripColumn struct {
	from   string // the type in the source
	values string // SQL literals, separated by " | "
	to     string // the type of an existing column in the target; empty if the sink creates it
	want   string // what the target's driver reads, if that is not what the source's driver reads
	unit   string // the value of the column's property ottla.time.unit.*
}

// A heldColumn is a column whose values the target cannot have. remedy is a part of the message.
type heldColumn struct{ from, values, to, remedy string }

// A tripServer is a database server for both ends of a copy.
type tripServer struct {
	isPostgres bool
	url        func(database string) string
	open       func(database string) (*sql.DB, error)
	exec       func(database string, statements ...string)
	sinkFlags  string // of `ottla connect capture`, if the server is the target
}

func tripPostgres(t *testing.T) tripServer {
	pg := testbed.StartPostgres(t)
	open := func(database string) (*sql.DB, error) { return sql.Open("pgx", pg.URL(database)) }
	return tripServer{isPostgres: true, url: pg.URL, open: open, exec: pg.Exec}
}

func tripMySQL(scheme string, db *testbed.MySQL) tripServer {
	return tripServer{
		url: func(database string) string {
			return fmt.Sprintf("%s://%s:%s@%s:%s/%s",
				scheme, testbed.MySQLUser, testbed.Password, db.Host, db.Port, database)
		},
		open: func(database string) (*sql.DB, error) { return sql.Open("mysql", db.DSN(database)) },
		exec: db.Exec,
	}
}

// tripSQLite returns a target for one copy. `ottla connect capture` takes no URL of SQLite, so it is given a database on
// a server, which the sink's properties then replace.
func tripSQLite(r *reader, file string, server tripServer) tripServer {
	path := filepath.Join(r.dir, "ottla-files", file) // the directory that a worker may use by default
	server.open = func(string) (*sql.DB, error) { return sql.Open("sqlite", path+"?_pragma=busy_timeout(10000)") }
	server.sinkFlags = " --set-target connection.url=jdbc:sqlite:" + path +
		" --set-target 'collection.name.format=${source.table}'"
	return server
}

// inSQLite returns the columns that the sink creates, except for numbers with more digits than SQLite has.
func inSQLite(columns []tripColumn) []tripColumn {
	return slices.DeleteFunc(columns, func(c tripColumn) bool {
		return c.to != "" || slices.Contains([]string{"numeric", "decimal(65,30)", "bigint unsigned"}, c.from)
	})
}

// create creates a database with the types that the columns need.
func (s tripServer) create(database string) {
	if !s.isPostgres {
		s.exec("", "CREATE DATABASE "+database+" CHARACTER SET utf8mb4")
		return
	}
	s.exec("postgres", "CREATE DATABASE "+database)
	s.exec(database, "CREATE EXTENSION hstore", "CREATE TYPE mood AS ENUM ('sad', 'ok')")
}

// read returns the values of each column of a table, separated by " | ".
func (s tripServer) read(t *testing.T, database, query string) (columns []string) {
	t.Helper()
	db, err := s.open(database)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	rows, err := db.Query(query)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	types, _ := rows.ColumnTypes()
	columns = make([]string, len(types))
	for rows.Next() {
		values := make([]any, len(types))
		for i := range values {
			values[i] = new(any)
		}
		if err := rows.Scan(values...); err != nil {
			t.Fatal(err)
		}
		for i, v := range values {
			if value := *v.(*any); value != nil {
				columns[i] += " | " + printRead(value, types[i].DatabaseTypeName())
			}
		}
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	for i := range columns {
		columns[i] = strings.TrimPrefix(columns[i], " | ")
	}
	return columns
}

// printRead prints a value from a driver. It hides only the differences between the drivers' Go types, and the zeros at
// the end of a fraction.
func printRead(value any, columnType string) string {
	switch v := value.(type) {
	case bool:
		return map[bool]string{false: "0", true: "1"}[v]
	case time.Time:
		if columnType == "DATE" {
			return v.Format(time.DateOnly)
		}
		return v.UTC().Format(time.DateTime + ".999999")
	case float64:
		if columnType == "FLOAT4" {
			return strconv.FormatFloat(v, 'g', -1, 32)
		}
	case []byte:
		if strings.Contains("BYTEA VARBINARY BLOB BIT GEOMETRY", columnType) {
			return fmt.Sprintf("0x%x", v)
		}
		value = string(v)
	}
	text := fmt.Sprint(value)
	if strings.Contains("NUMERIC DECIMAL DATETIME TIMESTAMP", columnType) && strings.Contains(text, ".") {
		return strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
	}
	return text
}

// A trip is a copy from the database NAME to the database NAME_copy.
type trip struct {
	*reader
	name     string
	from, to tripServer
}

func (c trip) capture() string {
	return fmt.Sprintf("ottla connect capture '%s' --no-sql --to '%s'%s",
		c.from.url(c.name), c.to.url(c.name+"_copy"), c.to.sinkFlags)
}

func (c trip) createDatabases() {
	c.from.create(c.name)
	c.to.create(c.name + "_copy")
}

// createTable creates a table in the source, and also in the target if its columns have types there.
func (c trip) createTable(table string, columns ...tripColumn) {
	var from, to string
	for i, column := range columns {
		from += fmt.Sprintf(", c%d %s NULL", i, column.from)
		to += fmt.Sprintf(", c%d %s NULL", i, column.to)
	}
	c.from.exec(c.name, "CREATE TABLE "+table+" (id int PRIMARY KEY"+from+")")
	if columns[0].to != "" {
		c.to.exec(c.name+"_copy", "CREATE TABLE "+table+" (id int PRIMARY KEY"+to+")")
	}
}

// insert adds a row for each value of the columns, and a row of nulls.
func (c trip) insert(table string, firstID int, columns ...tripColumn) {
	var rows []string
	for hasValues := true; hasValues; {
		hasValues = false
		row := []string{strconv.Itoa(firstID + len(rows))}
		for _, column := range columns {
			value := "NULL"
			if values := strings.Split(column.values, " | "); len(rows) < len(values) {
				value = values[len(rows)]
				hasValues = true
			}
			row = append(row, value)
		}
		rows = append(rows, "("+strings.Join(row, ", ")+")")
	}
	c.from.exec(c.name, "INSERT INTO "+table+" VALUES "+strings.Join(rows, ", "))
}

// readsBack copies the values of the columns in a snapshot, and then as changes.
func (c trip) readsBack(columns []tripColumn) {
	const firstChange = 100
	c.createDatabases()
	tables := map[string][]tripColumn{}
	flags := ""
	for _, column := range columns {
		table := "existing"
		if column.to == "" {
			table = "created"
		}
		if column.unit != "" {
			flags += fmt.Sprintf(" --set-target ottla.time.unit.%s.c%d=%s", table, len(tables[table]), column.unit)
		}
		tables[table] = append(tables[table], column)
	}
	for table, columns := range tables {
		c.createTable(table, columns...)
		c.insert(table, 0, columns...)
	}
	c.expect(c.capture()+flags, "0")
	for table, columns := range tables {
		c.insert(table, firstChange, columns...)
	}
	for table := range tables {
		count := "SELECT count(*) FROM " + table
		wait.For(c.T, "the changes are in the table "+table, func() error {
			if got := c.to.read(c.T, c.name+"_copy", count); !slices.Equal(got, c.from.read(c.T, c.name, count)) {
				return fmt.Errorf("it has %s rows", got)
			}
			return nil
		})
	}

	for table, columns := range tables {
		for _, comparison := range []string{"<", ">="} {
			query := fmt.Sprintf("SELECT * FROM %s WHERE id %s %d ORDER BY id", table, comparison, firstChange)
			source := c.from.read(c.T, c.name, query)[1:]
			for i, got := range c.to.read(c.T, c.name+"_copy", query)[1:] {
				want := cmp.Or(columns[i].want, source[i])
				// MySQL keeps no text of a JSON value. Its client prints spaces, and a change event has none.
				isCompact := columns[i].from == "json" && !c.from.isPostgres && got == compactJSON.Replace(want)
				if got != want && !isCompact {
					c.Errorf("%s, c%d, %s to %q:\n got %q\nwant %q",
						query, i, columns[i].from, columns[i].to, got, want)
				}
			}
		}
	}
	c.expect("ottla connect verify "+c.name, "0")
}

var compactJSON = strings.NewReplacer(": ", ":", ", ", ",")

// holds checks that no value of the columns reaches the target, and that the status has the remedy.
func (c trip) holds(columns []heldColumn) {
	c.createDatabases()
	for i, held := range columns {
		column := tripColumn{from: held.from, values: held.values, to: held.to}
		c.createTable(fmt.Sprint("held", i), column)
		c.insert(fmt.Sprint("held", i), 0, column)
	}
	c.expect(c.capture()+" --no-wait", "0")
	for i, held := range columns {
		c.await(fmt.Sprintf("{ ottla connect progress %s || true; } | grep -w held%d", c.name, i), held.remedy)
		query := fmt.Sprintf("SELECT c0 FROM held%d", i)
		if got := c.to.read(c.T, c.name+"_copy", query)[0]; got != "" {
			c.Errorf("%+v: the target has %s", held, got)
		}
	}
}

// roundTrips runs all copies between two servers. Each server is the source for both, and for SQLite.
func roundTrips(t *testing.T, pg, my tripServer, more ...tripColumn) {
	r := newReader(t, testbed.Ottla(t))
	r.run("ottla serve\n")
	for _, pair := range []struct {
		name     string
		from, to tripServer
		columns  []tripColumn
		held     []heldColumn
	}{
		{"my_pg", my, pg, slices.Concat(mysqlToAny(), mysqlToPostgres(), more), mysqlToPostgresHeld()},
		{"my_my", my, my, slices.Concat(mysqlToAny(), mysqlToMySQL(), more), mysqlToMySQLHeld()},
		{"pg_pg", pg, pg, slices.Concat(postgresToAny(), postgresToPostgres()), postgresToPostgresHeld()},
		{"pg_my", pg, my, slices.Concat(postgresToAny(), postgresToMySQL()), postgresToMySQLHeld()},
		{"my_lite", my, tripSQLite(r, "my.db", my), inSQLite(slices.Concat(mysqlToAny(), mysqlToSQLite(), more)), nil},
		{"pg_lite", pg, tripSQLite(r, "pg.db", my), inSQLite(slices.Concat(postgresToAny(), postgresToSQLite())), nil},
	} {
		t.Run(pair.name, func(t *testing.T) {
			sub := *r
			sub.T = t
			trip{&sub, pair.name, pair.from, pair.to}.readsBack(pair.columns)
		})
		if pair.held == nil {
			continue
		}
		t.Run(pair.name+"_held", func(t *testing.T) {
			sub := *r
			sub.T = t
			trip{&sub, pair.name + "_held", pair.from, pair.to}.holds(pair.held)
		})
	}
}

func TestSmokeValuesReadBackInPostgres(t *testing.T) {
	testbed.Require(t)
	pg := tripPostgres(t)
	c := trip{newReader(t, testbed.Ottla(t)), "shop", pg, pg}
	c.run("ottla serve\n")
	c.readsBack(slices.Concat(postgresToAny(), postgresToPostgres()))
}

func TestValuesReadBackInPostgresAndMariaDB(t *testing.T) {
	testbed.Require(t)
	roundTrips(t, tripPostgres(t), tripMySQL("mariadb", testbed.StartMariaDB(t)), mariaDBToAny()...)
}

func TestValuesReadBackInPostgresAndMySQL(t *testing.T) {
	testbed.Require(t)
	roundTrips(t, tripPostgres(t), tripMySQL("mysql", testbed.StartMySQL(t)))
}

// Django keeps a duration as microseconds in MariaDB, and as an interval in PostgreSQL.
func TestTheRemedyForANumberWithoutAUnitWorks(t *testing.T) {
	testbed.Require(t)
	c := trip{newReader(t, testbed.Ottla(t)), "shop", tripMySQL("mariadb", testbed.StartMariaDB(t)), tripPostgres(t)}
	c.run("ottla serve\n")
	c.createDatabases()
	duration := tripColumn{from: "bigint", values: "259200000000", to: "interval"}
	c.createTable("jobs", duration)
	c.insert("jobs", 0, duration)
	const remedy = "--set-target ottla.time.unit.jobs.c0=microseconds"
	c.expect(c.capture(), "1", remedy, "1 table is not copied completely")
	c.expect(c.capture()+" "+remedy, "0")
	c.expect("ottla connect verify shop", "0")

	c.to.exec("shop_copy", "UPDATE jobs SET c0 = '259200000000' WHERE id = 0")
	c.expect("ottla connect verify shop", "1", "differs")
	c.expect("ottla connect verify shop --repair", "0")
	if got := c.to.read(t, "shop_copy", "SELECT c0 FROM jobs")[0]; got != "3 days" {
		t.Errorf("got %s, want 3 days", got)
	}
}
