package workcheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/worker"
)

// namedWithin is how soon a break must be reported. The tests run in fake time.
const namedWithin = 30 * time.Second

type dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

// A watchedCluster has a watcher in each node.
type watchedCluster struct {
	*memcluster.Cluster
	watchers map[*memcluster.Node]*Watcher
	dials    atomic.Int64 // of all watchers
	broken   atomic.Bool  // the tasks of the test's connector fail
}

func startWatched(t *testing.T, nodes int, props memcluster.Props) *watchedCluster {
	c := &watchedCluster{Cluster: memcluster.Start(t, nodes, props), watchers: map[*memcluster.Node]*Watcher{}}
	for _, n := range c.Nodes {
		c.watch(n, n.DialAsSelf())
	}
	return c
}

func (c *watchedCluster) watch(n *memcluster.Node, dial dialer) {
	c.watchers[n].Close()
	counted := func(ctx context.Context, network, addr string) (net.Conn, error) {
		c.dials.Add(1)
		return dial(ctx, network, addr)
	}
	c.watchers[n] = Watch(Broker{
		ID:            model.NodeID(n.ID),
		Image:         n.Node.Image,
		Settings:      n.Node.CurrentSettings,
		LogStart:      n.Node.LogStart,
		HighWatermark: n.Node.HighWatermark,
		Unread:        n.Node.Unread,
		ClientOptions: []kgo.Opt{kgo.SeedBrokers(n.BrokerAddr()), kgo.Dialer(counted)},
	})
	n.Broker().Readers().SetJobSource(c.watchers[n].Jobs)
	c.T.Cleanup(c.watchers[n].Close)
}

func (c *watchedCluster) stop(n *memcluster.Node) {
	c.watchers[n].Close()
	delete(c.watchers, n)
	c.Stop(n)
}

func (c *watchedCluster) parts() (parts []condition.Part) {
	for _, n := range c.Nodes {
		if w := c.watchers[n]; w != nil {
			parts = append(parts, w.Parts()...)
		}
	}
	return parts
}

func (c *watchedCluster) await(lines ...string) {
	c.T.Helper()
	wait.Within(c.T, namedWithin, "the parts", func() error { return match(describe(c.parts()), lines...) })
}

// staysClean fails the test if a part is a problem within some time.
func (c *watchedCluster) staysClean(d time.Duration) {
	c.T.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(interval / 2) {
		for _, p := range c.parts() {
			if problem, isProblem := p.Condition(); isProblem {
				c.T.Fatalf("a false alarm: %s", problem.What)
			}
		}
	}
}

func (c *watchedCluster) check(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

func (c *watchedCluster) produce(topic string, keysAndValues ...string) {
	c.T.Helper()
	client := c.Client()
	defer client.Close()
	for i := 0; i < len(keysAndValues); i += 2 {
		r := &kgo.Record{Topic: topic, Key: []byte(keysAndValues[i]), Value: []byte(keysAndValues[i+1])}
		c.check(client.ProduceSync(c.Context(), r).FirstErr())
	}
}

func (c *watchedCluster) createCompacted(topic string, keysAndValues ...string) {
	c.T.Helper()
	c.CreateTopic(topic, 1, memcluster.Props{"cleanup.policy": "compact"})
	c.produce(topic, keysAndValues...)
}

// source runs until the cluster's connector is broken.
func (c *watchedCluster) source(ctx context.Context, _ connect.Env, _ connect.SourceTask) error {
	for !c.broken.Load() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
	}
	return errors.New("the input is missing")
}

type testWorker struct {
	*worker.Worker
	c *watchedCluster
}

func (c *watchedCluster) startWorker(host string, props map[string]string) testWorker {
	c.T.Helper()
	var seeds []string
	for _, n := range c.Nodes {
		seeds = append(seeds, n.BrokerAddr())
	}
	plugins := connect.Plugins{Connectors: []connect.Connector{{Class: "Test", Source: c.source}}}
	w, err := worker.Open(c.Context(), worker.Config{
		Properties:    props,
		Plugins:       convert.Plugins().With(plugins),
		WorkerID:      host + ":8083",
		ClientOptions: []kgo.Opt{kgo.SeedBrokers(seeds...), kgo.Dialer(c.Net.Dialer(host))},
	})
	c.check(err)
	started := testWorker{w, c}
	c.T.Cleanup(started.stop)
	return started
}

func (w testWorker) stop() { _ = w.Close(context.Background()) }

// kill stops the worker without a last status, and without leaving its group.
func (w testWorker) kill() {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = w.Close(ended)
}

func (w testWorker) put(path, body string) {
	w.c.T.Helper()
	req := httptest.NewRequest(http.MethodPut, path, strings.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	resp := httptest.NewRecorder()
	w.Handler().ServeHTTP(resp, req)
	if resp.Code >= http.StatusBadRequest {
		w.c.T.Fatalf("PUT %s: %s", path, resp.Body)
	}
}

func (w testWorker) create(name string) {
	w.put("/connectors/"+name+"/config", `{"connector.class":"Test"}`)
}

func replicated() memcluster.Props {
	return memcluster.Props{
		"default.replication.factor": "3", "offsets.topic.replication.factor": "3", "offsets.topic.num.partitions": "1",
		"transaction.state.log.replication.factor": "3", "transaction.state.log.num.partitions": "1",
	}
}

func TestOneNodeReportsAConnectorThroughItsLife(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 3, replicated())
		works := []string{"connector in working", "task in-0 working"}
		first := c.startWorker("w1", nil)
		first.create("in")
		c.await(works...)

		c.broken.Store(true)
		c.await("connector in working", "task in-0 failed it has failed: the input is missing .*")
		c.broken.Store(false)
		c.await(works...)

		// Neither a rebalance, nor a worker's crash with a successor, nor a broker's restart is a problem.
		second := c.startWorker("w2", nil)
		c.staysClean(10 * time.Second)
		first.kill()
		c.staysClean(namedWithin)
		leader := c.Leader(defaultConfigTopic, 0)
		c.stop(leader)
		c.staysClean(10 * time.Second)
		c.Start(leader)
		c.watch(leader, leader.DialAsSelf())
		c.staysClean(namedWithin)
		c.await(works...)

		second.kill()
		c.await("connector in failed no Connect worker .*")
		third := c.startWorker("w3", nil)
		c.await(works...)

		third.put("/connectors/in/pause", "")
		third.stop()
		c.staysClean(namedWithin)
		c.await("connector in paused", "task in-0 paused")
	})
}

func TestWorkersWithOtherTopicsAreFoundWithoutRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		c.startWorker("w1", nil).create("in")
		other := c.startWorker("w2", map[string]string{
			"group.id":                  "etl",
			"config.storage.topic":      "a",
			"status.storage.topic":      "b",
			"status.storage.partitions": "3",
		})
		other.create("in")
		c.await("connector in@a working", "task in-0@a working", "connector in working", "task in-0 working")

		// A new watcher has never seen the workers.
		other.stop()
		c.watch(c.Nodes[0], c.Nodes[0].DialAsSelf())
		c.await("connector in@a failed .*config.storage.topic=a;.*", "connector in working", "task in-0 working")

		_, err := c.Admin().DeleteTopic(c.Context(), "a")
		c.check(err)
		c.await("connector in working", "task in-0 working")
	})
}

const storedConfig = `{"properties":{"connector.class":"Test"}}`

func TestTopicsOfOthersAreNotJudged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		c.createCompacted("prices", "tea", "3", "connector-usb", storedConfig)
		c.createCompacted("java-configs", "connector-j", storedConfig, "task-j-0", `{"properties":{"task.class":"T"}}`)
		c.createCompacted("east.checkpoints.internal")
		c.createCompacted("east.connect-configs", "connector-copy", storedConfig)
		c.createCompacted("ours", "connector-mine", storedConfig)
		c.await("connector mine@ours failed .*")
		time.Sleep(namedWithin)
		c.await("connector mine@ours failed .*")
	})
}

func TestWorkersThatTookOverFromJavaAreMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		const sessionKey = `{"key":"a2V5","algorithm":"HmacSHA256","creation-timestamp":1}`
		first := c.startWorker("w1", nil)
		first.create("in")
		c.await("connector in working", "task in-0 working")
		first.stop()

		// Kafka Connect has had the connector since.
		c.produce(defaultConfigTopic, "session-key", sessionKey)
		c.await()
		second := c.startWorker("w2", nil)
		c.await("connector in working", "task in-0 working")
		second.stop()
		c.await("connector in failed no Connect worker .*")

		// A new leader of the topic has seen neither kind of workers.
		c.watch(c.Nodes[0], c.Nodes[0].DialAsSelf())
		c.await("connector in failed no Connect worker .*")

		// Kafka Connect returns, and writes nothing.
		c.joinAsJava("connect-cluster")
		c.watch(c.Nodes[0], c.Nodes[0].DialAsSelf())
		c.staysClean(namedWithin)
	})
}

func TestAClusterWithoutWorkCostsNoRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		c.CreateTopic("orders", 1, nil)
		c.produce("orders", "connector-usb", storedConfig)
		c.createCompacted(catalog.Topic)
		c.startWorker("w1", nil)
		time.Sleep(namedWithin)
		if n := c.dials.Load(); n > 0 {
			t.Fatalf("the watcher has made %d connections", n)
		}

		// A user's compacted topic is sampled once.
		c.createCompacted("prices", "tea", "3")
		time.Sleep(namedWithin)
		sampling := c.dials.Load()
		c.produce("prices", "tea", "4")
		time.Sleep(namedWithin)
		w := c.watchers[c.Nodes[0]]
		w.round.Lock()
		defer w.round.Unlock()
		if sampling == 0 || c.dials.Load() > sampling || w.conn.client != nil {
			t.Errorf("%d connections, then %d; the client is %v", sampling, c.dials.Load(), w.conn.client)
		}
	})
}

func TestAViewIsJudgedByTheReportsThatArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		entry := func(kind catalog.Kind, name string) string {
			return fmt.Sprintf(`{"version":1,"kind":%q,"name":%q,"id":"x"}`, kind, name)
		}
		report := func(p catalog.Progress) {
			text, err := json.Marshal(catalog.Report{Queries: map[string]catalog.Progress{"tally/x": p}})
			c.check(err)
			c.produce(catalog.ReportTopic, "runner", string(text))
		}
		awaitWhileReporting := func(p catalog.Progress, want string) {
			t.Helper()
			c.check(wait.Every(t.Context(), catalog.ReportInterval, namedWithin, func() error {
				report(p)
				return match(describe(c.parts()), want)
			}))
		}
		running := catalog.Progress{State: catalog.Running, Tasks: 1}

		// The report is from before the view's catalog was read, as after a restart without SQL.
		c.CreateTopic(catalog.ReportTopic, 1, nil)
		report(running)
		c.createCompacted(catalog.Topic, "t/x", entry(catalog.Table, "t"), "tally/x", entry(catalog.View, "tally"))
		c.await("view tally starting no SQL runner .*")
		c.await("view tally failed no SQL runner .*")

		awaitWhileReporting(running, "view tally working")
		failed := catalog.Progress{State: catalog.Failed, LastError: "denied", ErrorCode: errcode.Other}
		awaitWhileReporting(failed, "view tally failed .*denied .*")
		awaitWhileReporting(running, "view tally working")
		c.await("view tally failed no SQL runner .*")
	})
}

func TestAWatcherThatMayNotReadIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, memcluster.Props{
			"authorizer.class.name": config.StandardAuthorizer, "super.users": "User:ANONYMOUS",
		})
		n := c.Nodes[0]
		principal := model.Principal{Type: model.UserPrincipal, Name: "broker"}
		c.watch(n, n.DialAs(principal, netip.MustParseAddr("10.0.0.2")))
		allow := func(acl *kadm.ACLBuilder, op kadm.ACLOperation) {
			acl = acl.Allow("User:broker").Operations(op).ResourcePatternType(kadm.ACLPatternLiteral)
			_, err := c.Admin().CreateACLs(c.Context(), acl)
			c.check(err)
		}
		c.createCompacted("prices", "tea", "3")
		c.startWorker("w1", map[string]string{"status.storage.partitions": "1"}).create("in")
		const unknown = "service health check of connect-configs degraded it is unknown whether .*"
		c.await(unknown+"TOPIC_AUTHORIZATION_FAILED.*super.users.*",
			"service health check of connect-status degraded it is unknown whether topic connect-status has lost .*")

		// The list of groups is empty for this principal, which must not pass for a lack of workers.
		allow(kadm.NewACLs().Topics("connect-configs", "connect-offsets", "connect-status"), kadm.OpRead)
		c.await(unknown + "cannot list the groups: CLUSTER_AUTHORIZATION_FAILED.*")

		allow(kadm.NewACLs().Groups("connect-cluster"), kadm.OpDescribe)
		c.await("connector in working", "task in-0 working")
	})
}

func TestAHugeConfigTopicIsNotKeptInMemory(t *testing.T) {
	size := retained{sizes: map[string]int{}}
	record := &kgo.Record{Key: []byte("connector-0"), Value: make([]byte, 1<<20)}
	for range 2 * maxRetainedMiB {
		if err := size.add(record); err != nil {
			t.Fatalf("versions of one key: %v", err)
		}
	}
	var err error
	for i := range maxRetainedMiB {
		record.Key = fmt.Appendf(nil, "connector-%d", i)
		err = size.add(record)
	}
	if err == nil {
		t.Error("no error")
	}
}
