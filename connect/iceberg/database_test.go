package iceberg

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/verify/verifytest"
	"ottla.dev/ottla/internal/iceberg"
)

// A databaseRig is a catalog that lists its tables, which are all in the namespace db, and a sink for a database.
type databaseRig struct {
	*rig
	iceberg.Catalog
	sink   *testSink
	log    verifytest.Log
	denied string // the table to which commits fail

	mu    sync.Mutex
	names []iceberg.Identifier
}

func newDatabaseRig(t *testing.T) *databaseRig {
	d := &databaseRig{rig: newRig(t)}
	d.Catalog = d.catalog
	d.restart()
	return d
}

func (d *databaseRig) restart() {
	d.sink = d.openUpserts(tablesProperty+"=", nameFormatProperty+"=db.${source.table}")
	d.sink.catalog = d
}

func (d *databaseRig) CreateTable(
	ctx context.Context, namespace []string, req iceberg.CreateRequest,
) (*iceberg.Table, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.names = append(d.names, iceberg.Identifier{Namespace: namespace, Name: req.Name})
	return d.Catalog.CreateTable(ctx, namespace, req)
}

func (d *databaseRig) CommitTable(
	ctx context.Context, base *iceberg.Table, c iceberg.CommitRequest,
) (*iceberg.Table, error) {
	if base.Identifier.Name == d.denied {
		return nil, errors.New("access denied")
	}
	return d.Catalog.CommitTable(ctx, base, c)
}

func (d *databaseRig) ListNamespaces(context.Context, []string) ([][]string, error) {
	return [][]string{{"db"}}, nil
}

func (d *databaseRig) ListTables(context.Context, []string) ([]iceberg.Identifier, error) {
	return d.names, nil
}

func (d *databaseRig) write(records ...*connect.SinkRecord) {
	d.tb.Helper()
	for _, r := range records {
		d.log.Append(r.Record)
	}
	d.sink.write(records...)
}

func (d *databaseRig) createTables(tables ...connect.CapturedTable) []error {
	failures, err := createTablesIn(d.tb.Context(), d.sink.env, d, tables)
	must(d.tb, err)
	return failures
}

func (d *databaseRig) wantVerified(emptyTopics []string, want ...string) {
	d.tb.Helper()
	worker := d.log.Verification()
	worker.Topics = append(worker.Topics, emptyTopics...)
	results, err := verifyIn(d.tb.Context(), d.sink.env, worker, d)
	must(d.tb, err)
	var got []string
	for i, c := range results {
		got = append(got, fmt.Sprint(c.Table, c.Topics, " ", verifytest.Describe(results[i:i+1])))
	}
	if !slices.Equal(got, want) {
		d.tb.Errorf(" got %q\nwant %q", got, want)
	}
}

// namedTable returns a table with the columns id and v, and a topic of the same name.
func namedTable(tb testing.TB, name string) *capturedTable {
	c := newCapturedTable(tb, requiredField("id", connect.TypeInt32), requiredField("v", connect.TypeString))
	c.name = name
	c.topic = name
	return c
}

func (c *capturedTable) described() connect.CapturedTable {
	return connect.CapturedTable{Name: c.name, Topic: c.topic, Table: c.name, Key: c.key, Row: c.row, Empty: true}
}

func TestNameFormatGivesDistinctTables(t *testing.T) {
	for _, plain := range []bool{false, true} {
		format, err := parseNameFormat("${source.schema}.${source.table}")
		must(t, err)
		format.plain = plain
		var names []string
		for _, table := range []string{"a_b", "a b", "A_b", "ä_b", "ö_b", "a.b", "a/b", "..", "${topic}"} {
			name, err := format.expand(originOf(connect.CapturedTable{Database: "shop", Table: table}))
			must(t, err)
			id, err := iceberg.ParseIdentifier(name)
			if err != nil || len(id.Namespace) != 1 || slices.Contains(names, name) {
				t.Errorf("%q became %q (%v)", table, name, err)
			}
			names = append(names, name)
		}
		// A change of these names would start new tables.
		if names[0] != "shop.a_b" || names[5] != "shop.a_b_2e7336dc" || (names[2] == "shop.A_b") == plain {
			t.Errorf("got the names %q", names)
		}
	}
	wantError(t, checkNameFormat("${source.table}"), "must have a namespace")
	wantError(t, checkNameFormat("db.${table}"), "invalid variable")
	wantError(t, checkNameFormat("db.${topic"), "invalid variable")
	env := connecttest.Env(t, configDef(), sinkProperties(nameFormatProperty+"=db.${topic}"))
	wantError(t, connect.Errors(checkConfig(env.Config)), "must not be set with")
	wantError(t, connect.Errors(checkConfig(env.Config)), upsertProperty)
}

func TestDatabaseRoutesAllEvents(t *testing.T) {
	d := newDatabaseRig(t)
	a := namedTable(t, "a")
	b := namedTable(t, "B")
	d.write(a.event("r", int32(1), "a1"), a.event("r", int32(2), "a2"), b.event("r", int32(1), "b1"))

	d.restart()
	d.write(a.next(tombstoneOf(a.record("d", int32(1)))))
	d.wantLive("db.B", "[1 b1]")
	a.add(optionalField("n", connect.TypeInt32, int32(7)))
	d.write(b.event("t"), b.event("c", int32(3), "b3"), a.event("c", int32(3), "a3", int32(8)))
	d.wantLive("db.a", "[2 a2 7]", "[3 a3 8]")
	b.alter(b.row.Fields[0], requiredField("v", connect.TypeInt32))
	d.write(repairing(b.event("r", int32(3), int32(30))))
	d.wantLive("db.B", "[3 30]")

	// A compacted topic can start with a tombstone.
	c := namedTable(t, "c")
	bury := func(id int32) *connect.SinkRecord { return c.next(tombstoneOf(c.record("d", id))) }
	d.write(bury(9), c.event("r", int32(1), "c1"), bury(1))
	d.wantVerified(nil, "db.B[B] 1 equal", "db.a[a] 2 equal", "db.c[c] 0 equal")
	wantError(t, d.sink.send(newFeed(t).json(`1 => {"id":1}`)...), "not a change event")
}

func TestDatabaseHasItsEmptyTables(t *testing.T) {
	d := newDatabaseRig(t)
	table := namedTable(t, "t")
	keyless := namedTable(t, "keyless").described()
	keyless.Key = nil
	twin := table.described()
	twin.Schema = "other"
	documents := connect.CapturedTable{Topic: "docs", Table: "docs", Key: table.key, Empty: true}
	failures := d.createTables(table.described(), documents, keyless, twin)
	must(t, errors.Join(failures[0], failures[1], d.createTables(table.described())[0]))
	wantError(t, failures[2], "give it a primary key")
	wantError(t, failures[3], "would share table db.t")
	wantError(t, d.createTables(twin)[0], "would share table db.t")
	d.wantColumns("id int!, v string!")
	if got := d.load("db.t").Metadata.Schema().IdentifierFieldIDs; !slices.Equal(got, []int{1}) {
		t.Errorf("got the identifier fields %v", got)
	}
	d.wantVerified([]string{"t", "new"}, "db.t[t] 0 equal", "new[new] 0 equal")

	d.log.Append(table.event("c", int32(1), "x").Record)
	d.wantVerified(nil, "db.t[t] 0 equal, 1 pending, limit: the sink has not committed to it yet")

	const event = `{"id":"%d"} => {"op":"r","after":"{}","source":{"connector":"mongodb","collection":"docs"}}`
	d.sink.write(newFeed(t).json(fmt.Sprintf(event, 1), fmt.Sprintf(event, 2), `{"id":"1"} => null`)...)
	d.wantLive("db.docs", "[2 {}]")
}

func TestDatabaseFollowsANewKey(t *testing.T) {
	d := newDatabaseRig(t)
	table := namedTable(t, "t")
	must(t, d.createTables(table.described())[0])
	table.alter(requiredField("id", connect.TypeString), table.row.Fields[1])
	d.write(table.event("c", "one", "x"))
	d.wantLive("db.t", "[one x]")

	table.alter(requiredField("added", connect.TypeString), table.row.Fields[0])
	d.write(table.event("d", "y"))
	records := []*connect.SinkRecord{table.event("t"), table.event("r", "x", "one"), table.event("r", "y", "one")}
	must(t, d.sink.send(records...))
	d.restart() // after the change of the schema, and before the commit of the rows
	d.sink.write(records...)
	d.sink.write(table.event("u", "y", "two"))
	d.wantLive("db.t", "[x one]", "[y two]")
}

// A compacted topic gets no truncate event. The rows with the new key come first, and then tombstones for the old keys.
func TestDatabaseFollowsANewKeyWithoutATruncation(t *testing.T) {
	d := newDatabaseRig(t)
	table := namedTable(t, "t")
	old := table.record("c", int32(1), "10")
	d.write(table.next(old))
	id := table.row.Fields[0]
	table.alter(table.row.Fields[1], id)
	first := table.event("c", "twenty", int32(1))
	must(t, d.sink.send(first))
	d.restart()
	d.write(first)
	d.wantLive("db.t", "[twenty 1]")
	d.sink.wantWarningWith("its key has changed")
	d.restart()
	d.write(table.next(old), table.event("r", "10", int32(1)))
	d.write(table.next(tombstoneOf(old)))
	d.wantVerified(nil, "db.t[t] 2 equal")

	table.alter(requiredField("v", connect.TypeInt32), id)
	d.write(repairing(table.event("r", int32(10), int32(1))), repairing(table.event("r", int32(20), int32(1))))
	d.write(table.next(tombstoneOf(first.Record)))
	d.wantColumns("v int!, id int!")
	d.wantLive("db.t", "[10 1]", "[20 1]")
	d.sink.wantWarningWith("")
}

func TestDatabaseTakesKeysOfAnyType(t *testing.T) {
	wide := &connect.Schema{Type: connect.TypeBytes, Name: connect.DecimalName, Parameters: []connect.Parameter{
		{Name: "scale", Value: "0"}, {Name: "connect.decimal.precision", Value: "78"},
	}}
	huge := func(n int64) any { return connect.Decimal{Unscaled: new(big.Int).Lsh(big.NewInt(n), 200)} }
	for schema, keys := range map[*connect.Schema][]any{
		{Type: connect.TypeFloat64}: {1.5, 2.5},
		{Type: connect.TypeArray, Value: &connect.Schema{Type: connect.TypeString}}: {[]any{"a"}, []any{"a", "b"}},
		wide: {huge(1), huge(2)},
	} {
		for _, isCreated := range []bool{false, true} {
			d := newDatabaseRig(t)
			table := namedTable(t, "t")
			table.alter(connect.Field{Name: "id", Schema: schema}, table.row.Fields[1])
			if isCreated {
				must(t, d.createTables(table.described())[0])
			}
			d.write(table.event("t"), table.event("r", keys[0], "a"), table.event("r", keys[1], "b"))
			d.restart()
			d.write(table.event("d", keys[0]), table.event("u", keys[1], "c"))
			d.wantVerified(nil, "db.t[t] 1 equal")
		}
	}
}

func TestDatabaseGoesOnWithoutOneTable(t *testing.T) {
	d := newDatabaseRig(t)
	d.denied = "t0"
	var tables []*capturedTable
	for i := range 2 * parallelTables {
		tables = append(tables, namedTable(t, fmt.Sprint("t", i)))
		must(t, d.sink.send(tables[i].event("r", int32(1), tables[i].name)))
	}
	d.sink.write()
	for _, table := range tables[1:] {
		d.wantLive("db."+table.name, "[1 "+table.name+"]")
	}
	d.sink.wantWarningWith("table db.t0: cannot commit: access denied")
	if got := fmt.Sprint(d.sink.pending()); got != "map[t0-0:0]" {
		t.Errorf("got the pending offsets %s", got)
	}

	held := tables[0].event("c", int32(2), "held")
	err := d.sink.send(tables[1].event("d", int32(1)), held)
	ofTopic, _ := errors.AsType[connect.TopicError](err)
	if partial, _ := errors.AsType[connect.PartialError](err); ofTopic.Topic != "t0" || partial.Written != 1 {
		t.Fatalf("got the error %#v", err)
	}
	d.denied = ""
	d.sink.tables["db.t0"].commitFailedAt = time.Time{}
	d.sink.write()
	d.sink.write(held)
	d.wantLive("db.t0", "[1 t0]", "[2 held]")
}

func TestDatabaseCommitsItsFirstCopyEarly(t *testing.T) {
	d := newDatabaseRig(t)
	table := namedTable(t, "t")
	must(t, d.sink.send(table.event("r", int32(1), "a")))
	d.sink.database.copiedAt = d.sink.database.copiedAt.Add(-copyPause)
	d.sink.pending()
	d.wantLive("db.t")
	d.sink.upserts.CaughtUp(time.Now())
	d.sink.pending()
	d.wantLive("db.t", "[1 a]")

	must(t, d.sink.send(table.event("u", int32(1), "b")))
	d.sink.upserts.CaughtUp(time.Now())
	d.sink.pending()
	d.wantLive("db.t", "[1 a]")
}

func TestDatabaseMarksATableThatIsNotOpenForASkippedRecord(t *testing.T) {
	d := newDatabaseRig(t)
	written := namedTable(t, "written")
	empty := namedTable(t, "empty")
	later := namedTable(t, "later")
	d.write(written.event("r", int32(1), "a"))
	must(t, d.createTables(empty.described())[0])
	d.restart()
	for _, table := range []*capturedTable{written, empty, later} {
		d.sink.Skipped(table.event("c", int32(2), "skipped").Origin)
	}
	d.sink.pending()
	d.write(later.event("c", int32(3), "b"))
	for _, name := range []string{"db.written", "db.empty", "db.later"} {
		if len(d.load(name).Metadata.Incomplete()) == 0 {
			t.Errorf("%s is not marked", name)
		}
	}
}
