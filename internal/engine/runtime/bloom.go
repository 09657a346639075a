package runtime

import "github.com/cespare/xxhash/v2"

const (
	bloomWordBytes = 8
	// bloomKeysPerWord is the load at which about 2 % of the absent keys pass a bloomFilter.
	bloomKeysPerWord = 6
)

// A bloomFilter is an in-memory set of keys that may report an absent key as present, but never the reverse. A running
// task uses it to skip the lookup in Pebble for a key that its store has never had; see filteredStore. Pebble's own
// filters are immutable once built, whereas this filter keeps accepting keys.
//
// All bits of a key are in one 64-bit word, so an access costs at most one miss of the CPU's cache.
type bloomFilter struct {
	words []uint64 // the length is a power of two
	keys  int      // an estimate of the number of distinct keys
}

// locate returns a key's word and its bits in that word. They come from separate parts of one hash.
func (f *bloomFilter) locate(key []byte) (word *uint64, mask uint64) {
	const (
		bitsPerKey   = 4
		positionBits = 6 // select one of a word's 64 bits
	)
	hash := xxhash.Sum64(key)
	for range bitsPerKey {
		mask |= 1 << (hash % (1 << positionBits))
		hash >>= positionBits
	}
	return &f.words[hash&uint64(len(f.words)-1)], mask
}

func (f *bloomFilter) add(key []byte) {
	word, mask := f.locate(key)
	// Count only a key that sets a new bit, so that repeated writes of one key do not make the filter look full.
	if *word&mask != mask {
		*word |= mask
		f.keys++
	}
}

func (f *bloomFilter) mayContain(key []byte) bool {
	word, mask := f.locate(key)
	return *word&mask == mask
}

// overloaded reports whether the filter has so many keys that it should be rebuilt.
func (f *bloomFilter) overloaded() bool { return f.keys > bloomKeysPerWord*len(f.words) }
