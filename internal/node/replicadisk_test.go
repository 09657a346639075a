package node_test

import (
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
)

// A follower acknowledges a record only when it is on disk. If one partition cannot be synced
// because the disk is full, that must block neither the leader's other partitions nor the node's
// shutdown.
func TestAFollowerWhosePartitionCannotBeSyncedHoldsUpNothingElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		ctl := f.controller(nil, nil)
		disk := vfs.Inject(vfs.NewMem())
		one := f.broker(1, nil, nil)
		two := f.broker(2, disk, nil)
		c := f.dial("b1:9092")
		f.create(c, "full", 1, 2)
		f.create(c, "free", 1, 2)
		f.isr(c, "full", 1, 2)
		f.isr(c, "free", 1, 2)
		full := disk.Add(vfs.Rule{
			Kind: vfs.OpWrite,
			Path: "/data/full-0/leader-epoch-checkpoint*",
			Err:  syscall.ENOSPC,
		})
		if p := c.produce("full", 1, build(plain(), "x")); p.ErrorCode != 0 {
			t.Fatalf("error %d", p.ErrorCode)
		}
		for full.Hits() == 0 {
			time.Sleep(time.Millisecond)
		}
		req := produceRequest("free", [16]byte{}, -1, build(plain(), "x"))
		req.TimeoutMillis = 2500 // less than replica.lag.time.max.ms
		for range 3 {
			if code := do[*kmsg.ProduceResponse](c, req, 12).Topics[0].Partitions[0].ErrorCode; code != 0 {
				t.Fatalf("the other partition: error %d", code)
			}
		}
		stopped := make(chan struct{})
		go func() {
			f.Stop(two)
			close(stopped)
		}()
		select {
		case <-stopped:
		case <-time.After(time.Minute):
			t.Error("the node does not stop while a disk is full")
			full.Remove()
		}
		c.c.Close()
		f.Stop(one)
		f.Stop(ctl)
	})
}

// A follower whose log directory fails leaves the ISR, and rejoins it after a restart on a working
// disk.
func TestAFollowerRejoinsAfterALogDirFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		ctl := f.controller(nil, nil)
		disk := vfs.Inject(vfs.NewMem())
		two := map[string]string{"log.dirs": "/data,/other"}
		lead := f.broker(1, nil, nil)
		follower := f.broker(2, disk, two)
		c := f.dial("b1:9092")
		topics := strings.Split("abcdefgh", "") // half of them are placed in /other
		for _, topic := range topics {
			f.create(c, topic, 1, 2)
			f.isr(c, topic, 1, 2)
		}
		broken := disk.Add(vfs.Rule{Kind: vfs.OpSync, Path: "/other/*/*.log", Times: 1, Err: syscall.EIO})
		for i := 0; broken.Hits() == 0; i++ { // one failed sync takes the whole directory offline
			f.put(c, topics[i], "x")
		}
		time.Sleep(10 * time.Second)
		f.Stop(follower)
		follower = f.broker(2, disk, two)
		for _, topic := range topics {
			f.isr(c, topic, 1, 2)
		}
		c.c.Close()
		for _, n := range []*memcluster.Node{lead, follower, ctl} {
			f.Stop(n)
		}
	})
}
