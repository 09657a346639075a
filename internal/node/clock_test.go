package node_test

import (
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	wrongBy     = 30 * 24 * time.Hour
	jumpWarning = "wall clock jumped"

	firstSegment = "/data/t-0/00000000000000000000.log"
)

func (c client) wantLogStart(topic string, want int64) {
	c.t.Helper()
	if got := c.logStart(topic); got != want {
		c.t.Fatalf("%s starts at offset %d, want %d", topic, got, want)
	}
}

// The follower believes its clock, and still deletes only what the leader has deleted.
func TestAFollowerWithAWrongClockKeepsItsRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSkewedFleet(t, 2, map[string]string{"ottla.clock.jump.wait.ms": "0"})
		c := f.topic("t", []int32{1, 2})
		f.put(c, "t", "a", "b")
		f.shiftClock(2, wrongBy)
		time.Sleep(12 * time.Second)
		f.shiftClock(2, 0)
		c = f.lead("t", 2, 1)
		c.wantLogStart("t", 0)

		c.alterTopic("t", "retention.ms", "1000")
		wait.Until(t, "the follower deletes its only segment after the leader", func() bool {
			_, err := f.brokers[1].Disk.Stat(firstSegment)
			return err != nil
		})
	})
}

// A follower that cannot append still learns the leader's log start offset, which it needs to free space.
func TestAFullFollowerDeletesWhatTheLeaderHasDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSkewedFleet(t, 1, nil)
		disk := f.member(2).Faults()
		f.start(2)
		c := f.topic("t", []int32{1, 2}, "internal.segment.bytes", "200")
		// Only the leader is known to have the config. Without it, the follower would put all records in one segment.
		synctest.Wait()
		for range 4 {
			f.put(c, "t", strings.Repeat("x", 100))
		}
		if _, err := disk.Stat("/data/t-0/00000000000000000001.log"); err != nil {
			t.Fatalf("the follower has not rolled its first segment: %v", err)
		}
		full := disk.Add(vfs.Rule{Kind: vfs.OpWrite, Path: "/data/t-0/*.log", Err: syscall.ENOSPC})
		defer full.Remove()
		f.put(c, "t", strings.Repeat("x", 100))
		c.alterTopic("t", "retention.bytes", "400")
		wait.Until(t, "the follower deletes its first segment", func() bool {
			_, err := disk.Stat(firstSegment)
			return err != nil
		})
		if start := c.logStart("t"); start >= 4 {
			t.Fatalf("the leader starts at %d, so the follower may only have restarted its log", start)
		}
	})
}

func TestALeaderWaitsAfterItsClockHasJumped(t *testing.T) {
	for _, restart := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newSkewedFleet(t, 1, nil)
			c := f.topic("week", []int32{1})
			f.topic("short", []int32{1}, "retention.ms", "10000")
			f.put(c, "week", "a")
			f.put(c, "short", "a")
			if restart {
				f.halt(1)
			}
			f.shiftClock(1, wrongBy)
			if restart {
				f.start(1)
				c = f.client(1)
			}
			time.Sleep(20 * time.Second)
			c.wantLogStart("week", 0)
			c.wantLogStart("short", 1) // retention continues by the earlier time
			if !f.brokers[1].logged(jumpWarning) {
				t.Error("the broker does not warn")
			}

			if code := c.alter(kmsg.ConfigResourceTypeBroker, "1", "ottla.clock.jump.wait.ms", "0"); code != 0 {
				t.Fatalf("accepting the clock: error %d", code)
			}
			time.Sleep(10 * time.Second)
			c.wantLogStart("week", 1)
		})
	}
}

func TestANewBrokerWithAWrongClockDeletesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSkewedFleet(t, 1, nil)
		f.put(f.topic("t", []int32{1}), "t", "a")
		f.shiftClock(2, wrongBy)
		f.start(2)
		c := f.lead("t", 2, 1)
		time.Sleep(5 * time.Second)
		c.wantLogStart("t", 0)
	})
}

// State that is written before or during a jump survives both the jump and its correction.
func TestCoordinatorsAndProducersIgnoreAClockJump(t *testing.T) {
	for _, shift := range []time.Duration{wrongBy, -wrongBy, 59 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			f := newSkewedFleet(t, 1, map[string]string{
				"offsets.topic.replication.factor":                            "1",
				"offsets.topic.num.partitions":                                "1",
				"offsets.retention.check.interval.ms":                         "1000",
				"producer.id.expiration.check.interval.ms":                    "1000",
				"transaction.state.log.replication.factor":                    "1",
				"transaction.state.log.min.isr":                               "1",
				"transaction.state.log.num.partitions":                        "1",
				"transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
				"transaction.remove.expired.transaction.cleanup.interval.ms":  "1000",
			})
			c := f.topic("t", []int32{1})
			succeed := func(what string, code int16) {
				t.Helper()
				if code != 0 {
					t.Fatalf("clock off by %v: %s: error %d", shift, what, code)
				}
			}
			find := kmsg.NewPtrFindCoordinatorRequest()
			find.CoordinatorKeys = []string{"before"}
			do[*kmsg.FindCoordinatorResponse](c, find, 4) // creates the offsets topic

			idle := c.begin("idle")
			succeed("send", idle.send("t", "a"))
			succeed("offset commit", idle.offset("before", "t", 1))
			succeed("commit", idle.end(true))
			open := c.begin("open")
			succeed("send", open.send("t", "b"))

			f.shiftClock(1, shift)
			time.Sleep(12 * time.Second)
			succeed("send during the jump", open.send("t", "c"))
			succeed("offset commit during the jump", open.offset("during", "t", 1))
			succeed("commit during the jump", open.end(true))
			f.shiftClock(1, 0)
			time.Sleep(12 * time.Second)

			if n := len(c.producers("t").ActiveProducers); n != 2 {
				t.Errorf("clock off by %v: %d producers are left, want 2", shift, n)
			}
			succeed("send after the jump", idle.send("t", "d"))
			succeed("send after the jump", open.send("t", "e"))
			for _, group := range []string{"before", "during"} {
				req := kmsg.NewPtrOffsetFetchRequest()
				req.Group = group
				if len(do[*kmsg.OffsetFetchResponse](c, req, 7).Topics) != 1 {
					t.Errorf("clock off by %v: group %s has lost its offset", shift, group)
				}
			}
		})
	}
}
