package engine

import "ottla.dev/ottla/internal/engine/store"

// Timeline is a store that finds the entries of a key in a range of time, such as the payments for order 17 between
// 10:00 and 10:10. Joins and sessions keep their records in it. A stored key is
//
//	segment (if there are segments) | key | time | suffix
//
// where the caller's suffix distinguishes entries with equal keys and times.
//
// Without segments, old entries are scattered among all keys, and each needs a timer to be deleted. A segment is a
// fixed span of time. With segments, all old entries are at the start of the store and expire as one range. In
// exchange, a search needs one scan for each segment, and so must be bounded in time.
type Timeline struct {
	store.Store
	Width int64 // the length of a segment in milliseconds; 0 if there are no segments
}

// At returns the prefix of the entries of a key at a time.
func (l Timeline) At(key string, t int64) string {
	var buf [64]byte // on the stack, so that a short key costs one allocation
	prefix := buf[:0]
	if l.Width != 0 {
		prefix = store.AppendTime(prefix, l.segment(t))
	}
	prefix = append(prefix, key...)
	return string(store.AppendTime(prefix, t))
}

// segment returns the last millisecond of the segment that contains t. Keys start with that time, so a segment
// expires only when all its entries have.
func (l Timeline) segment(t int64) int64 { return Saturate(Floor(t, l.Width), l.Width-1) }

// Between calls f for the entries of a key with times in [from, to], in order, until f returns false
// or an error.
func (l Timeline) Between(key string, from, to int64, f func(stored, data string) (more bool, err error)) error {
	if l.Width == 0 {
		return l.Scan(l.At(key, from), store.PrefixEnd(l.At(key, to)), f)
	}
	more := from <= to
	visit := func(stored, data string) (_ bool, err error) {
		more, err = f(stored, data)
		return more, err
	}
	// The key's entries are contiguous only within a segment, so scan each segment separately.
	for more {
		last := min(l.segment(from), to)
		if err := l.Scan(l.At(key, from), store.PrefixEnd(l.At(key, last)), visit); err != nil {
			return err
		}
		from = last + 1
		more = more && last < to
	}
	return nil
}
