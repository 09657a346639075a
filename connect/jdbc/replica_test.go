package jdbc

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/test/testbed"
)

func asCopy() props { return props{"ottla.replica": "true", "truncate.enabled": "true"} }

// capturedTopic is newTopic with the source block of PostgreSQL.
func capturedTopic(name string, fields ...connect.Field) topic {
	t := newTopic(name, fields...)
	source := t.envelope.Fields[2].Schema
	source.Fields = append(source.Fields, field("connector", connect.TypeString), field("name", connect.TypeString),
		field("db", connect.TypeString), field("schema", connect.TypeString), field("lsn", connect.TypeInt64))
	return t
}

// withSource sets a field in the source block of an event.
func withSource(r connect.Record, name string, value any) connect.Record {
	r.Value.(*connect.Struct).Get("source").(*connect.Struct).Set(name, value)
	return r
}

// rekey returns the records of an update at a position of the log, which changes the key of a row.
func (t topic) rekey(lsn, old int, fields ...any) []connect.Record {
	before := make([]any, len(fields))
	before[0] = old
	records := []connect.Record{t.event("d", before...), t.tombstone(old), t.event("c", fields...)}
	for i, name := range []string{change.NewKeyHeader, change.NewKeyHeader, change.OldKeyHeader} {
		records[i].Headers = []connect.Header{{Name: name, Value: "key"}}
		if records[i].Value != nil {
			withSource(withSource(records[i], "lsn", int64(lsn)), "connector", "postgresql")
		}
	}
	return records
}

func (d *db) enforceForeignKeys() { d.url += d.pick("", "", "&foreign_keys=on") }

func (w *writer) wantStatus(parts ...string) {
	w.Helper()
	got := strings.Join(w.host.Progress().Warnings, "\n")
	lacks := func(part string) bool { return !strings.Contains(got, part) }
	if (len(parts) == 0 && got != "") || slices.ContainsFunc(parts, lacks) {
		w.Errorf("got the warnings %q, want %q", got, parts)
	}
}

func (d *db) wantTopicError(err error, topic string, parts ...string) {
	d.Helper()
	d.wantError(err, parts...)
	if e, _ := errors.AsType[connect.TopicError](err); e.Topic != topic {
		d.Errorf("the error %v is of the topic %q, want %q", err, e.Topic, topic)
	}
}

func snapshotInBulk(d *db) {
	const text = "a\tb\n\\.\r\n\\N é"
	t := newTopic("t", field("id", connect.TypeInt64), field("s", connect.TypeString), field("raw", connect.TypeBytes))
	snapshot := func(from, to int, s any) (records []connect.Record) {
		for id := from; id < to; id++ {
			records = append(records, t.event("r", id, s, []byte(text)))
		}
		return records
	}
	w := d.sink(debeziumSink, replica(), props{"truncate.enabled": "true", "batch.size": "10"})
	w.put(append(snapshot(0, 200, text), t.event("r", 200, nil, nil), t.event("d", 0, nil, nil))...)
	d.want("SELECT * FROM t WHERE id IN (0, 1, 200) ORDER BY id", "1|"+text+"|"+text+" 200|NULL|NULL")
	if d.dialect == "postgres" { // one command has written all rows
		d.want("SELECT count(DISTINCT cmin::text) FROM t", "1")
	}
	w.put(append([]connect.Record{t.event("t", nil, nil, nil)}, snapshot(300, 500, "first")...)...)
	w.put(snapshot(400, 600, "second")...)
	d.want("SELECT s, count(*) FROM t GROUP BY s ORDER BY s", "first|100 second|200")
}

// A store and its manager refer to each other, so no order of their rows is valid.
func cyclicForeignKeys(d *db) {
	const managed = "FOREIGN KEY (other) REFERENCES staff (id)"
	d.enforceForeignKeys()
	d.exec("CREATE TABLE stores (id bigint PRIMARY KEY, other bigint"+d.pick("", "", ", "+managed)+")",
		"CREATE TABLE staff (id bigint PRIMARY KEY, other bigint, FOREIGN KEY (other) REFERENCES stores (id))")
	if d.dialect != "sqlite" {
		d.exec("ALTER TABLE stores ADD " + managed)
	}
	stores := newTopic("stores", field("id", connect.TypeInt64), field("other", connect.TypeInt64))
	staff := newTopic("staff", stores.value.Fields...)
	records := []connect.Record{stores.event("r", 1, 10), staff.event("r", 10, 1)}
	d.wantError(d.sink(debeziumSink, replica()).try(records...), "ottla.replica=true")
	w := d.sink(debeziumSink, replica(), asCopy())
	w.put(records...)
	d.want("SELECT * FROM stores, staff", "1|10|10|1")
	w.put(stores.event("t", nil, nil), stores.event("c", 2, 11))
	d.want("SELECT * FROM stores, staff", "2|11|10|1")
}

func cascadingDeletes(d *db) {
	d.enforceForeignKeys()
	d.exec("CREATE TABLE t (id bigint PRIMARY KEY)",
		"CREATE TABLE child (id bigint PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE)",
		"INSERT INTO t VALUES (1)", "INSERT INTO child VALUES (1)")
	t := capturedTopic("t", field("id", connect.TypeInt64))
	w := d.sink(debeziumSink, replica(), asCopy())
	w.put(t.event("d", 1), t.event("c", 1))
	d.want("SELECT * FROM child", "1")
	w.wantStatus()

	w = d.sink(debeziumSink, replica())
	w.put(t.event("d", 7))
	w.wantStatus("ON DELETE", "ottla.replica=true")
	w.put(t.rekey(1, 1, 2)...)
	w.wantLoss("cascade", "ottla.replica=true")
}

func triggersOfACopy(d *db) {
	d.exec("CREATE TABLE t (id bigint PRIMARY KEY, name text)", d.pick(
		`CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.name = 'x'; RETURN NEW; END$$;
		CREATE TRIGGER stamp BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()`,
		"CREATE TRIGGER stamp BEFORE INSERT ON t FOR EACH ROW SET NEW.name = 'x'",
		"CREATE TRIGGER stamp AFTER INSERT ON t BEGIN UPDATE t SET name = 'x'; END"))
	w := d.sink(debeziumSink, replica(), asCopy())
	row := people("t").event("c", 1, "a")
	if d.dialect != "postgres" {
		err := w.try(row)
		d.wantTopicError(err, "t", "DROP TRIGGER")
		_, remedy, _ := strings.Cut(fmt.Sprint(err), "run: ")
		d.exec(remedy)
	}
	w.put(row)
	d.want("SELECT * FROM t", "1|a")
}

func errorsOfOneTopic(d *db) {
	d.exec("CREATE TABLE t (id bigint PRIMARY KEY, name text)", "CREATE TABLE keyless (id bigint, name text)",
		"CREATE VIEW frozen AS SELECT DISTINCT id, name FROM t")
	w := d.sink(debeziumSink, replica(), props{"schema.evolution": "none"})
	for _, name := range []string{"missing", "keyless", "frozen"} {
		d.wantTopicError(w.try(people("t").event("c", 1, "a"), people(name).event("c", 1, "a")), name, name)
	}
}

func replicaWithoutTheRight(d *db) {
	d.exec("CREATE USER loader PASSWORD '"+testbed.Password+"'",
		"CREATE TABLE plain (id bigint PRIMARY KEY, name text)",
		"CREATE TABLE tree (id bigint PRIMARY KEY, parent bigint REFERENCES tree)",
		"GRANT ALL ON plain, tree TO loader")
	d.url = strings.Replace(d.url, "user="+testbed.PostgresUser, "user=loader", 1)
	row := newTopic("tree", field("id", connect.TypeInt64), field("parent", connect.TypeInt64)).event("r", 1, 2)
	for _, remedy := range []string{
		"ALTER ROLE loader SET session_replication_role = replica",
		"GRANT SET ON PARAMETER session_replication_role TO loader",
	} {
		w := d.sink(debeziumSink, replica(), asCopy())
		w.put(people("plain").event("r", 1, "a"))
		d.wantTopicError(w.try(row), "tree", remedy)
		d.exec(remedy)
		w.put(row)
		d.exec("ALTER ROLE loader RESET ALL")
	}
}

// A copy has its source's schemas, names, partitions and inheritance.
func postgresLayouts(d *db) {
	d.exec("CREATE TABLE base (id bigint PRIMARY KEY); CREATE TABLE heir (PRIMARY KEY (id)) INHERITS (base)",
		"CREATE TABLE parts (id bigint PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE p PARTITION OF parts DEFAULT")
	t := capturedTopic("t", field("id", connect.TypeInt64))
	event := func(schema, table, op string, id any) connect.Record {
		return withSource(withSource(t.event(op, id), "schema", schema), "table", table)
	}
	d.sink(debeziumSink, replica(), asCopy(), props{
		"collection.name.format": `"${source.schema}"."${source.table}"`,
	}).put(event("sales", `v1."x`, "r", 1), event("public", "heir", "r", 2), event("public", "base", "d", 2),
		event("public", "base", "t", nil), event("public", "parts", "r", 9), event("public", "parts", "t", nil),
		event("public", "parts", "c", 3))
	d.want(`SELECT * FROM sales."v1.""x", heir, parts`, "1|2|3")
}

// BenchmarkSnapshot loads rows of five columns into an empty table of PostgreSQL.
func BenchmarkSnapshot(b *testing.B) {
	const rows = 10_000
	d := postgresServer(testbed.StartPostgres(b)).open(b, "loaded")
	t := capturedTopic("t", field("id", connect.TypeInt64), field("n", connect.TypeInt32),
		field("name", connect.TypeString), named("amount", connect.DecimalSchema(2)),
		named("at", semantic(connect.TypeString, "time.ZonedTimestamp")))
	var records []connect.Record
	for id := range rows {
		records = append(records,
			t.event("r", id, int32(id), fmt.Sprint("customer ", id), decimal("123.45"), "2024-07-01T02:03:04.123456Z"))
	}
	batch := connecttest.SinkRecords(0, records...)
	w := d.sink(debeziumSink, replica(), props{"collection.name.format": "${source.table}"})
	start := cpuTime()
	var written int64
	for b.Loop() {
		for _, r := range batch {
			r.Key.(*connect.Struct).Values[0] = written
			written++
		}
		if err := w.sink.Put(b.Context(), batch); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed())/float64(written), "ns/row")
	b.ReportMetric(float64(cpuTime()-start)/float64(written), "cpu-ns/row")
}

// The source has dropped a column, widened two, made one optional and added a label.
func alteredSourceOfADump(d *db) {
	d.exec(
		d.pick("CREATE TYPE mood AS ENUM ('ok'); ", "", "") + "CREATE TABLE t (id int PRIMARY KEY, name varchar(2), " +
			"n bigint NOT NULL, m " + d.pick("mood", "enum('ok')", "") + ", zip varchar(2), dropped int NOT NULL)")
	mood := semantic(connect.TypeString, "data.Enum", connect.Parameter{Name: "allowed", Value: "ok,sad"})
	row := newTopic("t", field("id", connect.TypeInt64), field("name", connect.TypeString),
		field("n", connect.TypeInt64), named("m", mood),
		field("zip", connect.TypeString)).event("c", 3_000_000_000, "long", nil, "sad", "ab")
	w := d.sink(debeziumSink, replica(), asCopy())
	for range 3 {
		if _, remedy, found := strings.Cut(fmt.Sprint(w.try(row)), "run: "); found &&
			!strings.Contains(remedy, "zip") {
			d.exec(remedy)
		}
	}
	w.put(row)
	d.want("SELECT * FROM t", "3000000000|long|NULL|sad|ab|NULL")
}
