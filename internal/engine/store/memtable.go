package store

import (
	"slices"
	"strings"

	"github.com/tidwall/btree"
)

// memtable holds the entries of a scratchStore that are still in memory. It has two forms.
//
// Most stores of a query over existing records are first filled and then read, either by key, as in a join, or once in
// order, as in ORDER BY. A hash table that is sorted on demand does that several times faster than a B-tree, and in
// half the memory, so a memtable starts as a hash table. But a store of timers alternates between writes and scans, and
// would be sorted again for each scan. So the memtable turns into a B-tree at the first deletion, reverse scan, or
// write after a scan, and then stays a tree.
type memtable struct {
	hashed hashTable
	sorted []sortEntry // the entries of hashed in key order; nil until the first scan

	tree      *btree.Map[string, cell] // nil while hashed is in use
	treeBytes int64
}

// treeOverhead estimates the extra bytes of an entry in the tree: its part of a half-full node, and the allocator's
// rounding.
const treeOverhead = 96

func (m *memtable) size() int64 { return m.hashed.size() + m.treeBytes }

func (m *memtable) len() int {
	if m.tree != nil {
		return m.tree.Len()
	}
	return m.hashed.count
}

func (m *memtable) clear() {
	m.hashed = hashTable{}
	m.sorted = nil
	m.treeBytes = 0
	if m.tree != nil {
		m.tree.Clear()
	}
}

func (m *memtable) get(key string) (cell, bool) {
	if m.tree != nil {
		return m.tree.Get(key)
	}
	v, found := m.hashed.get(key)
	return cell{value: v}, found
}

// isHashed reports whether new entries go to the hash table.
func (m *memtable) isHashed() bool { return m.tree == nil && m.sorted == nil && !m.hashed.isFull() }

func (m *memtable) set(key string, c cell) {
	// The hash table cannot represent a tombstone.
	if m.isHashed() && !c.deleted {
		m.hashed.set(key, c.value)
		return
	}
	if old, replaced := m.ordered().Set(key, c); replaced {
		m.treeBytes += int64(len(c.value) - len(old.value))
	} else {
		m.treeBytes += int64(treeOverhead + len(key) + len(c.value))
	}
}

func (m *memtable) delete(key string) {
	if old, found := m.ordered().Delete(key); found {
		m.treeBytes -= int64(treeOverhead + len(key) + len(old.value))
	}
}

// ordered returns the tree. The first call converts the hash table into that tree.
func (m *memtable) ordered() *btree.Map[string, cell] {
	if m.tree != nil {
		return m.tree
	}
	tree := new(btree.Map[string, cell])
	var bytes int64
	for _, e := range m.sortedEntries() {
		key, v := m.hashed.at(e.place)
		// The strings point into a chunk of the hash table. Copy them, or one entry would keep the whole chunk alive.
		tree.Load(strings.Clone(key), cell{value: strings.Clone(v)})
		bytes += int64(treeOverhead + len(key) + len(v))
	}
	*m = memtable{tree: tree, treeBytes: bytes}
	return tree
}

func (m *memtable) sortedEntries() []sortEntry {
	if m.sorted == nil {
		m.sorted = m.hashed.sort(nil)
	}
	return m.sorted
}

// ascend calls f for the entries with keys of at least from, in order, until f returns false. f must not change the
// memtable.
func (m *memtable) ascend(from string, f func(key string, c cell) bool) {
	if m.tree != nil {
		m.tree.Ascend(from, f)
		return
	}
	sorted := m.sortedEntries()
	first, _ := slices.BinarySearchFunc(sorted, from, func(e sortEntry, from string) int {
		return strings.Compare(m.hashed.keyAt(e.place), from)
	})
	for _, e := range sorted[first:] {
		if key, v := m.hashed.at(e.place); !f(key, cell{value: v}) {
			return
		}
	}
}

// entries returns a function that returns each entry in order, and then false.
func (m *memtable) entries() func() (entry, bool, error) {
	if m.tree != nil {
		it := m.tree.Iter()
		more := it.First()
		return func() (entry, bool, error) {
			if !more {
				return entry{}, false, nil
			}
			e := entry{it.Key(), it.Value()}
			more = it.Next()
			return e, true, nil
		}
	}
	rest := m.sortedEntries()
	return func() (e entry, ok bool, _ error) {
		if len(rest) == 0 {
			return e, false, nil
		}
		e.key, e.value = m.hashed.at(rest[0].place)
		rest = rest[1:]
		return e, true, nil
	}
}
