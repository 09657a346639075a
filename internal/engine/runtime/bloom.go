package runtime

import "github.com/cespare/xxhash/v2"

const (
	bloomWordBytes = 8
	// bloomKeysPerWord is the load at which about 2 % of the absent keys pass a bloomFilter.
	bloomKeysPerWord = 6
)

// A bloomFilter keeps all bits of a key in one word, so that an access costs at most one cache miss. Unlike
// Pebble's filters, it takes more keys after it has been read.
type bloomFilter struct {
	words []uint64 // their number is a power of two
	keys  int      // an estimate of the distinct keys: those that have set a bit
}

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
	if *word&mask != mask {
		*word |= mask
		f.keys++
	}
}

func (f *bloomFilter) mayContain(key []byte) bool {
	word, mask := f.locate(key)
	return *word&mask == mask
}

func (f *bloomFilter) overloaded() bool { return f.keys > bloomKeysPerWord*len(f.words) }
