package node_test

import (
	"context"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// After a failed fsync, the page cache has data that is not on disk and that a later fsync will not
// write. A node that is restarted without a reboot must not treat such records or Raft entries as
// durable.
func TestWhatFollowsAFailedSyncSurvivesAPowerFailure(t *testing.T) {
	suite.Bulk(t)
	for _, file := range []string{"/data/t-0/*.log", "/data/__cluster_metadata-0/raft/*.log"} {
		t.Run(file[len("/data/"):], func(t *testing.T) {
			mem := vfs.NewMem()
			disk := vfs.Inject(mem)
			f := startSeeded(t, disk, 1, nil)
			c := f.dial()
			c.create("t", 1)
			c.produce("t", -1, build(plain(), "before"))
			failing := disk.Add(vfs.Rule{Kind: vfs.OpSync, Path: file, Times: 1, Err: syscall.EIO})
			if file == "/data/t-0/*.log" {
				if p := c.produce("t", -1, build(plain(), "unsure")); p.ErrorCode == 0 {
					t.Fatal("acknowledged without a sync")
				}
			} else {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				req := kmsg.NewPtrInitProducerIDRequest() // makes the controller allocate a block of producer IDs
				req.SetVersion(4)
				_, _ = c.c.Do(ctx, req)
				cancel()
			}
			wait.Until(t, "the disk to fail", func() bool { return failing.Hits() > 0 })
			c.c.Close()
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			_ = f.node.Close(ctx)

			f = startSeeded(t, disk, 2, nil)
			c = f.dial()
			c.create("u", 1)
			for _, topic := range []string{"t", "u"} {
				if p := c.produce(topic, -1, build(plain(), "after")); p.ErrorCode != 0 {
					t.Fatalf("%s: error %d", topic, p.ErrorCode)
				}
			}
			crashed := mem.CrashClone(nil)
			c.c.Close()
			f.stop()

			f = startSeeded(t, crashed, 3, nil)
			c = f.dial()
			for _, topic := range []string{"t", "u"} {
				p := one(do[*kmsg.FetchResponse](c, fetchRequest(topic, [16]byte{}, 0), 12))
				if got := values(t, p.RecordBatches, 0); !slices.Contains(got, "after") {
					t.Errorf("%s has %q", topic, got)
				}
			}
			c.c.Close()
			f.stop()
			names, err := mem.ReadDir("/data")
			if err != nil ||
				slices.ContainsFunc(names, func(e fs.DirEntry) bool { return strings.Contains(e.Name(), "failed") }) {
				t.Errorf("after a stop in order there is still a mark: %v, %v", names, err)
			}
		})
	}
}
