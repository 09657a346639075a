package runtime

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/sys/pebbledisk"
	"ottla.dev/ottla/internal/test/suite"
)

func plainKey(id int) []byte { return fmt.Append(nil, "key", id) }

// joinKey returns a key with the scan prefix of id.
func joinKey(id int, suffix byte) []byte {
	key := plainKey(id)
	segment := []byte("\x80\x00\x00\x00\x00\x00\xea\x5f")
	return slices.Concat(binary.BigEndian.AppendUint32(segment, uint32(len(key))), key, []byte{suffix})
}

func memoryStorage(t *testing.T) *Storage {
	s, err := openStorage(vfs.NewMem(), "state", minMemory)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return s
}

func emptyStore(t *testing.T, s *Storage, name string) *localStore {
	store, err := s.load(storeID{"app", name, 0})
	must(t, err)
	must(t, store.recreate([16]byte{1}))
	t.Cleanup(store.release)
	return store
}

// setID writes a plain key and two join keys, or deletes them if value is nil.
func setID(t *testing.T, store *localStore, id int, value []byte) {
	for _, key := range [][]byte{plainKey(id), joinKey(id, 1), joinKey(id, 2)} {
		must(t, store.Set(key, value, 0))
	}
}

func setIDs(t *testing.T, store *localStore, from, to int, value []byte) {
	must(t, store.update(func() error {
		for id := from; id < to; id++ {
			setID(t, store, id, value)
		}
		return nil
	}))
}

// checkID reads the keys of setID in every way.
func checkID(t *testing.T, base task.Base, id int, present bool) {
	for _, key := range [][]byte{plainKey(id), joinKey(id, 2)} {
		if _, _, found, err := base.Get(key); found != present || err != nil {
			t.Fatalf("key %q: found is %t, %v", key, found, err)
		}
	}
	for _, reverse := range []bool{false, true} {
		c := base.Cursor(joinKey(id, 0), joinKey(id, 3), reverse)
		count := 0
		for _, _, _, ok := c.Next(); ok; _, _, _, ok = c.Next() {
			count++
		}
		must(t, c.Close())
		if present && count != 2 || !present && count != 0 {
			t.Fatalf("ID %d, present %t, reverse %t: %d entries", id, present, reverse, count)
		}
	}
}

// The store starts with restored entries, and changes while its filter is built, grows and shrinks.
func TestFilteredStoreMatchesAMap(t *testing.T) {
	suite.Bulk(t)
	const ids = 12_000
	s := memoryStorage(t)
	store := emptyStore(t, s, "s")
	setIDs(t, store, 0, ids/2, []byte("restored"))
	present := make([]bool, ids)
	for id := range ids / 2 {
		present[id] = true
	}
	store.findGaps = true
	base := store.filtered()
	rng := rand.New(rand.NewPCG(1, 2))
	for step := range 600 {
		if step == 300 {
			s.filters.Add(7)
			base.fitBudget()
		}
		must(t, store.update(func() error {
			for range 20 {
				id := rng.IntN(ids)
				present[id] = !present[id]
				if present[id] {
					setID(t, store, id, []byte("written"))
				} else {
					setID(t, store, id, nil)
				}
			}
			return nil
		}))
		for range 10 {
			id := rng.IntN(ids)
			checkID(t, base, id, present[id])
		}
		if size := int64(len(base.bloom.words)) * bloomWordBytes; size > s.filterBytes() {
			t.Fatalf("step %d: the filter has %d bytes, and a share of %d", step, size, s.filterBytes())
		}
	}
	store.dropFilter()
	if n := s.filters.Load(); n != 7 {
		t.Errorf("%d filters share the budget, want the 7 others", n)
	}
}

type countingReader struct {
	pebble.Reader
	gets int
}

func (r *countingReader) Get(key []byte) ([]byte, io.Closer, error) {
	r.gets++
	return r.Reader.Get(key)
}

// In all, the store sees many more keys than its filter can hold, but the old ones expire.
func TestNewKeysSeldomReachPebble(t *testing.T) {
	const (
		rounds   = 40
		perRound = 500
	)
	s := memoryStorage(t)
	s.filters.Add(7)
	store := emptyStore(t, s, "s")
	reader := &countingReader{Reader: store.reader}
	store.reader = reader
	base := store.filtered()
	for first := 0; first < rounds*perRound; first += perRound {
		for id := first; id < first+perRound; id++ {
			checkID(t, base, id, false)
		}
		must(t, store.update(func() error { return store.DeleteRange(nil, nil) }))
		setIDs(t, store, first, first+perRound, []byte("value"))
	}
	if all := 2 * rounds * perRound; reader.gets > all/20 {
		t.Errorf("%d of %d reads of new keys reached Pebble", reader.gets, all)
	}
}

// Released versions have filters of whole keys. Each version must find the entries in the other's tables.
func TestTablesOfEitherFilter(t *testing.T) {
	const ids = 100
	fs := vfs.NewMem()
	current := (&Storage{memory: minMemory, disk: &pebbledisk.Disk{FS: fs}}).options()
	released := &pebble.Options{FS: fs, FormatMajorVersion: 16, Logger: pebbledisk.Logger{}}
	released.Levels[0].FilterPolicy = bloom.FilterPolicy(10)
	for round, options := range []*pebble.Options{released, current, released, current} {
		options.DisableAutomaticCompactions = true // Pebble ignores the filters of the last level
		db, err := pebble.Open("state", options)
		must(t, err)
		e := newEntries(db, 1)
		for id := range round * ids {
			if options == current {
				checkID(t, e, id, true)
			} else if _, _, found, err := e.Get(joinKey(id, 1)); !found {
				t.Fatalf("a released version does not find ID %d: %v", id, err)
			}
		}
		e.release()
		store := &localStore{entries: *e, batch: db.NewBatch()}
		for id := range ids {
			setID(t, store, round*ids+id, []byte("value"))
		}
		must(t, store.batch.Commit(pebble.Sync))
		must(t, db.Flush())
		must(t, db.Close())
	}
}

func TestScanOfAPrefixSkipsTables(t *testing.T) {
	s := memoryStorage(t)
	store := emptyStore(t, s, "s")
	setIDs(t, store, 10, 20, []byte("value"))
	setIDs(t, store, 30, 40, []byte("value"))
	must(t, s.db.Flush())
	c := store.Cursor(joinKey(25, 0), joinKey(25, 3), false)
	c.Next()
	must(t, c.Close())
	if s.db.Metrics().Filter.Hits == 0 {
		t.Error("no filter has saved a read")
	}
}
