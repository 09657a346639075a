package node_test

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
)

// Producers of one topic have more bytes waiting for a slow replica than the leader has request memory. A producer of
// another topic must not notice. The times are fake, so they have only the delays that the test injects.
func TestASlowPartitionDoesNotDelayAnother(t *testing.T) {
	for name, slowNode := range map[string]int32{"leader's syncs": 1, "follower": 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTrio(t, map[string]string{
					"queued.max.request.bytes": "1000000",
					"socket.request.max.bytes": "1000000",
				})
				c.topic("slow", 1, 2)
				c.topic("healthy", 1, 3)
				c.Net.SetDelay(func(_, _ string) time.Duration { return time.Millisecond })
				alone := c.slowestWrite("healthy", 10)

				c.Node(slowNode).Faults().Add(vfs.Rule{Kind: vfs.OpSync, Under: "/data/slow-0", Delay: time.Second})
				var load sync.WaitGroup
				for range 20 {
					load.Go(func() {
						if took := c.slowestWrite("slow", 2); took < time.Second {
							t.Errorf("the slow topic takes only %v", took)
						}
					})
				}
				beside := c.slowestWrite("healthy", 10)
				load.Wait()
				t.Logf("the healthy topic takes %v alone, and %v beside the slow topic", alone, beside)
				if beside > 2*alone {
					t.Fail()
				}
			})
		})
	}
}

// slowestWrite sends batches of 100 KB to broker 1 on a new connection, and returns the longest wait for a response.
func (c *trio) slowestWrite(topic string, batches int) time.Duration {
	producer := c.client(1)
	var waits []time.Duration
	for range batches {
		start := time.Now()
		if code := producer.produce(topic, -1, build(plain(), strings.Repeat("x", 100_000))).ErrorCode; code != 0 {
			c.T.Errorf("writing to %s: error %d", topic, code)
		}
		waits = append(waits, time.Since(start))
	}
	return slices.Max(waits)
}

func TestAConnectionCannotRunFarAheadOfItsAcknowledgements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTrio(t, nil)
		c.topic("slow", 1)
		fault := c.Node(1).Faults().Add(vfs.Rule{Kind: vfs.OpSync, Under: "/data/slow-0", Hang: true})
		producer := c.client(1)
		megabyte := build(plain(), strings.Repeat("x", 1_000_000))
		var load sync.WaitGroup
		for range 45 {
			load.Go(func() {
				if code := producer.produce("slow", 1, megabyte).ErrorCode; code != 0 {
					t.Errorf("error %d", code)
				}
			})
		}
		time.Sleep(500 * time.Millisecond)
		segment, err := c.Node(1).Disk.Stat("/data/slow-0/00000000000000000000.log")
		must(t, err)
		if appended := segment.Size() >> 20; appended < 32 || appended > 35 {
			t.Errorf("%d MiB are appended and not acknowledged, want about 32", appended)
		}
		fault.Remove()
		load.Wait()
	})
}
