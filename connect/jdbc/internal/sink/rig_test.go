package sink

import (
	"database/sql"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// The tests of this package need no database server. They write to SQLite, and check the SQL and the values for
// PostgreSQL and MySQL without a connection. Package jdbc has the tests with servers.

type props = map[string]string

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// rig is a sink task with its own SQLite file.
type rig struct {
	t    *testing.T
	db   *sql.DB
	task connecttest.SinkTask
	sink connect.Sink
	next int64 // the offset of the next record
}

// newRig runs the statements in a new database, and then opens a sink on it.
func newRig(t *testing.T, connector connect.Connector, overrides props, statements ...string) *rig {
	t.Helper()
	path := filepath.Join(t.TempDir(), "target.db")
	db, err := sql.Open("sqlite", path+"?_pragma=synchronous(off)")
	check(t, err)
	t.Cleanup(func() { _ = db.Close() })
	r := &rig{t: t, db: db}
	for _, statement := range statements {
		_, err := db.Exec(statement)
		check(t, err)
	}
	all := with(props{"connection.url": "jdbc:sqlite:" + path + "?synchronous=off"}, overrides)
	r.sink, err = connector.Sink(t.Context(), connecttest.Env(t, connector.Config, all), &r.task)
	check(t, err)
	t.Cleanup(func() { _ = r.sink.Close() })
	return r
}

// with returns the properties of base and overrides.
func with(base, overrides props) props {
	all := maps.Clone(base)
	maps.Copy(all, overrides)
	return all
}

// put passes the records to one call of Put.
func (r *rig) put(records ...connect.Record) error {
	batch := connecttest.SinkRecords(r.next, records...)
	r.next += int64(len(records))
	return r.sink.Put(r.t.Context(), batch)
}

// want checks the result of a query, which is written as "1|a 2|<nil>".
func (r *rig) want(query, want string) {
	r.t.Helper()
	rows, err := r.db.Query(query)
	check(r.t, err)
	defer rows.Close()
	columns, err := rows.Columns()
	check(r.t, err)
	var lines []string
	for rows.Next() {
		values := make([]any, len(columns))
		for i := range values {
			values[i] = new(any)
		}
		check(r.t, rows.Scan(values...))
		var texts []string
		for _, v := range values {
			texts = append(texts, fmt.Sprint(*v.(*any)))
		}
		lines = append(lines, strings.Join(texts, "|"))
	}
	check(r.t, rows.Err())
	if got := strings.Join(lines, " "); got != want {
		r.t.Errorf("%s:\n got %s\nwant %s", query, got, want)
	}
}

// wantError checks that an error contains a text, or that there is no error if the text is empty.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want %q", err, text)
	}
}

func required(t connect.Type) *connect.Schema { return &connect.Schema{Type: t} }

func optional(t connect.Type) *connect.Schema { return &connect.Schema{Type: t, Optional: true} }

// debeziumSchema returns the schema of one of Debezium's named types, such as "time.Date".
func debeziumSchema(t connect.Type, name string) *connect.Schema {
	return &connect.Schema{Type: t, Name: "io.debezium." + name}
}

// people makes the records of the topic "people". Their key is the field id.
type people struct{ key, value, envelope *connect.Schema }

// newPeople returns a topic whose rows have the fields id and name, followed by more.
func newPeople(more ...connect.Field) people {
	id := connect.Field{Name: "id", Schema: required(connect.TypeInt64)}
	fields := append([]connect.Field{id, {Name: "name", Schema: optional(connect.TypeString)}}, more...)
	value := &connect.Schema{Type: connect.TypeStruct, Name: "people.Value", Optional: true, Fields: fields}
	source := []connect.Field{{Name: "table", Schema: required(connect.TypeString)}}
	return people{
		key:   &connect.Schema{Type: connect.TypeStruct, Fields: fields[:1]},
		value: value,
		envelope: &connect.Schema{Type: connect.TypeStruct, Name: "people.Envelope", Fields: []connect.Field{
			{Name: "before", Schema: value},
			{Name: "after", Schema: value},
			{Name: "source", Schema: &connect.Schema{Type: connect.TypeStruct, Fields: source}},
			{Name: "op", Schema: required(connect.TypeString)},
		}},
	}
}

func (p people) tombstone(id int64) connect.Record {
	return connect.Record{Topic: "people", KeySchema: p.key, Key: connect.NewStruct(p.key).Set("id", id)}
}

// row returns a record whose value is a plain row. values has the fields after id.
func (p people) row(id int64, values ...any) connect.Record {
	r := p.tombstone(id)
	r.ValueSchema = p.value
	r.Value = &connect.Struct{Schema: p.value, Values: append([]any{id}, values...)}
	return r
}

// event returns a change event with one of Debezium's operations: r, c, u, d or t.
func (p people) event(op string, id int64, values ...any) connect.Record {
	r := p.row(id, values...)
	source := connect.NewStruct(p.envelope.Fields[2].Schema).Set("table", "people")
	envelope := connect.NewStruct(p.envelope).Set("op", op).Set("source", source)
	switch op {
	case "t":
	case "d":
		envelope.Set("before", r.Value)
	default:
		envelope.Set("after", r.Value)
	}
	r.ValueSchema = p.envelope
	r.Value = envelope
	return r
}

// newMapper returns the mapper of Confluent's or Debezium's sink with the default settings, for a dialect.
func newMapper(t *testing.T, debezium bool, dialect database.Dialect) mapper {
	t.Helper()
	url := map[database.Dialect]string{
		database.Postgres: "jdbc:postgresql://db.invalid/shop?user=u",
		database.MySQL:    "jdbc:mysql://db.invalid/shop?user=u",
		database.SQLite:   "jdbc:sqlite:shop.db",
	}[dialect]
	def := ConfluentProperties()
	parse := confluentSettings
	if debezium {
		def = DebeziumProperties()
		parse = debeziumSettings
	}
	env := connecttest.Env(t, def, props{"connection.url": url})
	cfg, problems := parse(env.Config)
	check(t, connect.Errors(problems))
	return mapper{cfg}
}
