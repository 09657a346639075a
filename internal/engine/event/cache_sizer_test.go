package event

import "testing"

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
