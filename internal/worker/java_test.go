package worker_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

func TestWithJavaConnect(t *testing.T) {
	testbed.Require(t)
	r := newRig(t)
	r.props = with(
		testbed.WorkerProperties(r.bootstrap, "g"),
		"exactly.once.source.support",
		"enabled",
		"scheduled.rebalance.max.delay.ms", "0",
		"consumer.isolation.level", "read_committed",
		"value.converter", "org.apache.kafka.connect.storage.StringConverter",
	)
	dir := t.TempDir()
	java := testbed.StartJavaConnect(t, r.props, testbed.ConnectFile)

	t.Run("the REST responses are the same", func(t *testing.T) {
		os.WriteFile(filepath.Join(dir, "rest"), []byte("a\n"), 0o600)
		ottla := workertest.Start(
			t,
			with(r.props, "group.id", "o", "config.storage.topic", "o1", "offset.storage.topic", "o2",
				"status.storage.topic", "o3"),
			r.plugins(),
		)
		want := transcript(t, java.URL, dir)
		got := transcript(t, ottla.URL, dir)
		for i := range want {
			if got[i] != want[i] {
				t.Errorf("Java:  %.1500s\nOttla: %.1500s", want[i], got[i])
			}
		}
	})

	// Each worker copies one more line from in to out, through a topic.
	in := filepath.Join(dir, "in")
	out := filepath.Join(dir, "out")
	lines := ""
	copyLine := func(line string) {
		t.Helper()
		f, _ := os.OpenFile(in, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		fmt.Fprintln(f, line)
		f.Close()
		lines += line + "\n"
		var text []byte
		wait.For(t, "the sink has written "+line, func() error {
			if text, _ = os.ReadFile(out); !strings.Contains(string(text), line+"\n") {
				return fmt.Errorf("it has %q", text)
			}
			return nil
		})
		equal(t, string(text), lines)
	}
	os.WriteFile(in, nil, 0o600)
	java.Put("source", props{"connector.class": "FileStreamSource", "file": in, "topic": "moved"})
	java.Put("sink", props{"connector.class": "FileStreamSink", "file": out, "topics": "moved"})
	java.Put("paused", props{"connector.class": "FileStreamSink", "file": out, "topics": "other"})
	java.Do("PUT", "/connectors/paused/pause", nil, nil)
	copyLine("java")
	_, err := worker.Open(t.Context(), workertest.Config(r.props, r.plugins()))
	contains(t, fmt.Sprint(err), "stop the Java workers")
	java.End(syscall.SIGTERM)

	ottla := r.start()
	copyLine("ottla")
	awaitStatus(ottla, "paused", all(1, "PAUSED"))
	ottla.Do("DELETE", "/connectors/paused", nil, nil)
	ottla.Put("new", props{"connector.class": "FileStreamSource", "file": in, "topic": "new"})
	ottla.Do("POST", "/connectors/new/tasks/0/restart", nil, nil)
	ottla.Do(
		"POST",
		"/connectors",
		map[string]any{
			"name":          "stopped",
			"initial_state": "STOPPED",
			"config":        props{"connector.class": "FileStreamSink", "topics": "other"},
		},
		nil,
	)
	r.values("new", 2)
	ottla.Stop()

	java = testbed.StartJavaConnect(t, r.props, testbed.ConnectFile)
	copyLine("java again")
	equal(t, r.values("new", 3), []string{"java", "ottla", "java again"})
	awaitBody(t, java.URL, "/connectors/stopped/status", `"state":"STOPPED"`)
	var names []string
	java.Do("GET", "/connectors", nil, &names)
	equal(t, slices.Sorted(slices.Values(names)), []string{"new", "sink", "source", "stopped"})
}

// transcript returns the responses to a series of requests. A line with "until" repeats its request
// until the response has the texts after it, and one with "shape" compares only the names of members.
// Restarts come last: if a stop overtakes one, Java keeps the task in the state RUNNING.
func transcript(t *testing.T, url, dir string) (responses []string) {
	const source = `{"connector.class":"FileStreamSource","file":"DIR/rest","topic":"rest","tasks.max":1}`
	const plugin = "/connector-plugins/org.apache.kafka.connect.file.FileStreamSinkConnector/config"
	for line := range strings.Lines(strings.ReplaceAll(`GET /
GET /health
GET /connectors
POST /connectors {"name":"c","config":`+source+`}
POST /connectors {"name":"c","config":`+source+`}
POST /connectors {"name":"d","config":{"connector.class":"Nothing"}}
POST /connectors {"name":"d","config":{"connector.class":"FileStreamSink"}}
POST /connectors {"name":"d","config":{"name":"e"}}
POST /connectors {"name":"d","config":{}}
until GET /connectors/c/status "id":0,"state":"RUNNING"&"connector":{"state":"RUNNING"
until GET /connectors/c/offsets "position":2
until GET /connectors/c/topics ["rest"]
GET /connectors/c
GET /connectors/c/config
GET /connectors/c/tasks/0/status
GET /connectors/c/tasks/1/status
GET /connectors?expand=status&expand=info
shape GET /connectors/c/tasks
GET /connectors/d
GET /connectors/d/status
GET /connectors/d/topics
GET /connectors/d/offsets
DELETE /connectors/d
PUT /connectors/d/pause
POST /connectors/d/restart
GET /nothing
DELETE /connectors/c/offsets
PUT /connectors/c/pause
until GET /connectors/c/status "id":0,"state":"PAUSED"&"connector":{"state":"PAUSED"
PUT /connectors/c/resume
until GET /connectors/c/status "id":0,"state":"RUNNING"&"connector":{"state":"RUNNING"
PUT /connectors/c/stop
until GET /connectors/c/status "tasks":[]&STOPPED
PATCH /connectors/c/config {"tasks.max":null,"batch.size":5}
PUT /connectors/c/config `+source+`
PATCH /connectors/c/offsets {"offsets":[]}
PATCH /connectors/c/offsets {"offsets":[{"partition":{"filename":"f"},"offset":{"position":1}}]}
PATCH /connectors/c/offsets {"offsets":[{"partition":{"filename":"DIR/rest"},"offset":null}]}
GET /connectors/c/offsets
DELETE /connectors/c/offsets
GET /connectors/c/offsets
PUT /connectors/c/topics/reset
until GET /connectors/c/topics []
PUT /connectors/c/resume
until GET /connectors/c/status "id":0,"state":"RUNNING"&"connector":{"state":"RUNNING"
POST /connectors/c/restart
POST /connectors/c/tasks/0/restart
POST /connectors/c/tasks/1/restart
POST /connectors/c/restart?includeTasks=true
until GET /connectors/c/status "id":0,"state":"RUNNING"&"connector":{"state":"RUNNING"
DELETE /connectors/c
POST /connectors {"name":"s","initial_state":"STOPPED","config":{"connector.class":"FileStreamSink","topics":"rest"}}
until GET /connectors/s/status STOPPED
PATCH /connectors/s/offsets {"offsets":[{"partition":{"kafka_topic":"rest","kafka_partition":0},"offset":{"kafka_offset":1}}]}
GET /connectors/s/offsets
DELETE /connectors/s/offsets
DELETE /connectors/s
shape GET /connector-plugins
shape GET `+plugin+`
GET /connector-plugins/Nothing/config
shape PUT `+plugin+`/validate {"connector.class":"org.apache.kafka.connect.file.FileStreamSinkConnector","name":"v","topics":"t"}
shape GET /admin/loggers/root`, "DIR", dir)) {
		f := strings.Fields(line + ` ""`)
		mode := ""
		if f[0] == "until" || f[0] == "shape" {
			mode = f[0]
			f = f[1:]
		}
		var awaited []string
		if mode == "until" {
			awaited = strings.Split(f[2], "&")
		}
		if mode == "until" || f[2] == `""` {
			f[2] = ""
		}
		var code int
		var body string
		wait.For(t, "the response is final", func() error {
			code, body = call(t, url, f[0], f[1], f[2])
			rebalancing := code >= 409 && (strings.Contains(body, "rebalance") || strings.Contains(body, "stale"))
			if rebalancing ||
				slices.ContainsFunc(awaited, func(part string) bool { return !strings.Contains(body, part) }) {
				return fmt.Errorf("%s: %s", line, body)
			}
			return nil
		})
		var v any
		json.Unmarshal([]byte(body), &v)
		text, _ := json.Marshal(normalize(v, mode == "shape"))
		responses = append(responses, fmt.Sprintf("%s: %d %s", strings.TrimSpace(line), code, text))
	}
	return responses
}

// normalize removes what may differ: versions, worker IDs, the wording of messages and Ottla's additions.
func normalize(v any, shape bool) any {
	switch v := v.(type) {
	case map[string]any:
		delete(v, "ottla")
		delete(v, "head_crc32") // with which the file source detects a replaced file
		for name, member := range maps.Clone(v) {
			v[name] = normalize(member, shape)
			if slices.Contains([]string{"version", "commit", "worker_id", "message"}, name) ||
				shape && name == "config" {
				v[name] = "…"
			}
		}
		return v
	case []any:
		if shape && len(v) > 0 {
			return normalize(v[0], shape)
		}
		for i := range v {
			v[i] = normalize(v[i], shape)
		}
	}
	if shape {
		return nil
	}
	return v
}
