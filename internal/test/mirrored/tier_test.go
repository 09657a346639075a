package mirrored

import (
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// segmentRecords is a little more than a segment holds.
const segmentRecords = 17

// tierBelow sets the rewind limit, and waits until the replicas have only the segments that it keeps locally.
func (c cluster) tierBelow(limit model.Offset) {
	c.T.Helper()
	for _, n := range c.brokers {
		replica(n).SetRewindLimit(limit)
	}
	for _, n := range c.brokers {
		wait.Until(c.T, "local retention", func() bool { return replica(n).RewindFloor() > limit-segmentRecords })
	}
}

func (c cluster) expectChain(start, end model.Offset) {
	c.T.Helper()
	if got := replica(c.leader()).Chain(); got.Start != start || got.End != end {
		c.T.Fatalf("the chain has the offsets from %d to %d, want %d to %d", got.Start, got.End, start, end)
	}
}

func TestMirrorWithGapsIsTiered(t *testing.T) {
	withMirror(t, 2, tiertest.Tiered(), func(t *testing.T, c cluster) {
		c.copy(numbered(0, 20)...)
		c.change(mirror.Change{Gaps: []mirror.PartitionGaps{
			{TopicIDPartition: first, Gaps: []mirror.Range{{First: 20, End: afterGap}}},
		}})
		c.copyLeap(20)
		c.copy(numbered(20, 80)...)
		c.tierBelow(afterGap + 60)
		if gaps := replica(c.leader()).Gaps(); len(gaps) != 1 {
			t.Errorf("the replica has the gaps %v", gaps)
		}
		c.Expect(topic, 0, 0, 80)
	})
}

func TestConsumerAtTheEndOfAGapThatIsNotCopiedYetIsNotReset(t *testing.T) {
	withMirror(t, 1, nil, func(t *testing.T, c cluster) {
		c.copy(numbered(0, 20)...)
		c.change(mirror.Change{Gaps: []mirror.PartitionGaps{
			{TopicIDPartition: first, Gaps: []mirror.Range{{First: 20, End: afterGap}}},
		}})
		from := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(afterGap)}}
		consumer := c.Client(kgo.ConsumePartitions(from), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
		bubble.Elapse(5 * time.Second)
		c.copyLeap(20)
		c.copy(numbered(20, 21)...)
		fetches := consumer.PollFetches(c.Context())
		must(t, fetches.Err())
		if got := fetches.Records()[0].Offset; got != afterGap {
			t.Errorf("the first record has the offset %d", got)
		}
	})
}

func TestTieredMirrorFailsOverAtItsRewindLimit(t *testing.T) {
	withMirror(t, 2, tiertest.Tiered(), func(t *testing.T, c cluster) {
		c.copy(numbered(0, 100)...)
		c.tierBelow(50)
		bubble.Elapse(10 * time.Second)
		if p := replica(c.leader()); p.Chain().End > 50 || p.RewindFloor() > 50 {
			t.Fatalf("the chain ends at %d, and the local log starts at %d", p.Chain().End, p.RewindFloor())
		}
		c.promote(mirror.Handover{End: 50, Stable: 50, Next: afterGap})
		c.Produce(topic, 0, 50, 100)
		wait.Until(t, "uploads", func() bool { return c.Offset(topic, 0, tiertest.EarliestLocal) > afterGap })
		c.Expect(topic, 0, 0, 100)
	})
}

// The seal aborts the transactions that are open, but consumers have this one as committed from the store.
func TestUncleanLeaderSealsATieredTransactionWithItsOutcome(t *testing.T) {
	configs := tiertest.Tiered()
	delete(configs, "local.retention.bytes")
	configs["unclean.leader.election.enable"] = "true"
	t.Run("elected after the promotion, without its records", func(t *testing.T) {
		withMirror(t, 3, configs, func(t *testing.T, c cluster) {
			c, away := c.tierACommit(1)
			c.promote(mirror.Handover{End: 21, Stable: 21, Next: 21})
			c.Stop(c.leader())
			c.Start(away)
			c.expectCommitAt(21)
		})
	})
	t.Run("elected before it, with its records", func(t *testing.T) {
		withMirror(t, 3, configs, func(t *testing.T, c cluster) {
			c, away := c.tierACommit(20)
			c.Stop(c.leader())
			c.Start(away)
			bubble.Elapse(10 * time.Second)
			c.promote(mirror.Handover{End: 20, Stable: 1, Next: 20})
			c.expectCommitAt(20)
		})
	})
}

// tierACommit has the leader upload a transaction's record at offset 1, but not its marker at 20. It returns the
// cluster of the two replicas, and the follower, which was stopped at an offset.
func (c cluster) tierACommit(followerEnd int) (cluster, *memcluster.Node) {
	move := kadm.AlterPartitionAssignmentsReq{topic: {0: {2, 3}}}
	_, err := c.Admin().AlterPartitionAssignments(c.Context(), move)
	must(c.T, err)
	bubble.Elapse(10 * time.Second)
	c.brokers = c.brokers[1:] // the first keeps the chain available
	batches := append(numbered(0, 20), endTxn(1, true))
	batches[1] = inTxn(1, "committed")
	c.copy(batches[:followerEnd]...)
	away := c.followers()[0]
	c.Stop(away)
	c.copy(batches[followerEnd:]...)
	replica(c.leader()).SetRewindLimit(21)
	wait.Until(c.T, "an upload", func() bool { return c.Offset(topic, 0, tiertest.LatestTiered) > 1 })
	return c, away
}

func (c cluster) expectCommitAt(offset int64) {
	c.T.Helper()
	must(c.T, c.send(c.Client(), "new"))
	from := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(offset)}}
	got := c.Client(kgo.ConsumePartitions(from), kgo.KeepControlRecords()).PollFetches(c.Context()).Records()
	if kind, err := batch.ParseControlKey(got[0].Key); err != nil || kind != batch.Commit {
		c.T.Errorf("the record at offset %d is %+v, want a commit marker", offset, got[0])
	}
}

func TestChainFollowsARewind(t *testing.T) {
	kept := tiertest.Tiered()
	delete(kept, "local.retention.bytes")
	for name, want := range map[string]struct {
		configs    tiertest.Props
		order      mirror.Rewind
		start, end model.Offset
	}{
		"within the local log":  {kept, mirror.Rewind{Offset: 20}, 0, 20},
		"below the local start": {tiertest.Tiered(), mirror.Rewind{Offset: 20}, 0, 0},
		"restart within it":     {tiertest.Tiered(), mirror.Rewind{Offset: 20, Restart: true}, 20, 20},
		"restart beyond it":     {tiertest.Tiered(), mirror.Rewind{Offset: 500, Restart: true}, 500, 500},
	} {
		// An only replica compares its log with the chain whenever it starts to lead.
		for brokers, replicas := range map[int]string{1: "alone", 2: "replicated"} {
			t.Run(name+"/"+replicas, func(t *testing.T) {
				withMirror(t, brokers, want.configs, func(t *testing.T, c cluster) {
					c.copy(numbered(0, 100)...)
					c.awaitUploads(80)
					c.rewind(want.order.Offset, want.order.Restart)
					c.awaitObeyed()
					c.expectEnd(int64(want.end))
					c.expectChain(want.start, want.end)

					c.copy(numbered(int(want.end), int(want.end)+60)...)
					c.awaitUploads(want.end + 40)
					c.Expect(topic, 0, int(want.start), int(want.end)+60)
				})
			})
		}
	}
}

// awaitUploads lifts the rewind limit, and waits for uploads beyond an offset and for local retention.
func (c cluster) awaitUploads(beyond model.Offset) {
	c.T.Helper()
	for _, n := range c.brokers {
		replica(n).SetRewindLimit(math.MaxInt64)
	}
	wait.Until(c.T, "uploads", func() bool {
		uploaded := replica(c.leader()).Chain()
		return uploaded != nil && uploaded.End > beyond
	})
	bubble.Elapse(5 * time.Second)
}
