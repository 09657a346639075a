package store

import (
	"io"
	"slices"
	"strings"
)

// File is a temporary file. Closing it deletes it.
type File interface {
	io.Writer
	io.ReaderAt
	io.Closer
}

// Scratch provides temporary stores, which last as long as one query. It lets a query sort or join 10 GB of records
// with a budget of 64 MiB.
//
// The stores stay in memory while they fit into the budget together. Beyond that, the largest store spills: its entries
// are written to a file in key order, as a run. A read merges the entries in memory with all runs of the store. To keep
// the runs few, runs of similar size are merged, which makes each store a size-tiered log-structured merge tree. The
// state is of no use after a crash, so there is no write-ahead log and no fsync.
type Scratch struct {
	budget    *Budget
	create    func() (File, error)
	interrupt func() error
	stores    []*scratchStore
	sorters   []*Sorter
	buffered  int64 // bytes in the memory of all stores and sorters
	indexes   int64 // bytes that cannot be spilled: the indexes and filters of runs, and the sorters that are being read
	onDisk    int64
	steps     int64 // see Step
	checked   int64 // the steps at the last call of interrupt
}

// NewScratch returns a Scratch that calls create when it needs a file. Long operations call interrupt
// regularly, and fail with its error.
func NewScratch(budget *Budget, create func() (File, error), interrupt func() error) *Scratch {
	return &Scratch{budget: budget, create: create, interrupt: interrupt}
}

// Open returns a new store.
func (s *Scratch) Open() Store {
	store := &scratchStore{Scratch: s}
	s.stores = append(s.stores, store)
	return store
}

// OnDisk returns the total size of the files.
func (s *Scratch) OnDisk() int64 { return s.onDisk }

// InMemory returns the bytes of the stores and of the caches that share their budget.
func (s *Scratch) InMemory() int64 { return s.buffered + s.indexes + s.budget.cached }

// Close deletes all stores and their files.
func (s *Scratch) Close() {
	for _, store := range s.stores {
		store.Clear()
	}
	for _, sorter := range s.sorters {
		sorter.Clear()
	}
}

// interruptInterval is the number of entries between two checks for an interruption.
const interruptInterval = 4096

// Step counts work, and checks for an interruption at intervals.
func (s *Scratch) Step(entries int) error {
	s.steps += int64(entries)
	if s.steps-s.checked < interruptInterval {
		return nil
	}
	s.checked = s.steps
	return s.interrupt()
}

// Steps returns the work so far: the entries that have been read, and the pairs that joins have compared.
func (s *Scratch) Steps() int64 { return s.steps }

// enforceBudget spills stores until they fit into the budget.
func (s *Scratch) enforceBudget() error {
	exceeded := func() bool {
		allowed := s.budget.ForStores()
		// The indexes of runs cannot be spilled. They count for at most half of the allowance, since otherwise they
		// could leave no room at all, and every write would become a run.
		return s.buffered > allowed-min(s.indexes, allowed/2)
	}
	for exceeded() {
		if s.budget.raised() {
			continue
		}
		if err := s.spillLargest(); err != nil {
			return err
		}
	}
	return nil
}

func (s *Scratch) spillLargest() error {
	var spill func() error
	largest := int64(-1)
	for _, store := range s.stores {
		if store.size > largest {
			largest = store.size
			spill = store.spill
		}
	}
	for _, sorter := range s.sorters {
		if sorter.size > largest {
			largest = sorter.size
			spill = sorter.spill
		}
	}
	return spill()
}

// scratchStore is one log-structured merge tree. recent is its memtable, whose entries override the entries of the
// runs.
type scratchStore struct {
	*Scratch
	recent  memtable
	size    int64   // the bytes of recent, as counted in Scratch.buffered
	runs    []*run  // oldest first
	lookups bool    // Get has been called, so new runs get Bloom filters
	floor   string  // merges drop the keys below this key; see DiscardBelow
	page    []entry // the buffer of Scan, kept for reuse
}

// cell is a value or a tombstone.
type cell struct {
	value   string
	deleted bool // hides the key in older runs
}

type entry struct {
	key string
	cell
}

// Sizes of the runs on disk, and of the pages in which a scan reads entries.
const (
	mergeWidth = 4 // runs of one level that are merged into a run of the next

	// A scan starts with a small page, because many stop after an entry or two, and then reads larger ones.
	FirstPage    = 8
	pageGrowth   = 4
	MaxPage      = 512 // entries
	MaxPageBytes = 256 << 10
)

// measure updates the memory accounting. It must follow each operation that can change the size of the memtable.
func (s *scratchStore) measure() {
	size := s.recent.size()
	s.buffered += size - s.size
	s.size = size
}

func (s *scratchStore) Get(key string) (string, bool, error) {
	s.lookups = true
	if err := s.Step(1); err != nil {
		return "", false, err
	}
	c, found := s.recent.get(key)
	// Search from the newest run to the oldest. The first hit decides, even if it is a tombstone.
	for i := len(s.runs) - 1; i >= 0 && !found; i-- {
		var err error
		if c, found, err = s.runs[i].get(key); err != nil {
			return "", false, err
		}
	}
	return c.value, found && !c.deleted, nil
}

func (s *scratchStore) Put(key, value string) error { return s.set(key, cell{value: value}) }

func (s *scratchStore) set(key string, c cell) error {
	s.recent.set(key, c)
	s.measure()
	return s.enforceBudget()
}

func (s *scratchStore) Delete(key string) error {
	if len(s.runs) > 0 { // a run may have the key, so record the deletion
		return s.set(key, cell{deleted: true})
	}
	s.recent.delete(key)
	s.measure()
	return nil
}

func (s *scratchStore) Clear() {
	s.recent.clear()
	s.measure()
	s.dropRuns(0)
}

func (s *scratchStore) dropRuns(from int) {
	for _, r := range s.runs[from:] {
		s.release(r)
	}
	s.runs = slices.Delete(s.runs, from, len(s.runs))
}

func (s *Scratch) release(r *run) {
	s.indexes -= r.memory
	s.onDisk -= r.size
	_ = r.file.Close() // its contents are no longer needed
}

// Scan copies a page of entries at a time, so that no cursor is open while f runs. f may write to any store, which can
// spill this store and replace its runs.
func (s *scratchStore) Scan(from, to string, f func(key, value string) (bool, error)) (err error) {
	page := s.page
	s.page = nil // f may start another scan of this store, which must not share the buffer
	defer func() {
		clear(page)
		s.page = page[:0]
	}()
	for n, more := FirstPage, true; more; n = min(pageGrowth*n, MaxPage) {
		clear(page)
		if page, more, err = s.readPage(page[:0], from, to, n); err != nil {
			return err
		}
		for _, e := range page {
			if e.deleted {
				continue
			}
			if goOn, err := f(e.key, e.value); err != nil || !goOn {
				return err
			}
		}
		if err := s.Step(len(page)); err != nil {
			return err
		}
		if more {
			from = page[len(page)-1].key + "\x00" // the lowest key after the page
		}
	}
	return nil
}

// readPage appends the first entries in [from, to) to page, at most n and including deletions.
func (s *scratchStore) readPage(page []entry, from, to string, n int) (_ []entry, more bool, err error) {
	s.recent.ascend(from, func(key string, c cell) bool {
		if to != "" && key >= to {
			return false
		}
		page = append(page, entry{key, c})
		return len(page) < n
	})
	if len(s.runs) == 0 {
		return page, len(page) == n, nil
	}

	// The first n entries of the memtable are enough for the first n entries of the merge.
	m, err := newMerger(s.runs, from, slices.Clone(page))
	clear(page)
	page = page[:0]
	for bytes := 0; err == nil; {
		if len(page) == n || bytes > MaxPageBytes {
			return page, true, nil
		}
		var e entry
		var ok bool
		if e, ok, err = m.next(); !ok || to != "" && e.key >= to {
			break
		}
		page = append(page, e)
		bytes += len(e.key) + len(e.value)
	}
	return page, false, err
}

// spill writes the entries in memory to a run.
func (s *scratchStore) spill() error {
	spilled := s.recent.len()
	err := s.replaceRuns(len(s.runs), 0, spilled, s.recent.entries())
	if err != nil {
		return err
	}
	s.recent.clear()
	s.measure()
	if err := s.purge(spilled); err != nil {
		return err
	}
	return s.compact()
}

// BulkLoad adds count entries, which at returns in ascending order. Their keys must not be in the store yet. A
// temporary store writes them straight to a run, without a detour through its memtable.
func BulkLoad(store Store, count int, at func(i int) (key, value string)) error {
	s, temporary := store.(*scratchStore)
	for i := 0; !temporary && i < count; i++ {
		if err := store.Put(at(i)); err != nil {
			return err
		}
	}
	if !temporary || count == 0 {
		return nil
	}
	i := 0
	err := s.replaceRuns(len(s.runs), 0, count, func() (e entry, ok bool, _ error) {
		ok = i < count
		if ok {
			e.key, e.value = at(i)
			i++
		}
		return e, ok, nil
	})
	if err != nil {
		return err
	}
	return s.compact()
}

// DiscardBelow discards the keys below floor, which the caller must neither read nor write again. A temporary
// store writes no deletions: it drops the runs that lie wholly below floor, and later merges skip the rest.
func DiscardBelow(store Store, floor string) error {
	s, temporary := store.(*scratchStore)
	if !temporary {
		return store.Scan("", floor, func(key, _ string) (bool, error) { return true, store.Delete(key) })
	}
	s.floor = floor
	s.runs = slices.DeleteFunc(s.runs, func(r *run) bool {
		if r.lastKey < floor {
			s.release(r)
		}
		return r.lastKey < floor
	})
	return nil
}

// compact merges the newest mergeWidth runs into one run of the next level, for as long as they have the same level.
func (s *scratchStore) compact() error {
	for len(s.runs) >= mergeWidth {
		first := len(s.runs) - mergeWidth
		level := s.runs[first].level
		count := 0
		// Merging a large old run with small new runs would rewrite much data for little gain.
		if level > s.runs[len(s.runs)-1].level {
			break
		}
		for _, r := range s.runs[first:] {
			count += r.count
		}
		m, err := newMerger(s.runs[first:], s.floor, nil)
		if err == nil {
			err = s.replaceRuns(first, level+1, count, m.next)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// purge merges all runs if at least a third of their entries are tombstones. Only a merge that includes the oldest run
// can drop tombstones, so without purge a store that is used as a queue would grow on disk although it has few live
// entries. spilled is the number of entries of the last spill.
func (s *scratchStore) purge(spilled int) error {
	count := 0
	deletions := 0
	for _, r := range s.runs {
		count += r.count
		deletions += r.deletions
	}
	if deletions == 0 || 3*deletions < count {
		return nil
	}
	m, err := newMerger(s.runs, "", nil)
	if err == nil {
		err = s.replaceRuns(0, 0, count-deletions, m.next)
	}
	// Give the result the level that ordinary merges would have given a run of its size.
	if err == nil && len(s.runs) > 0 {
		for n := s.runs[0].count / max(spilled, 1); n >= mergeWidth; n /= mergeWidth {
			s.runs[0].level++
		}
	}
	return err
}

// replaceRuns replaces s.runs[first:] with one run of the entries that next returns. If first is len(s.runs), it only
// adds a run. count is an upper bound of the number of entries, and sizes the Bloom filter.
func (s *scratchStore) replaceRuns(first, level, count int, next func() (entry, bool, error)) error {
	file, err := s.create()
	if err != nil {
		return err
	}
	w := newRunWriter(file, level, count, s.lookups)
	for err == nil {
		var e entry
		var ok bool
		if e, ok, err = next(); !ok {
			break
		}
		if !e.deleted || first > 0 { // in the oldest run, a deletion has nothing to hide
			err = w.add(e)
		}
		if err == nil {
			err = s.Step(1)
		}
	}
	if err == nil {
		err = w.finish()
	}
	if err != nil {
		_ = file.Close()
		return err
	}

	// next may have been reading the old runs, so they can be deleted only now.
	s.dropRuns(first)
	if w.count == 0 {
		_ = file.Close()
		return nil
	}
	// The key may be a substring of a large buffer, which it must not keep alive.
	w.lastKey = strings.Clone(w.lastKey)
	s.runs = append(s.runs, w.run)
	s.indexes += w.memory
	s.onDisk += w.size
	return nil
}
