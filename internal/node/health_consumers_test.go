package node_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/explain"
)

// wantDiagnosis checks that the explanation of the group g has a text, and that doctor's report has another. Neither
// may speak of a stall unless it should.
func (c *inspected) wantDiagnosis(explained, reported string) {
	c.T.Helper()
	explanation, problems := c.diagnoseGroup(admin.New(c.Client(), admin.Options{}))
	falseStall := strings.Contains(explanation+problems, "stalled") && !strings.Contains(explained, "stalled")
	if falseStall || !strings.Contains(explanation, explained) || !strings.Contains(problems, reported) {
		c.T.Errorf("want %q and %q, got:\n%s\n%s", explained, reported, explanation, problems)
	}
}

// repeat calls f at an interval, until the test ends or stop is called.
func (c *inspected) repeat(interval time.Duration, f func()) (stop func()) {
	var stopped atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		for !stopped.Load() && c.T.Context().Err() == nil {
			f()
			time.Sleep(interval)
		}
	})
	c.T.Cleanup(wg.Wait)
	return func() { stopped.Store(true) }
}

const noProblems = "[]"

func TestAReplayingMemberIsStalledOnlyWhenItStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, nil)
		c.CreateTopic("t", 4, nil)
		ctx := t.Context()
		producer := c.Client(kgo.DefaultProduceTopic("t"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		var start kadm.Offsets
		for i := range int32(800) {
			producer.Produce(ctx, &kgo.Record{Partition: i % 4}, nil)
			start.AddOffset("t", i%4, 0, -1)
		}
		if err := c.Admin().CommitAllOffsets(ctx, "g", start); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		consumer := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"))
		freeze := c.repeat(time.Second, func() { consumer.PollRecords(ctx, 1) })
		time.Sleep(90 * time.Second)
		c.wantDiagnosis("is advancing other partitions", noProblems)

		freeze()
		time.Sleep(25 * time.Second)
		c.wantDiagnosis("It is stalled", "is stalled on 4 partitions")
	})
}

func TestOnePartitionThatAMemberSetsAsideIsFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, nil)
		c.CreateTopic("t", 2, nil)
		ctx := t.Context()
		producer := c.Client(kgo.DefaultProduceTopic("t"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		consumer := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"))
		producer.Produce(ctx, &kgo.Record{Partition: 1}, nil)
		c.repeat(time.Second, func() { producer.Produce(ctx, &kgo.Record{}, nil) })
		c.repeat(time.Millisecond, func() { consumer.PollFetches(ctx) })
		a := admin.New(c.Client(), admin.Options{})

		// Late events that have just reached the quiet partition have not waited.
		time.Sleep(3 * time.Minute)
		old := time.Now().Add(-2 * time.Minute)
		producer.ProduceSync(ctx, &kgo.Record{Partition: 1, Timestamp: old}, &kgo.Record{Partition: 1, Timestamp: old})
		if found, err := explain.Group(ctx, a, "g", 0); err != nil || strings.Contains(fmt.Sprint(found), "paused") {
			t.Error(found, err)
		}

		consumer.PauseFetchPartitions(map[string][]int32{"t": {1}})
		c.repeat(time.Second, func() { producer.Produce(ctx, &kgo.Record{Partition: 1}, nil) })
		time.Sleep(90 * time.Second)
		c.wantDiagnosis("has paused there", "has not advanced 1 partition (first: t-1)")
	})
}

func TestAbortedRecordsAreNoBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, map[string]string{
			"transaction.state.log.num.partitions": "1", "transaction.state.log.min.isr": "1",
		})
		c.CreateTopic("t", 1, nil)
		ctx := t.Context()
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		producer := c.Client(kgo.DefaultProduceTopic("t"), kgo.TransactionalID("shop"))
		write := func(batches int, outcome kgo.TransactionEndTry) {
			check(producer.BeginTransaction())
			for range batches {
				check(producer.ProduceSync(ctx, &kgo.Record{}).FirstErr())
			}
			check(producer.EndTransaction(ctx, outcome))
		}
		consumer := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(),
			kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		for range 5 {
			write(1, kgo.TryCommit)
			check(consumer.CommitRecords(ctx, consumer.PollFetches(ctx).Records()...))
			time.Sleep(time.Second)
		}
		write(40, kgo.TryAbort)
		time.Sleep(30 * time.Second)
		c.wantDiagnosis("no committed record left to read", noProblems)

		write(1, kgo.TryCommit)
		time.Sleep(30 * time.Second)
		c.wantDiagnosis("It is stalled", "is stalled on 1 partition")
	})
}

func TestAConsumerThatNeverJoinsIsSeenByItsCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, nil)
		c.CreateTopic("t", 1, nil)
		ctx := t.Context()
		producer := c.Client(kgo.DefaultProduceTopic("t"))
		c.repeat(time.Second, func() { producer.Produce(ctx, &kgo.Record{}, nil) })
		adm := c.Admin()
		stop := c.repeat(15*time.Second, func() {
			ends, _ := adm.ListEndOffsets(ctx, "t")
			adm.CommitOffsets(ctx, "g", ends.Offsets())
		})
		time.Sleep(50 * time.Second)
		c.wantDiagnosis("assign partitions themselves", noProblems)

		stop()
		time.Sleep(time.Minute)
		c.wantDiagnosis("it is not consuming", "has no members")
	})
}

func TestAnUnreadableCommitHistoryIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		props := map[string]string{
			"authorizer.class.name":            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"allow.everyone.if.no.acl.found":   "true",
			"offsets.topic.num.partitions":     "1",
			"offsets.topic.replication.factor": "1",
		}
		c := &inspected{cluster: newFleet(t)}
		c.controller(nil, props)
		c.broker(1, nil, props)
		c.CreateTopic("t", 1, nil)
		var written, consumed atomic.Int64
		written.Store(12)
		consumed.Store(5)
		c.clicks(&written, &consumed, 0)
		time.Sleep(30 * time.Second)
		onlyAdmin := kadm.NewACLs().Topics("__consumer_offsets").ResourcePatternType(kadm.ACLPatternLiteral).
			Allow("User:admin").AllowHosts("*").Operations(kadm.OpAll)
		if created, err := c.Admin().CreateACLs(t.Context(), onlyAdmin); err != nil || created[0].Err != nil {
			t.Fatal(created, err)
		}
		c.wantDiagnosis("__consumer_offsets cannot be read", "skipped: this needs Read on __consumer_offsets")
	})
}
