package tier_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// lostMarkers is a partition whose only replica is down. The store has the records of a committed and of an aborted
// transaction, but not their markers.
type lostMarkers struct {
	*tiertest.Cluster

	only *memcluster.Node
	// before and within are the replica's disk before those records, and between them and their markers.
	before, within *vfs.Mem
	committer      int64
	aborter        int64
}

func withLostMarkers(t *testing.T, test func(lostMarkers)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := lostMarkers{Cluster: tiertest.Start(t, 1, tiertest.Props{"ottla.rebalance.enable": "false"})}
		c.CreateTopic("t", 1, keptLocally())
		c.Produce("t", 0, 0, 20)
		awaitUploadsTo(c.Cluster, 1)
		var committer, aborter *kgo.Client
		committer, c.committer = c.transactional("committer")
		aborter, c.aborter = c.transactional("aborter")
		c.only = c.Join()
		moveTo(c.Cluster, c.only)
		c.before = c.only.Disk.CrashClone(nil)

		for _, client := range []*kgo.Client{committer, aborter} {
			c.must(client.BeginTransaction())
			c.must(client.ProduceSync(c.Context(), &kgo.Record{Topic: "t"}).FirstErr())
		}
		c.Produce("t", 0, 22, 40)
		c.within = c.only.Disk.CrashClone(nil)
		c.must(committer.EndTransaction(c.Context(), kgo.TryCommit))
		c.must(aborter.EndTransaction(c.Context(), kgo.TryAbort))
		bubble.Elapse(time.Minute)
		if end := awaitUploadsTo(c.Cluster, 21); end > 40 {
			t.Fatalf("the store has the markers: it ends at offset %d", end)
		}
		c.only.Kill()
		test(c)
	})
}

func (c lostMarkers) must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

func (c lostMarkers) transactional(id string) (*kgo.Client, int64) {
	client := c.Client(kgo.TransactionalID(id))
	producerID, _, err := client.ProducerID(c.Context())
	c.must(err)
	return client, producerID
}

// markers returns the markers that a standby would copy, by producer ID.
func (c lostMarkers) markers() map[int64]batch.ControlType {
	last := &kgo.Record{Topic: "t"}
	c.must(c.Client().ProduceSync(c.Context(), last).FirstErr())
	found := map[int64]batch.ControlType{}
	consumer := c.Client(kgo.ConsumeTopics("t"), kgo.KeepControlRecords())
	for next := int64(0); next <= last.Offset; {
		fetches := consumer.PollFetches(c.Context())
		c.must(fetches.Err())
		for _, r := range fetches.Records() {
			next = r.Offset + 1
			if r.Attrs.IsControl() {
				kind, err := batch.ParseControlKey(r.Key)
				c.must(err)
				found[r.ProducerID] = kind
			}
		}
	}
	return found
}

func (c lostMarkers) expectMarkers() {
	c.T.Helper()
	want := map[int64]batch.ControlType{c.committer: batch.Commit, c.aborter: batch.Abort}
	if got := c.markers(); fmt.Sprint(got) != fmt.Sprint(want) {
		c.T.Errorf("the markers by producer are %v, want %v", got, want)
	}
}

func TestLostMarkersOfTieredTransactionsAreWrittenAgain(t *testing.T) {
	t.Run("the log ends before the store", func(t *testing.T) {
		withLostMarkers(t, func(c lostMarkers) {
			c.only.Disk = c.before
			c.Start(c.only)
			c.expectMarkers()
		})
	})
	t.Run("the log ends after the store", func(t *testing.T) {
		withLostMarkers(t, func(c lostMarkers) {
			c.only.Disk = c.within
			c.Start(c.only)
			c.expectMarkers()
		})
	})
}

func TestLostMarkersAreWrittenAfterACrashInEachStep(t *testing.T) {
	suite.Slow(t)
	for step, reached := 0, true; reached && !t.Failed(); step++ {
		reached = false
		t.Run(fmt.Sprint(step), func(t *testing.T) {
			withLostMarkers(t, func(c lostMarkers) {
				up := c.Store.Down() // so that the work has not begun when the node is up
				c.only.Disk = c.before
				c.Start(c.only)
				hang := c.only.Faults().Add(vfs.Rule{Mutating: true, Under: "/data/t-0", After: step, Hang: true})
				up()
				wait.Until(c.T, "the step", func() bool {
					return hang.Hits() > 0 || c.only.Broker().Topic("t").Partition(0).Role().Leading
				})
				reached = hang.Hits() > 0
				c.only.Crash(rand.New(rand.NewPCG(uint64(step), 0)))
				c.Start(c.only)
				c.expectMarkers()
			})
		})
	}
}

func TestLostMarkersWaitForTheStoreUnlessTheTopicPrefersAvailability(t *testing.T) {
	withLostMarkers(t, func(c lostMarkers) {
		defer c.Store.Down()()
		c.only.Disk = c.before
		c.Start(c.only)
		bubble.Elapse(time.Minute)
		leads := func() bool { return c.only.Broker().Topic("t").Partition(0).Role().Leading }
		if got := fmt.Sprint(c.only.Broker().Conditions()); leads() || !strings.Contains(got, "bring the store back") {
			c.T.Fatalf("the replica leads: %v; its conditions are %s", leads(), got)
		}

		unclean := []kadm.AlterConfig{{Name: "unclean.leader.election.enable", Value: new("true")}}
		_, err := c.Admin().AlterTopicConfigs(c.Context(), unclean, "t")
		c.must(err)
		wait.Until(c.T, "a leader", leads)
		if len(c.only.Logged("committed records may be lost")) != 1 {
			c.T.Error("the replica has not reported that it lacks markers")
		}
	})
}

// The replica that uploads was added after the deletion of the transaction's first record, and does not know it.
func TestAnUploadDoesNotEndATransactionWhoseStartIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := lostMarkers{Cluster: tiertest.Start(t, 1, tiertest.Props{"ottla.rebalance.enable": "false"})}
		c.CreateTopic("t", 1, keptLocally())
		c.Produce("t", 0, 0, 20)
		awaitUploadsTo(c.Cluster, 1)
		open := c.Client(kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
		c.must(open.BeginTransaction())
		c.must(open.ProduceSync(c.Context(), &kgo.Record{Topic: "t"}).FirstErr())
		first := c.Join()
		moveTo(c.Cluster, first)
		c.Produce("t", 0, 21, 60)
		_, err := c.Admin().DeleteRecords(c.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: 25}}})
		c.must(err)

		second := c.Join()
		reassign := func(replicas ...int32) {
			move := kadm.AlterPartitionAssignmentsReq{"t": {0: replicas}}
			_, err := c.Admin().AlterPartitionAssignments(c.Context(), move)
			c.must(err)
			bubble.Elapse(10 * time.Second)
		}
		reassign(first.ID, second.ID)
		c.Stop(first)
		awaitUploadsTo(c.Cluster, 40)
		c.Start(first)
		reassign(first.ID)
		c.Stop(first) // an only replica compares its log with the chain when it returns
		c.Start(first)
		if got := c.markers(); len(got) > 0 {
			t.Errorf("the open transaction has got a marker: %v", got)
		}
	})
}

func TestAClusterWithoutTransactionsContinuesAfterAStoreThatIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 1, tiertest.Props{"ottla.rebalance.enable": "false"})
		c.CreateTopic("t", 1, tiertest.Tiered())
		c.Produce("t", 0, 0, 20)
		awaitUploadsTo(c, 1)
		only := c.Join()
		moveTo(c, only)
		older := only.Disk.CrashClone(nil)
		c.Produce("t", 0, 20, 100)
		bubble.Elapse(time.Minute)
		end := int(awaitUploadsTo(c, 80))
		only.Kill()
		defer c.Store.Down()()
		only.Disk = older
		c.Start(only)
		c.Produce("t", 0, end, end+5)
		c.Expect("t", 0, end, end+5)
		if reports := only.Logged("committed records may be lost"); len(reports) > 0 {
			t.Error(reports)
		}
	})
}
