package worker_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

const stringConverter = "org.apache.kafka.connect.storage.StringConverter"

// bothRuntimes is two Ottla workers that reach a Java worker through a proxy.
type bothRuntimes struct {
	*rig
	java  *testbed.JavaConnect
	proxy *testbed.Interceptor
	a, b  *workertest.Worker
}

func TestOneEndpointWithJavaConnect(t *testing.T) {
	testbed.Require(t)
	r := newRig(t)
	javaProps := with(
		testbed.WorkerProperties(r.bootstrap, "java"),
		"plugin.path", testbed.HomeMadePlugins(t),
		"key.converter", stringConverter,
		"value.converter", stringConverter,
		"config.providers", "file",
		"config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider",
	)
	java := testbed.StartJavaConnect(t, javaProps, testbed.ConnectFile)
	proxy := testbed.Intercept(t, java.URL)
	r.props = with(r.props, javaURL, proxy.URL, worker.JavaPrefix+"timeout.ms", "60000")
	s := &bothRuntimes{rig: r, java: java, proxy: proxy, a: r.start(), b: r.start()}

	run := func(name string, scenario func(*testing.T)) {
		t.Run(name, func(t *testing.T) {
			defer s.clear()
			scenario(t)
		})
	}
	run("lifecycle", s.lifecycle)
	run("routing", s.routing)
	run("names", s.names)
	run("secrets", s.secrets)
	run("outage", s.outage)
	run("move", s.moveBackAndForth)
	run("move without the class", s.moveInherited)
	run("refused move", s.refusedMove)
	run("undone move", s.undoneMove)
	run("failed move", s.failedMove)
	run("two Java workers", func(t *testing.T) {
		follower := testbed.StartJavaConnect(t, javaProps, testbed.ConnectFile)
		w := r.start(javaURL, "http://"+testbed.FreeAddr(t)+","+follower.URL)
		defer w.Stop()
		p := newPipe(t, "two")
		w.Put("two-source", p.source)
		w.Put("two-sink", p.sink)
		for i, to := range []string{"java", "ottla", "java"} {
			for _, name := range []string{"two-source", "two-sink"} {
				expectAt(t, w.URL, "POST /connectors/"+name+"/move", `{"to":"`+to+`"}`, 200)
			}
			p.copy(fmt.Sprint("line ", i), fmt.Sprint("line ", i))
		}
	})
}

func (s *bothRuntimes) clear() {
	s.proxy.Set(nil)
	var names []string
	s.a.Do("GET", "/connectors", nil, &names)
	for _, name := range names {
		call(s.T, s.a.URL, "DELETE", "/connectors/"+name, "")
	}
}

func ticks(more ...string) props {
	return with(props{"connector.class": testbed.HomeMadeSource, "topic": "ticks"}, more...)
}

func toJSON(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

func creation(name string, config props) string {
	return toJSON(map[string]any{"name": name, "config": config})
}

func (s *bothRuntimes) lifecycle(t *testing.T) {
	for runtime, config := range map[string]props{"java": ticks(), "ottla": counter()} {
		mark := `"runtime":"` + runtime + `"`
		path := "/connectors/" + runtime
		expectAt(t, s.a.URL, "POST /connectors", creation(runtime, config), 201, mark)
		expectAt(t, s.b.URL, "GET "+path+"/status", "", 200, mark, `"type":"source"`)
		expectAt(t, s.b.URL, "GET "+path, "", 200, mark)
		awaitStatus(s.b, runtime, all(1, "RUNNING"))
		expectAt(t, s.b.URL, "GET "+path+"/config", "", 200, config["connector.class"])
		expectAt(t, s.b.URL, "GET "+path+"/tasks", "", 200, `"task":0`)
		expectAt(t, s.b.URL, "GET "+path+"/tasks/0/status", "", 200, "RUNNING")
		expectAt(t, s.b.URL, "GET "+path+"/tasks/1/status", "", 404)
		expectAt(t, s.b.URL, "PUT "+path+"/pause", "", 202)
		awaitStatus(s.a, runtime, all(1, "PAUSED"))
		expectAt(t, s.b.URL, "PUT "+path+"/resume", "", 202)
		awaitStatus(s.a, runtime, all(1, "RUNNING"))
	}
	expectAt(t, s.a.URL, "GET /connectors", "", 200, `["java","ottla"]`)
	var expanded map[string]struct{ Status, Info worker.Status }
	expectAt(t, s.a.URL, "GET /connectors?expand=info", "", 200, testbed.HomeMadeSource)
	s.a.Do("GET", "/connectors?expand=status", nil, &expanded)
	equal(t, []string{expanded["java"].Status.Runtime, expanded["ottla"].Status.Runtime}, []string{"java", "ottla"})
	expectAt(t, s.java.URL, "GET /connectors", "", 200, `["java"]`)

	const path = "/connectors/java"
	awaitBody(t, s.a.URL, path+"/offsets", `"next":3`)
	awaitBody(t, s.a.URL, path+"/topics", `["ticks"]`)
	expectAt(t, s.a.URL, "PUT "+path+"/topics/reset", "", 202)
	expectAt(t, s.a.URL, "DELETE "+path+"/offsets", "", 400, "STOPPED state")
	expectAt(t, s.a.URL, "PUT "+path+"/stop", "", 204)
	awaitStatus(s.a, "java", all(0, ""))
	expectAt(t, s.a.URL, "PATCH "+path+"/offsets",
		`{"offsets":[{"partition":{"clock":"only"},"offset":{"next":7}}]}`, 200)
	expectAt(t, s.a.URL, "PATCH "+path+"/config", `{"ticks":8}`, 200, `"ticks":"8"`, `"topic":"ticks"`)
	expectAt(t, s.a.URL, "PUT "+path+"/resume", "", 202)
	equal(t, s.values("ticks", 4), []string{"tick 0", "tick 1", "tick 2", "tick 7"})
	expectAt(t, s.a.URL, "PUT "+path+"/config", toJSON(ticks("ticks", "1")), 200, `"ticks":"1"`)
	awaitStatus(s.a, "java", all(1, "RUNNING"))
	expectAt(t, s.a.URL, "POST "+path+"/tasks/0/restart", "", 204)
	expectAt(t, s.a.URL, "POST "+path+"/restart", "", 204)
	expectAt(t, s.a.URL, "POST "+path+"/restart?includeTasks=true", "", 202, "RESTARTING", `"runtime":"java"`)

	for _, name := range []string{"java", "ottla"} {
		expectAt(t, s.a.URL, "DELETE /connectors/"+name, "", 204)
		expectAt(t, s.b.URL, "GET /connectors/"+name+"/status", "", 404)
	}
	expectAt(t, s.b.URL, "GET /connectors", "", 200, "[]")
}

func (s *bothRuntimes) routing(t *testing.T) {
	plugins := expectAt(t, s.a.URL, "GET /connector-plugins?connectorsOnly=false", "", 200,
		`TickConnector","type":"source","version":"1.0","runtime":"java"`, testbed.HomeMadeTransform)
	equal(t, strings.Count(plugins, "FileStreamSinkConnector"), 1)
	expectAt(t, s.a.URL, "GET /connector-plugins/Tick/config", "", 200, "The number of records.")
	expectAt(t, s.a.URL, "GET /connector-plugins/Nothing/config", "", 404)
	expectAt(t, s.a.URL, "PUT /connector-plugins/Tick/config/validate", `{"name":"v"}`, 200,
		`"error_count":1`, `"runtime":"java"`)

	builtIn := props{"connector.class": "FileStreamSink", "topics": "none", "file": filepath.Join(t.TempDir(), "out")}
	shouting := with(builtIn, "transforms", "s", "transforms.s.type", testbed.HomeMadeTransform)
	const validate = "PUT /connector-plugins/FileStreamSink/config/validate"
	expectAt(t, s.a.URL, validate, toJSON(builtIn), 200, `"runtime":"ottla"`)
	expectAt(t, s.a.URL, validate, toJSON(shouting), 200, `"runtime":"java"`)
	for _, config := range []props{
		with(builtIn, "connector.class", "FileStreamSinc"),
		with(builtIn, "header.converter", "com.example.Nothing"),
		with(builtIn, "predicates", "p", "predicates.p.type", "com.example.Nothing"),
	} {
		code, text := call(t, s.a.URL, "POST", "/connectors", creation("bad", config))
		contains(t, fmt.Sprint(code, text), "400", "is not built in", "the Java cluster responded")
	}

	// The failed attempts have left the name free.
	expectAt(t, s.a.URL, "PUT /connectors/bad/config", toJSON(builtIn), 201, `"runtime":"ottla"`)
	expectAt(t, s.a.URL, "PUT /connectors/bad/config", toJSON(shouting), 409, "ottla connect move bad --to java")
	expectAt(t, s.a.URL, "PATCH /connectors/bad/config", toJSON(shouting), 409, "ottla connect move bad --to java")
	expectAt(t, s.a.URL, "PUT /connectors/loud/config", toJSON(shouting), 201, `"runtime":"java"`)
	expectAt(t, s.a.URL, "PATCH /connectors/loud/config", `{"transforms":null}`, 200, `"runtime":"java"`)
	expectAt(t, s.a.URL, validate, toJSON(with(builtIn, "name", "loud")), 200, `"runtime":"java"`)
	expectAt(t, s.a.URL, "PUT /connectors/loud/config", toJSON(sink()), 409, "ottla connect move loud --to ottla")
}

func (s *bothRuntimes) names(t *testing.T) {
	s.java.Put("direct", ticks("ticks", "0"))
	expectAt(t, s.a.URL, "POST /connectors", creation("direct", counter()), 409, "already exists on the Java cluster")
	expectAt(t, s.a.URL, "POST /connectors", creation("direct", ticks()), 409, "already exists")
	s.java.Do("DELETE", "/connectors/direct", nil, nil)
	expectAt(t, s.b.URL, "POST /connectors", creation("direct", counter()), 201)
	expectAt(t, s.a.URL, "POST /connectors", creation("direct", ticks()), 409, "already exists")

	// Nothing can keep a client of the Java cluster from taking one of Ottla's names.
	s.java.Put("direct", ticks("ticks", "0"))
	awaitBody(t, s.a.URL, "/connectors?expand=status", "created directly on the Java cluster")
	s.java.Do("DELETE", "/connectors/direct", nil, nil)

	for i := range 3 {
		name := fmt.Sprint("race", i)
		codes := make([]int, 2)
		var both sync.WaitGroup
		both.Go(func() { codes[0], _ = call(t, s.a.URL, "POST", "/connectors", creation(name, ticks("ticks", "0"))) })
		both.Go(func() { codes[1], _ = call(t, s.b.URL, "POST", "/connectors", creation(name, counter())) })
		both.Wait()
		equal(t, slices.Sorted(slices.Values(codes)), []int{201, 409})
	}

	expectAt(t, s.a.URL, "POST /connectors", creation("..", ticks()), 400)
	expectAt(t, s.a.URL, "POST /connectors", creation("a b?c#;ü", ticks("ticks", "0")), 201)
	expectAt(t, s.a.URL, "DELETE /connectors/a%20b%3Fc%23%3B%C3%BC", "", 204)
	for _, name := range []string{"a/b", "a%b", `a\b`} { // Java would create them, but could never delete them
		expectAt(t, s.a.URL, "POST /connectors", creation(name, ticks()), 400, "cannot manage")
	}
}

func (s *bothRuntimes) secrets(t *testing.T) {
	var leaked atomic.Bool
	s.proxy.Set(func(w http.ResponseWriter, r *http.Request, pass http.Handler) {
		leaked.CompareAndSwap(false, r.Header.Get("Authorization") != "")
		pass.ServeHTTP(w, r)
	})
	url := strings.Replace(s.a.URL, "://", "://alice:password@", 1)
	expectAt(t, url, "POST /connectors", creation("pin", ticks("pin", "s3cret")), 201)
	awaitStatus(s.a, "pin", all(1, "FAILED"))
	expectAt(t, s.java.URL, "GET /connectors/pin/status", "", 200, "s3cret")

	file := filepath.Join(t.TempDir(), "secrets")
	os.WriteFile(file, []byte("key=s3cret\n"), 0o600)
	referring := ticks("name", "v", "topic", "${file:"+file+":key}", "ticks", "${file:"+file+":key}")
	const validate = "PUT /connector-plugins/Tick/config/validate"
	expectAt(t, s.java.URL, validate, toJSON(referring), 200, "s3cret")
	for _, text := range []string{
		expectAt(t, url, "GET /connectors/pin/status", "", 200, "the PIN [hidden] is wrong"),
		expectAt(t, url, "GET /connectors/pin/tasks/0/status", "", 200, "[hidden]"),
		expectAt(t, url, "GET /connectors?expand=status", "", 200, "[hidden]"),
		expectAt(t, url, "POST /connectors/pin/restart?onlyFailed=true", "", 202),
		expectAt(t, url, "PATCH /connectors/pin/config", `{"ticks":"s3cret"}`, 400, "[hidden]"),
		expectAt(t, url, validate, toJSON(referring), 200, "${file:", "[hidden]"),
		expectAt(t, url, "POST /connectors", creation("v", referring), 400, "[hidden]"),
	} {
		if strings.Contains(text, "s3cret") {
			t.Errorf("the secret is in %.2000s", text)
		}
	}
	equal(t, leaked.Load(), false)
}

func (s *bothRuntimes) outage(t *testing.T) {
	s.a.Put("made", ticks("ticks", "0"))
	s.java.Put("direct", ticks("ticks", "0"))
	expectAt(t, s.a.URL, "GET /connectors", "", 200, `["direct","made"]`)

	for _, fault := range []testbed.Interception{testbed.Disconnect, testbed.Hang} {
		broken := testbed.Intercept(t, s.java.URL)
		broken.Set(fault)
		w := s.start(javaURL, broken.URL, worker.JavaPrefix+"timeout.ms", "200") // it has never seen the Java cluster
		defer w.Stop()
		w.Put("own", counter())
		expectAt(t, w.URL, "GET /connectors", "", 200, `["direct","made","own"]`)
		var expanded map[string]struct{ Status worker.Status }
		w.Do("GET", "/connectors?expand=status&expand=info", nil, &expanded)
		for _, status := range []worker.Status{expanded["made"].Status, expanded["direct"].Status, w.Status("made")} {
			equal(t, []string{status.Total().State, status.Connector.State, status.Type, status.Runtime},
				[]string{"UNREACHABLE", "UNASSIGNED", "source", "java"})
		}
		expectAt(t, w.URL, "GET /connector-plugins", "", 200, "Counter")
		expectAt(t, w.URL, "GET /", "", 200, "the Java cluster is unreachable")
		expectAt(t, w.URL, "POST /connectors", creation("direct", counter()), 409)
		expectAt(t, w.URL, "POST /connectors", creation("new", ticks()), 503, broken.URL)
		for _, request := range []string{
			"DELETE /connectors/made", "PUT /connectors/made/pause", "GET /connectors/made",
		} {
			expectAt(t, w.URL, request, "", 503, "the Java cluster is unreachable")
		}
		expectAt(t, w.URL, "DELETE /connectors/own", "", 204)
	}

	// A request whose response is lost keeps its name.
	s.proxy.Set(failAt("POST /connectors", true))
	expectAt(t, s.a.URL, "POST /connectors", creation("lost", ticks("ticks", "0")), 503, "may still take effect")
	expectAt(t, s.b.URL, "POST /connectors", creation("lost", counter()), 409)
	s.proxy.Set(nil)
	awaitStatus(s.b, "lost", all(1, "RUNNING"))

	// A worker without the property can release the names of a retired cluster.
	retired := s.start(javaURL, "")
	defer retired.Stop()
	expectAt(t, retired.URL, "GET /connectors/lost/status", "", 200, "has no "+javaURL)
	expectAt(t, retired.URL, "DELETE /connectors/lost", "", 204)
}

// failAt starts an outage at a request, which has its effect first if takesEffect is set.
func failAt(request string, takesEffect bool) testbed.Interception {
	var down atomic.Bool
	return func(w http.ResponseWriter, r *http.Request, pass http.Handler) {
		if r.Method+" "+r.URL.Path == request && !down.Swap(true) && takesEffect {
			pass.ServeHTTP(httptest.NewRecorder(), r)
		}
		if down.Load() {
			testbed.Disconnect(w, r, pass)
		}
		pass.ServeHTTP(w, r)
	}
}
