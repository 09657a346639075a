package worker_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/worker"
)

// untilIdleMode is long enough for a sink without records to suspend its consumer.
const untilIdleMode = 20 * time.Second

// idleRig is a worker with the default timeouts, in fake time. Its sinks read the topic "in".
type idleRig struct {
	*testing.T
	cluster *memcluster.Cluster
	admin   *kadm.Client
	worker  *worker.Worker

	received, flushes atomic.Int64
	holding           atomic.Bool // the buffered sinks have not written offset 0 yet

	mu       sync.Mutex
	requests map[kmsg.Key]int
	instants map[time.Time]bool // at which the worker has sent a heartbeat
}

func idleTest(t *testing.T, nodes int, run func(*idleRig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, nodes, memcluster.Props{
			"default.replication.factor":           fmt.Sprint(nodes),
			"offsets.topic.num.partitions":         "1",
			"transaction.state.log.num.partitions": "1",
		})
		c.CreateTopic("in", 2, nil)
		r := &idleRig{T: t, cluster: c, admin: c.Admin()}
		r.takeRequests()
		open := func(sink connect.Sink) func(context.Context, connect.Env, connect.SinkTask) (connect.Sink, error) {
			return func(context.Context, connect.Env, connect.SinkTask) (connect.Sink, error) { return sink, nil }
		}
		var err error
		r.worker, err = worker.Open(t.Context(), worker.Config{
			Properties: props{
				"bootstrap.servers":         c.Nodes[0].BrokerAddr(),
				"key.converter":             "StringConverter",
				"value.converter":           "StringConverter",
				"offset.storage.partitions": "1",
				"status.storage.partitions": "1",
			},
			Plugins: convert.Plugins().With(connect.Plugins{Connectors: []connect.Connector{
				{Class: "test.PlainConnector", Sink: open(plainSink{r})},
				{Class: "test.BufferedConnector", Sink: open(bufferedSink{plainSink{r}})},
			}}),
			ClientOptions: append(c.Client().Opts(), kgo.WithHooks(r)),
		})
		r.check(err)
		defer func() { r.check(r.worker.Close(t.Context())) }()
		run(r)
	})
}

type plainSink struct{ rig *idleRig }

func (s plainSink) Put(_ context.Context, records []*connect.SinkRecord) error {
	s.rig.received.Add(int64(len(records)))
	return nil
}

func (plainSink) Close() error { return nil }

type bufferedSink struct{ plainSink }

func (s bufferedSink) Flush(context.Context) (pending map[connect.TopicPartition]int64, _ error) {
	s.rig.flushes.Add(1)
	if s.rig.holding.Load() {
		pending = map[connect.TopicPartition]int64{{Topic: "in"}: 0}
	}
	return pending, nil
}

func (bufferedSink) Revoke([]connect.TopicPartition) {}

func (r *idleRig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (r *idleRig) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests[kmsg.Key(key)]++
	if key == kmsg.Heartbeat.Int16() {
		r.instants[time.Now()] = true
	}
}

// takeRequests returns the counts of the worker's requests since the last call, and of the instants with heartbeats.
func (r *idleRig) takeRequests() (requests map[kmsg.Key]int, instants int) {
	synctest.Wait() // a periodic request that is due at this instant belongs to the period that ends
	r.mu.Lock()
	defer r.mu.Unlock()
	requests = r.requests
	instants = len(r.instants)
	r.requests = map[kmsg.Key]int{}
	r.instants = map[time.Time]bool{}
	return requests, instants
}

func (r *idleRig) put(path string, config props) {
	r.Helper()
	body, _ := json.Marshal(config)
	req := httptest.NewRequest(http.MethodPut, "http://localhost/connectors/"+path, strings.NewReader(string(body)))
	req.Header.Set("Content-Type", "application/json")
	resp := httptest.NewRecorder()
	r.worker.Handler().ServeHTTP(resp, req)
	if resp.Code >= http.StatusBadRequest {
		r.Fatalf("PUT %s: %d %s", path, resp.Code, resp.Body)
	}
}

func plain(more ...string) props {
	return with(props{"connector.class": "Plain", "topics": "in"}, more...)
}

func (r *idleRig) producer(opts ...kgo.Opt) *kgo.Client {
	return r.cluster.Client(append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
}

// expectDelivery produces a record, which n sinks must receive within limit.
func (r *idleRig) expectDelivery(producer *kgo.Client, topic string, partition int32, n int64, limit time.Duration) {
	r.Helper()
	r.received.Store(0)
	r.check(producer.ProduceSync(r.cluster.Context(), &kgo.Record{Topic: topic, Partition: partition}).FirstErr())
	time.Sleep(limit)
	synctest.Wait()
	if got := r.received.Load(); got != n {
		r.Fatalf("%d sinks have the record of %s-%d after %v, want %d", got, topic, partition, limit, n)
	}
}

func (r *idleRig) committed(group string) int64 {
	r.Helper()
	offsets, err := r.admin.FetchOffsets(r.Context(), group)
	r.check(err)
	return offsets["in"][0].At
}

func TestIdleSinksSendOnlyHeartbeatsAndSendThemTogether(t *testing.T) {
	const sinks = 6
	const period = time.Minute
	idleTest(t, 1, func(r *idleRig) {
		time.Sleep(untilIdleMode)
		r.takeRequests()
		time.Sleep(period)
		before, instantsBefore := r.takeRequests()

		kinds := []props{
			plain(),
			plain("connector.class", "Buffered"),
			plain("consumer.override.group.id", "named"),
			{"connector.class": "Plain", "topics.regex": "i."},
		}
		for i := range sinks {
			r.put(fmt.Sprint("c", i, "/config"), kinds[i%len(kinds)])
			time.Sleep(37 * time.Millisecond)
		}
		producer := r.producer()
		r.expectDelivery(producer, "in", 0, sinks, untilIdleMode)
		time.Sleep(untilIdleMode)
		r.takeRequests()
		time.Sleep(period)
		requests, instants := r.takeRequests()

		const ticks = int(period / (2 * time.Second))
		allowed := map[kmsg.Key]int{kmsg.Heartbeat: sinks * ticks, kmsg.Fetch: ticks, kmsg.Metadata: ticks}
		for key, n := range requests {
			if added := n - before[key]; added > allowed[key]+2 {
				r.Errorf("the sinks have sent %d %s requests, want at most %d", added, key.Name(), allowed[key])
			}
		}
		if added := instants - instantsBefore; added > ticks {
			r.Errorf("the sinks have sent heartbeats at %d instants, want at most %d", added, ticks)
		}

		// The sinks keep their membership, also from one idle period to the next.
		time.Sleep(9 * time.Minute)
		r.expectDelivery(producer, "in", 1, sinks, 0)
		if requests, _ = r.takeRequests(); requests[kmsg.JoinGroup] > 0 {
			r.Errorf("%d JoinGroup requests", requests[kmsg.JoinGroup])
		}
	})
}

func TestARecordReachesAnIdleSinkAtOnce(t *testing.T) {
	idleTest(t, 1, func(r *idleRig) {
		r.put("c/config", plain())
		r.put("other/config", plain("topics", "quiet")) // keeps a shared request waiting
		time.Sleep(untilIdleMode)
		producer := r.producer()
		for idle := 4 * time.Second; idle < 15*time.Second; idle += 700 * time.Millisecond {
			time.Sleep(idle)
			r.expectDelivery(producer, "in", 0, 1, 0)
		}
	})
}

func TestIdleSinksKeepTheirIsolationLevels(t *testing.T) {
	idleTest(t, 1, func(r *idleRig) {
		r.put("committed/config", plain("consumer.override.isolation.level", "read_committed"))
		r.put("uncommitted/config", plain("consumer.override.isolation.level", "read_uncommitted"))
		time.Sleep(untilIdleMode)
		producer := r.producer(kgo.TransactionalID("t"))
		r.check(producer.BeginTransaction())
		r.expectDelivery(producer, "in", 0, 1, 0)
		time.Sleep(untilIdleMode)
		r.check(producer.EndTransaction(r.Context(), kgo.TryCommit))
		time.Sleep(100 * time.Millisecond)
		equal(r.T, r.received.Load(), 2)
	})
}

func TestAnIdleSinkFindsNewPartitionsAndTopics(t *testing.T) {
	idleTest(t, 3, func(r *idleRig) {
		r.put("named/config", plain())
		r.put("pattern/config", props{"connector.class": "Plain", "topics.regex": "in.*"})
		const found = 6 * time.Second
		time.Sleep(untilIdleMode)
		_, err := r.admin.UpdatePartitions(r.Context(), 3, "in")
		r.check(err)
		time.Sleep(time.Second) // the producer may ask a node that has not applied the change yet
		r.expectDelivery(r.producer(), "in", 2, 2, found-time.Second)

		time.Sleep(untilIdleMode)
		r.cluster.CreateTopic("in2", 1, nil)
		r.expectDelivery(r.producer(), "in2", 0, 1, found)
	})
}

func TestAnIdleSinkOutlastsANode(t *testing.T) {
	for name, topic := range map[string]string{"leader": "in", "coordinator": "__consumer_offsets"} {
		t.Run(name, func(t *testing.T) {
			idleTest(t, 3, func(r *idleRig) {
				r.put("c/config", plain())
				time.Sleep(untilIdleMode)
				r.cluster.Stop(r.cluster.Leader(topic, 0))
				r.expectDelivery(r.producer(), "in", 0, 1, 10*time.Second)
			})
		})
	}
}

func TestAnIdleSinkJoinsARebalanceWithinAHeartbeatInterval(t *testing.T) {
	idleTest(t, 1, func(r *idleRig) {
		r.put("c/config", plain("tasks.max", "2"))
		time.Sleep(untilIdleMode)
		var joined atomic.Bool
		r.cluster.Client(kgo.ConsumerGroup("connect-c"), kgo.ConsumeTopics("in"),
			kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { joined.Store(true) }))
		time.Sleep(time.Second + 100*time.Millisecond)
		equal(r.T, joined.Load(), true)
	})
}

func TestAnIdleSinkFlushesCommitsAndStops(t *testing.T) {
	idleTest(t, 1, func(r *idleRig) {
		r.holding.Store(true)
		r.put("c/config", plain("connector.class", "Buffered"))
		r.expectDelivery(r.producer(), "in", 0, 1, untilIdleMode)
		time.Sleep(untilIdleMode + time.Second/2)
		r.flushes.Store(0)
		time.Sleep(10 * time.Second)
		equal(r.T, r.flushes.Load(), 10)
		equal(r.T, r.committed("connect-c"), 0)

		r.holding.Store(false)
		time.Sleep(5 * time.Second) // offset.flush.interval.ms
		equal(r.T, r.committed("connect-c"), 1)

		time.Sleep(untilIdleMode)
		r.put("c/pause", nil)
		time.Sleep(100 * time.Millisecond)
		groups, err := r.admin.DescribeGroups(r.Context(), "connect-c")
		r.check(err)
		equal(r.T, len(groups["connect-c"].Members), 0)
	})
}
