package node_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// jobQueue is a cluster of three nodes with a topic "jobs" on nodes 1 and 2, for the share group "workers".
type jobQueue struct {
	*cluster
	ctx context.Context
	cl  *kgo.Client
	adm *kadm.Client
}

func newJobQueue(t *testing.T) *jobQueue {
	props := map[string]string{
		"share.coordinator.state.topic.num.partitions":     "1",
		"share.coordinator.state.topic.replication.factor": "3",
		"group.consumer.min.session.timeout.ms":            "1000",
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	t.Cleanup(cancel)
	q := &jobQueue{ctx: ctx, cluster: newClusterOf(t, 3, props, func(m *memcluster.Node) {
		m.Props = map[string]string{"ottla.http.listener": m.Host + ":8080"}
	})}
	q.cl = q.connect(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite())
	q.adm = kadm.NewClient(q.cl)
	created, err := (&kmsg.CreateTopicsRequest{TimeoutMillis: 10000, Topics: []kmsg.CreateTopicsRequestTopic{{
		Topic:             "jobs",
		NumPartitions:     -1,
		ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{1, 2}}},
		Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: "min.insync.replicas", Value: new("1")}},
	}}}).RequestWith(ctx, q.cl)
	q.must(err)
	q.must(kerr.ErrorForCode(created.Topics[0].ErrorCode))
	return q
}

func (q *jobQueue) must(err error) {
	q.T.Helper()
	if err != nil {
		q.T.Fatal(err)
	}
}

func (q *jobQueue) connect(opts ...kgo.Opt) *kgo.Client {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return q.Net.Dial(ctx, "10.0.0.1", addr) }
	cl, err := kgo.NewClient(append(opts, kgo.Dialer(dial), kgo.SeedBrokers(q.Nodes[2].Addr("PLAINTEXT")))...)
	q.must(err)
	q.T.Cleanup(cl.Close)
	return cl
}

func (q *jobQueue) worker() *kgo.Client {
	return q.connect(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
}

// submit writes n jobs to a partition, and returns them.
func (q *jobQueue) submit(partition int32, prefix string, n int) (jobs []string) {
	q.T.Helper()
	var records []*kgo.Record
	for i := range n {
		jobs = append(jobs, fmt.Sprintf("%s%03d", prefix, i))
		records = append(records, &kgo.Record{Topic: "jobs", Partition: partition, Value: []byte(jobs[i])})
	}
	q.must(q.cl.ProduceSync(q.ctx, records...).FirstErr())
	return jobs
}

// work accepts as many records as there are jobs, which must be those jobs on their first delivery.
func (q *jobQueue) work(worker *kgo.Client, jobs []string) {
	q.T.Helper()
	ctx, cancel := context.WithTimeout(q.ctx, time.Minute)
	defer cancel()
	var got []string
	for len(got) < len(jobs) && ctx.Err() == nil {
		for r := range worker.PollFetches(ctx).RecordsAll() {
			if r.DeliveryCount() != 1 {
				q.T.Errorf("job %s has delivery count %d", r.Value, r.DeliveryCount())
			}
			got = append(got, string(r.Value))
			r.Ack(kgo.AckAccept)
		}
		q.must(worker.FlushAcks(q.ctx))
	}
	slices.Sort(got)
	if !slices.Equal(got, jobs) {
		q.T.Fatalf("the worker received %d of %d jobs: %v", len(got), len(jobs), got)
	}
}

// startAtZero creates the group with an offset reset.
func (q *jobQueue) startAtZero() {
	wait.Until(q.T, "the offset reset", func() bool {
		resp, err := (&kmsg.AlterShareGroupOffsetsRequest{
			GroupID: "workers",
			Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
				{Topic: "jobs", Partitions: make([]kmsg.AlterShareGroupOffsetsRequestTopicPartition, 1)},
			},
		}).RequestWith(q.ctx, q.cl)
		return err == nil && resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
}

// awaitPositions waits for the start offset and the lag of each partition, as start+lag.
func (q *jobQueue) awaitPositions(want string) {
	q.T.Helper()
	wait.Within(q.T, time.Minute, "the positions", func() error {
		var got []string
		for _, m := range q.Nodes {
			if m.Node != nil {
				got = append(got, sharePositionsOf(m, "workers")...)
			}
		}
		if strings.Join(got, " ") != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// sharePositionsOf returns the positions of a share group, or nil unless this node is its coordinator.
func sharePositionsOf(m *memcluster.Node, group string) (positions []string) {
	req := &kmsg.DescribeShareGroupOffsetsRequest{
		Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}},
	}
	for _, t := range do[*kmsg.DescribeShareGroupOffsetsResponse](clientOf(m), req, 1).Groups[0].Topics {
		for _, p := range t.Partitions {
			positions = append(positions, fmt.Sprintf("%d+%d", p.StartOffset, p.Lag))
		}
	}
	return positions
}

// addPartition adds a partition, and waits until the producer knows it.
func (q *jobQueue) addPartition() {
	added, err := q.adm.CreatePartitions(q.ctx, 1, "jobs")
	q.must(err)
	q.must(added.Error())
	time.Sleep(100 * time.Millisecond)
	q.cl.PurgeTopicsFromClient("jobs")
}

func TestAShareGroupDeliversTheRecordsOfAnAddedPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newJobQueue(t)
		q.startAtZero()
		q.addPartition()
		waiting := q.submit(1, "a", 100)
		q.awaitPositions("0+0 0+100")
		worker := q.worker()
		q.work(worker, waiting)

		q.addPartition()
		q.work(worker, q.submit(2, "b", 100))
	})
}

func TestAShareGroupDeliversRecordsAtReusedOffsets(t *testing.T) {
	for name, grown := range map[string]int{"shorter log": 50, "longer log and a second election": 200} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testReusedOffsets(t, grown) })
		})
	}
}

// testReusedOffsets makes an unclean election drop 100 of 110 finished jobs, and writes more jobs before
// a worker returns.
func testReusedOffsets(t *testing.T, grown int) {
	q := newJobQueue(t)
	first := q.Nodes[0]
	second := q.Nodes[1]
	q.startAtZero()
	jobs := q.submit(0, "a", 10)
	q.Stop(second)
	jobs = append(jobs, q.submit(0, "b", 100)...)
	worker := q.worker()
	q.work(worker, jobs)
	worker.Close()
	q.awaitPositions("110+0")

	first.Kill()
	q.Start(second)
	wait.Until(q.T, "the unclean election", func() bool {
		_, _ = q.adm.ElectLeaders(q.ctx, kadm.ElectLiveReplica, kadm.TopicsSet{"jobs": {0: {}}})
		time.Sleep(time.Second)
		return leaderOf(second, "jobs") == model.NodeID(second.ID)
	})
	jobs = q.submit(0, "c", grown)
	if grown > 100 {
		q.Start(first)
		wait.Until(q.T, "a full ISR", func() bool { return len(second.ISR("jobs", 0)) == 2 })
		q.Stop(second)
	}
	q.awaitPositions(fmt.Sprintf("10+%d", grown))
	worker = q.worker()
	q.work(worker, jobs)
	q.work(worker, q.submit(0, "d", 100))

	var rewinds []string
	for _, m := range q.Nodes {
		if m.Node != nil {
			rewinds = append(rewinds, metricsOf(m).value("ottla_share_rewinds_total"))
		}
	}
	slices.Sort(rewinds)
	if !slices.Equal(rewinds, []string{"0", "1"}) {
		t.Errorf("the nodes count %v rewinds, want one", rewinds)
	}
}

func (q *jobQueue) configureGroup(group, key, value string) error {
	resp, err := (&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &value}},
	}}}).RequestWith(q.ctx, q.cl)
	q.must(err)
	time.Sleep(time.Second) // until every broker has the change
	return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

// heartbeater returns a function that sends the next heartbeat of the only member of a group, whose name is
// its type. The function returns the interval and the error of the response.
func (q *jobQueue) heartbeater(kind string) func() (int32, error) {
	var epoch int32
	return func() (int32, error) {
		var req kmsg.Request
		switch kind {
		case "consumer":
			req = &kmsg.ConsumerGroupHeartbeatRequest{
				Group: kind, MemberID: "m", MemberEpoch: epoch, RebalanceTimeoutMillis: 60000,
				SubscribedTopicNames: []string{"none"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
			}
		case "share":
			req = &kmsg.ShareGroupHeartbeatRequest{
				GroupID: kind, MemberID: "m", MemberEpoch: epoch, SubscribedTopicNames: []string{"none"},
			}
		default:
			none := []kmsg.TaskIDs{}
			streams := &kmsg.StreamsGroupHeartbeatRequest{
				Group: kind, MemberID: "m", MemberEpoch: epoch, RebalanceTimeoutMillis: 60000,
				ActiveTasks: none, StandbyTasks: none, WarmupTasks: none,
			}
			if epoch == 0 {
				streams.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
					Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
						{SubtopologyID: "0", SourceTopics: []string{"jobs"}},
					},
				}
			}
			req = streams
		}
		type outcome struct {
			code            int16
			epoch, interval int32
		}
		var got outcome
		for _, m := range q.Nodes {
			switch r := do[kmsg.Response](clientOf(m), req, 1).(type) {
			case *kmsg.ConsumerGroupHeartbeatResponse:
				got = outcome{r.ErrorCode, r.MemberEpoch, r.HeartbeatIntervalMillis}
			case *kmsg.ShareGroupHeartbeatResponse:
				got = outcome{r.ErrorCode, r.MemberEpoch, r.HeartbeatIntervalMillis}
			case *kmsg.StreamsGroupHeartbeatResponse:
				got = outcome{r.ErrorCode, r.MemberEpoch, r.HeartbeatIntervalMillis}
			}
			if got.code != kerr.NotCoordinator.Code {
				break
			}
		}
		epoch = got.epoch
		return got.interval, kerr.ErrorForCode(got.code)
	}
}

func TestGroupTimingsApplyFromTheNextHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newJobQueue(t)
		q.startAtZero() // creates the offsets topic
		for _, kind := range []string{"consumer", "share", "streams"} {
			heartbeat := q.heartbeater(kind)
			_, err := heartbeat()
			q.must(err)
			q.must(q.configureGroup(kind, kind+".heartbeat.interval.ms", "7000"))
			q.must(q.configureGroup(kind, kind+".session.timeout.ms", "60000"))
			for _, pause := range []time.Duration{0, 50 * time.Second} {
				time.Sleep(pause)
				if interval, err := heartbeat(); err != nil || interval != 7000 {
					t.Errorf("%s group after %v: interval %d, error %v", kind, pause, interval, err)
				}
			}
		}
		if q.configureGroup("consumer", "consumer.session.timeout.ms", "7000") == nil {
			t.Error("a session timeout that equals the heartbeat interval is accepted")
		}
	})
}
