package mirrored

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// copyTransactions fills the mirror, and returns a failover that commits one transaction and aborts two. It discards
// the records from offset 4 on.
func (c cluster) copyTransactions() mirror.Handover {
	c.T.Helper()
	c.copy(numbered(0, 1)[0], inTxn(0, "aborted"), inTxn(1, "committed"), inTxn(2, "began after the decision"))
	c.copy(numbered(4, 40)...)
	return mirror.Handover{End: 4, Stable: 1, Next: afterGap, Commit: []int64{1, 2}, CommitBelow: 3}
}

// firstNew is the offset after the three markers of copyTransactions.
const firstNew = afterGap + 3

func TestFailoverEndsTransactionsAndReusesNoOffset(t *testing.T) {
	withMirror(t, 3, nil, func(t *testing.T, c cluster) {
		c.promote(c.copyTransactions())
		must(t, c.send(c.Client(), "new"))
		c.awaitObeyed()
		c.onEachLeader(func() {
			c.expect(0, "0=0", "2=committed", at(firstNew, "new"))
			c.expect(1000, at(firstNew, "new")) // a position that only the source has reached
		})
	})
}

func TestProducerWithAMirroredIDIsNoDuplicate(t *testing.T) {
	withMirror(t, 1, nil, func(t *testing.T, c cluster) {
		producer := c.Client()
		id, _, err := producer.ProducerID(c.Context())
		must(t, err)
		c.copy(inTxn(id, "copied"))
		c.promote(mirror.Handover{End: 1, Next: 1, Commit: []int64{id}, CommitBelow: 1})
		must(t, c.send(producer, "new"))
		c.expect(0, "0=copied", "2=new")
	})
}

func TestLaterLeaderLeavesLocalTransactionsOpen(t *testing.T) {
	withMirror(t, 3, nil, func(t *testing.T, c cluster) {
		c.promote(c.copyTransactions())
		producer := c.beginTxn("local")
		c.awaitISR()
		c.Stop(c.leader())
		c.expectEnd(firstNew + 1)
		must(t, producer.EndTransaction(c.Context(), kgo.TryCommit))
		c.expect(3, at(firstNew, "local"))
	})
}

func TestExpiredLogIsNotRewoundAgain(t *testing.T) {
	withMirror(t, 2, tiertest.Props{"retention.ms": "5000"}, func(t *testing.T, c cluster) {
		handover := c.copyTransactions()
		c.Stop(c.followers()...) // so the order stays
		c.promote(handover)
		c.Produce(topic, 0, 0, 5)
		wait.Until(t, "retention", func() bool { return c.Offset(topic, 0, tiertest.Earliest) == firstNew+5 })
		leader := c.leader()
		c.Stop(leader)
		c.Start(leader)
		c.expectEnd(firstNew + 5)
	})
}

func TestUncleanLeaderSealsAShorterLog(t *testing.T) {
	withMirror(t, 2, tiertest.Props{"unclean.leader.election.enable": "true"}, func(t *testing.T, c cluster) {
		c.copy(numbered(0, 1)[0], inTxn(1, "aborted"))
		away := c.followers()[0]
		c.Stop(away)
		c.copy(numbered(2, 10)...)
		c.promote(mirror.Handover{End: 10, Stable: 1, Next: 10})
		c.Stop(c.leader())
		c.Start(away)
		must(t, c.send(c.Client(), "new"))
		c.expect(0, "0=0", "11=new")
	})
}

// The handover commits the producer's second transaction, and the new leader has only a part of its first.
func TestUncleanLeaderSealsNoAbortedTransactionWithACommit(t *testing.T) {
	withMirror(t, 2, tiertest.Props{"unclean.leader.election.enable": "true"}, func(t *testing.T, c cluster) {
		c.copy(numbered(0, 1)[0], inTxn(1, "aborted"))
		away := c.followers()[0]
		c.Stop(away)
		c.copy(endTxn(1, false), inTxnOfEpoch(1, 1, "committed"))
		c.promote(mirror.Handover{End: 4, Stable: 3, Next: 4, Commit: []int64{1}, CommitBelow: 4})
		c.Stop(c.leader())
		c.Start(away)
		must(t, c.send(c.Client(), "new"))
		c.expect(0, "0=0", "5=new")
		if len(away.Logged("committed records may be lost")) != 1 {
			t.Error("the leader has not reported that it cannot prove the outcome")
		}
	})
}

func TestUndeletedMirrorHasNoOpenTransaction(t *testing.T) {
	withMirror(t, 1, nil, func(t *testing.T, c cluster) {
		c.copy(inTxn(1, "aborted"), numbered(1, 2)[0])
		c.change(mirror.Change{Drop: []model.UUID{first.ID}})
		req := trash.UndeleteRequest{Name: topic}
		_, err := operation.Call[trash.UndeleteResponse](c.Context(), c.Client(), trash.UndeleteOperation, req)
		must(t, err)
		c.expect(0, "1=1")
	})
}

func TestFailoverSurvivesACrashInEachStep(t *testing.T) {
	for step, reached := 0, true; reached && !t.Failed(); step++ {
		reached = false
		t.Run(fmt.Sprint(step), func(t *testing.T) {
			withMirror(t, 1, nil, func(t *testing.T, c cluster) {
				handover := c.copyTransactions()
				n := c.leader()
				hang := n.Faults().Add(vfs.Rule{Mutating: true, Under: "/data/t-0", After: step, Hang: true})
				c.promote(handover)
				bubble.Elapse(100 * time.Millisecond)
				reached = hang.Hits() > 0
				n.Crash(rand.New(rand.NewPCG(uint64(step), 0)))
				c.Start(n)
				must(t, c.send(c.Client(), "new"))
				end := c.Offset(topic, 0, tiertest.Latest)
				c.expect(0, "0=0", "2=committed", at(max(end-1, firstNew), "new"))
				c.awaitObeyed()
			})
		})
	}
}

func TestThousandPartitionsAreWritableSoonAfterAFailover(t *testing.T) {
	suite.Slow(t)
	const partitions = 1000
	run(t, 1, func(t *testing.T, c cluster) {
		c.createMirror(partitions, nil)
		n := c.leader()
		mirrored := n.Broker().Topic(topic)
		for i := range int32(partitions) {
			c.store(mirrored.Partition(i), inTxn(1, "aborted"), numbered(1, 2)[0])
		}
		bubble.Elapse(time.Minute)
		n.Faults().Add(vfs.Rule{Kind: vfs.OpSync, Delay: 2 * time.Millisecond})
		n.Faults().Add(vfs.Rule{Kind: vfs.OpSyncDir, Delay: 2 * time.Millisecond})
		began := time.Now()
		c.promote(slices.Repeat([]mirror.Handover{{End: 1, Next: afterGap}}, partitions)...)
		for i := range int32(partitions) {
			wait.Until(t, "the seal", func() bool { return mirrored.Partition(i).High() == afterGap+1 })
		}
		t.Log(time.Since(began))
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("with syncs of 2 ms, it took %v of fake time", took)
		}
	})
}
