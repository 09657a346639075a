package engine

import "testing"

// deletions is a store that only records its deletions.
type deletions struct {
	Store
	keys []string
}

func (d *deletions) Delete(key string) error {
	d.keys = append(d.keys, key)
	return nil
}

func TestDeletionAfterAnUnreadWriteReachesTheStore(t *testing.T) {
	store := new(deletions)
	c := newCache[int](&Env{Budget: NewBudget(1 << 20)}, store, nil, nil)
	e := c.getUnread([]byte("k"))
	c.touch(e, true)
	c.touch(e, false)
	if err := c.flush(); err != nil || len(store.keys) != 1 {
		t.Errorf("deleted %q, %v", store.keys, err)
	}
}

func TestCacheIsSmallWhileItHasFewHits(t *testing.T) {
	var s cacheSizer
	fill := func(misses, hits int, want int64) {
		t.Helper()
		s.accesses = misses + hits
		s.adapt(misses)
		if s.divisor() != want {
			t.Fatalf("divisor %d after %d misses and %d hits, want %d", s.divisor(), misses, hits, want)
		}
	}
	fill(0, 0, 1)
	fill(8000, 4000, 1)
	fill(8000, 400, coldDivisor)
	fill(1000, 6, coldDivisor)
	fill(1000, 60, 1)
	for range maxColdFills {
		fill(1000, 0, coldDivisor)
	}
	fill(1000, 0, 1)
}
