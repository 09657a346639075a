package registry

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

type instance struct {
	*Registry
	t *testing.T
}

func properties(bootstrap string) map[string]string {
	return map[string]string{
		"kafkastore.bootstrap.servers": bootstrap,
		"kafkastore.timeout.ms":        "300000",
		"kafkastore.init.timeout.ms":   "300000",
	}
}

func open(t *testing.T, bootstrap string) instance {
	t.Helper()
	return openWith(t, properties(bootstrap))
}

func openWith(t *testing.T, props map[string]string) instance {
	t.Helper()
	r, err := Open(t.Context(), Config{Properties: props})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(context.Background()) })
	return instance{r, t}
}

func (r instance) call(request, body string) (int, string) {
	method, path, _ := strings.Cut(request, " ")
	w := httptest.NewRecorder()
	r.Handler().ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	return w.Code, w.Body.String()
}

// run sends requests. An expectation is the whole body, or a part of it after "~", or an error
// code after "!".
func (r instance) run(steps [][3]string) {
	r.t.Helper()
	for _, s := range steps {
		status, got := r.call(s[0], s[1])
		ok := status == 200 && (got == s[2] || s[2][0] == '~' && strings.Contains(got, s[2][1:]))
		if s[2][0] == '!' {
			ok = fmt.Sprint(status) == s[2][1:4] && strings.HasPrefix(got, `{"error_code":`+s[2][1:]+",")
		}
		if !ok {
			r.t.Errorf("%s %.200s:\ngot  %d %.500s\nwant %s", s[0], s[1], status, got, s[2])
		}
	}
}

func body(schema string, more ...string) string {
	return "{" + strings.Join(append(more, `"schema":`+string(marshal(schema))), ",") + "}"
}

func avroRecord(fields string) string {
	return `{"type":"record","name":"R","fields":[` + fields + `]}`
}

func TestRESTInterface(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	empty := avroRecord("")
	optional := avroRecord(`{"name":"a","type":"int","default":0}`)
	required := avroRecord(`{"name":"a","type":"int"}`)
	user := body(`["null","R"]`, `"references":[{"name":"R","subject":"s","version":1}]`)
	open(t, bootstrap).run([][3]string{
		{"GET /subjects", "", `[]`},
		{"GET /subjects/s/versions", "", "!40401"},
		{"POST /subjects/s/versions", body(empty), `~"version":1,"id":1,`},
		{"POST /subjects/s/versions", body(" " + empty), `~"version":1,"id":1,`},
		{"POST /subjects/a%2Fb/versions/", body(empty, `"schemaType":"AVRO"`), `~"subject":"a/b","version":1,"id":1,`},
		{"POST /subjects/s/versions", body(required), "!409"},
		{
			"POST /compatibility/subjects/s/versions/latest?verbose=true",
			body(required),
			"~READER_FIELD_MISSING_DEFAULT_VALUE",
		},
		{"POST /subjects/s/versions", body(optional), `~"version":2,"id":2,`},
		{"POST /compatibility/subjects/s/versions", body(required), `{"is_compatible":true}`},
		{"PUT /config/s", `{"compatibility":"backward_transitive"}`, `{"compatibility":"BACKWARD_TRANSITIVE"}`},
		{"POST /compatibility/subjects/s/versions", body(required), `{"is_compatible":false}`},
		{"PUT /config/s", `{"compatibility":"FORWARD"}`, `~FORWARD`},
		{"POST /compatibility/subjects/s/versions/1", body(required), `{"is_compatible":true}`},
		{"PUT /config/s", `{"compatibility":"FULL"}`, `~FULL`},
		{"POST /compatibility/subjects/s/versions/1", body(required), `{"is_compatible":false}`},
		{"PUT /config", `{"compatibility":"SOME"}`, "!42203"},
		{"PUT /config", `{"alias":"x"}`, "!422"},
		{"GET /config/t", "", "!40408"},
		{"GET /config/t?defaultToGlobal=true", "", `{"compatibilityLevel":"BACKWARD"}`},
		{"POST /subjects/s/versions", body("{"), "!42201"},
		{"POST /subjects/s/versions", "{", "!400"},
		{"POST /subjects/big/versions", body(`{"type":"int","x":"` + strings.Repeat("x", 1<<20) + `"}`), "!42209"},
		{"POST /subjects/big/versions", strings.Repeat(" ", 3<<20), "!413"},
		{"POST /subjects/s", body(required), "!40403"},
		{"POST /subjects/s", body(optional), `~"version":2`},
		{"GET /subjects/s/versions/0", "", "!42202"},
		{"GET /subjects/s/versions/3", "", "!40402"},
		{"GET /subjects/s/versions/-1/schema", "", optional},
		{"GET /schemas/ids/1/versions", "", `[{"subject":"a/b","version":1},{"subject":"s","version":1}]`},
		{"GET /schemas/guids/" + content{Schema: empty}.guid() + "/ids", "", `[{"context":".","id":1}]`},
		{"PUT /subjects", "", "!405"},
		{"GET /exporters", "", "!404"},

		{"POST /subjects/u/versions", user, `~"id":3,`},
		{"GET /subjects/s/versions/1/referencedby", "", `[3]`},
		{"DELETE /subjects/s", "", "!42206"},
		{"DELETE /subjects/u?permanent=true", "", "!40405"},
		{"DELETE /subjects/u", "", `[1]`},
		{"DELETE /subjects/u", "", "!40404"},
		{"GET /subjects?deletedOnly=true", "", `["u"]`},
		{"GET /schemas/ids/3", "", `~"references"`},
		{"DELETE /subjects/s/versions/1?permanent=true", "", "!40407"},
		{"DELETE /subjects/s/versions/1", "", `1`},
		{"DELETE /subjects/s/versions/1", "", "!40406"},
		{"DELETE /subjects/s/versions/1?permanent=true", "", "!42206"},
		{"DELETE /subjects/u?permanent=true", "", `[1]`},
		{"GET /schemas/ids/3", "", "!40403"},

		{"POST /subjects/n/versions", body(`{"type":"int","b":1,"a":2}`), `~"id":4,`},
		{"POST /subjects/n", body(`{"type":"int","a":2,"b":1}`), "!40403"},
		{"POST /subjects/n?normalize=true", body(`{"type":"int","a":2,"b":1}`), `~"id":4,`},
		{"POST /subjects/:.other:n/versions", body(`"long"`), `~"id":1,`},
		{"GET /schemas/ids/1/schema?subject=:.other:", "", `"long"`},

		{"PUT /mode", `{"mode":"IMPORT"}`, "!42205"},
		{"PUT /mode", `{"mode":"OTHER"}`, "!42204"},
		{"POST /subjects/i/versions", body(`"int"`, `"id":50`), "!42205"},
		{"PUT /mode/i", `{"mode":"IMPORT"}`, `{"mode":"IMPORT"}`},
		{"POST /subjects/i/versions", body(`"int"`, `"id":1`), "!42205"},
		{"POST /subjects/i/versions", body(`"int"`, `"id":50,"version":7`), `~"version":7,"id":50,`},
		{"PUT /mode/s", `{"mode":"READONLY"}`, `~READONLY`},
		{"DELETE /subjects/s", "", "!42205"},
		{"POST /subjects/s/versions", body(optional), `~"id":2,`},
		{"POST /subjects/s/versions", body(empty), "!42205"},
	})
	open(t, bootstrap).run([][3]string{
		{"GET /subjects", "", `[":.other:n","a/b","i","n","s"]`},
		{"GET /subjects/s/versions", "", `[2]`},
		{"GET /subjects/s/versions?deleted=true", "", `[1,2]`},
		{"GET /config/s", "", `{"compatibilityLevel":"FULL"}`},
		{"DELETE /mode/s", "", `{"mode":"READONLY"}`},
		{"POST /subjects/s/versions", body(empty), `~"version":3,"id":1,`},
		{"POST /subjects/z/versions", body(`"bytes"`), `~"id":51,`},
	})
}

func TestConcurrentInstancesAssignDistinctIDs(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	instances := []instance{open(t, bootstrap), open(t, bootstrap), open(t, bootstrap)}
	var wg sync.WaitGroup
	for i := range 12 {
		wg.Go(func() {
			schema := fmt.Sprintf(`{"type":"int","n":%d}`, i)
			_, response := instances[i%3].call("POST /subjects/s/versions", body(schema))
			var v schemaValue
			json.Unmarshal([]byte(response), &v)
			instances[(i+1)%3].run([][3]string{{fmt.Sprintf("GET /schemas/ids/%d/schema", v.ID), "", schema}})
		})
	}
	wg.Wait()
	instances[0].run([][3]string{{"GET /subjects/s/versions", "", `[1,2,3,4,5,6,7,8,9,10,11,12]`}})
}

func TestStalledInstanceCannotCommit(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	a := open(t, bootstrap)
	b := open(t, bootstrap)
	for round, schemas := range [][2]string{{`"int"`, `"long"`}, {`"float"`, `"double"`}} { // with a new writer, then a used one
		stalled := false
		calls := 0
		response, err := a.store().update(t.Context(), func(s snapshot) (any, []*kgo.Record, error) {
			response, records, err := s.register(fmt.Sprint("a", round),
				schemaValue{content: content{Schema: schemas[0]}}, false)
			if calls++; calls == 2 { // the first call only checks whether there is anything to write
				stalled = true
				b.run([][3]string{
					{
						fmt.Sprintf("POST /subjects/b%d/versions", round),
						body(schemas[1]),
						fmt.Sprintf(`~"id":%d,`, 2*round+1),
					},
				})
			}
			return response, records, err
		})
		if err != nil || !stalled || response.(schemaValue).ID != 2*round+2 {
			t.Fatalf("got %+v, %v; want id %d", response, err, 2*round+2)
		}
	}
	open(t, bootstrap).run([][3]string{
		{"GET /schemas/ids/3/subjects", "", `["b1"]`}, {"GET /subjects/a1/versions", "", `[1]`},
	})
}

func TestClusterOutage(t *testing.T) {
	testbed.Require(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	r := open(t, cluster.Bootstrap()[0])
	r.run([][3]string{{"POST /subjects/s/versions", body(`"int"`), `~"id":1,`}})
	cluster.Close()
	r.store().timeout = 200 * time.Millisecond
	r.run([][3]string{
		{"GET /schemas/ids/1/schema", "", `"int"`},
		{"GET /subjects", "", `["s"]`},
		{"POST /subjects/s/versions", body(`"int"`), `~"id":1,`},
		{"GET /schemas/ids/2", "", "!50002"},
		{"POST /subjects/s/versions", body(`"long"`), "!50002"},
	})
}

func TestExistingTopic(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	cl, err := kgo.NewClient(kgo.SeedBrokers(bootstrap))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for topic, policy := range map[string]string{"_schemas": "compact", "expiring": "delete"} {
		if _, err := kadm.NewClient(cl).
			CreateTopic(t.Context(), 1, 1, map[string]*string{"cleanup.policy": &policy}, topic); err != nil {
			t.Fatal(err)
		}
	}
	props := properties(bootstrap)
	props["kafkastore.topic"] = "expiring"
	if _, err := Open(t.Context(), Config{Properties: props}); err == nil ||
		!strings.Contains(err.Error(), "cleanup.policy is delete") {
		t.Errorf("a topic with retention: got %v", err)
	}
	const key = `{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}`
	existing := [][2]string{
		{`{"keytype":"NOOP","magic":0}`, ""},
		{"not JSON", "x"},
		{
			key,
			`{"subject":"s","version":1,"id":7,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\n\n` +
				`message M {\n  M m = 1;\n}\n","ts":5,"deleted":false}`,
		},
		{`{"keytype":"CONFIG","subject":null,"magic":0}`, `{"compatibilityLevel":"FULL"}`},
	}
	for _, r := range existing {
		testbed.Produce(t, bootstrap, &kgo.Record{Topic: "_schemas", Key: []byte(r[0]), Value: []byte(r[1])})
	}
	open(t, bootstrap).run([][3]string{
		{"GET /config", "", `{"compatibilityLevel":"FULL"}`},
		{
			"POST /subjects/s/versions",
			body(`syntax="proto3"; message M { .M m=1; }`, `"schemaType":"PROTOBUF"`),
			`~"version":1,"id":7,`,
		},
		{"DELETE /subjects/s/versions/1", "", `1`},
		{"POST /subjects/t/versions", body(`"int"`), `~"id":8,`},
		{"DELETE /subjects/t", "", `[1]`},
		{"DELETE /subjects/t?permanent=true", "", `[1]`},
	})
	compacted := map[string][]byte{}
	written := ""
	for n := len(existing) + 5; !strings.HasSuffix(written, `"subject":"t","version":1,"magic":1} `+"\n"); n++ {
		for _, r := range testbed.Consume(t, bootstrap, "_schemas", n) {
			compacted[string(r.Key)] = r.Value
			written = written + fmt.Sprintf("%s %s\n", r.Key, r.Value)
		}
	}
	for _, want := range []string{
		key + ` {"deleted":true,`, `"ts":5,"version":1}`,
		`{"keytype":"SCHEMA","subject":"t","version":1,"magic":1} {"subject":"t","version":1,"id":8,"schema":"\"int\"","deleted":false}`,
		`{"keytype":"DELETE_SUBJECT","subject":"t","magic":0} {"subject":"t","version":1}`,
	} {
		if !strings.Contains(written, want) {
			t.Errorf("the topic lacks %s:\n%s", want, written)
		}
	}
	s := newState("NONE")
	for k, v := range compacted {
		s.apply([]byte(k), v)
	}
	if s.highestID[""] != 8 {
		t.Errorf("after compaction the highest ID is %d, want 8", s.highestID[""])
	}
}
