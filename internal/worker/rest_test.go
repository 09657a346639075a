package worker_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

// expect sends "METHOD path body" and checks the status code and a part of the response.
func expect(w *workertest.Worker, request string, code int, part string) {
	w.TB.Helper()
	fields := strings.SplitN(request+" ", " ", 3)
	if got, body := call(w.TB, w.URL, fields[0], fields[1], fields[2]); got != code || !strings.Contains(body, part) {
		w.TB.Errorf("%.300s:\ngot  %d %.1500s\nwant %d %s", request, got, body, code, part)
	}
}

func TestLifecycleOfASource(t *testing.T) {
	r := newRig(t)
	r.setLimit(2)
	w := r.start()
	expect(w, `POST /connectors/ {"name":"a/b","config":{"connector.class":"Counter","topic":"out","tasks.max":1,"_comment":true}}`, 201,
		`{"name":"a/b","config":{"_comment":"true","connector.class":"Counter","name":"a/b","tasks.max":"1",`+
			`"topic":"out"},"tasks":[],"type":"source"}`)
	const c = "/connectors/a%2Fb"
	r.expectCounts(1, 2)
	expect(w, "GET "+c+"/status", 200, "_comment: unknown property")
	expect(w, "GET /connectors?expand=info", 200, `"tasks":[{"connector":"a/b","task":0}]`)
	expect(w, "DELETE "+c+"/offsets", 400, "STOPPED")

	expect(w, "PUT "+c+"/pause", 202, "")
	awaitStatus(w, "a/b", all(1, "PAUSED"))
	r.setLimit(3)
	expect(w, "GET "+c+"/offsets", 200, `{"next":2}`)
	expect(w, "PUT "+c+"/resume", 202, "")
	r.expectCounts(1, 3)

	for i, request := range []string{"/tasks/0/restart", "/restart?includeTasks=true"} {
		expect(w, "POST "+c+request, []int{204, 202}[i], []string{"", `"id":0,"state":"RESTARTING"`}[i])
		r.setLimit(10 + i)
		wait.For(t, "the task has restarted", func() (err error) {
			r.locked(func() {
				if r.starts["a/b"] != 3+i {
					err = fmt.Errorf("%d starts", r.starts["a/b"])
				}
			})
			return err
		})
	}
	r.expectCounts(1, 11)
	expect(w, "POST "+c+"/restart?includeTasks=true&onlyFailed=true", 202, `"id":0,"state":"RUNNING"`)

	expect(w, "PUT "+c+"/stop", 204, "")
	expect(w, "PATCH "+c+`/offsets {"offsets":[{"partition":{"id":"0"},"offset":{"next":[]}}]}`,
		400, "must not be an array")
	expect(w, "PATCH "+c+`/offsets {"offsets":[{"partition":{"id":"0"},"offset":{"next":10}}]}`, 200, "altered")
	expect(w, "GET "+c+"/tasks", 200, "[]")
	expect(w, "PUT "+c+"/resume", 202, "")
	equal(t, r.values("out", 12)[10:], []string{"0:10", "0:10"})
	expect(w, "PUT "+c+"/stop", 204, "")
	expect(w, "DELETE "+c+"/offsets", 200, "reset")
	expect(w, "GET "+c+"/offsets", 200, `{"offsets":[]}`)
	expect(w, "PATCH "+c+`/config {"_comment":null,"tasks.max":2}`, 200,
		`"config":{"connector.class":"Counter","name":"a/b","tasks.max":"2","topic":"out"}`)

	req, _ := http.NewRequest("DELETE", w.URL+c, nil)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	equal(t, []any{resp.StatusCode, resp.Header.Get(worker.NoticeHeader)}, []any{204, "drop the counter"})
	expect(w, "GET /connectors", 200, "[]")
}

func TestOffsetsOfASink(t *testing.T) {
	r := newRig(t)
	r.produce("in", "a", "b")
	w := r.start()
	w.Put("c", sink())
	r.awaitReceived("a", "b")
	const partition = `PATCH /connectors/c/offsets {"offsets":[{"partition":{"kafka_topic":"in","kafka_partition":0},"offset":`
	expect(w, "PUT /connectors/c/stop", 204, "")
	expect(w, partition+`{"kafka_offset":-1}}]}`, 400, "kafka_offset")
	expect(w, partition+`{"kafka_offset":1}}]}`, 200, "altered")
	expect(w, "GET /connectors/c/offsets",
		200, `{"offsets":[{"partition":{"kafka_partition":0,"kafka_topic":"in"},"offset":{"kafka_offset":1}}]}`)
	expect(w, "PUT /connectors/c/resume", 202, "")
	r.awaitReceived("a", "b", "b")
	for _, request := range []string{partition + `null}]}`, "DELETE /connectors/c/offsets"} {
		expect(w, "PUT /connectors/c/stop", 204, "")
		expect(w, request, 200, "successfully")
		expect(w, "GET /connectors/c/offsets", 200, `{"offsets":[]}`)
	}
}

func TestBadRequests(t *testing.T) {
	r := newRig(t)
	allowed := t.TempDir()
	outside := t.TempDir()
	os.WriteFile(filepath.Join(outside, "secrets"), []byte("key=value"), 0o600)
	w := workertest.Start(t, with(r.props, "connector.client.config.override.policy", "Allowlist",
		"connector.client.config.override.allowlist",
		"security.protocol,ssl.truststore.location,ssl.truststore.type,linger.ms"), r.plugins(),
		func(cfg *worker.Config) { cfg.Access = worker.Access{Paths: []string{allowed}} })
	for config, message := range (props{
		`"connector.class":"Nothing"`:                   "available classes are",
		`"name":"other"`:                                "does not match",
		`"topic":null`:                                  "must be a string",
		`"tasks.max":"many"`:                            "tasks.max: invalid value",
		`"value.converter":"Nothing"`:                   "value.converter: class",
		`"transforms":"t"`:                              "transforms.t.type: missing",
		`"transforms":"t","transforms.t.predicate":"p"`: "is not listed",
		`"exactly.once.support":"required"`:             "exactly.once.source.support=enabled",
		`"transaction.boundary":"connector"`:            "not supported",
		`"topic.creation.default.partitions":0`:         "topic.creation.default.partitions",
		`"producer.override.acks":1`:                    "does not allow this override",
		`"producer.override.linger.ms":-1`:              "producer.override.linger.ms: invalid value",
		`"connector.class":"Memory"`:                    "exactly one of topics and topics.regex",
		`"connector.class":"Memory","topics.regex":".*","errors.deadletterqueue.topic.name":"d"`: "must not match the dead-letter topic",
		`"connector.class":"FileStreamSource","topic":"t","file":"` + outside +
			`/f"`: "ottla.connect.allowed.paths",
		`"topic":"${file:` + outside +
			`/secrets:key}"`: "ottla.connect.allowed.paths",
		`"topic":"${env:PATH}"`:                                "ottla.connect.allowed.env",
		`"url":"https://host?key=left-out-of-backup-AB"`:       "url: its secret was left out of the backup",
		`"db.password":"${vault:db:password}"`:                 "add vault to the worker's config.providers",
		`"url":"https://ann:${vault:secret/db:password}@host"`: "add vault to the worker's config.providers",
		`"producer.override.security.protocol":"SSL","producer.override.ssl.truststore.type":"PEM",` +
			`"producer.override.ssl.truststore.location":"` +
			outside + `/secrets"`: "ottla.connect.allowed.paths",
	}) {
		expect(w, `PUT /connectors/c/config {"connector.class":"Counter",`+config+`}`, 400, message)
	}
	expect(w, `PUT /connectors/c/config {"pass":hunter2}`, 400, "not valid JSON")
	expect(w, `PUT /connectors/c/config []`, 400, "unexpected JSON array")
	expect(w, `PUT /connectors/c/config {"a":"`+strings.Repeat("x", 512<<10)+`"}`, 413, "larger than")
	expect(w, `POST /connectors {"config":{"connector.class":"Counter"}}`, 400, "name: missing")
	for _, request := range []string{
		"GET /connectors/c", "DELETE /connectors/c", "PUT /connectors/c/pause", "GET /connectors/c/offsets",
		"PATCH /connectors/c/config {}", "GET /nothing",
	} {
		expect(w, request, 404, `{"error_code":404,"message":`)
	}
	expect(w, "DELETE /connectors", 405, `"error_code":405`)
	expect(w, `PUT /connector-plugins/Counter/config/validate {"name":"c","pass":"hunter2","tasks.max":0}`,
		200, `"error_count":1`)
	expect(w, `PUT /connector-plugins/Counter/config/validate {"pass":"hunter2"}`,
		200, `{"name":"pass","value":"[hidden]"`)
	expect(w, `PUT /admin/loggers/test?scope=cluster {"level":"debug"}`, 204, "")
	expect(w, `GET /admin/loggers/test.CounterConnector`, 200, `"level":"DEBUG"`)
	expect(w, `GET /admin/loggers/root`, 200, `{"level":"INFO","last_modified":null}`)
}

func TestBadWorkerProperties(t *testing.T) {
	r := newRig(t)
	r.admin.CreateTopic(t.Context(), 1, 1, nil, "deleting")
	r.admin.CreateTopic(t.Context(), 2, 1, map[string]*string{"cleanup.policy": new("compact")}, "wide")
	for property, message := range (props{
		"config.storage.topic=deleting":                "cleanup.policy=compact",
		"config.storage.topic=wide":                    "exactly one",
		"config.storage.topic=g-offset":                "three different topics",
		"status.storage.replication.factor=3":          "cannot create topic",
		"session.timeout.ms=1":                         "the broker rejects session.timeout.ms",
		"key.converter=Nothing":                        "could not be found",
		"producer.compression.type=rar":                "producer.compression.type",
		"rest.extension.classes=a.B":                   "not supported",
		"connector.client.config.override.policy=Some": "must be All",
	}) {
		name, value, _ := strings.Cut(property, "=")
		base := with(r.props, "status.storage.topic", name+"-status")
		cfg := workertest.Config(with(base, name, value), r.plugins())
		ctx, giveUp := context.WithCancel(t.Context())
		cfg.Waiting = func(err error) {
			if errors.Is(err, kerr.InvalidReplicationFactor) {
				giveUp()
			}
		}
		_, err := worker.Open(ctx, cfg)
		giveUp()
		contains(t, fmt.Sprint(err), message)
	}
}

func TestAWorkerNeedsNoPropertiesButItsBrokers(t *testing.T) {
	r := newRig(t)
	r.setLimit(1)
	workertest.Start(t, props{"bootstrap.servers": r.bootstrap}, r.plugins()).Put("c", counter())
	equal(t, r.values("out", 1), []string{`{"schema":null,"payload":"0:0"}`})
	topics, _ := r.admin.ListTopics(t.Context())
	equal(t, topics.Names(), []string{"connect-configs", "connect-offsets", "connect-status", "out"})
}

// The records are as a Java worker writes them, in an order that compaction can leave.
func TestTheTopicsOfJavaWorkers(t *testing.T) {
	r := newRig(t)
	r.setLimit(6)
	for _, topic := range []string{"g-config", "g-offset"} {
		r.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"cleanup.policy": new("compact")}, topic)
	}
	var records []*kgo.Record
	for _, line := range []string{
		`g-config|session-key|{"key":"AAAA","algorithm":"HmacSHA256","creation-timestamp":1}`,
		`g-config|connector-a-1|{"properties":{"connector.class":"Counter","name":"a-1","topic":"out"}}`,
		`g-config|task-a-1-0|{"properties":{"connector.class":"Counter","name":"a-1","task.class":"a.JavaTask","topic":"wrong"}}`,
		`g-config|commit-a-1|{"tasks":1}`,
		`g-config|target-state-stopped|{"state":"PAUSED","state.v2":"STOPPED"}`,
		`g-config|commit-stopped|{"tasks":3}`,
		`g-config|connector-stopped|{"properties":{"connector.class":"Counter","name":"stopped"}}`,
		`g-config|connector-java|{"properties":{"connector.class":"com.example.JavaOnly","name":"java"}}`,
		`g-config|connector-broken|not JSON`,
		`g-offset|["a-1", {"id": "0"}]|{"next":5}`,
	} {
		f := strings.Split(line, "|")
		records = append(records, &kgo.Record{Topic: f[0], Key: []byte(f[1]), Value: []byte(f[2])})
	}
	testbed.Produce(t, r.bootstrap, records...)
	w := r.start()
	equal(t, r.values("out", 1), []string{"0:5"})
	written := testbed.Consume(t, r.bootstrap, "g-offset", 2)[1]
	equal(t, string(written.Key)+string(written.Value), `["a-1", {"id": "0"}]{"next":6}`)
	expect(w, "GET /connectors", 200, `["a-1","java","stopped"]`)
	awaitBody(t, w.URL, "/connectors/stopped/status", `"state":"STOPPED"`)
	awaitBody(t, w.URL, "/connectors/java/status", "Java plugins cannot be loaded")

	expect(w, `PATCH /connectors/stopped/offsets {"offsets":[{"partition":{"b":1,"q":"<t>"},"offset":{"lsn":9007199254740993}}]}`, 200, "")
	written = testbed.Consume(t, r.bootstrap, "g-offset", 3)[2]
	equal(t, string(written.Key)+string(written.Value), `["stopped",{"q":"<t>","b":1}]{"lsn":9007199254740993}`) // in the order of a HashMap
}

func TestAWorkerStartsOnATopicThatEndsInAGap(t *testing.T) {
	testbed.Require(t)
	r := newRig(t)
	r.produce("g-status", "deleted")
	var before kadm.Offsets
	before.AddOffset("g-status", 0, 1, -1)
	if deleted, err := r.admin.DeleteRecords(t.Context(), before); err != nil || deleted.Error() != nil {
		t.Fatal(err, deleted)
	}
	r.admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}},
		"g-status")
	r.start().Put("c", sink())
}

func TestDenialNamesTheAllowedPaths(t *testing.T) {
	dir, _ := os.Getwd()
	for _, c := range []struct {
		allowed    []string
		name, want string
	}{
		{nil, "/srv/f", "which is empty"},
		{[]string{"/srv/a", "", "b"}, "/srv/f", "or use a path in /srv/a, " + dir + "/b"},
		{
			[]string{"/srv/a"},
			"a/f",
			"or use a path in /srv/a; a relative path starts at the worker's working directory",
		},
	} {
		_, err := worker.Access{Paths: c.allowed}.Path(c.name)
		if !strings.HasSuffix(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestAccess(t *testing.T) {
	root, _ := filepath.EvalSymlinks(t.TempDir())
	for _, dir := range []string{"data/logs", "data-other", "outside"} {
		os.MkdirAll(filepath.Join(root, dir), 0o700)
	}
	for link, target := range (props{
		"data/out": "../outside", "data/dangling": "../outside/new", "data/loop": "loop", "alias": "data",
	}) {
		os.Symlink(target, filepath.Join(root, link))
	}
	access := worker.Access{
		Paths:  []string{root + "/alias"},
		Denied: []string{root + "/data/logs"},
		Env:    []string{"WORKER_TEST_A*"},
	}
	for name, want := range (props{
		"data/new/file": "data/new/file", "alias/f": "data/f", "data": "data",
		"data-other/f": "", "data/../outside/f": "", "data/out/f": "", "data/dangling": "", "data/loop": "",
		"data/logs/f": "", "alias/logs": "",
	}) {
		got, err := access.Path(root + "/" + name)
		if strings.TrimPrefix(got, root+"/") != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
	t.Setenv("WORKER_TEST_A1", "a")
	t.Setenv("WORKER_TEST_B", "b")
	equal(t, fmt.Sprintln(access.LookupEnv("WORKER_TEST_A1"))+fmt.Sprintln(access.LookupEnv("WORKER_TEST_B")),
		"a true\n false\n")
	access.Unrestricted = true
	_, denied := access.Path(root + "/alias/logs/f")
	_, err := access.Path(root + "/outside/f")
	equal(t, []bool{denied != nil, err == nil}, []bool{true, true})
}
