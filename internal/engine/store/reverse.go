package store

import (
	"cmp"
	"slices"
	"sort"
	"strings"
)

// ReverseScan reads short ranges in ascending order, from the last to the first, because the blocks of a run can
// be read only forwards.
func (s *scratchStore) ReverseScan(from, to string, f func(key, value string) (bool, error)) error {
	var page []entry
	collect := func(key, value string) (bool, error) {
		page = append(page, entry{key, cell{value: value}})
		return true, nil
	}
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
	s.recent.ordered().Descend(to, func(key string, _ cell) bool {
		if key < to {
			n--
		}
		if n == 0 {
			start = key
		}
		return n > 0
	})
	s.measure()
	for _, r := range s.runs {
		key, failure := r.blockBefore(to)
		start = max(start, key)
		err = cmp.Or(err, failure)
	}
	return start, err
}

// blockBefore returns a key below to from which the run has at most one block up to to.
func (r *run) blockBefore(to string) (key string, err error) {
	startOf := func(i int) string {
		separator := r.blocks[i].separator
		if len(separator) < maxSeparator {
			return separator
		}
		first := cursor{run: r, block: i} // the separator was cut
		err = cmp.Or(err, first.next())
		return strings.Clone(first.key)
	}
	above := sort.Search(len(r.blocks), func(i int) bool { return startOf(i) >= to })
	if above > 0 {
		key = startOf(above - 1)
	}
	return key, err
}
