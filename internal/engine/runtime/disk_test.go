package runtime

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/test/wait"
)

var errFull = errors.New("no space left on device")

// smallDisk returns a file system in memory, and the number of writes until it is full.
func smallDisk(writes int64) (vfs.FS, *atomic.Int64) {
	left := new(atomic.Int64)
	left.Store(writes)
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && left.Add(-1) < 0 {
			return errFull
		}
		return nil
	})), left
}

// fill checks that a store has one entry for each offset of its checkpoint, and adds entries up to n.
func fill(s *Storage, n int64) error {
	store, err := s.load(storeID{"app", "s", 0})
	if err == nil && store.number == 0 {
		err = store.recreate([16]byte{})
	}
	if err != nil {
		return err
	}
	defer store.release()
	c := store.Cursor(nil, nil, false)
	count := int64(0)
	for _, _, _, ok := c.Next(); ok; _, _, _, ok = c.Next() {
		count++
	}
	if store.offsets = append(store.offsets, 0)[:1]; c.Close() != nil || count != store.offsets[0] {
		return fmt.Errorf("%d entries at offset %d", count, store.offsets[0])
	}
	value := make([]byte, 16<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	for i := count; i < n && err == nil; i++ {
		store.offsets[0] = i + 1
		err = store.update(func() error { return store.Set(fmt.Appendf(nil, "%d-%d", i%5, i), value, 0) })
	}
	return err
}

// The disk becomes full while the database is created, and in writes to its log, manifest and tables.
func TestStorageSurvivesAFullDisk(t *testing.T) {
	t.Parallel()
	for writes := int64(0); ; writes += 1 + writes/8 {
		fs, left := smallDisk(writes)
		s, err := openStorage(fs, "state", 1<<20)
		if err == nil {
			err = errors.Join(fill(s, 100), s.closeDB())
		}
		if err != nil && !errors.Is(err, errFull) {
			t.Fatalf("after %d writes: %v", writes, err)
		}
		full := left.Swap(writes%32) < 0
		if s != nil && s.enter("app") == nil { // the disk may become full again while the log is replayed
			_ = s.closeDB()
			s.leave("app")
		}
		left.Store(math.MaxInt64)
		if s == nil {
			s, err = openStorage(fs, "state", 1<<20)
			must(t, err)
		}
		must(t, s.enter("app"))
		err = fill(s, 10)
		s.leave("app")
		if err := errors.Join(err, s.Close()); err != nil {
			t.Fatalf("opened again after %d writes: %v", writes, err)
		}
		if !full {
			return
		}
	}
}

func TestApplicationsShareAStorageAndItsFailure(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1)
	b.create(1, "idle", "other")
	fs, left := smallDisk(math.MaxInt64)
	s, err := openStorage(fs, "state", 0)
	must(t, err)
	t.Cleanup(func() { _ = s.Close() })
	top := wordCount()
	top.Subtopologies[0].Inputs[0].Topic = "idle"
	top.Subtopologies[1].Outputs[0].Topic = "other"
	both := func() (*instance, *instance) {
		first := b.start(wordCount(), Config{Storage: s})
		second := b.start(top, Config{ID: "app2", Storage: s})
		first.await(runs(2, 0))
		second.await(runs(2, 0))
		return first, second
	}
	counts := func(in *instance, want string) {
		in.await(func(Status) bool {
			v, _ := in.get("counts", 0, false, "w7")
			return v == want
		})
	}
	first, second := both()
	b.start(wordCount(), Config{Storage: s}).fails("already running")
	if err := s.Close(); err == nil || s.Remove("app") == nil {
		t.Error("the state of a running application was closed or removed")
	}
	b.send(2*words, 1)
	b.produce(&kgo.Record{Topic: "idle", Value: []byte("w7")})
	counts(first, "2")
	counts(second, "1")

	left.Store(0)
	b.send(words, 1)
	first.fails(errFull.Error())
	second.fails(errFull.Error())
	b.start(wordCount(), Config{Storage: s}).fails(errFull.Error())
	left.Store(math.MaxInt64)
	first, second = both()
	b.send(words, 1)
	b.checkCounts()
	counts(second, "1")

	second.stop()
	must(t, s.Remove("app2"))
	if stores, err := s.list("app2"); err != nil || len(stores) > 0 {
		t.Errorf("%d stores after Remove, %v", len(stores), err)
	}
	counts(first, "4")
}

func TestUnusedLocalStateIsRemoved(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1)
	top := wordCount()
	s, err := OpenStorage(t.TempDir(), 0)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	b.retire = time.Nanosecond
	top.Subtopologies[0].Stores = []topology.StoreSpec{{Name: "old"}}
	b.send(words, 1)
	in := b.start(top, Config{Storage: s})
	b.checkCounts()
	in.stop()
	has := func(want string) error {
		stores, err := s.list("app")
		var names []string
		for _, store := range stores {
			names = append(names, store.id.name)
		}
		if got := strings.Join(names, " "); err == nil && got != want {
			return fmt.Errorf("stores %q, want %q", got, want)
		}
		return err
	}
	must(t, has("counts old"))
	b.start(wordCount(), Config{Storage: s})
	wait.For(t, "the store on disk", func() error { return has("counts") })
	b.send(words, 1)
	b.checkCounts()
}
