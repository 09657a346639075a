package java

import (
	"cmp"
	"slices"
	"unicode/utf16"
)

// DefaultCapacity is the capacity of a HashMap that is created without arguments.
const DefaultCapacity = 16

// HashCode returns String.hashCode of s.
func HashCode(s string) (h int32) {
	for _, r := range s {
		if r >= 0x10000 {
			high, low := utf16.EncodeRune(r)
			h = 31*h + high
			r = low
		}
		h = 31*h + r
	}
	return h
}

// CopyCapacity returns the capacity of a HashMap that is created as a copy of n entries.
// It follows Java 17; from Java 19 on, a copy of 3, 6, 12 (and so on) entries has half the table.
func CopyCapacity(n int) int {
	if n == 0 {
		return DefaultCapacity
	}
	return n*4/3 + 1
}

// HashOrder sorts entries, which have distinct keys and are in insertion order, into the iteration
// order of a HashMap with this initial capacity. The order can differ from Java's if more than
// eight keys share a bucket.
func HashOrder[E any](entries []E, capacity int, hashCode func(E) int32) {
	if len(entries) < 2 {
		return
	}
	size := 1
	for size < capacity || len(entries) > size*3/4 {
		size *= 2
	}
	type placed struct {
		bucket, position int
		entry            E
	}
	all := make([]placed, 0, 32)
	for i, e := range entries {
		h := uint32(hashCode(e))
		all = append(all, placed{int(h^h>>16) & (size - 1), i, e})
	}
	slices.SortFunc(all, func(a, b placed) int { return cmp.Or(a.bucket-b.bucket, a.position-b.position) })
	for i, p := range all {
		entries[i] = p.entry
	}
}
