package store

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"strings"
)

// This file sorts the entries of a hashTable by their keys, with a radix sort of eight bytes at a time. Entries with
// equal keys, which a Sorter or a Table can have, stay in the order in which they were appended.

// sortEntry refers to an entry and carries eight bytes of its key, so that most steps of a sort do not read the chunks.
type sortEntry struct {
	digits uint64
	place  uint32
}

const digitBytes = 8

// sort returns the entries whose values pass a test, in the order of their keys. A nil test passes all. The result is
// not nil.
func (t *hashTable) sort(test func(value string) bool) []sortEntry {
	entries := []sortEntry{}
	if test == nil {
		entries = make([]sortEntry, 0, t.count)
	}
	// Walk the chunks and not the slots, because that reads memory sequentially.
	for i, chunk := range t.chunks {
		for rest := chunk; rest != ""; {
			place := uint32(i<<offsetBits | (len(chunk) - len(rest)))
			var key, value string
			key, value, rest = cutEntry(rest)
			// If the key's slot points elsewhere, this entry has been replaced.
			if (test == nil || test(value)) && (t.unused == 0 || t.placeOf(key) == place) {
				entries = append(entries, sortEntry{digitsOf(key, 0), place})
			}
		}
	}
	t.sortFrom(0, entries, make([]sortEntry, len(entries)))
	return entries
}

// digitsOf returns eight bytes of a key as a number. A short key counts as padded with zeros.
func digitsOf(key string, offset int) uint64 {
	if offset+digitBytes <= len(key) {
		return binary.BigEndian.Uint64([]byte(key[offset : offset+digitBytes]))
	}
	var digits [digitBytes]byte
	copy(digits[:], key[min(offset, len(key)):])
	return binary.BigEndian.Uint64(digits[:])
}

// sortFrom sorts entries whose keys are equal in their first offset bytes, and whose digits are the bytes that follow.
// spare is working space, at least as long as entries.
func (t *hashTable) sortFrom(offset int, entries, spare []sortEntry) {
	radixSort(entries, spare)
	for len(entries) > 0 {
		n := 1
		for n < len(entries) && entries[n].digits == entries[0].digits {
			n++
		}
		if n > 1 {
			t.sortTies(offset+digitBytes, entries[:n], spare)
		}
		entries = entries[n:]
	}
}

// sortTies sorts entries whose keys are equal in their first offset bytes.
func (t *hashTable) sortTies(offset int, entries, spare []sortEntry) {
	// With a longer common prefix, comparing keys is cheaper than more radix passes.
	const longPrefix = 128
	shortest := math.MaxInt
	longest := 0
	for i, e := range entries {
		t.readAhead(entries, i)
		key := t.keyAt(e.place)
		shortest = min(shortest, len(key))
		longest = max(longest, len(key))
		entries[i].digits = digitsOf(key, offset)
	}
	switch {
	case longest <= offset && shortest == longest: // the keys are equal
	case longest <= offset || offset >= longPrefix:
		slices.SortFunc(entries, func(a, b sortEntry) int {
			return cmp.Or(strings.Compare(t.keyAt(a.place), t.keyAt(b.place)), cmp.Compare(a.place, b.place))
		})
	default:
		t.sortFrom(offset, entries, spare)
	}
}

// radixSort is a stable sort by sortEntry.digits. It divides the range from the lowest to the highest digits into 256
// buckets, and then sorts each bucket. So it spends no pass on bits in which the entries agree, and after the first
// passes it works within the CPU's cache.
func radixSort(entries, spare []sortEntry) {
	const (
		fewEntries = 40
		bucketBits = 8
	)
	if len(entries) <= fewEntries {
		insertionSort(entries)
		return
	}
	lowest := entries[0].digits
	highest := lowest
	isSorted := true
	for _, e := range entries {
		isSorted = isSorted && e.digits >= highest
		lowest = min(lowest, e.digits)
		highest = max(highest, e.digits)
	}
	if isSorted {
		return
	}

	// Count each bucket, turn the counts into start positions, and move the entries there.
	shift := uint(max(bits.Len64(highest-lowest)-bucketBits, 0))
	var next [1 << bucketBits]int
	for _, e := range entries {
		next[byte((e.digits-lowest)>>shift)]++
	}
	start := 0
	for bucket, count := range &next {
		next[bucket] = start
		start += count
	}
	for _, e := range entries {
		bucket := byte((e.digits - lowest) >> shift)
		spare[next[bucket]] = e
		next[bucket]++
	}
	copy(entries, spare)

	start = 0
	for _, end := range &next {
		if end-start > 1 {
			radixSort(entries[start:end], spare)
		}
		start = end
	}
}

func insertionSort(entries []sortEntry) {
	for i := 1; i < len(entries); i++ {
		e := entries[i]
		at := i
		for ; at > 0 && entries[at-1].digits > e.digits; at-- {
			entries[at] = entries[at-1]
		}
		entries[at] = e
	}
}

// readAhead brings entries into the CPU's cache before a reader of sorted gets to them; next is its position. Sorted
// entries lie all over the chunks, and loads that follow each other closely wait for memory in parallel.
func (t *hashTable) readAhead(sorted []sortEntry, next int) {
	const (
		batch     = 32
		cacheLine = 64
	)
	if next%batch != 0 {
		return
	}
	var sum byte
	for _, e := range sorted[next:min(next+batch, len(sorted))] {
		rest := t.chunks[e.place>>offsetBits][e.place%maxChunk:]
		sum += rest[0] + rest[min(cacheLine, len(rest)-1)]
	}
	t.loaded += uint32(sum)
}
