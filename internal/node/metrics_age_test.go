package node_test

import (
	"context"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// ageCluster has the topic t, with one partition on each node, and the group g. So the group's coordinator leads one
// partition, and has no replica of the others.
type ageCluster struct {
	*memcluster.Cluster
	began    time.Time
	producer *kgo.Client
}

func runAgeCluster(t *testing.T, nodes int, configs map[string]*string, test func(*testing.T, *ageCluster)) {
	synctest.Test(t, func(t *testing.T) {
		props := memcluster.Props{"log.cleaner.backoff.ms": "1000", "offsets.topic.num.partitions": "1"}
		c := &ageCluster{Cluster: memcluster.Start(t, nodes, props), began: time.Now()}
		c.producer = c.newProducer()
		_, err := c.Admin().CreateTopic(t.Context(), int32(nodes), 1, configs, "t")
		c.check(err)
		test(t, c)
	})
}

func (c *ageCluster) check(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

func (c *ageCluster) newProducer(opts ...kgo.Opt) *kgo.Client {
	return c.Client(append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing())...)
}

// write writes one compressed batch, with a record for each age in minutes. The keys are the positions in the batch.
func (c *ageCluster) write(producer *kgo.Client, partition int32, ages ...int) {
	c.T.Helper()
	var result kgo.FirstErrPromise
	for i, age := range ages {
		producer.Produce(c.T.Context(), &kgo.Record{
			Topic:     "t",
			Partition: partition,
			Key:       []byte{byte(i)},
			Value:     make([]byte, 500),
			Timestamp: c.began.Add(-time.Duration(age) * time.Minute),
		}, result.Promise())
	}
	c.check(producer.Flush(c.T.Context()))
	c.check(result.Err())
}

func (c *ageCluster) commit(partition int32, offset int64) {
	c.T.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset("t", partition, offset, -1)
	adm := kadm.NewClient(c.producer)
	wait.For(c.T, "a commit", func() error { return adm.CommitAllOffsets(c.T.Context(), "g", offsets) })
}

// awaitAge waits until the group's age is that of a record that write has given this age, or until it is 0.
func (c *ageCluster) awaitAge(minutes int) {
	c.T.Helper()
	wait.Within(c.T, 20*time.Second, "the age", func() error {
		got, exported := c.LagSeconds("g", "t")
		want := 0.0
		if minutes > 0 {
			want = time.Since(c.began).Seconds() + float64(minutes*60)
		}
		if !exported || math.Abs(got-want) > 0.01 {
			return fmt.Errorf("it is %v s (exported: %v), want %v s", got, exported, want)
		}
		return nil
	})
}

func TestLagInSecondsIsTheAgeOfTheOldestUnreadRecord(t *testing.T) {
	runAgeCluster(t, 3, nil, func(t *testing.T, c *ageCluster) {
		for p := range 3 {
			c.write(c.producer, int32(p), 90-10*p, 89-10*p, 88-10*p)
		}
		c.commit(0, 0)
		for p := range int32(3) {
			oldest := 90 - 10*int(p)
			c.awaitAge(oldest) // the later partitions have no commit yet
			c.commit(p, 1)
			c.awaitAge(oldest - 1)

			_, err := c.Admin().DeleteRecords(t.Context(), kadm.Offsets{"t": {p: {Topic: "t", Partition: p, At: 2}}})
			c.check(err)
			c.awaitAge(oldest - 2)
			c.commit(p, 3)
		}
		c.awaitAge(0)

		c.write(c.producer, 0, -30) // a producer's clock is ahead
		c.awaitAge(0)
	})
}

func TestLagInSecondsSkipsMarkersAndAbortedRecords(t *testing.T) {
	runAgeCluster(t, 1, nil, func(t *testing.T, c *ageCluster) {
		txn := c.newProducer(kgo.TransactionalID("txn"))
		c.check(txn.BeginTransaction())
		c.write(txn, 0, 50)
		c.check(clienttest.End(t.Context(), txn, kgo.TryCommit))
		c.commit(0, 0)
		c.awaitAge(50)
		c.commit(0, 1)
		time.Sleep(time.Second)
		c.awaitAge(0)

		c.check(txn.BeginTransaction())
		for range 30 {
			c.write(txn, 0, 40)
		}
		c.awaitAge(40)
		c.check(clienttest.End(t.Context(), txn, kgo.TryAbort))
		c.awaitAge(0)

		c.write(c.producer, 0, 30)
		c.awaitAge(30)
		c.commit(0, 5) // a new search, which passes the aborted records and finds a record in one go
		c.awaitAge(30)
	})
}

func TestLagInSecondsFollowsCompaction(t *testing.T) {
	configs := map[string]*string{
		"cleanup.policy":            new("compact"),
		"segment.ms":                new("1000"),
		"min.cleanable.dirty.ratio": new("0"),
	}
	runAgeCluster(t, 1, configs, func(t *testing.T, c *ageCluster) {
		c.write(c.producer, 0, 50, 40)
		c.commit(0, 0)
		c.awaitAge(50)
		for _, age := range []int{30, 20} { // the first replaces the oldest record, and the second rolls its segment
			time.Sleep(2 * time.Second)
			c.write(c.producer, 0, age)
		}
		c.awaitAge(40)
	})
}

func TestLagInSecondsOfAShareGroupIsThatOfItsUnfinishedRecord(t *testing.T) {
	runAgeCluster(t, 1, nil, func(t *testing.T, c *ageCluster) {
		c.write(c.producer, 0, 50, 40, 30, 20)
		operator := admin.New(c.Client(), admin.Options{})
		plan, err := operator.PlanReset(t.Context(), admin.ResetSpec{
			Group:      "g",
			Share:      true,
			Partitions: admin.PartitionSet{"t": nil},
			Strategy:   admin.ToOffset,
		})
		c.check(err)
		c.check(operator.ResetOffsets(t.Context(), "g", plan))

		worker := c.Client(kgo.ShareGroup("g"), kgo.ConsumeTopics("t"))
		for r := range worker.PollFetches(c.Context()).RecordsAll() {
			if r.Offset == 1 {
				r.Ack(kgo.AckRelease)
			} else {
				r.Ack(kgo.AckAccept)
			}
		}
		c.check(worker.FlushAcks(t.Context()))
		c.awaitAge(40)
	})
}

func TestUnknownLagInSecondsIsAbsent(t *testing.T) {
	runAgeCluster(t, 3, nil, func(t *testing.T, c *ageCluster) {
		for p := range int32(3) {
			c.write(c.producer, p, 10)
		}
		c.commit(0, 0)
		c.awaitAge(10)
		coordinator := c.Leader("__consumer_offsets", 0)
		leader := c.Leader("t", 0)
		if leader == coordinator {
			leader = c.Leader("t", 1)
		}
		wantAbsent := func(when string) {
			t.Helper()
			if age, exported := c.LagSeconds("g", "t"); exported {
				t.Errorf("the age is %v s while a leader %s", age, when)
			}
		}

		operation.Handle(leader.Operations(), "lag.unread", acl.ClusterAction,
			func(context.Context, operation.Caller, any) (any, error) { return nil, kerr.UnsupportedVersion })
		wantAbsent("lacks the operation")
		c.Stop(leader)
		wantAbsent("is stopped")
		c.Start(leader)
		c.awaitAge(10)
	})
}
