package released_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect/file"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// The test data of format version 1 of Connect's topics and of the registry's topic. Each line has
// one of these forms, with tabs between the fields:
//
//	topic   NAME PARTITIONS CLEANUP-POLICY
//	record  TOPIC PARTITION KEY VALUE        a committed record; null stands for no key or value
//	offset  GROUP TOPIC OFFSET               a committed offset of partition 0
//	get     PATH JSON                        a response of the program that wrote the records
const (
	connect1Data  = "testdata/connect1.txt"
	registry1Data = "testdata/registry1.txt"

	// The files that the sources had read.
	runningLines = "one\ntwo\n"
	pausedLines  = "first\n"
)

// A fixture is the lines of test data, split into fields.
type fixture [][]string

func readFixture(t *testing.T, name string) (f fixture) {
	for _, line := range readLines(t, name) {
		f = append(f, strings.Split(line, "\t"))
	}
	return f
}

// rows returns the lines of one kind, without their first field.
func (f fixture) rows(kind string) (rows [][]string) {
	for _, fields := range f {
		if fields[0] == kind {
			rows = append(rows, fields[1:])
		}
	}
	return rows
}

// compacted returns the fixture as compaction leaves it: with the last record of each key, and
// without tombstones.
func (f fixture) compacted() (kept fixture) {
	for i, fields := range f {
		sameKey := func(later []string) bool { return later[0] == "record" && slices.Equal(later[:4], fields[:4]) }
		if fields[0] != "record" || fields[3] == "null" ||
			fields[4] != "null" && !slices.ContainsFunc(f[i+1:], sameKey) {
			kept = append(kept, fields)
		}
	}
	return kept
}

// newCluster starts an empty cluster, and returns its address and a client.
func newCluster(t *testing.T) (string, *client) {
	addr := ottlatest.NewCluster(t, ottlatest.Property("group.initial.rebalance.delay.ms", "0")).Bootstrap()[0]
	return addr, newClient(t, kgo.SeedBrokers(addr))
}

// load creates the topics, records and offsets of a fixture.
func (c *client) load(f fixture) {
	number := func(text string) int32 {
		n, err := strconv.ParseInt(text, 10, 32)
		check(c.t, err)
		return int32(n)
	}
	nullable := func(text string) []byte {
		if text == "null" {
			return nil
		}
		return []byte(text)
	}
	for _, topic := range f.rows("topic") {
		_, err := c.adm.CreateTopic(c.ctx, number(topic[1]), 1, map[string]*string{"cleanup.policy": &topic[2]},
			topic[0])
		check(c.t, err)
	}
	var records []*kgo.Record
	for _, r := range f.rows("record") {
		records = append(records, &kgo.Record{
			Topic:     r[0],
			Partition: number(r[1]),
			Key:       nullable(r[2]),
			Value:     nullable(r[3]),
		})
	}
	check(c.t, c.kgo.ProduceSync(c.ctx, records...).FirstErr())
	for _, o := range f.rows("offset") {
		c.commit(o[0], "", -1, o[1], int64(number(o[2])))
	}
}

// awaitResponses waits until a service responds as the program that wrote the fixture did.
func (f fixture) awaitResponses(t *testing.T, service testbed.REST) {
	t.Helper()
	for _, get := range f.rows("get") {
		var want any
		check(t, json.Unmarshal([]byte(get[1]), &want))
		wait.For(t, "the stored response", func() error {
			var got any
			if err := service.Try(http.MethodGet, get[0], nil, &got); err != nil || includes(got, want) {
				return err
			}
			return fmt.Errorf("GET %s returns\n%v\nwant\n%v", get[0], got, want)
		})
	}
}

// includes reports whether two JSON values are equal, apart from members that only got has.
func includes(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		object, ok := got.(map[string]any)
		for key, value := range want {
			ok = ok && includes(object[key], value)
		}
		return ok
	case []any:
		list, ok := got.([]any)
		return ok && slices.EqualFunc(list, want, includes)
	}
	return got == want
}

func writeFile(t *testing.T, name, content string) {
	t.Helper()
	check(t, os.WriteFile(name, []byte(content), 0o644))
}

// awaitFile waits until a file ends as want does, and then checks all of it.
func awaitFile(t *testing.T, name, want string) {
	t.Helper()
	var got []byte
	wait.For(t, "the sink's file", func() (err error) {
		if got, err = os.ReadFile(name); err == nil && !strings.HasSuffix(string(got), want) {
			err = fmt.Errorf("%s has %q, want %q", name, got, want)
		}
		return err
	})
	if string(got) != want {
		t.Errorf("%s has %q, want %q", name, got, want)
	}
}

// checkValues checks the first committed records of a topic.
func checkValues(t *testing.T, addr, topic string, want ...string) {
	t.Helper()
	var got []string
	for _, r := range testbed.Consume(t, addr, topic, len(want)) {
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, want) {
		t.Errorf("topic %s has %q, want %q", topic, got, want)
	}
}

// The worker has the default group and topics, so their names are checked too.
func TestConnectFormat1Opens(t *testing.T) {
	written := readFixture(t, connect1Data)
	for name, c := range map[string]struct {
		data        fixture
		exactlyOnce string
	}{"as written": {written, "enabled"}, "compacted": {written.compacted(), "disabled"}} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir()) // the configs name relative paths
			writeFile(t, "running.txt", runningLines)
			writeFile(t, "paused.txt", pausedLines+"second\n")
			addr, kafka := newCluster(t)
			kafka.load(c.data)
			w := workertest.Start(
				t,
				map[string]string{"bootstrap.servers": addr, "exactly.once.source.support": c.exactlyOnce},
				file.Plugins(),
			)
			c.data.awaitResponses(t, w.REST)

			f, err := os.OpenFile("running.txt", os.O_APPEND|os.O_WRONLY, 0)
			check(t, err)
			defer f.Close()
			_, err = f.WriteString("three\n")
			check(t, err)
			checkValues(t, addr, "running", "one", "two", "three")

			testbed.Produce(t, addr, &kgo.Record{Topic: "orders", Value: []byte("new")})
			awaitFile(t, "sink.txt", "new\n")

			if end := kafka.end("paused"); end != 1 {
				t.Errorf("the paused source has written: its topic ends at %d, want 1", end)
			}
			w.Do(http.MethodPut, "/connectors/paused/resume", nil, nil)
			checkValues(t, addr, "paused", "first", "second")
		})
	}
}

// storedSchema is a registered version, and the request that registers it.
type storedSchema struct {
	Subject    string          `json:"subject,omitempty"`
	ID         int             `json:"id,omitempty"`
	Type       string          `json:"schemaType,omitempty"`
	Schema     string          `json:"schema"`
	References json.RawMessage `json:"references,omitempty"`
}

// register returns the ID that a registry has or assigns for a schema.
func register(r testbed.REST, s storedSchema) (int, error) {
	var response struct{ ID int }
	err := r.Try(http.MethodPost, "/subjects/"+s.Subject+"/versions",
		storedSchema{Type: s.Type, Schema: s.Schema, References: s.References}, &response)
	return response.ID, err
}

// highestID returns the highest schema ID in the records.
func (f fixture) highestID(t *testing.T) (highest int) {
	for _, r := range f.rows("record") {
		var s storedSchema
		check(t, json.Unmarshal([]byte(r[3]), &s))
		highest = max(highest, s.ID)
	}
	return highest
}

func TestRegistryFormat1Opens(t *testing.T) {
	written := readFixture(t, registry1Data)
	highest := written.highestID(t)
	if written.compacted().highestID(t) >= highest {
		t.Fatal("compaction must remove the schema with the highest ID from the test data")
	}
	for name, data := range map[string]fixture{"as written": written, "compacted": written.compacted()} {
		t.Run(name, func(t *testing.T) {
			addr, kafka := newCluster(t)
			kafka.load(data)
			running, err := registry.Open(t.Context(), registry.Config{
				Properties: map[string]string{"kafkastore.bootstrap.servers": addr},
			})
			check(t, err)
			defer func() { check(t, running.Close(context.Background())) }()
			server := httptest.NewServer(running.Handler())
			defer server.Close()
			r := testbed.REST{TB: t, URL: server.URL}
			data.awaitResponses(t, r)
			continueRegistry(t, r, highest)
		})
	}
}

// continueRegistry checks that stored schemas keep their IDs, that a new one gets an unused ID, and
// that the stored level and mode are enforced.
func continueRegistry(t *testing.T, r testbed.REST, highest int) {
	var stored []storedSchema
	r.Do(http.MethodGet, "/schemas", nil, &stored)
	for _, s := range stored {
		s.Subject = "copy-" + strconv.Itoa(s.ID)
		if id, err := register(r, s); err != nil || id != s.ID {
			t.Errorf("registering schema %d again returns the ID %d (%v)", s.ID, id, err)
		}
	}
	if id, err := register(r, storedSchema{Subject: "new", Schema: `"double"`}); err != nil || id <= highest {
		t.Errorf("a new schema gets the ID %d, want one above %d (%v)", id, highest, err)
	}
	for want, s := range map[string]storedSchema{
		"409 Conflict": {Subject: "strict", Schema: `"long"`}, // compatible with "int" under the default level, but not under FULL
		"42205":        {Subject: "frozen", Schema: `"bytes"`},
	} {
		if _, err := register(r, s); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("changing subject %s: error %v, want %s", s.Subject, err, want)
		}
	}
}
