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
	configs["unclean.leader.election.enable"] = "true"
	withMirror(t, 3, configs, func(t *testing.T, c cluster) {
		move := kadm.AlterPartitionAssignmentsReq{topic: {0: {2, 3}}}
		_, err := c.Admin().AlterPartitionAssignments(c.Context(), move)
		must(t, err)
		bubble.Elapse(10 * time.Second)
		c.brokers = c.brokers[1:] // the first keeps the chain available
		c.copy(numbered(0, 1)...)
		away := c.followers()[0]
		c.Stop(away)
		c.copy(inTxn(1, "committed"))
		c.copy(numbered(2, 20)...)
		c.copy(batch.EndTxnMarker(model.Producer{ID: mirror.CopiedProducerID(1)}, true, 0, time.Now().UnixMilli()))
		replica(c.leader()).SetRewindLimit(21)
		wait.Until(t, "an upload", func() bool { return c.Offset(topic, 0, tiertest.LatestTiered) > 1 })
		c.promote(mirror.Handover{End: 21, Stable: 21, Next: 21})
		c.Stop(c.leader())
		c.Start(away)
		must(t, c.send(c.Client(), "new"))

		atSeal := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(21)}}
		got := c.Client(kgo.ConsumePartitions(atSeal), kgo.KeepControlRecords()).PollFetches(c.Context()).Records()
		if kind, err := batch.ParseControlKey(got[0].Key); err != nil || kind != batch.Commit {
			t.Errorf("the first record after the copy is %+v, want a commit marker", got[0])
		}
	})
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
