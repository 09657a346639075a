package event

import "ottla.dev/ottla/internal/engine/store"

const (
	// A cache becomes cold when its hit rate falls below coldHitRate, and stays cold until it would reach warmHitRate
	// at its full size. The gap keeps random variation from switching it back and forth.
	coldHitRate = 0.15
	warmHitRate = 0.25
	// A cold cache uses its share divided by coldDivisor.
	coldDivisor = 8
	// After being filled maxColdFills times, a cold cache tries its full size again. If keys recur in a long cycle, a
	// small cache has no hits at all, and so cannot predict the hits of a large cache.
	maxColdFills = 512
)

// A cacheSizer keeps the cache of a Rows store small while it has few hits. With ten million equally frequent keys, a
// cache of 100,000 rows saves 1 % of the reads, but still costs memory, garbage collection and misses of the CPU's
// caches. Such a cache is called cold, and may use only a fraction of its share of the budget. Rows empties its cache
// whenever it is full, and the sizer decides again each time.
type cacheSizer struct {
	accesses  int // since the cache was emptied
	coldFills int // how many times in a row the cache was found to be cold; 0 if it is warm
}

func (s *cacheSizer) divisor() int64 {
	if s.coldFills > 0 {
		return coldDivisor
	}
	return 1
}

// full reports whether the cache must be emptied.
func (s *cacheSizer) full(used *store.Share) bool { return used.Exceeds(s.divisor()) }

// adapt chooses the next size of a cache that is about to be emptied, given its number of entries.
func (s *cacheSizer) adapt(entries int) {
	// Each entry was loaded by one miss, so all other accesses were hits. A low hit rate is about proportional to the
	// size of the cache, so the hits of a cold cache are scaled up.
	hitsAtFullSize := int64(s.accesses-entries) * s.divisor()
	needed := coldHitRate
	if s.coldFills > 0 {
		needed = warmHitRate
	}
	if float64(hitsAtFullSize) < needed*float64(s.accesses) && s.coldFills < maxColdFills {
		s.coldFills++
	} else {
		s.coldFills = 0
	}
	s.accesses = 0
}
