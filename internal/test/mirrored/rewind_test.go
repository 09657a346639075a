package mirrored

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

func TestRewindKeepsLaterRecordsUntilAllReplicasHaveObeyed(t *testing.T) {
	withMirror(t, 3, nil, func(t *testing.T, c cluster) {
		c.copy(numbered(0, 40)...)
		away := c.followers()[0]
		c.Stop(away)
		c.rewind(20, false)
		c.copy(numbered(120, 122)...)
		for range 2 {
			leader := c.leader()
			leader.Kill()
			c.Start(leader)
			c.awaitISR()
		}
		if !c.hasOrder() {
			t.Fatal("the order is gone while a replica is away")
		}
		c.Start(away)
		c.awaitObeyed()
		c.onEachLeader(func() { c.expect(19, "19=19", "20=120", "21=121") })
	})
}

func TestReplicaThatWasAwayObeysAllOrdersBeforeItLeads(t *testing.T) {
	withMirror(t, 2, tiertest.Props{"unclean.leader.election.enable": "true"}, func(t *testing.T, c cluster) {
		c.copy(numbered(0, 40)...)
		away := c.followers()[0]
		c.Stop(away)
		c.rewind(20, false)
		c.copy(numbered(120, 140)...)
		c.rewind(30, false)
		c.expectEnd(30)
		c.Stop(c.leader())
		c.Start(away)
		c.expectEnd(20)
	})
}

func TestRewindOutsideTheLog(t *testing.T) {
	for name, order := range map[string]mirror.Rewind{
		"below the start":         {Offset: 5},
		"restart within the log":  {Offset: 30, Restart: true},
		"restart beyond its end":  {Offset: 1000, Restart: true},
		"restart below its start": {Offset: 0, Restart: true},
	} {
		t.Run(name, func(t *testing.T) {
			withMirror(t, 2, nil, func(t *testing.T, c cluster) {
				c.copy(numbered(0, 40)...)
				must(t, c.leader().Broker().RaiseMirrorStart(c.Context(), replica(c.leader()), 20))
				bubble.Elapse(time.Second)
				c.rewind(order.Offset, order.Restart)
				c.awaitObeyed()
				c.copy(numbered(7, 8)...)
				for _, n := range c.brokers {
					n.Kill()
				}
				c.Start(c.brokers...)
				c.onEachLeader(func() {
					c.expect(c.Offset(topic, 0, tiertest.Earliest), at(int64(order.Offset), 7))
				})
			})
		})
	}
}

func TestRewindLowersTheCheckpointOfTheHighWatermark(t *testing.T) {
	withMirror(t, 2, tiertest.Props{"min.insync.replicas": "2"}, func(t *testing.T, c cluster) {
		c.copy(numbered(0, 10)...)
		bubble.Elapse(10 * time.Second)
		leader := c.leader()
		c.Stop(c.followers()...)
		c.rewind(2, false)
		c.store(replica(c.leader()), numbered(2, 5)...)
		must(t, replica(leader).Log().Sync(c.Context()))
		leader.Kill()
		c.Start(leader)
		if p := replica(leader); p.High() != 2 || p.Log().EndOffset() != 5 {
			t.Errorf("%d of %d offsets are committed, want 2 of 5", p.High(), p.Log().EndOffset())
		}
	})
}

func TestRewindOnAHangingDiskDelaysNoOtherMetadata(t *testing.T) {
	withMirror(t, 1, nil, func(t *testing.T, c cluster) {
		c.copy(numbered(0, 10)...)
		hang := c.leader().Faults().Add(vfs.Rule{Kind: vfs.OpTruncate, Under: "/data/t-0", Hang: true})
		began := time.Now()
		c.rewind(5, false)
		wait.Until(t, "the truncation", func() bool { return hang.Hits() > 0 })
		c.change(mirror.Change{Define: &mirror.Standby{Name: "dr", SourceID: "source", NoACLs: true}})
		if time.Since(began) >= time.Second || replica(c.brokers[0]).Role().Leading {
			t.Errorf("after %v, the role is %+v", time.Since(began), replica(c.brokers[0]).Role())
		}
		hang.Remove()
		c.expectEnd(5)
	})
}

func compacted() tiertest.Props {
	return tiertest.Props{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
}

func TestCompactionStaysBelowTheRewindLimit(t *testing.T) {
	withMirror(t, 1, compacted(), func(t *testing.T, c cluster) {
		c.copy(numbered(0, 100)...)
		p := replica(c.leader())
		for _, limit := range []model.Offset{0, 50} {
			p.SetRewindLimit(limit)
			bubble.Elapse(5 * time.Second)
			if floor := p.RewindFloor(); floor > limit || floor < limit/2 {
				t.Errorf("with the limit %d, the log is compacted up to %d", limit, floor)
			}
		}
	})
}

func TestFollowerThatHasCompactedBeyondTheOffsetRefills(t *testing.T) {
	withMirror(t, 2, compacted(), func(t *testing.T, c cluster) {
		c.copy(numbered(0, 100)...)
		follower := replica(c.followers()[0])
		follower.SetRewindLimit(math.MaxInt64)
		wait.Until(t, "compaction", func() bool { return follower.RewindFloor() > 50 })
		follower.SetRewindLimit(0)
		c.rewind(20, false)
		c.awaitObeyed()
		c.onEachLeader(func() {
			c.expectEnd(20)
			c.Expect(topic, 0, 0, 20)
		})
	})
}

func TestLeaderThatHasCompactedBeyondTheOffsetIsCopiedAgain(t *testing.T) {
	withMirror(t, 2, compacted(), func(t *testing.T, c cluster) {
		c.copy(numbered(0, 100)...)
		leader := replica(c.leader())
		leader.SetRewindLimit(math.MaxInt64)
		wait.Until(t, "compaction", func() bool { return leader.RewindFloor() > 50 })
		c.rewind(20, false)
		c.awaitObeyed()
		c.onEachLeader(func() { c.expectEnd(0) })
	})
}

// compactAll has replicas compact beyond offset 50, and then keeps them from going on.
func (c cluster) compactAll(nodes ...*memcluster.Node) {
	c.T.Helper()
	for _, n := range nodes {
		replica(n).SetRewindLimit(math.MaxInt64)
		wait.Until(c.T, "compaction", func() bool { return replica(n).RewindFloor() > 50 })
		replica(n).SetRewindLimit(0)
	}
}

func (c cluster) isInexact() bool {
	return mirror.OfPartition(c.Running().Image(), first).Handover.Inexact
}

func TestPromotedLeaderThatHasCompactedTooMuchYieldsToABetterReplica(t *testing.T) {
	for better := range 2 { // the controller may elect the other follower first
		t.Run(fmt.Sprint(better), func(t *testing.T) {
			withMirror(t, 3, compacted(), func(t *testing.T, c cluster) {
				c.copy(numbered(0, 100)...)
				c.compactAll(c.leader(), c.followers()[1-better])
				c.promote(mirror.Handover{End: 10, Stable: 10, Next: 10})
				c.awaitObeyed()
				c.onEachLeader(func() {
					c.expectEnd(10)
					c.Expect(topic, 0, 0, 10)
				})
				if c.isInexact() {
					t.Error("the promotion is recorded as inexact")
				}
			})
		})
	}
}

func TestPromotionToWhichNoReplicaCanReturnIsRecorded(t *testing.T) {
	withMirror(t, 2, compacted(), func(t *testing.T, c cluster) {
		c.copy(build(batch.Plain(0, 0), "once", "kept"))
		c.copy(numbered(1, 100)...)
		c.compactAll(c.brokers...)
		c.promote(mirror.Handover{End: 10, Stable: 10, Next: 10})
		c.awaitObeyed()
		if !c.isInexact() {
			t.Error("the loss is not recorded")
		}
		c.awaitISR()
		record := &kgo.Record{Topic: topic, Key: []byte("new"), Value: []byte("new")}
		must(t, c.Client().ProduceSync(c.Context(), record).FirstErr())
		c.onEachLeader(func() { c.expect(0, "0=kept", "10=new") })
	})
}

func TestRewindIntoALeapIsNoLoss(t *testing.T) {
	for _, to := range []model.Offset{3, 4, 1000, afterGap / 2, afterGap - 1} {
		t.Run(fmt.Sprint(to), func(t *testing.T) {
			withMirror(t, 1, nil, func(t *testing.T, c cluster) {
				c.copy(numbered(0, 3)...)
				c.copyLeap(3)
				c.copy(numbered(3, 5)...)
				c.rewind(to, false)
				c.awaitObeyed()
				bubble.Elapse(time.Minute)
				n := c.leader()
				n.Kill()
				c.Start(n)
				if loss := replica(n).Log().Loss(); loss != nil {
					t.Fatalf("recovery reports %+v", loss)
				}

				c.promote(mirror.Handover{End: to, Next: 2 * afterGap})
				must(t, c.send(c.Client(), "new"))
				n.Kill()
				c.Start(n)
				c.expect(2, "2=2", at(2*afterGap, "new"))
			})
		})
	}
}
