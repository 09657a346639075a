package event

import "ottla.dev/ottla/internal/engine/store"

const (
	// A cache becomes cold below coldHitRate, and stays so until it would have warmHitRate at its full size. The gap
	// keeps chance from switching it back and forth.
	coldHitRate = 0.15
	warmHitRate = 0.25
	// A cold cache uses its share divided by coldDivisor.
	coldDivisor = 8
	// After maxColdFills a cache tries its full size again, because a small one has no hits at all if keys recur
	// in a long cycle.
	maxColdFills = 512
)

// A cacheSizer keeps a cache small while it has few hits, as with many keys that are equally frequent. A large one
// then saves few reads, and costs memory, garbage collection and misses of the CPU's caches.
type cacheSizer struct {
	accesses  int // since the cache was emptied
	coldFills int // the number of consecutive times that it was cold when it was emptied
}

func (s *cacheSizer) divisor() int64 {
	if s.coldFills > 0 {
		return coldDivisor
	}
	return 1
}

// full reports whether the cache must be emptied.
func (s *cacheSizer) full(used *store.Share) bool { return used.Exceeds(s.divisor()) }

// adapt chooses the next size of a cache that is about to be emptied. Each of its entries was one miss.
func (s *cacheSizer) adapt(entries int) {
	hitsAtFullSize := int64(s.accesses-entries) * s.divisor() // a low hit rate is proportional to the size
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
