package store

import "strings"

// These functions work with any store, but faster with a temporary one that is still a hash table.

// Prefetch announces lookups. Each may miss the processor's cache, and together they wait only once.
func Prefetch(store Store, keys []string) {
	if s, temporary := store.(*scratchStore); temporary {
		s.recent.hashed.prefetch(keys)
	}
}

// PutNew adds an entry unless the store has its key. It keeps no reference to its arguments.
func PutNew(store Store, key, value string) (added bool, err error) {
	s, temporary := store.(*scratchStore)
	if temporary && s.recent.isHashed() && len(s.runs) == 0 {
		s.lookups = true
		added = s.recent.hashed.add(key, value)
		s.measure()
		return added, s.enforceBudget()
	}
	if _, found, err := store.Get(key); found || err != nil {
		return false, err
	}
	if !temporary || !s.recent.isHashed() {
		key = strings.Clone(key)
		value = strings.Clone(value)
	}
	return true, store.Put(key, value)
}

// ScanWhere calls f for the values that pass a test, in the order of their keys. Later scans may miss the others,
// which it does not sort.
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
