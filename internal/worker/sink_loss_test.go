package worker_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/worker"
)

// settled is long enough for a sink to join its group, read, check its partitions, commit and publish its status.
const settled = 30 * time.Second

// changeEvent is a value that makes a topic one of change events.
const changeEvent = `{"before":null,"after":{"id":1},"op":"u","source":{"name":"shop","db":"db","table":"t"}}`

// lossRig is a worker in fake time with the connector "c", which reads the topic "in".
type lossRig struct {
	*testing.T
	cluster *memcluster.Cluster
	admin   *kadm.Client
	worker  *worker.Worker

	mu       sync.Mutex
	received []string
	blocked  chan struct{} // Put waits until it is closed
	opening  chan struct{} // a new task waits until it is closed
	putTime  time.Duration // how long each Put takes
}

func lossTest(t *testing.T, nodes int, run func(*lossRig)) {
	t.Helper()
	lossTestWith(t, nodes, nil, run)
}

func lossTestWith(t *testing.T, nodes int, more memcluster.Props, run func(*lossRig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		brokers := memcluster.Props{
			"offsets.topic.replication.factor":         strconv.Itoa(nodes),
			"transaction.state.log.replication.factor": strconv.Itoa(nodes),
			"offsets.topic.num.partitions":             "1",
			"transaction.state.log.num.partitions":     "1",
		}
		maps.Copy(brokers, more)
		c := memcluster.Start(t, nodes, brokers)
		c.CreateTopic("in", 2, nil)
		r := &lossRig{T: t, cluster: c, admin: c.Admin()}
		r.startWorker()
		defer func() { r.check(r.worker.Close(t.Context())) }()
		run(r)
	})
}

func (r *lossRig) startWorker() {
	var err error
	r.worker, err = worker.Open(r.Context(), r.workerConfig())
	r.check(err)
}

func (r *lossRig) workerConfig() worker.Config {
	return worker.Config{
		Properties: props{
			"bootstrap.servers":            r.cluster.Nodes[0].BrokerAddr(),
			"key.converter":                "StringConverter",
			"value.converter":              "StringConverter",
			"offset.storage.partitions":    "1",
			"status.storage.partitions":    "1",
			"ottla.restart.backoff.max.ms": "5000",
		},
		Plugins: convert.Plugins().With(connect.Plugins{Connectors: []connect.Connector{{
			Class:  "test.LossyConnector",
			Config: connect.ConfigDef{{Name: "table", Type: connect.PropertyBoolean, Default: "false"}},
			Sink: func(_ context.Context, env connect.Env, task connect.SinkTask) (connect.Sink, error) {
				if r.opening != nil {
					<-r.opening
				}
				return lossySink{rig: r, task: task, keepsTable: env.Config.Bool("table")}, nil
			},
		}, {
			Class:  "test.OnceConnector",
			Source: emitOnce,
		}, {
			Class:    "test.RemoteConnector",
			Connects: true,
			Source: func(ctx context.Context, _ connect.Env, task connect.SourceTask) error {
				<-r.opening
				connect.Connected(task)
				<-ctx.Done()
				return ctx.Err()
			},
		}}}),
		Log:           slog.New(slog.NewTextHandler(r.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		ClientOptions: r.cluster.Client().Opts(),
	}
}

// pass lets fake time pass.
func (*lossRig) pass(d time.Duration) { time.Sleep(d) }

func (r *lossRig) restartWorker() {
	r.check(r.worker.Close(r.Context()))
	r.startWorker()
	time.Sleep(settled)
}

// lossySink reports a loss for the value "lose", and retracts it for "repair". For "count", it
// reports the number of partitions.
type lossySink struct {
	rig        *lossRig
	task       connect.SinkTask
	keepsTable bool
}

func (s lossySink) Put(ctx context.Context, records []*connect.SinkRecord) error {
	s.rig.mu.Lock()
	blocked := s.rig.blocked
	for _, record := range records {
		s.rig.received = append(s.rig.received, fmt.Sprint(record.Value))
	}
	s.rig.mu.Unlock()
	if blocked != nil {
		<-blocked
	}
	time.Sleep(s.rig.putTime)
	reporter, _ := s.task.(connect.LossReporter)
	for _, record := range records {
		switch record.Value {
		case "lose":
			reporter.ReportLoss(record.Origin.TopicPartition, "own", "a change was skipped")
		case "count":
			counter, _ := s.task.(connect.PartitionCounter)
			count, err := counter.CountPartitions(ctx, record.Topic)
			reporter.ReportLoss(record.Origin.TopicPartition, "own", fmt.Sprint(count, " partitions, ", err))
		case "repair":
			reporter.RetractLoss(record.Origin.TopicPartition, "own")
		}
	}
	return nil
}

func (lossySink) Close() error { return nil }

func (s lossySink) NeedsAllRows(context.Context, string) (bool, error) { return s.keepsTable, nil }

func (r *lossRig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *lossRig) call(method, path string, body any) []byte {
	r.Helper()
	text, _ := json.Marshal(body)
	url := strings.TrimSuffix("http://localhost/connectors/c/"+path, "/")
	req := httptest.NewRequest(method, url, strings.NewReader(string(text)))
	req.Header.Set("Content-Type", "application/json")
	resp := httptest.NewRecorder()
	r.worker.Handler().ServeHTTP(resp, req)
	if resp.Code >= http.StatusBadRequest {
		r.Fatalf("%s %s: %d %s", method, path, resp.Code, resp.Body)
	}
	return resp.Body.Bytes()
}

func (r *lossRig) configure(more ...string) {
	r.call(http.MethodPut, "config", with(props{"connector.class": "Lossy", "topics": "in"}, more...))
	time.Sleep(settled)
}

func (r *lossRig) whileStopped(f func()) {
	r.call(http.MethodPut, "stop", nil)
	time.Sleep(settled)
	f()
	r.call(http.MethodPut, "resume", nil)
	time.Sleep(settled)
}

func (r *lossRig) producer(opts ...kgo.Opt) *kgo.Client {
	return r.cluster.Client(append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
}

func (r *lossRig) produce(partition int32, values ...string) {
	r.Helper()
	producer := r.producer()
	defer producer.Close()
	for _, value := range values {
		record := &kgo.Record{Topic: "in", Partition: partition, Key: []byte("k"), Value: []byte(value)}
		r.check(producer.ProduceSync(r.Context(), record).FirstErr())
		time.Sleep(time.Second)
	}
	time.Sleep(settled)
}

func (r *lossRig) deleteBefore(partition int32, offset int64) {
	r.Helper()
	var before kadm.Offsets
	before.AddOffset("in", partition, offset, -1)
	deleted, err := r.admin.DeleteRecords(r.Context(), before)
	r.check(errors.Join(err, deleted.Error()))
}

// expect checks the first task's state, and that each part is in a warning or in the trace. Without parts, there must
// be no warning.
func (r *lossRig) expect(state string, parts ...string) {
	r.Helper()
	var status worker.Status
	r.check(json.Unmarshal(r.call(http.MethodGet, "status", nil), &status))
	warnings := status.Total().Warnings
	if len(status.Tasks) == 0 || status.Tasks[0].State.State != state || (len(parts) == 0 && len(warnings) > 0) {
		r.Fatalf("got the status %+v, want %s with %q", status, state, parts)
	}
	contains(r.T, fmt.Sprint(warnings, status.Tasks[0].Trace), parts...)
}

func (r *lossRig) expectReceived(want string) {
	r.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	equal(r.T, strings.Join(r.received, " "), want)
}

func TestATaskRunsOnlyOnceItsSinkIsOpen(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.opening = make(chan struct{})
		open := sync.OnceFunc(func() { close(r.opening) })
		defer open()
		r.configure()
		r.expect("UNASSIGNED")
		open()
		time.Sleep(time.Second)
		r.expect("RUNNING")
	})
}

func TestATaskRunsOnlyOnceItsSourceHasConnected(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.opening = make(chan struct{})
		open := sync.OnceFunc(func() { close(r.opening) })
		defer open()
		r.call(http.MethodPut, "config", props{"connector.class": "Remote"})
		time.Sleep(settled)
		r.expect("UNASSIGNED")
		open()
		time.Sleep(time.Second)
		r.expect("RUNNING")
	})
}

func TestASinkThatHasMissedRecordsWarnsUntilTheLossIsAccepted(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.produce(0, "0", "1")
		r.configure()
		r.whileStopped(func() {
			r.produce(0, "2", "3", "4")
			r.deleteBefore(0, 4)
			r.produce(1, "gone") // in a partition that had no record, and keeps none
			r.deleteBefore(1, 1)
		})
		losses := []string{"offsets 2 to 3 of in-0 were deleted", "offsets 0 to 0 of in-1", "set ottla.accept.loss=1"}
		r.expect("RUNNING", losses...)
		r.expectReceived("0 1 4")
		r.restartWorker()
		r.expect("RUNNING", losses...)
		r.configure("tasks.max", "3")
		r.expect("RUNNING", losses...)

		r.configure("ottla.accept.loss", "1")
		r.expect("RUNNING")
		r.restartWorker()
		r.expect("RUNNING")

		r.whileStopped(func() {
			r.produce(0, "5")
			r.deleteBefore(0, 6)
		})
		r.expect("RUNNING", "offsets 5 to 5 of in-0", "set ottla.accept.loss=2")
	})
}

func TestALossIsShownWhileTheTaskWaitsForItsGroup(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.configure()
		r.produce(0, "lose")
		r.check(r.worker.Close(r.Context()))
		// A member that does not poll delays the rebalance, as one that has crashed does.
		member := r.cluster.Client(kgo.ConsumerGroup("connect-c"), kgo.ConsumeTopics("in"), kgo.BlockRebalanceOnPoll(),
			kgo.DisableAutoCommit(), kgo.RebalanceTimeout(time.Hour))
		r.produce(0, "polled")
		member.PollFetches(r.Context())
		defer member.AllowRebalance()
		r.startWorker()
		time.Sleep(settled)
		r.expect("RUNNING", "a change was skipped")
	})
}

func TestASlowSinkNoticesALossWithoutAnotherRecord(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.blocked = make(chan struct{})
		r.configure()
		r.produce(0, "0", "1", "2", "3") // the consumer fetches one more while Put waits
		r.deleteBefore(0, 4)
		close(r.blocked)
		time.Sleep(settled)
		r.expectReceived("0 1")
		r.expect("RUNNING", "offsets 2 to 3 of in-0 were deleted")
	})
}

func TestRecordsThatASinkNeedsNotAreNoLoss(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.produce(0, "before the connector")
		r.deleteBefore(0, 1)
		r.configure()
		producer := r.producer(kgo.TransactionalID("t"))
		transact := func(value string, end kgo.TransactionEndTry) {
			r.check(producer.BeginTransaction())
			r.check(producer.ProduceSync(r.Context(), &kgo.Record{Topic: "in", Value: []byte(value)}).FirstErr())
			r.check(producer.EndTransaction(r.Context(), end))
			time.Sleep(settled)
		}
		transact("committed", kgo.TryCommit)
		transact("aborted", kgo.TryAbort)
		r.whileStopped(func() {
			r.deleteBefore(0, 5) // with the markers
			transact("aborted", kgo.TryAbort)
			transact("last", kgo.TryCommit)
		})
		r.expectReceived("committed last")
		r.expect("RUNNING")
	})
}

func TestATableSinkStopsAtALoss(t *testing.T) {
	lose := func(r *lossRig) {
		r.configure("table", "true")
		r.whileStopped(func() {
			for partition := range int32(2) {
				r.produce(partition, changeEvent, changeEvent)
				r.deleteBefore(partition, 1)
			}
		})
		r.expect("FAILED", "were deleted before the sink had read them", "ottla connect snapshot shop db.t",
			"To accept a partial table, set ottla.accept.loss=1")
		r.expectReceived("")
	}
	lossTest(t, 1, func(r *lossRig) {
		lose(r)
		r.configure("table", "true", "ottla.accept.loss", "1")
		r.expect("RUNNING")
		r.expectReceived(changeEvent + " " + changeEvent)
	})
	lossTest(t, 1, func(r *lossRig) {
		lose(r)
		mark := kgo.RecordHeader{Key: change.CompleteHeader, Value: []byte("0:1,1:1")}
		record := &kgo.Record{Topic: "in", Value: []byte(changeEvent), Headers: []kgo.RecordHeader{mark}}
		r.check(r.producer().ProduceSync(r.Context(), record).FirstErr())
		time.Sleep(settled)
		r.expect("RUNNING", "offsets 0 to 0 of in-0", "offsets 0 to 0 of in-1") // they may have been deletes
	})
}

func TestATableSinkStopsAtTheFirstEventAfterAllHaveExpired(t *testing.T) {
	expire := func(r *lossRig) {
		r.configure("table", "true")
		r.whileStopped(func() {
			r.produce(0, changeEvent)
			r.deleteBefore(0, 1)
		})
		r.expect("RUNNING", "offsets 0 to 0 of in-0")
	}
	lossTest(t, 1, func(r *lossRig) {
		expire(r)
		r.restartWorker()
		r.produce(1, changeEvent)
		r.expect("FAILED", "were deleted before the sink had read them", "set ottla.accept.loss=1")
		r.expectReceived("")
		r.configure("table", "true", "ottla.accept.loss", "1")
		r.expect("RUNNING")
		r.expectReceived(changeEvent)
	})
	lossTest(t, 1, func(r *lossRig) {
		expire(r)
		r.produce(0, "plain")
		r.expectReceived("plain")
		if status := string(r.call(http.MethodGet, "status", nil)); strings.Contains(status, "no value left") {
			r.Errorf("the check is still pending: %s", status)
		}
	})
}

func TestOneOffsetAfterJavasMayBeAMarker(t *testing.T) {
	takeOver := func(r *lossRig, logStart int64) {
		r.produce(0, changeEvent, changeEvent, changeEvent, changeEvent)
		var fromJava kadm.Offsets
		fromJava.AddOffset("in", 0, 1, -1)
		fromJava.AddOffset("in", 1, 0, -1)
		r.check(r.admin.CommitAllOffsets(r.Context(), "connect-c", fromJava))
		r.deleteBefore(0, logStart)
		r.configure("table", "true")
	}
	lossTest(t, 1, func(r *lossRig) {
		takeOver(r, 2)
		r.expect("RUNNING", "offset 1 of in-0", "may have been only a transaction marker")
		r.expectReceived(changeEvent + " " + changeEvent)
		r.whileStopped(func() {
			r.produce(0, changeEvent, changeEvent)
			r.deleteBefore(0, 5)
		})
		r.expect("FAILED", "offsets 4 to 4 of in-0")
	})
	lossTest(t, 1, func(r *lossRig) {
		takeOver(r, 3)
		r.expect("FAILED", "offsets 1 to 2 of in-0")
	})
}

func (r *lossRig) setOffset(partition int32, offset int64) {
	r.call(http.MethodPatch, "offsets", json.RawMessage(fmt.Sprintf(
		`{"offsets":[{"partition":{"kafka_topic":"in","kafka_partition":%d},"offset":{"kafka_offset":%d}}]}`,
		partition, offset)))
}

func TestAnOffsetThatIsSetOutsideTheLogIsNoLoss(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.configure()
		r.produce(0, "0", "1", "2", "3")
		r.produce(1, "gone")
		r.whileStopped(func() {
			r.deleteBefore(0, 2)
			r.deleteBefore(1, 1)
			r.setOffset(0, 0)
			r.setOffset(1, 0) // no record moves this one
			contains(r.T, string(r.call(http.MethodGet, "offsets", nil)), `"kafka_offset":0`)
		})
		r.expect("RUNNING")
		r.whileStopped(func() { r.setOffset(0, 100) })
		r.expect("RUNNING")
		r.expectReceived("0 1 2 3 gone 2 3 2 3")

		r.whileStopped(func() {
			r.setOffset(0, 0)
			r.deleteBefore(0, 4)
		})
		r.expect("RUNNING", "offsets 2 to 3 of in-0 were deleted")
	})
}

func TestCompactionIsNoLoss(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.cluster.CreateTopic("compacted", 1, memcluster.Props{
			"cleanup.policy": "compact", "segment.ms": "500", "min.cleanable.dirty.ratio": "0.01",
		})
		produce := func(value string) {
			record := &kgo.Record{Topic: "compacted", Key: []byte("k"), Value: []byte(value)}
			r.check(r.producer().ProduceSync(r.Context(), record).FirstErr())
			time.Sleep(settled)
		}
		r.configure("table", "true", "topics", "compacted")
		produce("read")
		r.whileStopped(func() {
			for _, value := range []string{"replaced", "replaced", "kept", "active"} {
				produce(value)
			}
		})
		r.expectReceived("read kept active")
		r.expect("RUNNING")
	})
}

func TestASinkThatKeepsTruncatedRecordsWarns(t *testing.T) {
	// truncate replaces the last two records of a topic with three others, in an unclean election.
	truncate := func(r *lossRig, afterLostRecords func(elect func())) {
		time.Sleep(settled) // until the first nodes have all internal topics
		leader := r.cluster.Join()
		follower := r.cluster.Join()
		_, err := r.admin.DeleteTopic(r.Context(), "in")
		r.check(err)
		replicas := []int32{leader.ID, follower.ID}
		create := kmsg.NewPtrCreateTopicsRequest()
		create.Topics = []kmsg.CreateTopicsRequestTopic{{
			Topic:             "in",
			NumPartitions:     -1,
			ReplicationFactor: -1,
			ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: replicas}},
			Configs: []kmsg.CreateTopicsRequestTopicConfig{
				{Name: "unclean.leader.election.enable", Value: new("true")},
				{Name: "min.insync.replicas", Value: new("1")},
			},
		}}
		_, err = create.RequestWith(r.Context(), r.cluster.Client())
		r.check(err)
		time.Sleep(settled) // a new broker may still name the ID of the deleted topic, which a producer would keep
		r.produce(0, "0")
		r.configure()
		r.cluster.Stop(follower)
		r.produce(0, "lost1", "lost2")
		afterLostRecords(func() {
			r.cluster.Stop(leader)
			r.cluster.Start(follower)
			r.produce(0, "1", "2", "3")
			r.cluster.Start(leader)
		})
		r.expectReceived("0 lost1 lost2 1 2 3")
		r.expect("RUNNING", "in-0 has lost records before offset 3", "continued at offset 1")
		r.restartWorker()
		r.expect("RUNNING", "in-0 has lost records before offset 3")
		r.configure("ottla.accept.loss", "1")
		r.expect("RUNNING")
	}
	lossTest(t, 3, func(r *lossRig) { truncate(r, func(elect func()) { elect() }) })
	lossTest(t, 3, func(r *lossRig) { truncate(r, r.whileStopped) })
}

func TestATableSinkWarnsOfARecreatedTopic(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.produce(0, "old")
		r.configure("table", "true", "consumer.override.allow.auto.create.topics", "false")
		_, err := r.admin.DeleteTopic(r.Context(), "in")
		r.check(err)
		r.cluster.CreateTopic("in", 2, nil)
		r.produce(0, "new")
		time.Sleep(settled)
		r.expectReceived("old new")
		r.expect("RUNNING", "topic in was deleted and created again")
	})
}

func TestOnlyItsOwnTaskRetractsTheLossOfASink(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.configure()
		r.produce(0, "lose")
		r.expect("RUNNING", "a change was skipped")
		r.produce(0, "repair")
		r.expect("RUNNING")
		r.produce(0, "lose")
		r.restartWorker()
		r.produce(0, "lose", "repair")
		r.expect("RUNNING", "a change was skipped")
	})
}

func TestASinkCountsThePartitionsOfAllTasks(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.configure("tasks.max", "2")
		r.produce(0, "count")
		r.expect("RUNNING", "2 partitions, <nil>")
	})
}

func TestANewLossIsCommittedAtOnce(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.configure()
		producer := r.producer()
		for partition := range int32(2) { // a periodic commit can follow at most one of them
			record := &kgo.Record{Topic: "in", Partition: partition, Value: []byte("lose")}
			r.check(producer.ProduceSync(r.Context(), record).FirstErr())
			time.Sleep(time.Second)
			committed, err := r.admin.FetchOffsets(r.Context(), "connect-c")
			r.check(err)
			contains(r.T, committed["in"][partition].Metadata, "a change was skipped")
		}
	})
}
