package runtime

import (
	"bytes"
	"math/bits"

	"ottla.dev/ottla/internal/engine/task"
)

const (
	// A miss costs about as much as scanning 64 entries. After missesPerStep misses, the scan adds the next stepEntries
	// entries to the filter, or fewer if they exceed stepBytes.
	missesPerStep = 64
	stepEntries   = 64 * missesPerStep
	stepBytes     = 1 << 20

	firstFilterWords = 1 << 10
	filterGrowth     = 4
)

// A filteredStore puts an in-memory Bloom filter in front of the store of a running task. An aggregation by order ID
// looks up every new ID before it writes the ID, and finds nothing. Such a miss is Pebble's slowest read, since it
// visits every level. The filter answers most of these reads without Pebble.
//
// The filter is not stored, and building it from a large store would delay the task's start. So it gets each key that
// is written, and the older keys from a scan that proceeds in steps: whenever misses have cost as much as a step, the
// scan takes one. A store without misses thus never gets a filter. Until the scan is complete, the filter applies only
// to the keys that the scan has passed.
type filteredStore struct {
	store *localStore

	bloom    bloomFilter // has no words before the first step
	next     []byte      // the key at which the scan continues
	complete bool
	misses   int // the misses that have reached Pebble since the last step
	// scanned and written count entries since the scan started.
	scanned, written int
}

// filtered returns the store as a task.Base, which must not be read during an update. From now on, all writes must
// go through l.
func (l *localStore) filtered() *filteredStore {
	l.filter = &filteredStore{store: l}
	return l.filter
}

// dropFilter returns the filter's memory to the budget, once the task is closed.
func (l *localStore) dropFilter() {
	if l.filter != nil && l.filter.bloom.words != nil {
		l.storage.filters.Add(-1)
	}
	l.filter = nil
}

// covers reports whether the filter has all of the store's keys up to and including key.
func (f *filteredStore) covers(key []byte) bool { return f.complete || bytes.Compare(key, f.next) < 0 }

func (f *filteredStore) noteWrite(key []byte) {
	if f.bloom.words != nil {
		f.bloom.add(filterKey(key))
		f.written++
	}
}

func (f *filteredStore) Get(key []byte) (value []byte, time int64, found bool, err error) {
	if f.covers(key) && !f.bloom.mayContain(filterKey(key)) {
		return nil, 0, false, nil
	}
	value, time, found, err = f.store.Get(key)
	if !found && err == nil {
		err = f.noteMiss()
	}
	return value, time, found, err
}

func (f *filteredStore) Cursor(from, to []byte, reverse bool) task.Cursor {
	// The filter can rule out a scan only if all its keys share one scan prefix, as in a join; see prefix.go.
	prefix := sharedPrefix(from, to)
	if prefix == nil {
		return f.store.Cursor(from, to, reverse)
	}
	if f.covers(to) && !f.bloom.mayContain(prefix) {
		return emptyCursor{}
	}
	// Pebble's filters take as many bits for a key as this filter. If this filter fits its budget, they are small too.
	f.store.fewKeys = f.complete && !f.bloom.overloaded()
	return &watchedCursor{cursor: f.store.Cursor(from, to, reverse), filter: f}
}

// noteMiss counts a read for which Pebble had nothing, and improves the filter after enough of them.
func (f *filteredStore) noteMiss() error {
	f.misses++
	if f.misses < missesPerStep {
		return nil
	}
	f.misses = 0

	words := len(f.bloom.words)
	if words == 0 {
		f.store.storage.filters.Add(1)
	}
	switch limit := f.maxWords(); {
	case words == 0:
		f.restart(min(firstFilterWords, limit))
	case !f.bloom.overloaded():
	case words < limit:
		// A Bloom filter cannot be resized, so a larger filter needs a new scan.
		f.restart(min(words*filterGrowth, limit))
	case f.complete && f.written > f.scanned:
		// The filter cannot grow, but rebuilding it removes the deleted and expired keys. Waiting for as many writes as
		// the last scan had entries bounds the cost for a store that simply has too many keys.
		f.restart(limit)
	}
	if f.complete {
		return nil
	}
	return f.step()
}

// maxWords returns the largest power of two of words that fits into the store's share of the budget.
func (f *filteredStore) maxWords() int {
	words := max(f.store.storage.filterBytes()/bloomWordBytes, 1)
	return 1 << (bits.Len64(uint64(words)) - 1)
}

// fitBudget shrinks the filter if other stores have reduced its share. It must not be called during an update.
func (f *filteredStore) fitBudget() {
	if limit := f.maxWords(); len(f.bloom.words) > limit {
		f.restart(limit)
	}
}

// restart starts again with an empty filter, which covers no keys.
func (f *filteredStore) restart(words int) {
	*f = filteredStore{
		store: f.store,
		bloom: bloomFilter{words: make([]uint64, words)},
	}
}

// step adds the next entries of the scan to the filter.
func (f *filteredStore) step() error {
	c := f.store.Cursor(f.next, nil, false)
	size := 0
	for count := 0; ; count++ {
		key, value, _, ok := c.Next()
		if !ok {
			err := c.Close()
			f.complete = err == nil
			return err
		}
		if count == stepEntries || size >= stepBytes {
			f.next = append(f.next[:0], key...)
			return c.Close()
		}
		f.bloom.add(filterKey(key))
		f.scanned++
		size += len(key) + len(value)
	}
}

// A watchedCursor counts a scan that finds no entry as a miss.
type watchedCursor struct {
	cursor task.Cursor
	filter *filteredStore
	found  bool
}

func (c *watchedCursor) Next() (key, value []byte, time int64, ok bool) {
	key, value, time, ok = c.cursor.Next()
	c.found = c.found || ok
	return key, value, time, ok
}

func (c *watchedCursor) Close() error {
	if err := c.cursor.Close(); err != nil || c.found {
		return err
	}
	return c.filter.noteMiss()
}

type emptyCursor struct{}

func (emptyCursor) Next() (key, value []byte, time int64, ok bool) { return nil, nil, 0, false }
func (emptyCursor) Close() error                                   { return nil }
