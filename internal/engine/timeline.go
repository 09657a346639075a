package engine

import "ottla.dev/ottla/internal/engine/store"

// Timeline is a store of entries in the order of their keys and times: the buffer of a join, or the
// contents of sessions. A stored key is
//
//	segment (if there are segments) | key | time | suffix
//
// where the suffix distinguishes entries of equal key and time. With segments, entries expire by
// range and need no timers, but a scan must be bounded in time.
type Timeline struct {
	store.Store
	Width int64 // of a segment; 0 if there are none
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

// segment returns the last time of the segment that contains t. Keys start with that time, so a segment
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
