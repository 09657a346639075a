package store

import "slices"

// Sorter is an external merge sort: entries are added in any order, and then read in the order of their keys. Entries
// with equal keys keep the order of their addition. When the Scratch needs memory, the entries so far are sorted and
// written to a run, so all reading and writing of files is sequential.
type Sorter struct {
	scratch  *Scratch
	recent   hashTable // it has slots only if distinct is set
	distinct bool
	size     int64 // the bytes of recent, as counted in Scratch.buffered
	runs     []*run

	// Once reading has begun in memory, sorted has the entries of recent. Their bytes can then no longer be spilled.
	sorted []sortEntry
	pinned int64
}

const (
	// sorterBlock is the block size of a Sorter's runs, which are never searched.
	sorterBlock = 32 << 10
	// sorterWidth is the number of runs of one level that are merged into a run of the next.
	sorterWidth = 32
)

// NewSorter returns an empty Sorter. With distinct, it keeps only the first entry of each key.
func (s *Scratch) NewSorter(distinct bool) *Sorter {
	sorter := &Sorter{scratch: s, distinct: distinct}
	s.sorters = append(s.sorters, sorter)
	return sorter
}

// Add adds an entry, and copies its bytes. added is false if the Sorter is distinct and has the key in memory.
func (s *Sorter) Add(key, value []byte) (added bool, err error) {
	if !s.distinct {
		s.recent.count++
		s.recent.append(view(key), view(value))
	} else if !s.recent.add(view(key), view(value)) {
		return false, nil
	}
	s.measure()
	if s.recent.isFull() {
		return true, s.spill()
	}
	return true, s.scratch.enforceBudget()
}

// Spilled reports whether entries are on disk. Add may then have taken a key of a distinct Sorter for new although it
// was not. Reading is exact in any case.
func (s *Sorter) Spilled() bool { return len(s.runs) > 0 }

func (s *Sorter) measure() {
	size := s.recent.size()
	s.scratch.buffered += size - s.size
	s.size = size
}

// Clear removes all entries. Strings that cursors have returned stay valid, but the cursors do not.
func (s *Sorter) Clear() {
	s.recent = hashTable{}
	s.measure()
	s.sorted = nil
	s.scratch.indexes -= s.pinned
	s.pinned = 0
	s.dropRuns(0)
}

func (s *Sorter) dropRuns(from int) {
	for _, r := range s.runs[from:] {
		s.scratch.release(r)
	}
	s.runs = slices.Delete(s.runs, from, len(s.runs))
}

// spill writes the entries in memory to a run, and merges the newest runs if there are many of one level.
func (s *Sorter) spill() error {
	if s.recent.count == 0 {
		return nil
	}
	if err := s.replaceRuns(len(s.runs), 0, &Cursor{sorter: s, sorted: s.recent.sort(nil)}); err != nil {
		return err
	}
	s.recent = hashTable{}
	s.measure()
	for len(s.runs) >= sorterWidth {
		first := len(s.runs) - sorterWidth
		level := s.runs[first].level
		if level > s.runs[len(s.runs)-1].level {
			break
		}
		if err := s.replaceRuns(first, level+1, s.merge(s.runs[first:])); err != nil {
			return err
		}
	}
	return nil
}

// replaceRuns replaces s.runs[first:] with one run of the entries that a cursor has yet to read.
func (s *Sorter) replaceRuns(first, level int, from *Cursor) error {
	file, err := s.scratch.create()
	if err != nil {
		return err
	}
	w := newRunWriter(file, level, 0, false)
	w.blockSize = sorterBlock
	for err == nil && from.Next() {
		err = w.add(entry{from.Key, cell{value: from.Value}})
	}
	if err == nil {
		err = from.Err
	}
	if err == nil {
		err = w.finish()
	}
	if err != nil {
		_ = file.Close()
		return err
	}
	s.dropRuns(first)
	w.lastKey = "" // it would keep a chunk in memory
	s.runs = append(s.runs, w.run)
	s.scratch.indexes += w.memory
	s.scratch.onDisk += w.size
	return nil
}

// Read returns a cursor before the first entry. It may be called only once, and no entry may be added, until Clear.
func (s *Sorter) Read() *Cursor {
	// The operators that get the entries need memory too, so a Sorter that would keep more than half of it spills.
	isLarge := func() bool { return s.size > 0 && s.size+s.scratch.indexes > s.scratch.budget.ForStores()/2 }
	for !s.Spilled() && isLarge() {
		if !s.scratch.budget.raised() {
			break
		}
	}
	if s.Spilled() || isLarge() {
		if err := s.spill(); err != nil {
			return &Cursor{sorter: s, Err: err}
		}
		return s.merge(s.runs)
	}
	s.sorted = s.recent.sort(nil)
	s.pinned = s.size
	s.scratch.indexes += s.size
	s.scratch.buffered -= s.size
	s.size = 0
	return &Cursor{sorter: s, sorted: s.sorted}
}

func (s *Sorter) merge(runs []*run) *Cursor {
	c := &Cursor{sorter: s}
	for i, r := range runs {
		head := runHead{cursor: cursor{run: r}, age: i}
		if c.Err = head.next(); c.Err != nil {
			return c
		}
		c.heads = append(c.heads, head)
		c.heap = append(c.heap, i)
	}
	for i := len(c.heap) / 2; i >= 0; i-- {
		c.sink(i)
	}
	return c
}

// Cursor reads a Sorter.
type Cursor struct {
	Key, Value string // of the current entry
	Err        error  // why Next has returned false, or nil at the end

	sorter *Sorter
	sorted []sortEntry // the entries in memory
	read   int         // the number of entries that have been returned
	heads  []runHead
	heap   []int // indexes of the heads that have an entry; the first has the lowest key
}

// runHead is the next entry of a run.
type runHead struct {
	cursor
	age int // the index of the run, which orders equal keys
}

// Clone returns a cursor that goes on from the same entry, independently of c.
func (c *Cursor) Clone() *Cursor {
	clone := *c
	clone.heads = slices.Clone(c.heads)
	clone.heap = slices.Clone(c.heap)
	return &clone
}

// Next moves to the next entry, and reports whether there is one.
func (c *Cursor) Next() bool {
	if c.Err == nil {
		c.Err = c.sorter.scratch.Step(1)
	}
	if c.Err == nil && c.read < len(c.sorted) {
		c.sorter.recent.readAhead(c.sorted, c.read)
		c.Key, c.Value = c.sorter.recent.at(c.sorted[c.read].place)
		c.read++
		return true
	}
	for c.Err == nil && len(c.heap) > 0 {
		head := &c.heads[c.heap[0]]
		e := head.entry
		c.Err = head.next()
		if !head.valid {
			c.heap[0] = c.heap[len(c.heap)-1]
			c.heap = c.heap[:len(c.heap)-1]
		}
		c.sink(0)
		if !c.sorter.distinct || c.read == 0 || e.key != c.Key {
			c.Key = e.key
			c.Value = e.value
			c.read++
			return c.Err == nil
		}
	}
	return false
}

// sink moves an element of the heap down to its place.
func (c *Cursor) sink(i int) {
	precedes := func(i, j int) bool {
		a := &c.heads[c.heap[i]]
		b := &c.heads[c.heap[j]]
		if a.age < b.age {
			return a.key <= b.key
		}
		return a.key < b.key
	}
	for child := 2*i + 1; child < len(c.heap); child = 2*i + 1 {
		if child+1 < len(c.heap) && precedes(child+1, child) {
			child++
		}
		if precedes(i, child) {
			return
		}
		c.heap[i], c.heap[child] = c.heap[child], c.heap[i]
		i = child
	}
}
