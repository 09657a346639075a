package iceberg

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/client/cleanup"
	"ottla.dev/ottla/internal/iceberg"
)

const idColumnsProperty = defaultPrefix + idColumnsSetting

func TestUpsertsOfRecordsWithoutSchemas(t *testing.T) {
	const source = `"source":{"connector":"mysql","db":"shop","table":"t"}`
	const mongo = `"source":{"connector":"mongodb","db":"shop","collection":"t"}`
	for _, c := range []struct {
		name       string
		properties []string
		records    []string
		columns    string
		want       []string
	}{
		{
			name:       "ID columns",
			properties: []string{idColumnsProperty + "=a,b"},
			records: []string{
				`null => {"a":1,"b":"x","v":1}`, `null => {"a":1,"b":"y","v":2}`, `null => {"a":2,"b":"x","v":3}`,
				`null => {"a":1,"b":"x","v":4}`, `{"b":"y","a":1} => null`, `{"a":9,"b":"x"} => null`,
			},
			columns: "a long!, b string!, v long",
			want:    []string{"[1 x 4]", "[2 x 3]"},
		},
		{
			name:    "a plain key",
			records: []string{`"a" => {"v":1}`, `"b" => {"v":2}`, `"a" => {"v":3}`, `"b" => null`},
			columns: "_key string, v long",
			want:    []string{"[a 3]"},
		},
		{
			name:       "a plain key that is the ID in text",
			properties: []string{idColumnsProperty + "=id"},
			records:    []string{`"1" => {"id":1}`, `"2" => {"id":2}`, `"1" => null`},
			want:       []string{"[2]"},
		},
		{
			name: "a view with a null group first and a key that it does not select",
			records: []string{
				`{"g":null,"_1":1} => {"g":null,"n":1}`, `{"g":"a","_1":1} => {"g":"a","n":1}`,
				`{"g":"a","_1":2} => {"g":"a","n":2}`, `{"g":null,"_1":1} => {"g":null,"n":5}`,
				`"{\"g\":\"a\",\"_1\":1}" => null`,
			},
			columns: "_1 long, n long, g string",
			want:    []string{"[1 5 <nil>]", "[2 2 a]"},
		},
		{
			name:       "the field of Apache's transforms",
			properties: []string{cdcFieldProperty + "=_cdc.op", idColumnsProperty + "=id"},
			records: []string{
				`null => {"id":1,"_cdc":{"op":"I"}}`, `null => {"id":2,"_cdc":{"op":"I"}}`,
				`null => {"id":2,"_cdc":{"op":"I"}}`, `null => {"id":2,"_cdc":{"op":"U"}}`,
				`null => {"id":1,"_cdc":{"op":"D"}}`,
			},
			want: []string{"[2 [U]]"},
		},
		{
			name: "flattened events",
			records: []string{
				`{"id":1} => {"id":1,"v":"a","__deleted":"false"}`, `{"id":2} => {"id":2,"v":"b","__deleted":"false"}`,
				`{"id":3} => {"id":3,"v":"c"}`, `{"id":1} => {"id":1,"v":"` + unavailable + `","__deleted":"false"}`,
				`{"id":2} => {"id":2,"v":null,"__deleted":"true"}`, `{"id":3} => {"id":3,"__op":"d"}`,
			},
			want: []string{"[1 a false]"},
		},
		{
			name:       "envelopes whose ID is not their key",
			properties: []string{idColumnsProperty + "=email"},
			records: []string{
				`{"id":9} => {"op":"r","before":null,"after":{"id":9,"email":"z"},` + source + `}`,
				`null => {"op":"t",` + source + `}`,
				`{"id":1} => {"op":"c","before":null,"after":{"id":1,"email":"a"},` + source + `}`,
				`{"id":2} => {"op":"c","before":null,"after":{"id":2,"email":"b"},` + source + `}`,
				`{"id":1} => {"op":"u","before":{"id":1,"email":"a"},"after":{"id":1,"email":"c"},` + source + `}`,
				`{"id":2} => {"op":"d","before":{"id":2,"email":"b"},"after":null,` + source + `}`,
				`{"id":2} => null`,
			},
			want: []string{"[1 c]"},
		},
		{
			name: "MongoDB",
			records: []string{
				`{"id":"1"} => {"op":"c","before":null,"after":"{\"a\": 1}",` + mongo + `}`,
				`{"id":"2"} => {"op":"c","before":null,"after":"{}",` + mongo + `}`,
				`{"id":"2"} => {"op":"u","before":null,"after":null,` + mongo + `}`,
				`{"id":"2"} => {"op":"d","before":null,"after":null,` + mongo + `}`,
				`{"id":"1"} => {"op":"u","before":null,"after":"{\"a\": []}",` + mongo + `}`,
			},
			columns: "_id string, document string",
			want:    []string{`[1 {"a": []}]`},
		},
		{
			name:    "unwrapped documents with a field id",
			records: []string{`{"id":1} => {"_id":1,"id":7}`, `{"id":2} => {"_id":2,"id":7}`, `{"id":1} => null`},
			want:    []string{"[2 7]"},
		},
		{
			name:       "a delete without its partition's column",
			properties: []string{cdcFieldProperty + "=__op", defaultPrefix + partitionBySetting + "=day"},
			records: []string{
				`{"id":1} => {"id":1,"day":5,"__op":"r"}`, `{"id":2} => {"id":2,"day":5,"__op":"r"}`,
				`{"id":1} => {"id":1,"day":null,"__op":"d"}`,
			},
			want: []string{"[2 5 r]"},
		},
		{
			name: "a key that returns within a millisecond, and with a clock that goes back",
			records: []string{
				`1 => {"op":"c","before":null,"after":{"v":"hello"},"ts_ms":9}`,
				`1 => {"op":"d","before":{"v":"hello"},"after":null,"ts_ms":9}`,
				`1 => {"op":"c","before":null,"after":{"v":"hallo"},"ts_ms":9}`,
				`1 => {"op":"u","before":null,"after":{"v":"last"},"ts_ms":8}`,
			},
			want: []string{"[1 last]"},
		},
		{
			name:       "optional columns with an ID",
			properties: []string{"iceberg.tables.schema-force-optional=true", "iceberg.table.db.t.id-columns=id"},
			records:    []string{`null => {"id":1,"v":1}`, `null => {"id":1,"v":2}`, `null => {"id":1,"v":3}`},
			want:       []string{"[1 3]"},
		},
		{
			name:       "a row that moves to another table partition",
			properties: []string{defaultPrefix + partitionBySetting + "=region"},
			records:    []string{`1 => {"region":"eu"}`, `2 => {"region":"eu"}`, `1 => {"region":"us"}`},
			want:       []string{"[1 us]", "[2 eu]"},
		},
	} {
		t.Run(c.name+" in one commit", func(t *testing.T) {
			r := newRig(t)
			r.openUpserts(c.properties...).write(newFeed(t).json(c.records...)...)
			r.wantLive("db.t", c.want...)
			if c.columns != "" {
				r.wantColumns(c.columns)
			}
		})
		t.Run(c.name+" with restarts", func(t *testing.T) {
			r := newRig(t)
			s := r.openUpserts(c.properties...)
			for _, record := range newFeed(t).json(c.records...) {
				record.Assignment.Start = record.Origin.Offset
				s.write(record)
				if len(s.pending()) == 0 {
					must(t, s.Close())
					s = r.openUpserts(c.properties...)
				}
			}
			r.wantLive("db.t", c.want...)
		})
	}
}

func TestUpsertsRejectWhatTheyCannotApply(t *testing.T) {
	const postgres = `"source":{"connector":"postgresql","table":"t"}`
	const first = `"x" => {"id":1,"v":"a"}`
	for _, c := range []struct {
		ids, record, want string
	}{
		{"", `null => {"v":"b"}`, "neither the value nor the key"},
		{"", `{"a":1,"b":2} => {"v":"b"}`, "the record key has the fields"},
		{"id", `"x" => {"v":"b"}`, `has the ID column "id"`},
		{"id", `"1" => null`, "the record key does not have the ID columns"},
		{"id", `{"other":1} => null`, "the record key does not have the ID columns"},
		{"id", `null => {"id":2,"v":"` + unavailable + `"}`, "REPLICA IDENTITY"},
		{"id", `null => {"id":1,"__op":"x"}`, "unknown operation"},
		{"id", `{"k":5} => {"op":"d","before":{"k":5,"id":0},"after":null,` + postgres + `}`, "REPLICA IDENTITY"},
		{"id", `{"k":5} => {"k":5,"id":0,"__deleted":"true"}`, "REPLICA IDENTITY"},
		{"id", `null => {"op":"u","before":null,"after":null}`, "no row in the field after"},
	} {
		r := newRig(t)
		f := newFeed(t)
		s := r.openUpserts(idColumnsProperty + "=" + c.ids)
		s.write(f.json(first)...)
		err := s.send(f.json(c.record)...)
		wantError(t, err, c.want)
		if len(s.worker.Rejected) != 1 {
			t.Errorf("%s: not rejected", c.record)
		}
	}
	wantError(t, newRig(t).openUpserts().send(newFeed(t).json(`null => {"v":1}`)...), idColumnsProperty)
}

func TestUpsertReplacesDuplicatesAndSurvivesAWiderKey(t *testing.T) {
	r := newRig(t)
	r.create("id int", "v string")
	appender := r.openAs("earlier")
	appender.write(jsonRecords(t, 0, `{"id":-1,"v":"a"}`, `{"id":-1,"v":"b"}`, `{"id":2,"v":"c"}`)...)
	appender.write(jsonRecords(t, 3, `{"id":-1,"v":"d"}`, `{"id":3,"v":"e"}`)...)

	table := newCapturedTable(t, requiredField("id", connect.TypeInt32), optionalField("v", connect.TypeString, nil))
	s := r.openUpserts()
	s.write(table.event("u", int32(2), "f"))
	must(t, s.send(table.event("u", int32(3), unavailable)))
	table.alter(requiredField("id", connect.TypeInt64), optionalField("v", connect.TypeString, nil))
	s.write(table.event("u", int64(-1), unavailable), table.event("d", int64(2)), table.event("c", int64(1<<40), "g"))
	r.wantColumns("id long, v string")
	r.wantLive("db.t", "[-1 d]", "[3 e]", "[1099511627776 g]")
}

func TestUpsertAfterAConflict(t *testing.T) {
	r := newRig(t)
	f := newFeed(t)
	s := r.openUpserts()
	s.write(f.json(`1 => {"v":"a"}`, `2 => {"v":"b"}`, `3 => {"v":"c"}`, `4 => {"v":"d"}`)...)
	r.beforeNextCommit(r.rewriteElsewhere)
	s.write(f.json(`1 => {"v":"e"}`, `2 => null`)...)
	r.wantLive("db.t", "[1 e]", "[3 c]", "[4 d]")

	r.beforeNextCommit(func() {
		for _, row := range r.liveRows("db.t") {
			if row.values[1] != "e" {
				r.deleteElsewhere(row)
			}
		}
	})
	s.write(f.json(`3 => {"v":"f"}`)...)
	r.wantLive("db.t", "[1 e]", "[3 f]")
}

func TestUpsertZombieChangesNothing(t *testing.T) {
	r := newRig(t)
	records := newFeed(t).json(`1 => {"v":"a"}`, `1 => {"v":"b"}`, `1 => {"v":"c"}`, `2 => {"v":"d"}`)
	zombie := r.openUpserts()
	zombie.write(records[0])
	must(t, zombie.send(records[1]))
	successor := r.openUpserts()
	successor.write(records[1:3]...)
	zombie.write()
	r.wantLive("db.t", "[1 c]")
	zombie.write(records[3])
	r.wantLive("db.t", "[1 c]", "[2 d]")
}

func TestLateChangeOfAnotherPartitionLoses(t *testing.T) {
	r := newRig(t)
	f := newFeed(t)
	at := func(partition int32, millis int64, line string) *connect.SinkRecord {
		record := newFeed(t).json(line)[0].Record
		record.Partition = partition
		record.Timestamp = time.UnixMilli(millis)
		return f.next(record)
	}
	s := r.openUpserts()
	s.write(at(1, 20, `1 => {"v":"new"}`), at(1, 21, `2 => null`), at(1, 22, `3 => {"v":"old"}`))
	s.write(at(0, 10, `1 => null`), at(0, 11, `2 => {"v":"old"}`), at(1, 5, `3 => {"v":"new"}`))
	r.wantLive("db.t", "[1 new]", "[3 new]")
}

func TestTruncationBeforeTheIDColumnsAreKnown(t *testing.T) {
	r := newRig(t)
	r.openAs("earlier").write(jsonRecords(t, 0, `{"id":1}`, `{"id":2}`)...)
	table := newCapturedTable(t, requiredField("id", connect.TypeInt64))
	s := r.openUpserts()
	s.write(table.event("t"), table.event("c", int64(2)))
	s.write(table.event("c", int64(2)))
	r.wantLive("db.t", "[2]")
}

// An update is repeated after a restart of the source, although its row has been deleted since.
func TestRepeatedEventsWithPlaceholders(t *testing.T) {
	r := newRig(t)
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32), optionalField("v", connect.TypeString, nil))
	s := r.openUpserts()
	s.write(table.event("c", int32(1), "a"), table.event("c", int32(2), "b"))
	repeated := []connect.Record{table.record("u", int32(1), unavailable), table.record("d", int32(1))}
	repeated = append(repeated, table.move(int32(2), int32(3), unavailable)...)
	repeated = append(repeated, table.record("c", int32(2), "c"))
	for range 2 {
		for _, record := range repeated {
			must(t, s.send(table.next(record)))
		}
		s.write()
		r.wantLive("db.t", "[2 c]", "[3 b]")
	}
}

func TestUpsertStateKeepsItsFormat(t *testing.T) {
	const stored = `{"key-columns":["id"],"key-is-not-id":true,"events":true,"source":"a.b.c","position":[1,2],` +
		`"truncated-at":3,"whole-updates":true,"fields":["id"],"dropped":["v"],"defaults":{"2":"YQ=="},"latest":4,` +
		`"timelines":{"in/id/0":[{"offset":1,"time":2}]},"caught-up-ms":5,"starts":{"in-0":6}}`
	var state upsertState
	must(t, json.Unmarshal([]byte(stored), &state))
	if text, _ := json.Marshal(state); string(text) != stored {
		t.Errorf("got %s", text)
	}
}

func TestCommitWaitsForTheEndOfAKeyChange(t *testing.T) {
	r := newRig(t)
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32), optionalField("v", connect.TypeString, nil))
	s := r.openUpserts(intervalProperty + "=0")
	s.write(table.event("c", int32(1), "large"))
	move := table.move(int32(1), int32(2), unavailable)
	s.write(table.next(move[0]), table.next(move[1]))
	if len(s.pending()) == 0 {
		t.Fatal("the delete was committed without its create")
	}
	s.write(table.next(move[2]))
	r.wantLive("db.t", "[2 large]")
}

func TestAddedColumns(t *testing.T) {
	id := requiredField("id", connect.TypeInt32)
	name := optionalField("name", connect.TypeString, nil)
	now := optionalField("created", connect.TypeInt64, int64(0))
	now.Schema.Name = "io.debezium.time.MicroTimestamp"
	computed := optionalField("created", connect.TypeInt64, nil)
	computed.Schema.Parameters = []connect.Parameter{{Name: cdc.ComputedDefaultParameter, Value: "true"}}
	start := func(t *testing.T, properties ...string) (*rig, *testSink, *capturedTable) {
		r := newRig(t)
		table := newCapturedTable(t, id, name)
		s := r.openUpserts(properties...)
		s.write(table.event("r", int32(1), "a"))
		must(t, s.send(table.event("c", int32(2), "b")))
		return r, s, table
	}

	t.Run("a default reaches the old rows, also in repeated events", func(t *testing.T) {
		r, s, table := start(t)
		old := table.record("u", int32(1), "c")
		table.add(optionalField("state", connect.TypeString, "open"))
		s.write(table.next(old), table.event("c", int32(3), "d", nil))
		r.wantLive("db.t", "[1 c open]", "[2 b open]", "[3 d <nil>]")
		r.openUpserts().write(table.next(old), table.event("u", int32(2), "b", "closed"))
		r.wantLive("db.t", "[1 c open]", "[2 b closed]", "[3 d <nil>]")
	})
	t.Run("a column that returns has lost its values", func(t *testing.T) {
		r, s, table := start(t)
		table.alter(id)
		s.write(table.event("c", int32(3)))
		table.add(name)
		s.write(table.event("c", int32(4), "d"))
		r.wantLive("db.t", "[1 <nil>]", "[2 <nil>]", "[3 <nil>]", "[4 d]")
	})
	for cause, columns := range map[string][]connect.Field{
		"its default is a function": {id, name, now},
		"is a function":             {id, name, computed},
		"it is NOT NULL":            {id, name, requiredField("n", connect.TypeInt64)},
		"the renamed column":        {id, optionalField("title", connect.TypeString, nil)},
	} {
		t.Run(cause, func(t *testing.T) {
			row := []any{int32(3), nil, int64(1)}
			_, s, table := start(t, addedColumnsProperty+"="+failSetting)
			s.worker.Tolerate = true
			table.alter(columns...)
			wantError(t, s.send(table.event("c", row...)), cause)

			_, s, table = start(t, addedColumnsProperty+"=null")
			table.alter(columns...)
			s.write(table.event("c", row...))
			if len(s.progress().Warnings) != 1 {
				t.Errorf("got the warnings %q", s.progress().Warnings)
			}
		})
	}
}

func TestTruncationOfOneOfSeveralSourcesIsRejected(t *testing.T) {
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32))
	s := newRig(t).openUpserts()
	s.write(table.event("c", int32(1)))
	table.name = "other"
	wantError(t, s.send(table.event("t")), "several source tables")
}

// listingCatalog has the tables db.eu and db.us.
type listingCatalog struct{ iceberg.Catalog }

func (listingCatalog) ListNamespaces(context.Context, []string) ([][]string, error) {
	return [][]string{{"db"}}, nil
}

func (listingCatalog) ListTables(_ context.Context, namespace []string) ([]iceberg.Identifier, error) {
	return []iceberg.Identifier{{Namespace: namespace, Name: "eu"}, {Namespace: namespace, Name: "us"}}, nil
}

func TestTombstonesFindTheirTables(t *testing.T) {
	r := newRig(t)
	properties := []string{tablesProperty + "=", dynamicProperty + "=true", routeFieldProperty + "=to"}
	f := newFeed(t)
	other := newFeed(t)
	other.topic = "other"
	s := r.openUpserts(properties...)
	s.catalog = listingCatalog{s.catalog}
	s.write(f.json(`1 => {"to":"db.eu"}`, `2 => {"to":"db.eu"}`)...)
	s.write(other.json(`1 => {"to":"db.us"}`)...)

	s = r.openUpserts(properties...)
	s.catalog = listingCatalog{s.catalog}
	s.write(f.json(`1 => null`)...)
	r.wantLive("db.eu", "[2 db.eu]")
	r.wantLive("db.us", "[1 db.us]")
}

// Without REPLICA IDENTITY FULL, a delete has an empty string in a required column.
func TestDeleteWithoutItsRouteColumnFindsItsTable(t *testing.T) {
	r := newRig(t)
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32), requiredField("to", connect.TypeString))
	s := r.openUpserts(tablesProperty+"=", dynamicProperty+"=true", routeFieldProperty+"=to")
	s.catalog = listingCatalog{s.catalog}
	s.write(table.event("c", int32(1), "db.eu"), table.event("c", int32(2), "db.us"), table.event("d", int32(1), ""))
	r.wantLive("db.eu")
	r.wantLive("db.us", "[2 db.us]")
}

func TestViewColumnsGetTheirKinds(t *testing.T) {
	r := newRig(t)
	f := newFeed(t)
	records := f.json(
		`{"c":"ann"} => {"c":"ann","sum":320,"price":2,"at":"2026-01-01T00:00:00Z"}`,
		`{"c":"ann"} => {"c":"ann","sum":0.33333333333333333333,"price":12345678901234567.5,"at":"1970-01-01T00:00:00.5Z"}`,
	)
	for _, record := range records {
		kinds := f.parse(`{"sum":"numeric~0","price":"numeric:2","at":"timestamp"}`)
		record.Headers = []connect.Header{{Name: kindsHeader, Value: kinds}}
	}
	r.openUpserts().write(records...)
	r.wantColumns("c string, sum decimal(38, 20), price decimal(38, 2), at timestamptz")
	r.wantLive("db.t", "[ann 33333333333333333333 1234567890123456750 500000]")
}

func TestLostRecordsAreNoticed(t *testing.T) {
	r := newRig(t)
	f := newFeed(t)
	gap := func(from, to int64, deleted bool) connect.Gap {
		return connect.Gap{TopicPartition: connect.TopicPartition{Topic: "in"}, From: from, To: to, Deleted: deleted}
	}
	open := func(retention time.Duration, properties ...string) *testSink {
		s := r.openUpserts(properties...)
		s.upserts.compaction["in"] = cleanup.Config{
			Compacts: true, DeleteRetention: retention, ReadAt: time.Now().Add(time.Hour),
		}
		return s
	}
	s := open(0)
	must(t, s.upserts.Missing(t.Context(), gap(0, 5, true))) // a new table lacks nothing that it had
	f.offsets[0] = 5
	s.write(f.json(`1 => {"v":1}`)...)

	s = open(-time.Second)
	must(t, s.upserts.Missing(t.Context(), gap(0, 6, true)))
	wantError(t, s.upserts.Missing(t.Context(), gap(0, 8, true)), "offsets 6 to 7 of in-0 were deleted")
	wantError(t, s.upserts.Missing(t.Context(), gap(6, 8, false)), "delete.retention.ms")
	must(t, open(time.Hour).upserts.Missing(t.Context(), gap(6, 8, false)))

	s = open(0, lostRecordsProperty+"=continue")
	must(t, s.upserts.Missing(t.Context(), gap(6, 8, true)))
	if len(s.progress().Warnings) != 1 {
		t.Errorf("got the warnings %q", s.progress().Warnings)
	}
}

// The default can change between ADD COLUMN and the first event.
func TestSchemaDefaultIsNotTakenForTheOldRowsValue(t *testing.T) {
	for _, defaultValue := range []any{"later", nil} {
		r := newRig(t)
		table := newCapturedTable(t, requiredField("id", connect.TypeInt32))
		ofMySQL := func(record *connect.SinkRecord) *connect.SinkRecord {
			member(record.Value, "source").(connect.Map)[0].Value = "mysql"
			return record
		}
		r.openUpserts().write(ofMySQL(table.event("c", int32(1))))
		table.alter(table.row.Fields[0], optionalField("state", connect.TypeString, defaultValue))
		event := ofMySQL(table.event("c", int32(2), "paid"))
		wantError(t, r.openUpserts().send(event), addedColumnsProperty+"=default")

		r.openUpserts(addedColumnsProperty + "=default").write(event)
		r.wantLive("db.t", fmt.Sprint([]any{1, defaultValue}), "[2 paid]")
	}
}
