package worker_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

// scriptedJava is a worker whose Java cluster has only the running connector j, and fails every change.
type scriptedJava struct {
	*rig
	*workertest.Worker
	takeOver atomic.Bool // another request takes over the move when j is stopped
	resumes  atomic.Int32
}

func TestFaultsOfTheJavaCluster(t *testing.T) {
	s := &scriptedJava{rig: newRig(t)}
	s.Worker = s.start(javaURL, s.serve(t), worker.JavaPrefix+"timeout.ms", "60000")
	t.Run("an unknown class leaves the name free", s.unknownClass)
	t.Run("a repeated move needs its new config again", s.repeatedMove)
	t.Run("a move that was taken over changes nothing", s.overtakenMove)
	t.Run("a move without its copy keeps the origin", s.lostCopy)
	t.Run("a move does not drop a replication slot", s.droppedSlot)
}

func (s *scriptedJava) droppedSlot(t *testing.T) {
	expectAt(t, s.URL, "POST /connectors", creation("slot", counter("slot.drop.on.stop", "TRUE")), 201)
	expectAt(t, s.URL, "POST /connectors/slot/move", `{"to":"java","same_converters":true}`, 400, "slot.drop.on.stop")
}

func (s *scriptedJava) serve(t *testing.T) string {
	metadata, err := s.admin.BrokerMetadata(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	fail := func(w http.ResponseWriter, code int, message string) {
		w.WriteHeader(code)
		fmt.Fprint(w, toJSON(map[string]any{"error_code": code, "message": message}))
	}
	info := toJSON(map[string]any{"name": "j", "type": "source", "config": counter()})
	bodies := map[string]string{
		"GET /health":              "{}",
		"GET /":                    toJSON(props{"version": "3.7.2", "kafka_cluster_id": metadata.Cluster}),
		"GET /connectors":          `{"j":{"info":` + info + `}}`,
		"GET /connectors/j":        info,
		"GET /connectors/j/status": `{"connector":{"state":"RUNNING"}}`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch request := r.Method + " " + r.URL.Path; {
		case bodies[request] != "":
			fmt.Fprint(w, bodies[request])
		case request == "POST /connectors":
			fail(w, 500, "Failed to find any class that implements Connector and which name matches Countre")
		case request == "PUT /connectors/j/resume":
			s.resumes.Add(1)
			fail(w, 500, "Request timed out")
		case request == "PUT /connectors/j/stop":
			if s.takeOver.Load() {
				s.record(t, "j", `{"to":"ottla","state":"STARTED","lease":{"member":"other","until":1}}`)
			}
			fail(w, 500, "Request timed out")
		default:
			fail(w, 404, r.URL.Path+" not found")
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// record stores a move as another worker would.
func (s *scriptedJava) record(t *testing.T, name, move string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(s.bootstrap), kgo.DefaultProduceTopic("g-config"))
	if err != nil {
		t.Error(err)
		return
	}
	defer client.Close()
	record := kgo.KeyStringRecord("java-connector-"+name, `{"type":"source","move":`+move+`}`)
	if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Error(err)
	}
}

func (s *scriptedJava) unknownClass(t *testing.T) {
	expectAt(t, s.URL, "POST /connectors", creation("typo", counter("connector.class", "Countre")), 500, "did you mean")
	expectAt(t, s.URL, "POST /connectors", creation("typo", counter()), 201)
}

func moveWithConfig() string {
	return toJSON(map[string]any{"to": "ottla", "same_converters": true, "config": counter("topic", "new")})
}

func (s *scriptedJava) repeatedMove(t *testing.T) {
	expectAt(t, s.URL, "POST /connectors/j/move", moveWithConfig(), 500, "is incomplete")
	expectAt(t, s.URL, "POST /connectors/j/move", `{"to":"ottla","same_converters":true}`, 409, "--config FILE")
	expectAt(t, s.URL, "GET /connectors/j/status", "", 200, "--to ottla --config FILE")
}

func (s *scriptedJava) overtakenMove(t *testing.T) {
	s.takeOver.Store(true)
	s.resumes.Store(0)
	_, text := call(t, s.URL, "POST", "/connectors/j/move", moveWithConfig())
	equal(t, s.resumes.Load(), 0)
	contains(t, text, "another request has changed")
}

func (s *scriptedJava) lostCopy(t *testing.T) {
	body := toJSON(map[string]any{"name": "own", "config": counter(), "initial_state": "STOPPED"})
	expectAt(t, s.URL, "POST /connectors", body, 201)
	s.record(t, "own", `{"to":"java","state":"STARTED","committed":true}`)
	expectAt(t, s.URL, "POST /connectors/own/move", `{"to":"java"}`, 409, "no longer has")
	expectAt(t, s.URL, "GET /connectors/own", "", 200, `"runtime":"ottla"`)
	expectAt(t, s.URL, "PUT /connectors/own/resume", "", 202)
}
