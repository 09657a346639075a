package store_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/seed"
)

func TestSorterIsAStableSortWithinItsBudget(t *testing.T) {
	for _, s := range seed.Each(6) {
		r := rand.New(rand.NewPCG(s, 0))
		limit := []int64{1 << 30, 3000, 200_000}[s%3]
		distinct := s%2 == 0
		scratch := newScratch(limit, func() *file { return new(file) })
		sorter := scratch.NewSorter(distinct)
		var want [][2]string
		for i := range 5000 {
			// Keys share prefixes of all lengths, and some differ only in trailing zeros.
			key := strings.Repeat("k", r.IntN(4)*r.IntN(60)) + fmt.Sprint(r.IntN(30)) +
				strings.Repeat("\x00", r.IntN(3))
			want = append(want, [2]string{key, fmt.Sprint(i)})
			_, err := sorter.Add([]byte(key), fmt.Append(nil, i))
			check(t, err)
		}
		// Beyond the budget, there are only the indexes of the runs.
		if used := scratch.InMemory(); used > limit+10_000 || sorter.Spilled() != (limit < 1<<30) {
			t.Errorf("seed %d: %d bytes in memory, with a budget of %d", s, used, limit)
		}
		slices.SortStableFunc(want, func(a, b [2]string) int { return strings.Compare(a[0], b[0]) })
		if distinct {
			want = slices.CompactFunc(want, func(a, b [2]string) bool { return a[0] == b[0] })
		}

		var got [][2]string
		c := sorter.Read()
		for c.Next() {
			got = append(got, [2]string{c.Key, c.Value})
			if r.IntN(100) == 0 {
				original := c
				c = c.Clone()
				original.Next()
			}
		}
		check(t, c.Err)
		if !slices.Equal(got, want) {
			t.Errorf("seed %d: got %d entries, want %d, or another order", s, len(got), len(want))
		}
		scratch.Close()
		if scratch.InMemory() != 0 || scratch.OnDisk() != 0 {
			t.Errorf("seed %d: %d bytes stay in memory, and %d on disk", s, scratch.InMemory(), scratch.OnDisk())
		}
	}
}
