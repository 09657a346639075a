package jdbc

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/test/testbed"
)

var pollingModes = []string{"incrementing", "timestamp", "timestamp+incrementing"}

func polling(mode, table string) props {
	return props{
		"mode": mode, "incrementing.column.name": "id", "timestamp.column.name": "at", "table.whitelist": table,
	}
}

// createPolled creates a table for the rows of insertPolled.
func (d *db) createPolled(table string) {
	d.exec(
		"CREATE TABLE "+table+" (id int NOT NULL PRIMARY KEY, at "+d.pick("timestamp", "datetime(6)", "timestamp")+
			" NOT NULL)",
		"CREATE INDEX "+table+"_at ON "+table+" (at, id)",
	)
}

// insertPolled returns the statement for the rows from one ID to another, whose timestamps are in the order of the IDs.
// These are before 1970, which is not the start of a table.
func insertPolled(table string, from, to int) string {
	var rows []string
	for id := from; id <= to; id++ {
		rows = append(rows, fmt.Sprintf("(%d, '1969-01-01 %02d:%02d:%02d')", id, id/3600, id/60%60, id%60))
	}
	return "INSERT INTO " + table + " VALUES " + strings.Join(rows, ", ")
}

func (d *db) readRange(s *connecttest.Source, from, to int) *connecttest.Source {
	d.Helper()
	for id := from; id <= to; id++ {
		d.read(s, id)
	}
	return s
}

// A lastPositions passes on only the last position of each table, as the worker does. The task of connecttest would
// encode a large window for each row.
type lastPositions struct {
	connect.SourceTask
	positions map[connect.SourcePartition]connect.Position
}

func (t lastPositions) Emit(ctx context.Context, r *connect.SourceRecord) error {
	position := r.Position
	r.Position = connect.Position{}
	err := t.SourceTask.Emit(ctx, r)
	if err == nil {
		t.positions[position.Partition] = position
	}
	return err
}

// largeSource is source for many rows with distinct cursors.
func (d *db) largeSource(from connecttest.Offsets, config props) *connecttest.Source {
	c, env := d.env(confluentSource, props{"poll.interval.ms": "5"}, config)
	run := c.Source
	c.Source = func(ctx context.Context, env connect.Env, task connect.SourceTask) error {
		last := lastPositions{SourceTask: task, positions: map[connect.SourcePartition]connect.Position{}}
		err := run(ctx, env, last)
		for _, position := range last.positions {
			task.Advance(position)
		}
		return err
	}
	return connecttest.StartSource(d, c, env, from)
}

// A row that appears after later rows is read once, also if it appears while the source is stopped.
func lateRows(d *db) {
	for i, mode := range pollingModes {
		table := fmt.Sprint("t", i)
		d.createPolled(table)
		d.exec(insertPolled(table, 3, 3), insertPolled(table, 7, 7))
		config := polling(mode, table)
		s := d.read(d.source(nil, config), 3, 7)
		d.exec(insertPolled(table, 5, 5))
		offsets := d.read(s, 5).Stop()
		d.exec(insertPolled(table, 2, 2), insertPolled(table, 4, 4), insertPolled(table, 6, 6),
			insertPolled(table, 8, 8))
		offsets = d.read(d.source(offsets, config), 2, 4).Stop()
		s = d.read(d.source(offsets, config, props{"query.suffix": "LIMIT 1"}), 6, 8)
		d.exec(insertPolled(table, 9, 9))
		d.read(s, 9).Stop()
	}

	// Without IDs, the rows with the late row's timestamp are read again.
	s := d.read(d.source(nil, polling("timestamp", "t0")), 2, 3, 4, 5, 6, 7, 8, 9)
	d.exec("INSERT INTO t0 VALUES (1, '1969-01-01 00:00:05')")
	pair := fmt.Sprint(s.Next().Value.(*connect.Struct).Values[0], s.Next().Value.(*connect.Struct).Values[0])
	if pair != "1 5" && pair != "5 1" {
		d.Errorf("got the rows %s", pair)
	}
}

// More late rows than a window holds are read, and the offset stays small.
func manyLateRows(d *db) {
	const many = 12000
	d.createPolled("t")
	d.exec(insertPolled("t", many+2, many+2))
	s := d.read(d.largeSource(nil, polling("timestamp+incrementing", "t")), many+2)
	d.exec(insertPolled("t", 2, many))
	offsets := d.readRange(s, 2, many-1).Stop()
	if size := len(offsets[d.partition("t")]); size > 10000 {
		d.Errorf("the offset has %d bytes", size)
	}
	d.exec(insertPolled("t", many+3, many+3))
	d.read(d.largeSource(offsets, polling("timestamp+incrementing", "t")), many, many+3)
}

// A user who may only SELECT reads a row that commits after more rows than a window holds. A transaction that writes
// another table delays nothing.
func openTransactions(d *db) {
	const (
		window = 10000
		last   = 13000
	)
	user := d.pick("reader", "reader@'%'", "")
	d.exec("CREATE TABLE other (id int)", "CREATE USER "+user+d.pick(" PASSWORD '", " IDENTIFIED BY '", "")+
		testbed.Password+"'")
	begin := func(statement string) *sql.Tx {
		tx := must(d.sql.Begin())
		d.Cleanup(func() { _ = tx.Rollback() })
		must(tx.Exec(statement))
		return tx
	}
	begin("INSERT INTO other VALUES (1)")
	d.url = strings.Replace(d.url, "user="+d.pick(testbed.PostgresUser, testbed.MySQLUser, ""), "user=reader", 1)
	for i, mode := range pollingModes {
		table := fmt.Sprint("t", i)
		d.createPolled(table)
		d.exec("GRANT SELECT ON " + table + " TO " + user)
		slow := begin(insertPolled(table, 2, 2))
		undone := begin(insertPolled(table, 3, 3))
		d.exec(insertPolled(table, 4, last))
		config := polling(mode, table)
		offsets := d.readRange(d.largeSource(nil, config), 4, window+3).Stop()

		// The next task finds its window full. Another table shows that it has polled this one.
		d.createPolled(table + "_")
		d.exec("GRANT SELECT ON "+table+"_ TO "+user, insertPolled(table+"_", 1, 1))
		s := d.read(d.largeSource(offsets, polling(mode, table+","+table+"_")), 1)
		if err := undone.Rollback(); err != nil {
			d.Fatal(err)
		}
		if err := slow.Commit(); err != nil {
			d.Fatal(err)
		}
		d.readRange(d.read(s, 2), window+4, last).Stop()
	}
}

func nullsOfAQuery(d *db) {
	d.exec("CREATE TABLE t (id int)", "INSERT INTO t VALUES (1), (NULL)")
	config := props{"mode": "incrementing", "incrementing.column.name": "id", "query": "SELECT id FROM t"}
	_, err := d.read(d.source(nil, config), 1).Wait()
	d.wantError(err, "is null", "validate.non.null=false")
	s := d.read(d.source(nil, config, props{"validate.non.null": "false"}), 1)
	d.exec("INSERT INTO t VALUES (2)")
	d.read(s, 2)
}

// Each value that Confluent's type cannot hold is in the header.
func valuesBesideTheRecord(d *db) {
	cases := [][3]string{ // the type, a literal, and the value that Ottla's readers get
		{d.pick("timestamp", "datetime(6)", "timestamp"), "'2024-07-01 12:00:00.123456'", "2024-07-01 12:00:00.123456"},
		{d.pick("time", "time(6)", "time"), "'10:00:01.000001'", "10:00:01.000001"},
	}
	switch d.dialect {
	case "postgres":
		cases = append(cases, [][3]string{
			{"timestamptz", "'2024-07-01 12:00:00.000001+02'", "2024-07-01 10:00:00.000001"},
			{"timetz", "'10:00:01+02'", "10:00:01+02"},
			{"timestamp", "'-infinity'", "-infinity"},
			{"date", "'infinity'", "infinity"},
			{"date", "'0001-01-01'", "0001-01-01"},
			{"numeric(5,2) NOT NULL", "'NaN'", "NaN"},
			{"numeric", "1.50", "1.50"},
			{"int[]", "'{1,NULL}'", "{1,NULL}"},
			{"interval", "'1 month'", "1 mon"},
			{"money", "12.5", "$12.50"},
			{"inet", "'10.0.0.1/8'", "10.0.0.1/8"},
		}...)
	case "sqlite":
		cases = append(cases, [][3]string{
			{"numeric(5,2)", "1.234", "1.234"},
			{"numeric(5,2)", "0.1 + 0.2", "0.30"},
			{"numeric", "9007199254740993", "9007199254740993"},
		}...)
	}
	var columns, literals []string
	for i, c := range cases {
		columns = append(columns, fmt.Sprint("c", i, " ", c[0]))
		literals = append(literals, c[1])
	}
	d.exec("CREATE TABLE t ("+strings.Join(columns, ", ")+")",
		"INSERT INTO t VALUES ("+strings.Join(literals, ", ")+")")
	r := d.source(nil, props{"mode": "bulk"}).Next().Record
	if err := exactvalue.Replace(&r, func(f exactvalue.Field) (any, error) { return f.Text, nil }); err != nil {
		d.Fatal(err)
	}
	for i, c := range cases {
		if got := fmt.Sprint(r.Value.(*connect.Struct).Values[i]); got != c[2] {
			d.Errorf("%s %s is read as %s", c[0], c[1], got)
		}
	}
}

// An offset that a user has edited does not keep the window of its former cursor.
func TestAnEditedOffsetIsObeyed(t *testing.T) {
	d := sqliteServer().open(t, "edited")
	d.createPolled("t")
	d.exec(insertPolled("t", 3, 6))
	offsets := d.read(d.source(nil, polling("incrementing", "t")), 3, 4, 5, 6).Stop()
	offsets[d.partition("t")] = strings.Replace(offsets[d.partition("t")], `"incrementing":6`, `"incrementing":4`, 1)
	d.read(d.source(offsets, polling("incrementing", "t")), 5, 6)
}
