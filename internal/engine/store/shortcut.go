package store

import "strings"

// A query that reads a table from a topic inserts millions of keys, most of them once, and may need few of the rows.
// With plain Get, Put and Scan it would hash each key twice, wait for memory at each key, and sort all rows. The
// functions here avoid that for a temporary store whose entries are still in its hash table. They also work on any
// other store, only without the gain.

// Prefetch announces that the keys are about to be looked up. Each lookup may miss the CPU's cache, and prefetching
// lets these misses overlap.
func Prefetch(store Store, keys []string) {
	if s, temporary := store.(*scratchStore); temporary {
		s.recent.hashed.prefetch(keys)
	}
}

// PutNew adds an entry unless the store has its key. It keeps no reference to its arguments, so they may be substrings
// of a large buffer.
func PutNew(store Store, key, value string) (added bool, err error) {
	s, temporary := store.(*scratchStore)
	// Nothing has been spilled to disk, so a single probe of the hash table both checks and inserts.
	if temporary && s.recent.isHashed() && len(s.runs) == 0 {
		s.lookups = true
		added = s.recent.hashed.add(key, value)
		s.measure()
		return added, s.enforceBudget()
	}
	if _, found, err := store.Get(key); found || err != nil {
		return false, err
	}
	// The hash table copies the bytes itself. Any other store may keep the strings.
	if !temporary || !s.recent.isHashed() {
		key = strings.Clone(key)
		value = strings.Clone(value)
	}
	return true, store.Put(key, value)
}

// ScanWhere calls f for the values that pass a test, in the order of their keys. It must be the last use of the store's
// entries: it sorts only the entries that pass, so later operations may miss the rest.
func ScanWhere(store Store, test func(value string) bool, f func(value string) error) error {
	if s, temporary := store.(*scratchStore); temporary && s.recent.isHashed() && len(s.runs) == 0 {
		s.recent.sorted = s.recent.hashed.sort(test)
	}
	return store.Scan("", "", func(_, value string) (bool, error) {
		if !test(value) {
			return true, nil
		}
		return true, f(value)
	})
}
