package mysql

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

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
	s := startServer(t)
	java := side{name: "java", bootstrap: ottlatest.NewCluster(t).Bootstrap()[0]}
	ours := side{name: "ottla", bootstrap: ottlatest.NewCluster(t).Bootstrap()[0]}
	java.REST = testbed.StartJavaConnect(t, testbed.WorkerProperties(java.bootstrap, "connect"),
		testbed.DebeziumMySQL).REST
	ours.REST = workertest.Start(t, testbed.WorkerProperties(ours.bootstrap, "connect"), Plugins()).REST
	for _, line := range script("setup.sql") {
		s.Exec("", line)
	}
	t.Run("records", func(t *testing.T) { compareRecords(t, s, java, ours, modes(), changes()) })
	t.Run("switch with GTIDs", func(t *testing.T) { switchWorkers(t, s, "gtids", java, ours, java, ours) })
	t.Run("back in a transaction", func(t *testing.T) { backInTransaction(t, s, java) })
	s.disableGTIDs()
	t.Run("records without GTIDs", func(t *testing.T) {
		s.Exec("shop", "DELETE FROM zdone")
		compareRecords(
			t,
			s,
			java,
			ours,
			map[string]map[string]string{
				"files": {"provide.transaction.metadata": "true", "table.include.list": "shop.zdone,shop.keyless"},
			},
			[]string{
				"ALTER TABLE shop.keyless ADD v int",
				"UPDATE shop.keyless SET v = 1",
				"INSERT INTO shop.zdone VALUES (1)",
			},
		)
	})
	t.Run("switch without GTIDs", func(t *testing.T) { switchWorkers(t, s, "positions", java, ours, java, ours) })
}

func compareRecords(t *testing.T, s *server, java, ours side, modes map[string]map[string]string, changes []string) {
	for _, side := range []side{java, ours} {
		for mode, extra := range modes {
			config := s.config(side.bootstrap, mode, extra)
			if config["skipped.operations"] == "" {
				config["skipped.operations"] = "t" // Debezium's default
			}
			for name, value := range map[string]string{ // more of Debezium's defaults
				"enable.time.adjuster":                      "true",
				"bigint.unsigned.handling.mode":             "long",
				convertingProperty:                          "warn",
				"value.converter":                           "org.apache.kafka.connect.json.JsonConverter",
				"value.converter.replace.null.with.default": "true",
			} {
				config[name] = cmp.Or(config[name], value)
			}
			config[divergenceProperty] = "ignore" // the changes replace keys and tables
			side.Do("PUT", "/connectors/"+mode+"/config", config, nil)
		}
	}
	s.awaitReplicas(t, 2*len(modes))
	for _, line := range changes {
		s.Exec("", line)
	}
	for mode, extra := range modes {
		var got [2]map[string][]*kgo.Record
		for i, side := range []side{java, ours} {
			awaitOffset(t, side, mode, testbed.Consume(t, side.bootstrap, mode+".shop.zdone", 1)[0],
				extra["provide.transaction.metadata"] != "")
			got[i] = topics(t, side.bootstrap, mode)
			side.Do("DELETE", "/connectors/"+mode, nil, nil)
		}
		if a, b := slices.Sorted(maps.Keys(got[0])), slices.Sorted(maps.Keys(got[1])); !slices.Equal(a, b) {
			t.Errorf("Debezium wrote the topics %v, and Ottla %v", a, b)
		}
		for topic, want := range got[0] {
			if topic != "only-history" { // Ottla also stores renamings that a restart needs
				hasFilters := func(r *kgo.Record) bool { return strings.HasPrefix(string(r.Key), filtersKey) }
				compareTopic(t, topic, want, slices.DeleteFunc(got[1][topic], hasFilters))
			}
		}
	}
	s.awaitReplicas(t, 0)
}

// awaitOffset waits until a connector has stored an offset that covers the only row of a transaction,
// and with ended, its END record.
func awaitOffset(t *testing.T, side side, name string, r *kgo.Record, ended bool) {
	t.Helper()
	var value struct {
		Payload struct {
			Source struct {
				File string
				Pos  int64
			}
		}
	}
	must(0, json.Unmarshal(r.Value, &value))
	row := offset{file: value.Payload.Source.File, pos: value.Payload.Source.Pos}
	wait.For(t, side.name+" stores the offset of "+name, func() error {
		var stored struct{ Offsets []struct{ Offset offset } }
		err := side.Try("GET", "/connectors/"+name+"/offsets", nil, &stored)
		if err != nil || len(stored.Offsets) == 0 {
			return fmt.Errorf("no offset: %w", err)
		}
		const beforeRow = 200 // bytes from BEGIN to the row
		o := stored.Offsets[0].Offset
		order, _ := o.compare(row)
		if o.snapshot ||
			order < 0 && (o.file != row.file || o.pos < row.pos-beforeRow || o.event < 2 || ended && o.event < 3) {
			return fmt.Errorf("the offset is %s, event %d, and the row is at %s", o, o.event, row)
		}
		return nil
	})
}

// dropAnnotations removes the members that only Ottla writes from parsed JSON.
func dropAnnotations(value any) {
	switch value := value.(type) {
	case map[string]any:
		maps.DeleteFunc(value, func(name string, _ any) bool { return strings.HasPrefix(name, "ottla_") })
		for _, member := range value {
			dropAnnotations(member)
		}
	case []any:
		for _, element := range value {
			dropAnnotations(element)
		}
	}
}

// stable returns the bytes of a record without what differs between two runs.
func stable(r *kgo.Record) string {
	value := r.Value
	if strings.HasSuffix(r.Topic, "-history") { // Debezium indents it
		var members any
		must(0, json.Unmarshal(value, &members))
		dropAnnotations(members)
		value = must(json.Marshal(members))
	}
	text := fmt.Sprintf("%s\n%s\n", r.Key, value)
	for _, h := range r.Headers {
		if h.Key != cdc.OldValuesHeader && h.Key != exactvalue.Header { // Debezium has neither
			text += h.Key + "=" + string(h.Value) + ";"
		}
	}
	varying := `runId=[-0-9a-f]{36}|"ts_ms":\d+,"ts_us":\d+,"ts_ns":\d+}}\n|"ts_ms":\d+(,"databaseName"|}\n)|"ts_sec":\d+`
	text = regexp.MustCompile(`"transaction_id":"[-:\w]+",|"ottla_stale_gtids":true,`).ReplaceAllString(text, "") // in one side's positions only
	if strings.Contains(text, `"server_id":0`) {                                                                  // each connector has a snapshot of its own
		varying += `|"ts_(ms|us|ns)":\d+`
	}
	if strings.Contains(text, `"ddl":"ALTER TABLE`) { // Debezium omits the former name here
		text = regexp.MustCompile(`"previousId":"[\\"\w.]+",`).ReplaceAllString(text, "")
	}
	return regexp.MustCompile(varying).ReplaceAllString(text, "…")
}

// corrected removes the faults of Debezium that Ottla does not share.
func corrected(topic, text string) string {
	switch topic[strings.LastIndexByte(topic, '.')+1:] {
	case "numbers2": // It gives the type float32 to a REAL that a streamed statement declares.
		asFloat := regexp.MustCompile(`"type":"float"(,"optional":true,("parameters":{[^}]*},)?"field":"r")`)
		return asFloat.ReplaceAllString(text, `"type":"double"$1`)
	case "defaults", "defaults2": // It has 1970 as the default of a nullable DATETIME DEFAULT CURRENT_TIMESTAMP.
		standIn := regexp.MustCompile(`"default":(0|"1970-01-01T[^"]*"),"field":"dc"`)
		return standIn.ReplaceAllString(text, `"parameters":{"`+cdc.ComputedDefaultParameter+`":"true"},"field":"dc"`)
	}
	return text
}

func compareTopic(t *testing.T, topic string, want, got []*kgo.Record) {
	if len(want) != len(got) {
		t.Errorf("%s: Debezium wrote %d records, and Ottla %d", topic, len(want), len(got))
	}
	for i, differences := 0, 0; i < min(len(want), len(got)) && differences < 3; i++ {
		a := corrected(topic, stable(want[i]))
		b := stable(got[i])
		if a == b {
			continue
		}
		at := 0
		for at < min(len(a), len(b)) && a[at] == b[at] {
			at++
		}
		at = max(0, at-70)
		differences = differences + 1
		t.Errorf("%s, record %d:\nDebezium %.170s\nOttla    %.170s", topic, i, a[at:], b[at:])
	}
}

// create creates a stopped connector.
func (s side) create(name string, config map[string]string) {
	s.Do("POST", "/connectors", map[string]any{"name": name, "initial_state": "STOPPED", "config": config}, nil)
}

// resume starts a stopped connector, from these offsets unless they are nil.
func (s side) resume(t *testing.T, name string, offsets any) {
	if offsets != nil {
		wait.For(t, "the offsets are set", func() error {
			return s.Try("PATCH", "/connectors/"+name+"/offsets", offsets, nil)
		})
	}
	wait.For(t, "the connector resumes", func() error {
		return s.Try("PUT", "/connectors/"+name+"/resume", nil, nil)
	})
}

// afterImages returns the operation and the new row of each record.
func afterImages(records []*kgo.Record) (images []string) {
	for _, r := range records {
		match := regexp.MustCompile(`"after":({.*?}),"source".*"op":"(.)"`).FindSubmatch(r.Value)
		images = append(images, string(match[2])+string(match[1]))
	}
	return images
}

// switchWorkers hands the offsets and one history back and forth. The table changes while each side
// runs and while none does, and each side must write exactly the rows since the other stopped.
func switchWorkers(t *testing.T, s *server, name string, order ...side) {
	s.Exec("", "CREATE DATABASE "+name, "CREATE TABLE "+name+".t (id int PRIMARY KEY, c0 int)")
	config := s.config(order[0].bootstrap, name, map[string]string{
		"database.include.list": name, historyPrefix + "store.only.captured.databases.ddl": "true",
	})
	var offsets any
	want := map[string][]string{}
	id := 0
	column := 0
	statements := 0
	for turn, side := range order {
		insert := func(op string) {
			id++
			s.Exec(name, fmt.Sprintf("INSERT INTO t VALUES (%d, 7)", id))
			want[side.name] = append(want[side.name], fmt.Sprintf(`%s{"id":%d,"c%d":7}`, op, id, column))
		}
		rename := func() {
			s.Exec(name, fmt.Sprintf("ALTER TABLE t RENAME COLUMN c%d TO c%d", column, column+1))
			column++
		}
		if turn < 2 {
			side.create(name, config)
		}
		if turn == 0 {
			insert("r")
		} else {
			insert("c")
			rename()
			insert("c")
		}
		side.resume(t, name, offsets)
		s.awaitReplicas(t, 1)
		rename()
		insert("c")
		// Debezium's offset after a statement lacks the statement's GTID.
		if turn == 0 && side.name == "java" {
			rename()
			statements = 8 // six of the snapshot
		}
		records := testbed.Consume(t, side.bootstrap, name+"."+name+".t", len(want[side.name]))
		if turn == 0 && statements > 0 {
			testbed.Consume(t, side.bootstrap, name, statements)
		}
		awaitOffset(t, side, name, records[len(records)-1], false)
		side.Do("PUT", "/connectors/"+name+"/stop", nil, nil)
		s.awaitReplicas(t, 0)
		side.Do("GET", "/connectors/"+name+"/offsets", nil, &offsets)
		got := afterImages(topics(t, side.bootstrap, name+".")[name+"."+name+".t"])
		if !slices.Equal(got, want[side.name]) {
			t.Fatalf("turn %d: %s wrote %v, want %v", turn, side.name, got, want[side.name])
		}
	}
}

// backInTransaction hands Debezium an offset in the middle of a row event.
func backInTransaction(t *testing.T, s *server, java side) {
	d := newDatabase(t, s, java.bootstrap, "back", nil)
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0)")
	d.oneByOne("t r [0] last")
	d.exec("BEGIN; INSERT INTO t VALUES (1); INSERT INTO t VALUES (2), (3); INSERT INTO t VALUES (4); COMMIT")
	d.oneByOne("t c [1]", "t c [2]")
	java.create(d.name, d.config)
	for partition, offset := range d.offsets {
		java.resume(t, d.name, json.RawMessage(fmt.Sprintf(`{"offsets":[{"partition":%s,"offset":%s}]}`,
			partition, offset)))
	}
	got := afterImages(testbed.Consume(t, java.bootstrap, "back.back.t", 2))
	want := []string{`c{"id":3}`, `c{"id":4}`}
	if !slices.Equal(got, want) {
		t.Errorf("Debezium wrote %v, want %v", got, want)
	}
	java.Do("DELETE", "/connectors/back", nil, nil)
	s.awaitReplicas(t, 0)
}
