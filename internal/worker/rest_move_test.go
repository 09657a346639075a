package worker_test

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

// pipe is a source and a sink that copy the lines of one file to another.
type pipe struct {
	t             *testing.T
	in, out, want string
	source, sink  props
}

func newPipe(t *testing.T, topic string) *pipe {
	dir := t.TempDir()
	p := &pipe{t: t, in: filepath.Join(dir, "in"), out: filepath.Join(dir, "out")}
	os.WriteFile(p.in, nil, 0o600)
	common := props{"key.converter": stringConverter, "value.converter": stringConverter}
	p.source = with(common, "connector.class", "FileStreamSource", "file", p.in, "topic", topic)
	p.sink = with(common, "connector.class", "FileStreamSink", "file", p.out, "topics", topic)
	return p
}

// copy adds a line, and checks that it arrives as want, with no earlier line lost or repeated.
func (p *pipe) copy(line, want string) {
	p.t.Helper()
	f, _ := os.OpenFile(p.in, os.O_APPEND|os.O_WRONLY, 0o600)
	fmt.Fprintln(f, line)
	f.Close()
	p.want += want + "\n"
	var text []byte
	wait.For(p.t, "the sink has written "+want, func() error {
		if text, _ = os.ReadFile(p.out); !strings.Contains(string(text), want+"\n") {
			return fmt.Errorf("it has %q", text)
		}
		return nil
	})
	equal(p.t, string(text), p.want)
}

func (s *bothRuntimes) move(t *testing.T, name, to string, config props, code int, parts ...string) {
	t.Helper()
	body := toJSON(map[string]any{"to": to, "config": config})
	expectAt(t, s.a.URL, "POST /connectors/"+name+"/move", body, code, parts...)
}

// awaitIn waits until a connector has a state in one runtime, and checks that the move has ended.
func (s *bothRuntimes) awaitIn(t *testing.T, name, runtime, state string) {
	t.Helper()
	status := awaitStatus(s.b, name, func(status worker.Status) bool {
		// A connector that is paused from its start has no tasks.
		return status.Connector.State == state && (state == "PAUSED" || all(1, state)(status))
	})
	equal(t, status.Runtime, runtime)
	equal(t, status.Total().Warnings, []string{})
	code, _ := call(t, s.java.URL, "GET", "/connectors/"+name, "")
	equal(t, code == http.StatusOK, runtime == "java")
}

func (s *bothRuntimes) moveBackAndForth(t *testing.T) {
	p := newPipe(t, "moved")
	s.a.Put("source", p.source)
	s.a.Put("sink", p.sink)
	p.copy("one", "one")

	s.move(t, "source", "java", nil, 200, "moved source to java")
	s.move(t, "source", "java", nil, 200, "already")
	s.move(t, "sink", "java", with(p.sink, "transforms", "s", "transforms.s.type", testbed.HomeMadeTransform), 200)
	s.awaitIn(t, "source", "java", "RUNNING")
	s.awaitIn(t, "sink", "java", "RUNNING")
	p.copy("two", "TWO")

	// A paused connector stays paused, and a sink's offsets follow it to another consumer group.
	s.a.Do("PUT", "/connectors/source/pause", nil, nil)
	s.awaitIn(t, "source", "java", "PAUSED")
	s.move(t, "source", "ottla", nil, 200)
	s.awaitIn(t, "source", "ottla", "PAUSED")
	s.a.Do("PUT", "/connectors/source/resume", nil, nil)
	s.move(t, "sink", "ottla", nil, 400, "is not built in")
	s.move(t, "sink", "ottla", with(p.sink, "consumer.override.group.id", "other"), 200)
	p.copy("three", "three")
}

// moveInherited moves connectors whose classes the worker lacks, as after it has replaced Java workers.
func (s *bothRuntimes) moveInherited(t *testing.T) {
	p := newPipe(t, "inherited")
	group := with(s.props)
	maps.Copy(group, testbed.WorkerProperties(s.bootstrap, "heir"))
	earlier := workertest.Start(t, group, s.plugins())
	earlier.Put("old-source", p.source)
	earlier.Put("old-sink", p.sink)
	p.copy("one", "one")
	earlier.Stop()

	heir := workertest.Start(t, group, connect.Plugins{})
	for _, name := range []string{"old-source", "old-sink"} {
		awaitBody(t, heir.URL, "/connectors/"+name+"/status", "FAILED")
		expectAt(t, heir.URL, "POST /connectors/"+name+"/move", `{"to":"java"}`, 200)
	}
	p.copy("two", "two")
}

func (s *bothRuntimes) refusedMove(t *testing.T) {
	p := newPipe(t, "refused")
	s.a.Put("stays", p.source)
	s.move(t, "nothing", "java", nil, 404)
	s.move(t, "stays", "python", nil, 400)
	s.move(t, "stays", "java", p.sink, 400, "cannot turn a source into a sink")
	s.move(t, "stays", "java", with(p.source, "key.converter", ""), 400, "--same-converters")
	s.move(t, "stays", "java", with(p.source, "batch.size", "many"), 400, "the Java cluster rejects the config")
	s.java.Put("stays", ticks("ticks", "0"))
	s.move(t, "stays", "java", nil, 409, "another connector named stays")
	s.java.Do("DELETE", "/connectors/stays", nil, nil)

	for root, want := range map[string]string{
		`{"version":"4.2.0","kafka_cluster_id":"other"}`:                     "would use other topics",
		`{"version":"7.6.1-ccs","kafka_cluster_id":"` + s.clusterID() + `"}`: "3.7 or later",
	} {
		s.proxy.Set(func(w http.ResponseWriter, r *http.Request, pass http.Handler) {
			if r.URL.Path == "/" {
				fmt.Fprint(w, root)
			} else {
				pass.ServeHTTP(w, r)
			}
		})
		s.move(t, "stays", "java", nil, 409, want)
	}
	equal(t, s.a.Status("stays").Total().State, "RUNNING")
}

func (s *bothRuntimes) clusterID() string {
	var root struct {
		ID string `json:"kafka_cluster_id"`
	}
	s.a.Do("GET", "/", nil, &root)
	return root.ID
}

// undoneMove has the Java cluster claim to store offsets without doing so.
func (s *bothRuntimes) undoneMove(t *testing.T) {
	p := newPipe(t, "undone")
	s.a.Put("u", p.source)
	s.a.Put("v", p.sink)
	p.copy("one", "one")

	meanwhile := make(chan string, 1)
	s.proxy.Set(func(w http.ResponseWriter, r *http.Request, pass http.Handler) {
		if r.Method != http.MethodPatch {
			pass.ServeHTTP(w, r)
			return
		}
		resumed, _ := call(t, s.b.URL, "PUT", "/connectors/u/resume", "")
		moved, text := call(t, s.b.URL, "POST", "/connectors/u/move", `{"to":"ottla"}`)
		meanwhile <- fmt.Sprint(resumed, moved, text)
	})
	s.move(t, "u", "java", nil, 500, "the offsets differ", "The move is canceled")
	contains(t, <-meanwhile, "409 409", "is being moved")
	s.awaitIn(t, "u", "ottla", "RUNNING")
	p.copy("two", "two")
}

// failedMove starts an outage of the Java cluster at each of the requests with which a move changes it.
func (s *bothRuntimes) failedMove(t *testing.T) {
	p := newPipe(t, "failed")
	s.a.Put("f", p.source)
	s.a.Put("g", p.sink)
	p.copy("start", "start")
	for i, c := range []struct {
		to, request string
		takesEffect bool
		then        string // the runtime to which the next request moves the connector
	}{
		{to: "java", request: "POST /connectors", takesEffect: true, then: "ottla"},
		{to: "java", request: "PATCH /connectors/f/offsets", then: "java"},
		{to: "ottla", request: "PUT /connectors/f/stop", takesEffect: true, then: "java"},
		{to: "ottla", request: "DELETE /connectors/f", then: "ottla"},
		{to: "java", request: "PUT /connectors/f/resume", then: "java"},
		{to: "ottla", request: "DELETE /connectors/f", takesEffect: true, then: "ottla"},
	} {
		s.proxy.Set(failAt(c.request, c.takesEffect))
		s.move(t, "f", c.to, nil, 503, "is incomplete", "ottla connect move f --to "+c.to)
		expectAt(t, s.b.URL, "GET /connectors", "", 200, `["f","g"]`)
		expectAt(t, s.b.URL, "GET /connectors/f/status", "", 200, "is incomplete")
		if c.request == "POST /connectors" {
			p.copy("meanwhile", "meanwhile") // Ottla's connector does not wait for the Java cluster
		}

		s.proxy.Set(nil)
		expectAt(t, s.b.URL, "PUT /connectors/f/resume", "", 409, "is incomplete")
		expectAt(t, s.b.URL, "PUT /connectors/f/config", toJSON(p.source), 409, "is incomplete")
		s.move(t, "f", c.then, nil, 200)
		s.awaitIn(t, "f", c.then, "RUNNING")
		p.copy(fmt.Sprint("line ", i), fmt.Sprint("line ", i))
	}
}
