package node_test

import (
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

// KIP-704: after an unclean election, a partition stays RECOVERING until its leader reports that it
// has recovered.
func TestPartitionsAreMarkedRecoveredAfterACrash(t *testing.T) {
	disk := vfs.NewMem()
	f := start(t, disk, nil)
	c := f.dial()
	c.create("t", 3)
	c.produce("t", -1, build(plain(), "x"))
	again := start(t, disk.CrashClone(nil), nil)
	wait.For(t, "the partitions to be marked as recovered", func() error {
		topic, ok := again.node.Image().Topic("t")
		if !ok {
			t.Fatal("the topic is gone")
		}
		recovered := 0
		for _, p := range topic.Partitions() {
			if p.RecoveryState == 0 && p.Leader == 1 {
				recovered++
			}
		}
		if recovered != 3 {
			return fmt.Errorf("%d of 3 are", recovered)
		}
		return nil
	})
}

// A log that cannot be opened because the disk is full is opened once there is free space.
func TestAPartitionIsReopenedWhenItsDiskHasFreeSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewMem()
		f := start(t, mem, nil)
		c := f.dial()
		c.create("t", 1)
		c.produce("t", -1, build(plain(), "x"))
		disk := vfs.Inject(mem.CrashClone(nil))
		full := disk.Add(vfs.Rule{Kind: vfs.OpWrite, Path: "/data/t-0/*", Err: syscall.ENOSPC})
		again := start(t, disk, nil)
		c = again.dial()
		if p := c.produce("t", -1, build(plain(), "y")); p.ErrorCode == 0 {
			t.Fatal("the disk is not full")
		}
		time.Sleep(time.Minute)
		full.Remove()
		time.Sleep(2 * 10 * time.Second)
		if p := c.produce("t", -1, build(plain(), "y")); p.ErrorCode != 0 || p.BaseOffset != 1 {
			t.Fatalf("error %d at offset %d", p.ErrorCode, p.BaseOffset)
		}
	})
}
