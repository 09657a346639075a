package postgres

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// side is a worker with its broker.
type side struct {
	testbed.REST
	name, bootstrap string
}

func TestSameAsDebezium(t *testing.T) {
	pg := testbed.StartPostgres(t)
	java := side{name: "java", bootstrap: ottlatest.NewCluster(t).Bootstrap()[0]}
	ours := side{name: "ottla", bootstrap: ottlatest.NewCluster(t).Bootstrap()[0]}
	java.REST = testbed.StartJavaConnect(t, testbed.WorkerProperties(java.bootstrap, "connect"),
		testbed.DebeziumPostgres).REST
	ours.REST = workertest.Start(t, testbed.WorkerProperties(ours.bootstrap, "connect"), Plugins()).REST
	t.Run("records", func(t *testing.T) { compareRecords(t, pg, java, ours) })
	t.Run("switch", func(t *testing.T) { switchWorkers(t, pg, java, ours) })
	t.Run("incremental", func(t *testing.T) { compareIncremental(t, pg, java, ours) })
	t.Run("back in a transaction", func(t *testing.T) { backInTransaction(t, pg, java) })
}

// backInTransaction hands Debezium an offset inside a transaction that began before the previous one.
func backInTransaction(t *testing.T, pg *testbed.Postgres, java side) {
	pg.Exec("postgres", "CREATE DATABASE back")
	d := &database{T: t, pg: pg, name: "back", config: configFor(pg, "back", "back", "back", nil)}
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0)")
	offsets := d.oneByOne(nil, "t r [0] last")
	slow := must(pgx.Connect(t.Context(), pg.URL(d.name)))
	defer closeConn(t.Context(), slow)
	must(slow.Exec(t.Context(), "BEGIN; INSERT INTO t VALUES (2), (3), (4)"))
	d.exec("INSERT INTO t VALUES (1)")
	must(slow.Exec(t.Context(), "COMMIT"))
	d.exec("INSERT INTO t VALUES (5)")
	java.Do("POST", "/connectors", map[string]any{"name": "back", "initial_state": "STOPPED", "config": d.config}, nil)
	for partition, offset := range d.oneByOne(offsets, "t c [1]", "t c [2]", "t c [3]") {
		body := json.RawMessage(fmt.Sprintf(`{"offsets":[{"partition":%s,"offset":%s}]}`, partition, offset))
		wait.For(t, "the offsets are set", func() error {
			return java.Try("PATCH", "/connectors/back/offsets", body, nil)
		})
	}
	java.Do("PUT", "/connectors/back/resume", nil, nil)
	for i, r := range testbed.Consume(t, java.bootstrap, "back.public.t", 2) {
		if want := fmt.Sprintf(`"payload":{"id":%d}`, 4+i); !strings.Contains(string(r.Key), want) {
			t.Errorf("got the key %s, want %s", r.Key, want)
		}
	}
}

func compareRecords(t *testing.T, pg *testbed.Postgres, java, ours side) {
	pg.Exec("postgres", script("setup.sql"))
	for _, s := range []side{java, ours} {
		for mode, extra := range modes() {
			settings := map[string]string{}
			if s.name == ours.name { // these are Debezium's defaults
				settings["skipped.operations"] = "t"
				settings["ottla.repair.mode"] = "manual"
				settings[cdc.LargeValuesProperty] = "placeholder"
				settings["ottla.check.hidden.columns"] = "false"
				settings[convertingProperty] = "warn"
				settings["ottla.divergence.handling.mode"] = "warn"
				settings[autocreateProperty] = "all_tables"
				settings[unknownsAsTextProperty] = "false"
				settings[generatedProperty] = "omit"
				settings["value.converter"] = "org.apache.kafka.connect.json.JsonConverter"
				settings["value.converter.replace.null.with.default"] = "true"
			}
			maps.Copy(settings, extra)
			s.Do("PUT", "/connectors/"+mode+"/config", configFor(pg, "postgres", mode, s.name+"_"+mode, settings), nil)
		}
		for mode := range modes() {
			awaitStreaming(t, pg, s.name+"_"+mode)
		}
	}
	for line := range strings.Lines(script("changes.sql")) {
		pg.Exec("postgres", line)
	}
	for mode, extra := range modes() {
		n := 2
		if extra["snapshot.mode"] == "no_data" {
			n = 1
		}
		var got [2]map[string][]*kgo.Record
		for i, s := range []side{java, ours} {
			awaitOffset(t, s.REST, mode, testbed.Consume(t, s.bootstrap, mode+".public.zdone", n)[n-1])
			if extra["provide.transaction.metadata"] != "" {
				testbed.Consume(t, s.bootstrap, mode+".transaction", 2*strings.Count(script("changes.sql"), "\n")-2) // the last END
			}
			got[i] = topics(t, s.bootstrap, mode+".")
			s.Do("DELETE", "/connectors/"+mode, nil, nil)
		}
		if a, b := slices.Sorted(maps.Keys(got[0])), slices.Sorted(maps.Keys(got[1])); !slices.Equal(a, b) {
			t.Errorf("Debezium wrote the topics %v, and Ottla %v", a, b)
		}
		for topic, want := range got[0] {
			compareTopic(t, topic, want, got[1][topic])
		}
	}
}

// stable returns the bytes of a record without what differs between two runs.
func stable(r *kgo.Record) string {
	text := fmt.Sprintf("%s\n%s\n", r.Key, r.Value)
	for _, h := range r.Headers {
		if h.Key != cdc.OldValuesHeader && h.Key != exactvalue.Header { // Debezium has neither
			text += h.Key + "=" + string(h.Value) + ";"
		}
	}
	varying := `runId=[-0-9a-f]{36}|"ts_ms":\d+,"ts_us":\d+,"ts_ns":\d+}}\n|"op":"m","ts_ms":\d+`
	if strings.Contains(text, `"op":"r"`) { // each connector has a snapshot of its own
		varying += `|"(ts_ms|ts_us|ts_ns|txId|lsn)":\d+|\[null,\\"\d+`
	}
	return regexp.MustCompile(varying).ReplaceAllString(text, "…")
}

// corrected removes the faults of Debezium that Ottla does not share.
func corrected(topic, text string) string {
	// It names the collection of messages by an object's address.
	text = regexp.MustCompile(`io\.debezium[\w.$]+LogicalDecodingMessageId@\w+`).ReplaceAllString(text, "message")
	// It relies on the converter to replace this null with the default.
	text = strings.Replace(text, `"snapshot":null`, `"snapshot":"false"`, 1)
	// It loses streamed values of the type name, and the placeholder of a bytea in base64.
	text = strings.Replace(text, `"dl":"l","nm":null`, `"dl":"l","nm":"name"`, 1)
	if topic == "doubles.public.toasted" {
		text = strings.Replace(text, `"by":null`, `"by":"__debezium_unavailable_value"`, 1)
	}
	// It gives the nullable columns u and s, whose defaults are functions, a zero value as the default, which the
	// converter then writes in place of null.
	if strings.HasSuffix(topic, ".public.defaults") {
		const zero = `(?:0|"00000000-0000-0000-0000-000000000000")`
		const standIn = `"default":` + zero + `(,"field":"[us]")`
		const mark = `"parameters":{"` + cdc.ComputedDefaultParameter + `":"true"`
		text = regexp.MustCompile(`"parameters":{([^}]*)},`+standIn).ReplaceAllString(text, mark+",$1}$2")
		text = regexp.MustCompile(standIn).ReplaceAllString(text, mark+"}$1")
		text = regexp.MustCompile(`("[us]"):`+zero+`,`).ReplaceAllString(text, "$1:null,")
	}
	return text
}

func compareTopic(t *testing.T, topic string, want, got []*kgo.Record) {
	if len(want) != len(got) {
		t.Errorf("%s: Debezium wrote %d records, and Ottla %d", topic, len(want), len(got))
	}
	for i := range min(len(want), len(got)) {
		a := corrected(topic, stable(want[i]))
		b := stable(got[i])
		if a == b {
			continue
		}
		at := 0
		for at < min(len(a), len(b)) && a[at] == b[at] {
			at++
		}
		at = max(0, at-60)
		t.Errorf("%s, record %d:\nDebezium %.200q\nOttla    %.200q", topic, i, a[at:], b[at:])
	}
}

// switchWorkers hands one slot and its offsets back and forth. Each side must write exactly the
// rows that were inserted since the other stopped.
func switchWorkers(t *testing.T, pg *testbed.Postgres, java, ours side) {
	pg.Exec("postgres", "CREATE DATABASE moving")
	pg.Exec("moving", "CREATE TABLE t (id int PRIMARY KEY)")
	id := regexp.MustCompile(`"after":{"id":(\d+)}.*"op":"(.)"`)
	last := 0
	for _, order := range [][]side{{java, ours, java, ours}, {ours, java}} {
		prefix := "from_" + order[0].name
		pg.Exec("moving", "TRUNCATE t")
		var offsets map[string]any
		want := map[string][]string{}
		for turn, s := range order {
			insert := func(op string) {
				pg.Exec("moving", fmt.Sprintf("INSERT INTO t VALUES (%d), (%d)", last+1, last+2))
				want[s.name] = append(want[s.name], op+strconv.Itoa(last+1), op+strconv.Itoa(last+2))
				last = last + 2
			}
			insert(map[bool]string{true: "r", false: "c"}[turn == 0]) // while no connector runs
			path := "/connectors/" + prefix
			if turn < 2 {
				s.Do(
					"POST",
					"/connectors",
					map[string]any{
						"name":          prefix,
						"initial_state": "STOPPED",
						"config":        configFor(pg, "moving", prefix, prefix, nil),
					},
					nil,
				)
			}
			if offsets != nil {
				wait.For(t, "the offsets are set", func() error {
					return s.Try("PATCH", path+"/offsets", offsets, nil)
				})
			}
			wait.For(t, "the connector resumes", func() error {
				return s.Try("PUT", path+"/resume", nil, nil)
			})
			awaitStreaming(t, pg, prefix)
			if turn > 0 { // the first hands over the offset of its snapshot
				insert("c")
			}
			records := testbed.Consume(t, s.bootstrap, prefix+".public.t", len(want[s.name]))
			awaitOffset(t, s.REST, prefix, records[len(records)-1])
			s.Do("PUT", path+"/stop", nil, nil)
			awaitSQL(t, pg, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE active AND slot_name = '"+prefix+"')")
			s.Do("GET", path+"/offsets", nil, &offsets)
			var got []string
			for _, r := range topics(t, s.bootstrap, prefix)[prefix+".public.t"] {
				match := id.FindStringSubmatch(string(r.Value))
				got = append(got, match[2]+match[1])
			}
			if !slices.Equal(got, want[s.name]) {
				t.Fatalf("%s, turn %d: %s wrote %v, want %v", prefix, turn, s.name, got, want[s.name])
			}
		}
	}
}
