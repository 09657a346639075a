package lake_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

func upserts() map[string]string {
	return map[string]string{"iceberg.tables.upsert-mode-enabled": "true", "iceberg.tables.default-id-columns": "id"}
}

// people is a topic of upserts, and the table that it must become. Its columns are those of the
// tables that the engines create.
type people struct {
	broker string
	topic  string
	random *rand.Rand
	names  map[int]string // by ID
}

// tombstone is the name that deletes a person.
const tombstone = ""

func (l *lake) newPeople(topic string) *people {
	return &people{broker: l.broker.Addr, topic: topic, random: rand.New(rand.NewPCG(1, 2)), names: map[int]string{}}
}

// record applies a change to the expected table, and returns it for the topic.
func (p *people) record(id int, name string) *kgo.Record {
	record := &kgo.Record{Topic: p.topic, Key: fmt.Appendf(nil, `{"id":%d}`, id)}
	if name == tombstone {
		delete(p.names, id)
		return record
	}
	p.names[id] = name
	const fields = `{"field":"id","type":"int64"},{"field":"name","type":"string","optional":true}`
	record.Value = []byte(withSchema(fields, p.row(id)))
	return record
}

func (p *people) set(t *testing.T, id int, name string) {
	t.Helper()
	testbed.Produce(t, p.broker, p.record(id, name))
}

// changeRandomly leaves most people unchanged, and changes some of them twice.
func (p *people) changeRandomly(t *testing.T) {
	t.Helper()
	const ids = 100
	const changes = 60
	var records []*kgo.Record
	for range changes {
		name := fmt.Sprintf("%c%d", 'a'+p.random.IntN(3), p.random.Uint32())
		if p.random.IntN(4) == 0 {
			name = tombstone
		}
		records = append(records, p.record(p.random.IntN(ids), name))
	}
	testbed.Produce(t, p.broker, records...)
}

func (p *people) row(id int) string { return fmt.Sprintf(`{"id":%d,"name":%q}`, id, p.names[id]) }

func (p *people) rows() (rows []string) {
	for id := range p.names {
		rows = append(rows, p.row(id))
	}
	return rows
}

// An update moves its row to another partition if the name's first letter changes.
func (l *lake) testUpserts(t *testing.T) {
	people := l.newPeople("people")
	people.changeRandomly(t)
	byLetter := map[string]string{"iceberg.tables.default-partition-by": "truncate(name, 1)"}
	table := l.startSink(t, "people", merged(upserts(), byLetter))
	l.await(t, table, people.rows())
	for range 4 {
		people.changeRandomly(t)
		l.await(t, table, people.rows())
	}
	if totals := l.audit(t, table); totals.EqualityDeletes != 0 {
		t.Errorf("the table has equality deletes: %+v", totals)
	}

	for id := range people.names {
		people.set(t, id, tombstone)
	}
	l.await(t, table, nil)
}

// Each engine creates a table, and changes it between the upserts of the sink.
func (l *lake) testOtherWriters(t *testing.T) {
	for _, engine := range l.all() {
		t.Run(engine.Name, func(t *testing.T) {
			topic := "of_" + engine.Name
			table := l.table(topic)
			people := l.newPeople(topic)
			engine.Do(t, testbed.IcebergRequest{Op: "create", IcebergTable: table})
			people.appendWith(t, engine, table, 0, 50)

			people.changeRandomly(t)
			l.startSink(t, topic, upserts())
			l.await(t, table, people.rows())

			// pyiceberg deletes by rewriting files, and the others with delete files.
			filter := &testbed.IcebergFilter{Column: "id", Op: "<", Value: 20}
			change(t, engine, testbed.IcebergRequest{Op: "delete", IcebergTable: table, Filter: filter})
			maps.DeleteFunc(people.names, func(id int, _ string) bool { return id < 20 })
			people.appendWith(t, engine, table, 0, 10)
			people.changeRandomly(t)
			l.await(t, table, people.rows())

			change(t, l.java, testbed.IcebergRequest{Op: "rewrite", IcebergTable: table})
			change(t, l.java, testbed.IcebergRequest{Op: "expire", IcebergTable: table})
			people.changeRandomly(t)
			l.await(t, table, people.rows())

			change(t, engine, testbed.IcebergRequest{Op: "add-column", IcebergTable: table, Column: "note"})
			people.changeRandomly(t)
			var rows []string
			for _, row := range people.rows() {
				rows = append(rows, strings.Replace(row, "{", `{"note":null,`, 1))
			}
			l.await(t, table, rows)
		})
	}
}

// appendWith adds the IDs of a range with an engine, and not through the topic.
func (p *people) appendWith(t *testing.T, engine *testbed.IcebergEngine, table testbed.IcebergTable, from, to int) {
	t.Helper()
	request := testbed.IcebergRequest{Op: "append", IcebergTable: table}
	for id := from; id < to; id++ {
		p.names[id] = engine.Name
		request.Rows = append(request.Rows, map[string]any{"id": id, "name": engine.Name})
	}
	change(t, engine, request)
}

// change repeats an operation that conflicts with a commit of the sink's maintenance.
func change(t *testing.T, engine *testbed.IcebergEngine, request testbed.IcebergRequest) {
	t.Helper()
	const attempts = 3
	var err error
	for range attempts {
		if _, err = engine.Try(request); err == nil {
			return
		}
		t.Log(err)
	}
	t.FailNow()
}

// Flink deletes rows with equality deletes, which pyiceberg cannot read.
func (l *lake) testEqualityDeletes(t *testing.T) {
	people := l.newPeople("flinked")
	for id := range 4 {
		people.set(t, id, "first")
	}
	table := l.startSink(t, "flinked", upserts())
	l.await(t, table, people.rows())

	for _, id := range []int{1, 2} {
		filter := &testbed.IcebergFilter{Column: "id", Op: "=", Value: id}
		change(t, l.java, testbed.IcebergRequest{Op: "delete-equal", IcebergTable: table, Filter: filter})
		delete(people.names, id)
	}
	people.set(t, 2, "again")
	// These commits make maintenance merge files, which must not bring back the deleted rows.
	for id := 3; id < 20; id++ {
		people.set(t, id, "second")
		l.awaitRows(t, l.java, table, people.rows())
	}
	expectRead(t, l.duckDB, testbed.IcebergRequest{Op: "read", IcebergTable: table}, people.rows())
	l.audit(t, table)
}

// Maintenance merges the sink's files with those that each engine wrote, which have nested and
// logical types, and applies the engines' delete files.
func (l *lake) testMaintenance(t *testing.T) {
	// DuckDB cannot insert null for a list or a struct whose members are required.
	hasRequired := func(c column) bool { return strings.Contains(c.iceberg, "!)") }
	records, once := sample(slices.DeleteFunc(allColumns(), hasRequired))
	l.produce(t, "merged", records...)
	table := l.startSink(t, "merged", map[string]string{"iceberg.control.commit.interval-ms": "10"})
	rows := slices.Clone(once)
	l.awaitRows(t, l.java, table, rows)
	for _, engine := range l.all() {
		change(t, engine, testbed.IcebergRequest{Op: "double", IcebergTable: table})
		rows = append(rows, rows...)
	}
	for id, engine := range []*testbed.IcebergEngine{l.duckDB, l.java} {
		id += len(once) - 3
		filter := &testbed.IcebergFilter{Column: "id", Op: "=", Value: id}
		change(t, engine, testbed.IcebergRequest{Op: "delete", IcebergTable: table, Filter: filter})
		rows = slices.DeleteFunc(rows, func(row string) bool { return row == once[id] })
	}
	l.expect(t, table, rows)

	plan := testbed.IcebergRequest{Op: "plan", IcebergTable: table}
	before := l.java.Do(t, plan).Rows
	wait.Within(t, testbed.Timeout, "all files are replaced", func() error {
		l.produce(t, "merged", records...)
		rows = append(rows, once...)
		l.awaitRows(t, l.java, table, rows)
		for _, file := range l.java.Do(t, plan).Rows {
			if slices.Contains(before, file) {
				return fmt.Errorf("the table still has %s", file)
			}
		}
		return nil
	})
	l.expect(t, table, rows)
	if totals := l.audit(t, table); totals.PositionDeletes != 0 || totals.Records != len(rows) {
		t.Errorf("want %d records and no deletes, got %+v", len(rows), totals)
	}
}

// A new task lists the catalog to find the tables that may have a key.
func (l *lake) testRoutedUpserts(t *testing.T) {
	l.produce(t, "routed", `{"id":1,"to":"lake.east"}`, `{"id":2,"to":"lake.east"}`)
	l.startSink(t, "routed", map[string]string{
		"value.converter.schemas.enable":     "false",
		"iceberg.tables":                     "",
		"iceberg.tables.dynamic-enabled":     "true",
		"iceberg.tables.route-field":         "to",
		"iceberg.tables.route-change":        "move",
		"iceberg.tables.upsert-mode-enabled": "true",
		"iceberg.tables.default-id-columns":  "id",
	})
	l.awaitRows(t, l.python, l.table("east"), []string{`{"id":1,"to":"lake.east"}`, `{"id":2,"to":"lake.east"}`})
	l.rest(t).Do("POST", "/connectors/routed/tasks/0/restart", nil, nil)
	l.produce(t, "routed", `{"id":1,"to":"lake.west"}`)
	l.awaitRows(t, l.python, l.table("west"), []string{`{"id":1,"to":"lake.west"}`})
	l.awaitRows(t, l.python, l.table("east"), []string{`{"id":2,"to":"lake.east"}`})
}
