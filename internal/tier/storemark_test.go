package tier_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/tier/segment"
)

// unmount empties the store, as a file system does that vanishes from its mount point. mount undoes that.
func (u uploads) unmount() (mount func()) {
	objects := map[string][]byte{}
	for _, key := range u.Store.Keys("") {
		objects[key], _ = u.Store.Bytes(key)
		u.Store.Drop(key)
	}
	return func() {
		for key, data := range objects {
			u.Store.Set(key, data)
		}
	}
}

// expectRefusal checks that the cluster neither uses nor trusts its empty store.
func (u uploads) expectRefusal(localStart int64) {
	u.T.Helper()
	bubble.Elapse(time.Minute)
	_, err := backupop.Run(u.Context(), u.client, nil)
	if !strings.Contains(fmt.Sprint(err), "marker") {
		u.T.Errorf("a backup has the result %v", err)
	}
	if got := u.check(); got.MissingCount > 0 || !strings.Contains(got.ProbeError, "mount") {
		u.T.Errorf("doctor finds %+v", got)
	}
	if keys := u.Store.Keys(""); len(keys) > 0 {
		u.T.Errorf("the empty store has got %q", keys)
	}
	if got := u.status().LocalStart; int64(got) != localStart {
		u.T.Errorf("the local log starts at %d instead of %d", got, localStart)
	}
	if u.gauge("ottla_node_conditions", "uploads_stalled") == 0 ||
		u.gauge("ottla_node_conditions", "remote_data_lost") > 0 {
		u.T.Error("health does not report the store, or reports a loss")
	}
}

func TestARefusedStoreFailsTheScheduleOfBackups(t *testing.T) {
	for interval, want := range map[string]float64{"0": 0, "3600000": 1} {
		props := tiertest.Props{"ottla.backup.interval.ms": interval, "ottla.backup.omit": "secrets"}
		withUploads(t, 1, props, nil, func(t *testing.T, u uploads) {
			u.Produce("t", 0, 0, 50)
			u.drained()
			u.unmount()
			bubble.Elapse(time.Minute)
			if got := u.gauge("ottla_node_conditions", "backup_failing"); got != want {
				t.Errorf("with an interval of %s ms, backup_failing is %v", interval, got)
			}
			if u.gauge("ottla_node_conditions", "uploads_stalled") == 0 {
				t.Error("health does not report the uploads")
			}
		})
	}
}

func TestAStoreWithoutTheMarkerIsRefused(t *testing.T) {
	for _, restart := range []bool{false, true} {
		withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
			u.Produce("t", 0, 0, 50)
			localStart := int64(u.drained().LocalStart)
			mount := u.unmount()
			if restart {
				u.Stop(u.Nodes[0])
				u.Start(u.Nodes[0])
			} else {
				bubble.Elapse(15 * time.Second) // a bucket is checked periodically
			}
			u.Produce("t", 0, 50, 100)
			u.expectRefusal(localStart)

			mount()
			bubble.Elapse(time.Minute)
			u.expectStored(0, int64(u.drained().RemoteEnd))
			if p := u.backup(); p.LostSegments > 0 || u.gauge("ottla_node_conditions", "") > 0 {
				t.Errorf("after the mount: a condition, or a loss in %+v", p)
			}
		})
	}
}

func TestADirectoryIsRefusedAsSoonAsItsMountVanishes(t *testing.T) {
	withUploads(t, 1, tiertest.Props{"ottla.tier.url": "file:///store"}, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		before := u.drained()
		disk := u.Nodes[0].Disk
		if err := errors.Join(disk.Rename("/store", "/unmounted"), disk.Mkdir("/store", 0o750)); err != nil {
			t.Fatal(err)
		}
		u.Produce("t", 0, 50, 100)
		bubble.Elapse(time.Minute)
		if names, err := vfs.Names(disk, "/store"); len(names) > 0 || u.status().LocalStart != before.LocalStart {
			t.Errorf("the mount point has %q (%v), and the partition %+v", names, err, u.status())
		}
	})
}

func TestAMarkerThatTheUserCreatesAcceptsAnEmptyStore(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		u.backup()
		u.unmount()
		_, err := backupop.Run(u.Context(), u.client, nil)
		_, advice, found := strings.Cut(fmt.Sprint(err), "create the empty object ")
		if !found {
			t.Fatalf("the error names no way on: %v", err)
		}
		u.Store.Set(strings.Fields(advice)[0], nil)
		u.backup()
	})
}

// isRefused reports whether a node of a cluster without tiered topics reports its store.
func isRefused(n *memcluster.Node) bool {
	families, _ := n.Metrics().Gather()
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if strings.Contains(m.String(), "backup_failing") && m.GetGauge().GetValue() > 0 {
				return true
			}
		}
	}
	return false
}

// Each node of the test has its own disk, so the same file:// URL names three directories.
func TestOnlyOneOfSeveralUnsharedDirectoriesIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 3, tiertest.Props{"ottla.tier.url": "file:///store"})
		bubble.Elapse(time.Minute)
		var refusals int
		for _, n := range c.Nodes {
			if isRefused(n) {
				refusals++
			}
		}
		if refusals != 2 {
			t.Errorf("%d brokers refuse their directory, want 2", refusals)
		}
	})
}

func TestANewURLGetsAMarkerOnceAllBrokersHaveIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 3, nil)
		u := uploads{c, c.Client()}
		bubble.Elapse(30 * time.Second)
		for i, n := range c.Nodes {
			c.Stop(n)
			n.Props = tiertest.Props{"ottla.tier.url": "s3://tier/new"}
			c.Start(n)
			bubble.Elapse(30 * time.Second)
			if isLast := i == len(c.Nodes)-1; isRefused(c.Nodes[0]) == isLast {
				t.Errorf("with %d brokers at the new URL, the first refuses it: %v", i+1, isLast)
			}
		}
		u.backup()
	})
}

// An upgraded cluster has remote segments and no marker. So has this one after its URL has changed.
func TestAStoreThatLacksTheRemoteSegmentsGetsNoMarker(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		localStart := int64(u.drained().LocalStart)
		u.Stop(u.Nodes[0])
		u.Store.Drop(slices.DeleteFunc(u.Store.Keys(""), func(key string) bool {
			_, isSegment := segment.EntryKey(key)
			return isSegment
		})...)
		mount := u.unmount()
		u.Nodes[0].Props = tiertest.Props{"ottla.tier.url": "s3://moved"}
		u.Start(u.Nodes[0])
		u.Produce("t", 0, 50, 100)
		u.expectRefusal(localStart)

		mount()
		bubble.Elapse(time.Minute)
		u.expectStored(0, int64(u.drained().RemoteEnd))
	})
}
