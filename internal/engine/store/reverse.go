package store

import (
	"cmp"
	"slices"
	"sort"
	"strings"
)

// ReverseScan visits the keys in [from, to) of a temporary store in descending order. A window function uses it to find
// the rows that precede a changed row.
//
// A store that has spilled keeps its entries in runs, which are sorted files whose blocks can be decoded only forwards.
// So ReverseScan picks a short range that ends at to, reads it with Scan, passes the entries to f backwards, and
// continues with the range before it. Memory stays bounded however long the scan is.
func (s *scratchStore) ReverseScan(from, to string, f func(key, value string) (bool, error)) error {
	var page []entry
	collect := func(key, value string) (bool, error) {
		page = append(page, entry{key, cell{value: value}})
		return true, nil
	}
	// Start with a small page, because f often stops after a few entries.
	for n := FirstPage; from < to; n = min(pageGrowth*n, MaxPage) {
		start, err := s.pageBefore(to, n)
		if err != nil {
			return err
		}
		start = max(start, from)
		page = page[:0]
		if err := s.Scan(start, to, collect); err != nil {
			return err
		}
		for _, e := range slices.Backward(page) {
			if more, err := f(e.key, e.value); err != nil || !more {
				return err
			}
		}
		to = start
	}
	return nil
}

// pageBefore returns the start of a range that ends at to, and has at most n entries from memory and one block
// of each run.
func (s *scratchStore) pageBefore(to string, n int) (start string, err error) {
	// The memtable and each run propose a start. The highest of them keeps all sources within their limits.
	s.recent.ordered().Descend(to, func(key string, _ cell) bool {
		// Descend includes to itself, which is outside the range.
		if key < to {
			n--
		}
		if n == 0 {
			start = key
		}
		return n > 0
	})
	// The call of ordered may have turned the memtable into a tree, which is larger.
	s.measure()
	for _, r := range s.runs {
		key, failure := r.blockBefore(to)
		start = max(start, key)
		err = cmp.Or(err, failure)
	}
	return start, err
}

// blockBefore returns the lower bound of the run's last block that starts below to, or "" if there is no such block.
func (r *run) blockBefore(to string) (key string, err error) {
	startOf := func(i int) string {
		separator := r.blocks[i].separator
		if len(separator) < maxSeparator {
			return separator
		}
		// The index has only a truncated key for this block, so read the block's first key from the file.
		first := cursor{run: r, block: i}
		err = cmp.Or(err, first.next())
		return strings.Clone(first.key)
	}
	above := sort.Search(len(r.blocks), func(i int) bool { return startOf(i) >= to })
	if above > 0 {
		key = startOf(above - 1)
	}
	return key, err
}
