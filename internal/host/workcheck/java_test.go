package workcheck

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/worker"
)

// joinAsJava gives a group one member whose metadata is not Ottla's.
func (c *watchedCluster) joinAsJava(group string) {
	client := c.Client()
	defer client.Close()
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = group
	join.InstanceID = new("java") // a static member joins with its first request
	join.SessionTimeoutMillis = int32((5 * time.Minute).Milliseconds())
	join.RebalanceTimeoutMillis = join.SessionTimeoutMillis
	join.ProtocolType = connectProtocolType
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "java", Metadata: []byte{0}}}
	joined, err := join.RequestWith(c.Context(), client)
	c.check(err)
	c.check(kerr.ErrorForCode(joined.ErrorCode))

	assign := kmsg.NewPtrSyncGroupRequest()
	assign.Group = group
	assign.MemberID = joined.MemberID
	assign.Generation = joined.Generation
	assign.ProtocolType = joined.ProtocolType
	assign.Protocol = joined.Protocol
	assigned, err := assign.RequestWith(c.Context(), client)
	c.check(err)
	c.check(kerr.ErrorForCode(assigned.ErrorCode))
}

// A fakeJava is the REST interface of a Java cluster. It must be started outside fake time.
type fakeJava struct {
	url  string
	list atomic.Value // the response to GET /connectors; "" for an outage
}

func startFakeJava(t *testing.T) *fakeJava {
	java := &fakeJava{}
	java.list.Store("{}")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close") // an idle connection would stop fake time
		switch list := java.list.Load(); {
		case list == "":
			w.WriteHeader(http.StatusBadGateway)
		case r.URL.Path == "/connectors":
			fmt.Fprint(w, list)
		default:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprintf(w, `{"error_code":404,"message":%q}`, r.URL.Path)
		}
	}))
	t.Cleanup(server.Close)
	java.url = server.URL
	return java
}

// run gives the cluster one connector with one task.
func (j *fakeJava) run(name, taskState, trace string) {
	j.list.Store(fmt.Sprintf(`{%q:{
		"info":{"name":%[1]q,"type":"sink","config":{"db.password":"hunter2"}},
		"status":{"connector":{"state":"RUNNING"},"tasks":[{"id":0,"state":%q,"trace":%q}]}
	}}`, name, taskState, trace))
}

func (c *watchedCluster) endOffsets(topic string) int64 {
	sum, _ := cluster{broker: c.watchers[c.Nodes[0]].broker, image: c.Nodes[0].Node.Image()}.localExtent(topic)
	return sum.records
}

func TestAConnectorOfTheJavaClusterIsReportedThroughItsLife(t *testing.T) {
	java := startFakeJava(t)
	props := map[string]string{worker.JavaPrefix + "url": java.url}
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		works := []string{"connector j working", "task j-0 working"}
		java.run("j", "RUNNING", "")
		first := c.startWorker("w1", props)
		c.await(works...)

		written := c.endOffsets("connect-status")
		second := c.startWorker("w2", props)
		c.staysClean(namedWithin)
		if now := c.endOffsets("connect-status"); now != written {
			t.Errorf("the workers have written an unchanged status %d times", now-written)
		}
		first.kill()
		c.staysClean(namedWithin)
		c.await(works...)

		java.run("j", "FAILED", "Outer\n\tat A.b(A.java:1)\nCaused by: hunter2 is wrong")
		c.await(works[0], `task j-0 failed it has failed \(runtime java\): \[hidden\] is wrong .*then run .*`)
		java.run("j", "UNASSIGNED", "")
		time.Sleep(handoverGrace)
		c.await(works[0], "task j-0 failed .* scheduled.rebalance.max.delay.ms.*")
		java.list.Store("")
		c.await("connector j failed the Java cluster is unreachable: .*")
		java.run("j", "RUNNING", "")
		c.await(works...)

		second.kill()
		c.await("connector j degraded .* no Ottla worker is running .*")
		c.startWorker("w3", nil)
		c.await("connector j degraded .* no worker reports it .*it may be running.*java.url.?")
		c.startWorker("w4", props)
		c.await(works...)
		java.list.Store("{}")
		c.await()
	})
}

func TestAConnectorInBothRuntimesIsReported(t *testing.T) {
	java := startFakeJava(t)
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		w := c.startWorker("w1", map[string]string{worker.JavaPrefix + "url": java.url})
		w.create("in")
		java.run("in", "RUNNING", "")
		c.await("connector in degraded the Java cluster has a connector with the same name .*", "task in-0 working")
		java.list.Store("{}")
		c.await("connector in working", "task in-0 working")

		// A worker has crashed during a move.
		w.put("/connectors/in/stop", "")
		c.produce(defaultConfigTopic, "java-connector-in", `{"type":"source","move":{"to":"java","state":"STARTED"}}`)
		c.await("connector in degraded its move to the runtime java is incomplete .*")
	})
}

func TestTheJavaClusterIsReachableIfOneWorkerReachesIt(t *testing.T) {
	broken := startFakeJava(t)
	intact := startFakeJava(t)
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		broken.run("j", "RUNNING", "")
		intact.run("j", "RUNNING", "")
		c.startWorker("w1", map[string]string{worker.JavaPrefix + "url": broken.url})
		c.await("connector j working", "task j-0 working")
		c.startWorker("w2", map[string]string{worker.JavaPrefix + "url": intact.url})
		broken.list.Store("")
		c.staysClean(namedWithin)

		written := c.endOffsets("connect-status")
		c.staysClean(namedWithin)
		if now := c.endOffsets("connect-status"); now != written {
			t.Errorf("the workers have overwritten each other %d times", now-written)
		}
	})
}

func TestATakeoverLeavesTheTopicToJava(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		c.createCompacted("etl", "connector-j", storedConfig, "session-key", "{}", "ottla-takeover", `{"group":"g"}`)
		c.await("connector j@etl failed .*=etl, or start the Java workers .*")
		tombstone := &kgo.Record{Topic: "etl", Key: []byte("ottla-takeover")}
		c.check(c.Client().ProduceSync(c.Context(), tombstone).FirstErr())
		c.await()
	})
}
