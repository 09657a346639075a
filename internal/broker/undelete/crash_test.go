package undelete_test

import (
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
)

// crashStates deletes and undeletes a topic that has the records 5 to 9, and returns what a power failure
// before each sync and rename would have left on the disk.
func (c cluster) crashStates() (states []*vfs.Mem) {
	c.CreateTopic(orders, 1, nil)
	c.Produce(orders, 0, 0, 10)
	cut := kadm.Offsets{}
	cut.AddOffset(orders, 0, 5, -1)
	if _, err := c.admin.DeleteRecords(c.Context(), cut); err != nil {
		c.T.Fatal(err)
	}
	c.commit("billing", orders, 7)

	var mu sync.Mutex
	disk := c.Nodes[0].Disk
	disk.OnOp(func(op vfs.Op) {
		if op.Kind == vfs.OpSync || op.Kind == vfs.OpSyncDir || op.Kind == vfs.OpRename {
			mu.Lock()
			defer mu.Unlock()
			states = append(states, disk.CrashClone(nil))
		}
	})
	c.remove(orders)
	c.expectCommitted("billing", orders, -1)
	c.undelete(trash.UndeleteRequest{Name: orders})
	c.expectCommitted("billing", orders, 7)
	disk.OnOp(nil)
	c.Stop(c.Nodes...)
	return states
}

func TestAPowerFailureAtAnyStepLosesNothing(t *testing.T) {
	run(t, 1, nil, func(t *testing.T, c cluster) {
		n := c.Nodes[0]
		undeleted := 0
		for _, state := range c.crashStates() {
			n.Disk = state
			c.Start(n)
			if _, exists := n.Image().Topic(orders); !exists {
				undeleted++
				if resp := c.undelete(trash.UndeleteRequest{Name: orders}); len(resp.Warnings) > 0 {
					t.Fatalf("warnings: %q", resp.Warnings)
				}
			}
			c.Expect(orders, 0, 5, 10)
			if start := c.Offset(orders, 0, tiertest.Earliest); start != 5 {
				t.Fatalf("the log starts at %d, want 5", start)
			}
			c.expectCommitted("billing", orders, 7)
			c.Stop(n)
		}
		if undeleted == 0 {
			t.Fatal("no crash fell between the deletion and the undeletion")
		}
	})
}

// The controller has brought the topic back, but the broker crashes before it revives the log, and then loses it.
func TestALogThatVanishesAtTheLastMomentIsReportedAsLost(t *testing.T) {
	run(t, 1, nil, func(t *testing.T, c cluster) {
		n := c.Nodes[0]
		checked := 0
		for _, state := range c.crashStates() {
			n.Disk = state
			if dirs := c.dirs(n, orders); len(dirs) != 1 || !strings.HasSuffix(dirs[0], "-delete") {
				continue
			}
			c.wipe(n, orders)
			c.Start(n)
			if _, exists := n.Image().Topic(orders); !exists {
				c.rejects(trash.UndeleteRequest{Name: orders}, "no running broker has all acknowledged records")
				c.Stop(n)
				continue
			}
			checked++
			if _, err := n.Disk.Stat(memcluster.DataDir + "/orders-0/ottla-lost-offsets"); err != nil {
				t.Fatalf("the empty log counts as complete: %v", err)
			}
			c.Stop(n)
		}
		if checked == 0 {
			t.Fatal("no crash fell between the undeletion and the revival of the log")
		}
	})
}

// Apache Kafka pads the indexes of every log that it opens, also of one that it is going to delete.
func TestALogThatKafkaHasOpenedIsRecovered(t *testing.T) {
	const padded = 120 << 10 // a multiple of the entry sizes of both indexes
	run(t, 1, nil, func(t *testing.T, c cluster) {
		n := c.Nodes[0]
		c.CreateTopic(orders, 1, nil)
		c.Produce(orders, 0, 0, 30)
		c.remove(orders)
		c.Stop(n)
		for _, suffix := range []string{format.IndexSuffix, format.TimeSuffix} {
			name := format.SegmentPath(c.dirs(n, orders)[0], 0, suffix)
			index, err := vfs.ReadFile(n.Disk, name, padded)
			if err == nil {
				err = vfs.WriteFileSync(n.Disk, name, append(index, make([]byte, padded-len(index))...), 0o644)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		c.Start(n)
		c.undelete(trash.UndeleteRequest{Name: orders})
		c.Produce(orders, 0, 30, 60)
		c.Expect(orders, 0, 20, 60)
		c.Expect(orders, 0, 50, 60)
	})
}
