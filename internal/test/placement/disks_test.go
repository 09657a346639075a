package placement_test

import (
	"context"
	"maps"
	"path"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

// usages returns the percentage of each broker's disk that is used.
func (c cluster) usages() (percents []int64) {
	for _, n := range c.Nodes {
		if n.IsBroker() {
			total, usable, _ := n.Disk.Space("/")
			percents = append(percents, 100*(total-usable)/total)
		}
	}
	return percents
}

// awaitRest waits until replicas have moved, and then have not for longEnough.
func (c cluster) awaitRest() {
	c.T.Helper()
	last := c.placement()
	var movedAt time.Time
	c.await("the moves", func() bool {
		if now := c.placement(); !maps.Equal(now, last) {
			last = now
			movedAt = time.Now()
		}
		return !movedAt.IsZero() && time.Since(movedAt) > longEnough
	})
}

func TestAFillingDiskEvensOutUnderLoadAndThenNothingMoves(t *testing.T) {
	run(t, "- - - -", func(c cluster) {
		for _, n := range c.Nodes {
			n.Disk.SetSpace(200 << 20)
		}
		c.Start(c.Nodes...)
		c.must("topic create orders --partitions 100 --replication-factor 2")
		producer := c.producer()
		topic, _ := c.Running().Image().Topic("orders")
		records := 0
		large := 4_000_000
		for index, p := range topic.Partitions() {
			bytes := 1000 * int(1+index)
			if slices.Contains(p.Replicas, 1) {
				bytes = large
				large = large * 9 / 10
			}
			records += c.fill(producer, "orders", index, bytes)
		}
		total, usable, _ := c.Node(1).Disk.Space("/")
		for _, n := range c.Nodes {
			n.Disk.SetSpace((total - usable) * 10 / 9)
		}
		start := c.usages()
		placed := c.placement()

		ctx, stop := context.WithCancel(context.Background())
		var load sync.WaitGroup
		defer load.Wait()
		defer stop()
		load.Go(func() {
			for i := int32(0); retry.Sleep(ctx, 100*time.Millisecond) == nil; i++ {
				records += c.fill(producer, "orders", i%100, 200)
			}
		})
		c.awaitRest()
		c.restart(controllerID)
		c.stays(2 * longEnough)
		stop()
		load.Wait()

		end := c.usages()
		moved := c.placement()
		maps.DeleteFunc(moved, func(name, replicas string) bool { return placed[name] == replicas })
		c.T.Logf("%d moves have changed the usage from %v %% to %v %%", len(moved), start, end)
		if slices.Max(end)-slices.Min(end) > 15 || len(moved) > 20 {
			c.T.Error("the disks are uneven, or too many partitions have moved")
		}
		ends, err := c.Admin().ListEndOffsets(c.Context(), "orders")
		ends.Each(func(o kadm.ListedOffset) { records -= int(o.Offset) })
		if err != nil || records != 0 {
			c.T.Errorf("%d records are missing: %v", records, err)
		}
	})
}

func TestBrokersOnOneFillingFileSystemMoveNothing(t *testing.T) {
	run(t, "- - -", func(c cluster) {
		shared := vfs.NewMem()
		shared.SetSpace(200 << 20)
		for _, n := range c.Nodes {
			n.Disk = shared
			n.Props["log.dirs"] = "/" + n.Host
		}
		c.Start(c.Nodes...)
		c.restart(2) // so that the brokers measure at different times
		c.must("topic create orders --partitions 6 --replication-factor 1")
		producer := c.producer()
		for index := range int32(6) {
			c.fill(producer, "orders", index, 500_000*int(index))
		}
		c.stays(time.Minute)
		total, usable, _ := shared.Space("/")
		shared.SetSpace((total - usable) * 10 / 9)
		c.stays(longEnough)
	})
}

// separateDisks makes each log directory seem to be on a disk of its own.
type separateDisks struct {
	vfs.FS
	totals map[string]int64
}

func (d separateDisks) Space(name string) (total, usable int64, err error) {
	if total, ok := d.totals[name]; ok {
		return total, total - d.used(name), nil
	}
	return d.FS.Space(name)
}

// used returns the size of the segments in a directory.
func (d separateDisks) used(dir string) (bytes int64) {
	entries, _ := d.ReadDir(dir)
	for _, entry := range entries {
		if entry.IsDir() {
			bytes += d.used(path.Join(dir, entry.Name()))
		} else if info, err := entry.Info(); err == nil && path.Ext(entry.Name()) == ".log" {
			bytes += info.Size()
		}
	}
	return bytes
}

func TestReplicasMoveToTheDiskThatHasSpace(t *testing.T) {
	for name, racks := range map[string]string{"of the same broker": "-", "of another broker": "- -"} {
		t.Run(name, func(t *testing.T) {
			run(t, racks, func(c cluster) {
				totals := map[string]int64{"/a": 10_000_000, "/tiny": 1_000_000, "/b": 10_000_000}
				source := separateDisks{c.Node(1).Disk, totals}
				target := source
				c.Node(1).FS = source
				c.Node(1).Props["log.dirs"] = "/a,/tiny,/b"
				if other := c.Node(2); other != nil {
					target = separateDisks{other.Disk, totals}
					other.FS = target
					other.Props["log.dirs"] = "/tiny,/b"
					c.Node(1).Props["log.dirs"] = "/a"
				}
				c.Start(c.Nodes...)
				c.must("kafka-topics --create --topic orders --replica-assignment 1,1,1,1,1,1")
				c.must("cluster reassign orders --log-dir 1=/a --execute")
				producer := c.producer()
				for index := range int32(6) {
					c.fill(producer, "orders", index, 1_500_000)
				}
				c.stays(longEnough)

				c.must("cluster reassign orders --unpin --execute")
				c.awaitRest()
				if a, b := source.used("/a"), target.used("/b"); a/1_500_000 != 3 || b/1_500_000 != 3 {
					c.T.Errorf("the disks have %d and %d bytes, want three partitions each", a, b)
				}
			})
		})
	}
}
