package jdbc

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"strings"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
)

type props = map[string]string

// server is a database server, or a directory of SQLite files.
type server struct {
	dialect     string
	addr        string
	create      func(t testing.TB, name string) (url, driver, dsn string)
	stop, start func()
}

func sqliteServer() server {
	return server{dialect: "sqlite", create: func(t testing.TB, name string) (string, string, string) {
		path := filepath.Join(t.TempDir(), name+".db")
		return "jdbc:sqlite:" + path + "?synchronous=off&journal_mode=wal", "sqlite", path +
			"?_pragma=busy_timeout(60000)&_pragma=journal_mode(wal)&_pragma=synchronous(off)"
	}}
}

func postgresServer(pg *testbed.Postgres) server {
	addr := net.JoinHostPort(pg.Host, pg.Port)
	return server{
		dialect: "postgres",
		addr:    addr,
		stop:    pg.Stop,
		start:   pg.Start,
		create: func(_ testing.TB, name string) (string, string, string) {
			pg.Exec("postgres", "CREATE DATABASE "+name)
			return fmt.Sprintf("jdbc:postgresql://%s/%s?user=%s&password=%s",
				addr, name, testbed.PostgresUser, testbed.Password), "pgx", pg.URL(name)
		},
	}
}

func mysqlServer(my *testbed.MySQL) server {
	addr := net.JoinHostPort(my.Host, my.Port)
	return server{
		dialect: "mysql",
		addr:    addr,
		stop:    my.Stop,
		start:   my.Start,
		create: func(_ testing.TB, name string) (string, string, string) {
			my.Exec("", "CREATE DATABASE "+name)
			return fmt.Sprintf("jdbc:mysql://%s/%s?user=%s&password=%s",
				addr, name, testbed.MySQLUser, testbed.Password), "mysql", my.DSN(name)
		},
	}
}

// db is an empty database for one test.
type db struct {
	testing.TB
	server
	name, url string
	sql       *sql.DB
	sinks     int
}

func (s server) open(t testing.TB, name string) *db {
	url, driver, dsn := s.create(t, name)
	d := &db{TB: t, server: s, name: name, url: url, sql: must(sql.Open(driver, dsn))}
	d.sql.SetMaxIdleConns(0) // some tests restart the server
	t.Cleanup(func() { _ = d.sql.Close() })
	return d
}

func (s server) run(t *testing.T, tests map[string]func(*db)) {
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(s.open(t, "t_"+name)) })
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// pick returns the text for the database.
func (d *db) pick(postgres, mysql, sqlite string) string {
	return map[string]string{"postgres": postgres, "mysql": mysql, "sqlite": sqlite}[d.dialect]
}

func (d *db) exec(statements ...string) {
	d.Helper()
	for _, s := range statements {
		if _, err := d.sql.Exec(s); err != nil {
			d.Fatalf("%s: %v", s, err)
		}
	}
}

// rows returns a result as "1|a 2|NULL".
func (d *db) rows(query string) (string, error) {
	rows, err := d.sql.Query(query)
	if err != nil {
		return "", err
	}
	defer rows.Close()
	var lines []string
	for n := len(must(rows.Columns())); rows.Next(); {
		pointers := make([]any, n)
		texts := make([]string, n)
		for i := range pointers {
			pointers[i] = new(sql.NullString)
		}
		if err := rows.Scan(pointers...); err != nil {
			return "", err
		}
		for i, p := range pointers {
			texts[i] = p.(*sql.NullString).String
			if !p.(*sql.NullString).Valid {
				texts[i] = "NULL"
			}
		}
		lines = append(lines, strings.Join(texts, "|"))
	}
	return strings.Join(lines, " "), rows.Err()
}

func (d *db) want(query, want string) {
	d.Helper()
	if got, err := d.rows(query); got != want || err != nil {
		d.Errorf("%s:\n got %.3000s (%v)\nwant %.3000s", query, got, err, want)
	}
}

func (d *db) wantError(err error, parts ...string) {
	d.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			d.Errorf("got the error %v, want one with %q", err, part)
		}
	}
}

// The indexes of the connectors in Plugins.
const (
	confluentSink = iota
	debeziumSink
	confluentSource
)

func (d *db) env(connector int, all ...props) (connect.Connector, connect.Env) {
	c := Plugins().Connectors[connector]
	merged := props{"connection.url": d.url}
	for _, p := range all {
		maps.Copy(merged, p)
	}
	return c, connecttest.Env(d, c.Config, merged)
}

// writer is an open sink.
type writer struct {
	*db
	connecttest.SinkTask
	sink     connect.Sink
	host     *connecttest.Host
	next     int64
	log      []*connect.SinkRecord // what try has delivered
	logStart int64

	rereadErr error  // with which Reread ends
	lineage   string // of all partitions

	connector connect.Connector
	taskEnv   connect.Env
}

// sink opens a task of a new connector.
func (d *db) sink(connector int, all ...props) *writer {
	d.Helper()
	c, env := d.env(connector, all...)
	d.sinks++
	env.Connector = fmt.Sprint("sink", d.sinks)
	return d.openTask(c, env)
}

// restart opens another task of the same connector.
func (w *writer) restart() *writer { return w.openTask(w.connector, w.taskEnv) }

func (d *db) openTask(c connect.Connector, env connect.Env) *writer {
	d.Helper()
	host := &connecttest.Host{}
	env.Host = host
	w := &writer{db: d, host: host, connector: c, taskEnv: env}
	var err error
	if w.sink, err = c.Sink(d.Context(), env, w); err != nil {
		d.Fatal(err)
	}
	d.Cleanup(func() { _ = w.sink.Close() })
	return w
}

func (w *writer) try(records ...connect.Record) error {
	batch := connecttest.SinkRecords(w.next, records...)
	w.next += int64(len(records))
	w.log = append(w.log, batch...)
	return w.sink.Put(w.Context(), batch)
}

// Reread implements connect.Rereader.
func (w *writer) Reread(
	_ context.Context, partition connect.TopicPartition, from, to int64, each func(*connect.SinkRecord) error,
) (int64, error) {
	for _, r := range w.log {
		if at := r.Origin; at.TopicPartition == partition && max(from, w.logStart) <= at.Offset && at.Offset < to {
			if err := each(r); err != nil {
				return 0, err
			}
		}
	}
	return w.logStart, w.rereadErr
}

// Lineage is that of the worker.
func (w *writer) Lineage(connect.TopicPartition) (string, error) { return w.lineage, nil }

// crash replaces the task with another that reads the same topics.
func (w *writer) crash() *writer {
	_ = w.sink.Close()
	next := w.restart()
	next.log = w.log
	next.next = w.next
	next.lineage = w.lineage
	return next
}

func (w *writer) put(records ...connect.Record) {
	w.Helper()
	if err := w.try(records...); err != nil {
		w.Fatal(err)
	}
}

func field(name string, t connect.Type) connect.Field {
	return connect.Field{Name: name, Schema: &connect.Schema{Type: t, Optional: true}}
}

func named(name string, s *connect.Schema) connect.Field {
	return connect.Field{Name: name, Schema: s.AsOptional()}
}

// topic makes records whose key is the first field of the value.
type topic struct {
	name                 string
	key, value, envelope *connect.Schema
}

func newTopic(name string, fields ...connect.Field) topic {
	t := topic{
		name:  name,
		key:   &connect.Schema{Type: connect.TypeStruct, Fields: fields[:1]},
		value: &connect.Schema{Type: connect.TypeStruct, Name: name + ".Value", Fields: fields},
	}
	source := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{field("table", connect.TypeString)}}
	t.envelope = &connect.Schema{Type: connect.TypeStruct, Name: name + ".Envelope", Fields: []connect.Field{
		named("before", t.value), named("after", t.value), named("source", source), field("op", connect.TypeString),
	}}
	return t
}

func people(name string) topic {
	return newTopic(name, field("id", connect.TypeInt64), field("name", connect.TypeString))
}

func values(list []any) []any {
	for i, v := range list {
		if n, ok := v.(int); ok {
			list[i] = int64(n)
		}
	}
	return list
}

func (t topic) tombstone(id any) connect.Record {
	return connect.Record{
		Topic:     t.name,
		KeySchema: t.key,
		Key:       &connect.Struct{Schema: t.key, Values: values([]any{id})},
	}
}

func (t topic) row(fields ...any) connect.Record {
	r := t.tombstone(fields[0])
	r.ValueSchema = t.value
	r.Value = &connect.Struct{Schema: t.value, Values: values(fields)}
	return r
}

func (t topic) event(op string, fields ...any) connect.Record {
	r := t.row(fields...)
	side := "after"
	if op == "d" {
		side = "before"
	}
	source := connect.NewStruct(t.envelope.Fields[2].Schema).Set("table", "origin")
	r.ValueSchema = t.envelope
	r.Value = connect.NewStruct(t.envelope).Set(side, r.Value).Set("op", op).Set("source", source)
	return r
}

func upserts() props {
	return props{
		"insert.mode": "UPSERT", "pk.mode": "record_key", "delete.enabled": "true", "auto.create": "true",
		"auto.evolve": "true",
	}
}

func replica() props {
	return props{
		"insert.mode":      "upsert",
		"primary.key.mode": "record_key",
		"delete.enabled":   "true",
		"schema.evolution": "basic",
	}
}
