package restore_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
)

var errDenied = objstore.Permanent(errors.New("denied"))

// expiring returns a running cluster that keeps only its newest point.
func expiring(t *testing.T) *tiertest.Cluster {
	return backedUp(t, tiertest.Props{"ottla.backup.retention.ms": "0", "ottla.topic.undelete.ms": "0"})
}

// expectPoints writes a point, lets expiry run, and checks how many points remain.
func expectPoints(c *tiertest.Cluster, want int) {
	c.T.Helper()
	time.Sleep(time.Second)
	backUp(c)
	time.Sleep(time.Second)
	if points := ownPoints(c); len(points) != want {
		c.T.Fatalf("the cluster has the points %+v, want %d", points, want)
	}
}

// slowStore delays the reads of records until resume is closed.
type slowStore struct {
	objstore.Store
	resume chan struct{}
}

func (s slowStore) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	if strings.HasSuffix(key, ".batches") {
		select {
		case <-s.resume:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return s.Store.Get(ctx, key, offset, length)
}

func TestPointDoesNotExpireDuringItsRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := expiring(t)
		store := slowStore{c.Store, make(chan struct{})}
		topic := must(restore.OpenTopic(t.Context(), store, must(choose(c, restore.Selector{})), "", "t"))
		must(c.Admin().DeleteTopic(c.Context(), "t"))
		c.CreateTopic("back", 1, nil)
		created, _ := c.Running().Image().Topic("back")
		client := c.Client()
		leader := func(context.Context, int32) (kmsg.Requestor, error) { return client, nil }
		copied := make(chan error, 1)
		go func() {
			copied <- topic.CopyTo(t.Context(), restore.Target{Name: "back", ID: created.ID, Leader: leader}, nil)
		}()
		time.Sleep(70 * time.Minute) // longer than one lease
		expectPoints(c, 2)
		close(store.resume)
		check(t, <-copied)
		c.Expect("back", 0, 0, 5)
		expectPoints(c, 1)
	})
}

func TestHoldOfAKilledRestoreLapses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := expiring(t)
		c := beside(old, 1)
		req := request(c, c.Nodes[0])
		req.Store = slowStore{Store: c.Store}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		plan := must(restore.Claim(ctx, req))
		_, err := plan.Execute(ctx, nil)
		wantError(t, err, "deadline")
		expectPoints(old, 2)
		time.Sleep(70 * time.Minute)
		expectPoints(old, 1)
		if _, err := plan.Execute(t.Context(), nil); !errors.Is(err, restore.ErrExpired) {
			t.Errorf("restoring an expired point: %v", err)
		}
		if left := c.Store.Keys(point.HoldsPrefix(plan.Source)); len(left) > 0 {
			t.Errorf("holds remain: %q", left)
		}
	})
}

func TestPointIsHeldUntilTheLastNodeIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := expiring(t)
		c := beside(old, 2)
		must(prepare(c, c.Nodes[0]))
		time.Sleep(70 * time.Minute)
		expectPoints(old, 2)
		must(prepare(c, c.Nodes[1]))
		expectPoints(old, 1)
	})
}

func TestReadOnlyStoreIsRestoredWithAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 1, nil)
		c.Store.Inject(memstore.Rule{Op: memstore.OpPut | memstore.OpDelete, Err: errDenied})
		var warned error
		revive(c, func(r *restore.Request) { r.Warn = func(err error) { warned = errors.Join(warned, err) } })
		wantError(t, warned, "cannot hold the backup")
		c.Expect("t", 0, 0, 5)
	})
}

// lock makes it fail to overwrite the objects that a store has now, and to delete any object.
func lock(store *memstore.Memory) {
	store.Inject(memstore.Rule{Op: memstore.OpDelete, Err: errDenied})
	for _, key := range store.Keys("") {
		store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: key, Err: errDenied})
		store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: key + "."}) // a longer key is another object
	}
}

func TestBucketWithARetentionLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := expiring(t)
		first := must(choose(c, restore.Selector{}))
		lock(c.Store)
		heal := c.Store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: "/metadata", Err: errDenied})
		wantError(t, tryBackup(c), "denied")
		heal()
		expectPoints(c, 2)

		// The lock of the first point ends, while the marker of the failed backup is still locked.
		c.Store.Inject(memstore.Rule{Op: memstore.OpDelete, Contains: "/points/" + string(first.ID)})
		c.Store.Inject(memstore.Rule{Op: memstore.OpDelete, Contains: "/data/" + string(first.ID)})
		expectPoints(c, 2)
		if _, stored := c.Store.Bytes(first.Metadata.Object.Key(first.Cluster)); stored {
			t.Error("the data of the expired point stays")
		}
		c.Store.Heal()
		expectPoints(c, 1)
		expectPoints(c, 1)
		if left := c.Store.Keys(point.BegunPrefix(first.Cluster)); len(left) > 0 {
			t.Errorf("markers remain: %q", left)
		}
	})
}

func TestNodesAgreeInABucketWithARetentionLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 3, nil)
		c.Store.Inject(memstore.Rule{Delay: 10 * time.Millisecond})
		abandoned := must(restore.Claim(c.Context(), request(c, c.Nodes[0])))
		lock(c.Store)
		must(restore.Claim(c.Context(), request(c, c.Nodes[0])))
		must(restore.Abandon(c.Context(), request(c, c.Nodes[0])))
		var rivals sync.WaitGroup
		for _, n := range c.Nodes {
			rivals.Go(func() { must(prepare(c, n)) })
		}
		rivals.Wait()
		c.Start(c.Nodes...)
		c.Expect("t", 0, 0, 5)
		holds, _, err := point.Notes(c.Context(), c.Store, point.HoldsPrefix(abandoned.Source))
		if err != nil || len(holds) > 0 || c.Running().ClusterID() == abandoned.Cluster {
			t.Errorf("cluster %s after abandoning %s; holds %v, %v",
				c.Running().ClusterID(), abandoned.Cluster, holds, err)
		}
	})
}

func TestPinsComeAndGoInABucketWithARetentionLock(t *testing.T) {
	store := memstore.New()
	pin := point.Pin{Cluster: "old", Point: point.NewID(1, 1), By: "new"}
	for range 2 {
		check(t, point.PutNote(t.Context(), store, pin.Key(), nil))
		lock(store)
		found := restore.Inventory{Pins: must(point.Pins(t.Context(), store, pin.Cluster))}
		check(t, found.Release(t.Context(), store, pin.By))
		if left := must(point.Pins(t.Context(), store, pin.Cluster)); len(found.Pins) != 1 || len(left) > 0 {
			t.Fatalf("the pins were %v, and are %v after the release", found.Pins, left)
		}
	}
}
