package released_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// services1Commit is the first commit of format version 1 of Connect's topics and of the schema
// registry's topic.
const services1Commit = "079e751"

// TestRegenerateServices1 has the first program with these formats write their test data:
//
//	go test ./internal/test/released -run TestRegenerateServices1 -regenerate
func TestRegenerateServices1(t *testing.T) {
	onlyToRegenerate(t)
	exe := testbed.OttlaAt(t, services1Commit)
	for name, write := range map[string]func(*testing.T, string) fixture{
		connect1Data:  writeConnect1,
		registry1Data: writeRegistry1,
	} {
		path, err := filepath.Abs(name)
		check(t, err)
		t.Run(filepath.Base(name), func(t *testing.T) { writeFixture(t, path, write(t, exe)) })
	}
}

func writeFixture(t *testing.T, path string, f fixture) {
	t.Helper()
	var text strings.Builder
	for _, fields := range f {
		if strings.ContainsAny(strings.Join(fields, ""), "\t\n") {
			t.Fatalf("a field has a separator: %q", fields)
		}
		text.WriteString(strings.Join(fields, "\t") + "\n")
	}
	writeFile(t, path, text.String())
}

// addTopics adds the committed records of topics.
func (f *fixture) addTopics(c *client, policy string, topics ...string) {
	text := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return string(b)
	}
	ends, err := c.adm.ListEndOffsets(c.ctx, topics...)
	check(c.t, err)
	check(c.t, ends.Error())
	for _, topic := range topics {
		*f = append(*f, []string{"topic", topic, fmt.Sprint(len(ends[topic])), policy})
		for _, p := range slices.Sorted(maps.Keys(ends[topic])) {
			for _, r := range c.read(topic, p, 0, ends[topic][p].Offset, kgo.ReadCommitted()) {
				if !r.Attrs.IsControl() {
					*f = append(*f, []string{"record", topic, fmt.Sprint(p), text(r.Key), text(r.Value)})
				}
			}
		}
	}
}

// addResponse adds the parts of a response that the type T has.
func addResponse[T any](t *testing.T, f *fixture, service testbed.REST, path string) {
	var response T
	service.Do(http.MethodGet, path, nil, &response)
	text, err := json.Marshal(response)
	check(t, err)
	*f = append(*f, []string{"get", path, string(text)})
}

// states is the part of a connector's status that does not depend on the worker.
type states struct {
	Connector struct {
		State string `json:"state"`
	} `json:"connector"`
	Tasks []struct {
		State string `json:"state"`
	} `json:"tasks"`
}

func writeConnect1(t *testing.T, exe string) (f fixture) {
	dir := t.TempDir()
	t.Chdir(dir)
	writeFile(t, "running.txt", runningLines)
	writeFile(t, "paused.txt", pausedLines)
	addr, c := newCluster(t)
	_, err := c.adm.CreateTopics(c.ctx, 1, 1, nil, "running", "paused", "orders")
	check(t, err)
	testbed.Produce(t, addr, &kgo.Record{Topic: "orders", Value: []byte("old")})
	w := testbed.StartWorker(t, exe, map[string]string{
		"bootstrap.servers":           addr,
		"exactly.once.source.support": "enabled",
		"offset.flush.interval.ms":    "100",
		"ottla.connect.allowed.paths": dir,
	})
	changeConnectors(t, w.REST)
	offsets, err := c.adm.FetchOffsets(c.ctx, "connect-sink")
	check(t, err)

	var responses fixture
	addResponse[any](t, &responses, w.REST, "/connectors")
	for _, name := range []string{"running", "paused", "stopped", "sink"} {
		addResponse[states](t, &responses, w.REST, "/connectors/"+name+"/status")
		for _, part := range []string{"", "/tasks", "/offsets", "/topics"} {
			addResponse[any](t, &responses, w.REST, "/connectors/"+name+part)
		}
	}
	w.Kill() // the statuses stay as those of a running worker
	f.addTopics(c, "compact", "connect-configs", "connect-offsets", "connect-status")
	f.addTopics(c, "delete", "running", "paused", "orders")
	f = append(f, []string{"offset", "connect-sink", "orders", fmt.Sprint(offsets["orders"][0].At)})
	return append(f, responses...)
}

// changeConnectors makes a worker write every kind of record, and waits until its state has settled.
func changeConnectors(t *testing.T, w testbed.REST) {
	put := func(name, class, topicKey, topic string) {
		w.Put(name, map[string]string{
			"connector.class": class, "file": name + ".txt", topicKey: topic, "value.converter": "StringConverter",
		})
	}
	await := func(path, want string, count int) {
		wait.For(t, "the connector's state", func() error {
			var response json.RawMessage
			err := w.Try(http.MethodGet, "/connectors/"+path, nil, &response)
			if err != nil || strings.Count(string(response), want) == count {
				return err
			}
			return fmt.Errorf("%s is %s, want %s %d times", path, response, want, count)
		})
	}
	for _, name := range []string{"running", "paused", "stopped", "deleted"} {
		put(name, "FileStreamSource", "topic", name)
	}
	put("sink", "FileStreamSink", "topics", "orders")
	await("running/offsets", fmt.Sprintf(`"position":%d`, len(runningLines)), 1)
	await("paused/offsets", fmt.Sprintf(`"position":%d`, len(pausedLines)), 1)
	await("sink/offsets", `"kafka_offset":1`, 1)
	for _, name := range []string{"running", "paused", "sink"} {
		await(name+"/topics", `"topics":[]`, 0)
	}
	w.Do(http.MethodPost, "/connectors/running/restart?includeTasks=true", nil, nil)
	w.Do(http.MethodPost, "/connectors/sink/tasks/0/restart", nil, nil)
	w.Do(http.MethodPut, "/admin/loggers/root?scope=cluster", map[string]string{"level": "WARN"}, nil)
	w.Do(http.MethodPut, "/connectors/paused/pause", nil, nil)
	w.Do(http.MethodPut, "/connectors/stopped/stop", nil, nil)
	w.Do(http.MethodDelete, "/connectors/deleted", nil, nil)
	await("paused/status", `"PAUSED"`, 2)
	await("stopped/status", `"STOPPED"`, 1)
	await("stopped/status", `"tasks":[]`, 1)
	await("running/status", `"RUNNING"`, 2)
	await("sink/status", `"RUNNING"`, 2)
}

// registry1Schemas returns the schemas of the test data in the order of their IDs.
func registry1Schemas() []storedSchema {
	refers := func(name, subject string) json.RawMessage {
		return fmt.Appendf(nil, `[{"name":%q,"subject":%q,"version":1}]`, name, subject)
	}
	const avroOrder = `{"type":"record","name":"Order","fields":[{"name":"to","type":"Address"}%s]}`
	return []storedSchema{
		{
			Subject: "avro-address",
			Schema:  `{"type":"record","name":"Address","fields":[{"name":"city","type":"string"}]}`,
		},
		{Subject: "avro-order", Schema: fmt.Sprintf(avroOrder, ""), References: refers("Address", "avro-address")},
		{
			Subject:    "avro-order",
			Schema:     fmt.Sprintf(avroOrder, `,{"name":"note","type":"string","default":""}`),
			References: refers("Address", "avro-address"),
		},
		{
			Subject: "proto-address",
			Type:    "PROTOBUF",
			Schema:  "syntax = \"proto3\";\nmessage Address { string city = 1; }\n",
		},
		{
			Subject: "proto-order", Type: "PROTOBUF", References: refers("address.proto", "proto-address"),
			Schema: "syntax = \"proto3\";\nimport \"address.proto\";\nmessage Order { Address to = 1; }\n",
		},
		{Subject: "json-address", Type: "JSON", Schema: `{"type":"object","properties":{"city":{"type":"string"}}}`},
		{
			Subject:    "json-order",
			Type:       "JSON",
			Schema:     `{"type":"object","properties":{"to":{"$ref":"address.json"}}}`,
			References: refers("address.json", "json-address"),
		},
		{Subject: "strict", Schema: `"int"`},
		{Subject: "frozen", Schema: `"string"`},
		{Subject: "soft-deleted", Schema: `"boolean"`},
		{Subject: "deleted", Schema: `"float"`},
	}
}

func writeRegistry1(t *testing.T, exe string) (f fixture) {
	addr, c := newCluster(t)
	r := testbed.REST{TB: t, URL: "http://" + testbed.FreeAddr(t)}
	registry := testbed.Start(t, exec.Command(exe, "registry", "serve", "-b", addr, "--set", "listeners="+r.URL))
	registry.Await(t, "the registry responds", func() error { return r.Try(http.MethodGet, "/", nil, nil) })
	schemas := registry1Schemas()
	for _, s := range schemas {
		_, err := register(r, s)
		check(t, err)
	}
	r.Do(http.MethodPut, "/config", map[string]any{"compatibility": "BACKWARD_TRANSITIVE"}, nil)
	r.Do(http.MethodPut, "/config/strict", map[string]any{"compatibility": "FULL", "normalize": true}, nil)
	r.Do(http.MethodPut, "/mode/frozen", map[string]any{"mode": "READONLY"}, nil)
	for _, path := range []string{"avro-order/versions/1", "soft-deleted", "deleted", "deleted?permanent=true"} {
		r.Do(http.MethodDelete, "/subjects/"+path, nil, nil)
	}

	f.addTopics(c, "compact", "_schemas")
	paths := strings.Fields(`/subjects /subjects?deleted=true /schemas /schemas?deleted=true /config /config/strict /mode /mode/frozen
		/subjects/avro-order/versions /subjects/avro-order/versions?deleted=true /subjects/avro-address/versions/1/referencedby
		/subjects/proto-address/versions/1/referencedby /subjects/json-address/versions/1/referencedby`)
	for id := 1; id < len(schemas); id++ { // the last one is deleted
		paths = append(paths, fmt.Sprint("/schemas/ids/", id))
	}
	for _, path := range paths {
		addResponse[any](t, &f, r, path)
	}
	registry.End(syscall.SIGTERM)
	return f
}
