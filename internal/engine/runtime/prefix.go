package runtime

import (
	"bytes"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

// The stores of joins and sliding windows have keys that start with
//
//	segment (an ordered time) | length | record key
//
// and each of their scans stays within one such scan prefix. Bloom filters therefore hold the prefix instead of the
// whole key, which lets a scan skip the tables that lack it. Pebble must find the prefix from the key alone. A key
// of another store that happens to have this form is treated the same way, which affects only speed.
//
// The rule is part of the stored format: another one needs another prefixFilterName.
const (
	segmentFirstByte = 0x80 // of every ordered time from 1970 to the year two million
	keyLengthSize    = 4
	prefixFilterName = "ottla.ScanPrefixBloomFilter"
	filterBitsPerKey = 10
)

// scanPrefix returns the scan prefix of a store's key, or nil if it has none.
func scanPrefix(key []byte) []byte {
	const start = timeSize + keyLengthSize
	if len(key) <= start || key[0] != segmentFirstByte {
		return nil
	}
	length := int64(binary.BigEndian.Uint32(key[timeSize:]))
	// A length of 0 is more likely the upper half of an integer key, which would give all keys the same prefix.
	if length == 0 || start+length > int64(len(key)) {
		return nil
	}
	return key[:start+length]
}

// sharedPrefix returns the scan prefix that all keys in [from, to) have, or nil.
func sharedPrefix(from, to []byte) []byte {
	if prefix := scanPrefix(from); bytes.HasPrefix(to, prefix) {
		return prefix
	}
	return nil
}

// filterKey returns what represents a store's key in a Bloom filter.
func filterKey(key []byte) []byte {
	if prefix := scanPrefix(key); prefix != nil {
		return prefix
	}
	return key
}

// storeKey returns the store's key within a key of Pebble, or nil if that belongs to no entry.
func storeKey(key []byte) []byte {
	if len(key) < prefixSize || key[0] != dataKey {
		return nil
	}
	return key[prefixSize:]
}

// filterByPrefix makes Pebble build and use Bloom filters of scan prefixes.
func filterByPrefix(o *pebble.Options) {
	// The order of the keys is the default one, so the comparer keeps its name, and older versions open the database.
	comparer := *pebble.DefaultComparer
	comparer.Split = func(key []byte) int {
		if prefix := scanPrefix(storeKey(key)); prefix != nil {
			return prefixSize + len(prefix)
		}
		return len(key)
	}
	o.Comparer = &comparer

	policy := bloom.FilterPolicy(filterBitsPerKey)
	o.Levels[0].FilterPolicy = prefixFilter{policy} // the other levels inherit it
	o.Filters = map[string]pebble.FilterPolicy{policy.Name(): wholeKeyFilter{policy}}

	// Pebble would take the keys of a prefix for old versions of the first, and move their values to other blocks.
	o.Experimental.SpanPolicyFunc = func([]byte) (policy pebble.SpanPolicy, end []byte, err error) {
		return pebble.SpanPolicy{DisableValueSeparationBySuffix: true}, nil, nil
	}
}

// A prefixFilter has a name of its own, so that older versions ignore it. They would look for whole keys.
type prefixFilter struct{ pebble.FilterPolicy }

func (prefixFilter) Name() string { return prefixFilterName }

// A wholeKeyFilter reads the filters that older versions have written, which cannot rule out a prefix.
type wholeKeyFilter struct{ pebble.FilterPolicy }

func (f wholeKeyFilter) MayContain(kind pebble.FilterType, filter, key []byte) bool {
	return scanPrefix(storeKey(key)) != nil || f.FilterPolicy.MayContain(kind, filter, key)
}
