package runtime

import (
	"bytes"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

// For each record, a join scans the other side's store for the record's key, and often finds nothing. A Bloom filter of
// whole keys cannot help, because the stored keys end with times that the join does not know. So each scan would read a
// block from every level of Pebble.
//
// But the keys of joins and sliding windows start with
//
//	segment (a span of time, encoded in 8 bytes) | length | record key
//
// and each of their scans stays within one such scan prefix. This file makes Bloom filters hold the prefix instead of
// the whole key, so that a scan skips the tables that lack it. Pebble must find the prefix from the key alone. A key of
// another store that happens to have this form is treated the same way, which affects only speed.
//
// The rule that finds the prefix is part of the stored format. A different rule needs a different prefixFilterName.
const (
	segmentFirstByte = 0x80 // the first byte of every encoded time from 1970 to the year two million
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

// filterKey returns the bytes that represent a store's key in a Bloom filter: its scan prefix, or else the whole key.
func filterKey(key []byte) []byte {
	if prefix := scanPrefix(key); prefix != nil {
		return prefix
	}
	return key
}

// storeKey strips the store's number from a Pebble key. It returns nil for a key that is not an entry, such as a
// checkpoint.
func storeKey(key []byte) []byte {
	if len(key) < prefixSize || key[0] != dataKey {
		return nil
	}
	return key[prefixSize:]
}

// filterByPrefix makes Pebble build and use Bloom filters of scan prefixes.
func filterByPrefix(o *pebble.Options) {
	// The order of keys does not change, so the comparer keeps its name, and Pebble opens the databases that were
	// created without prefixes.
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

	// Pebble assumes that keys with one prefix are versions of one row, and would move all values but the first to
	// separate blocks. Here they are all current, and are read together.
	o.Experimental.SpanPolicyFunc = func([]byte) (policy pebble.SpanPolicy, end []byte, err error) {
		return pebble.SpanPolicy{DisableValueSeparationBySuffix: true}, nil, nil
	}
}

// A prefixFilter is Pebble's Bloom filter under another name, because stored tables may have filters of whole keys
// under Pebble's name. Testing a prefix against such a filter would miss entries that exist.
type prefixFilter struct{ pebble.FilterPolicy }

func (prefixFilter) Name() string { return prefixFilterName }

// A wholeKeyFilter reads the stored filters of whole keys, which cannot rule out a prefix.
type wholeKeyFilter struct{ pebble.FilterPolicy }

func (f wholeKeyFilter) MayContain(kind pebble.FilterType, filter, key []byte) bool {
	return scanPrefix(storeKey(key)) != nil || f.FilterPolicy.MayContain(kind, filter, key)
}
