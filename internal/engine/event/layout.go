package event

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
)

// An entry of a window store has two keys. Its changelog record has the key that Kafka Streams uses, which starts with
// the record's key. That order would be poor for the local store: to find the windows that have expired, a task would
// have to visit every key. So most local keys start with a time, and expiry deletes one range. A segment is a fixed
// span of time within which entries are ordered by record key, so that a join also finds the events of one key in a few
// short scans. This file converts between the two forms:
//
//	            local key                                  changelog key
//	hopping     start | key                                key | start | 0
//	sliding     segment | length | key | start | 0         key | start | 0
//	join        segment | length | key | time | sequence   key | time | sequence
//	session     length | key | end | start                 key | end | start
//
// Times take eight bytes, lengths and sequence numbers four. Logged times are plain big-endian integers. The runtime
// recognizes "segment | length | key", and has Bloom filters for the scans within it.

// windowSuffix is the length of the time and the sequence number that end a key of a window store.
const windowSuffix = store.TimeSize + 4

// appendPlainTime converts the time at the start of ordered from the form of store.AppendTime to the plain big-endian
// integer of a changelog key.
func appendPlainTime(dst, ordered []byte) []byte {
	return binary.BigEndian.AppendUint64(dst, binary.BigEndian.Uint64(ordered)^store.SignBit)
}

// plainTime reads a time of a changelog key.
func plainTime(data []byte) int64 { return int64(binary.BigEndian.Uint64(data)) }

// expiring completes the spec of a store whose local keys start with a time, and whose entries are
// needed until the stream time is retention past that time.
func expiring(spec topology.StoreSpec, p Policy, retention int64) topology.StoreSpec {
	// With Replay, the operator logs a tombstone for each expired entry, so a compacted changelog is enough.
	if p.Replay {
		return spec
	}
	// A Retention of 0 would mean that entries never expire.
	spec.Retention = max(retention, 1)
	spec.Expired = func(dst []byte, t int64) []byte {
		return store.AppendTime(dst, engine.Floor(max(engine.Saturate(t, -retention), 0), minSegment))
	}
	return spec
}

func hoppingStore(name string, p Policy, retention int64) topology.StoreSpec {
	return expiring(topology.StoreSpec{
		Name: name,
		ChangelogKey: func(dst, local []byte) []byte {
			dst = append(dst, local[store.TimeSize:]...)
			dst = appendPlainTime(dst, local)
			return append(dst, noSequence...)
		},
		LocalKey: func(dst, logged []byte) ([]byte, error) {
			n := len(logged) - windowSuffix
			if n < 0 {
				return nil, errFormat
			}
			return append(store.AppendTime(dst, plainTime(logged[n:])), logged[:n]...), nil
		},
	}, p, retention)
}

// segmented returns the timeline of a store whose scans cover about span milliseconds. Segments are at least that wide,
// so a scan touches only about two of them.
func segmented(s store.Store, span int64) engine.Timeline {
	return engine.Timeline{Store: s, Width: max(span, minSegment)}
}

func segmentedChangelogKey(dst, local []byte) []byte {
	n := len(local) - windowSuffix
	dst = append(dst, local[store.TimeSize+lengthSize:n]...) // the key, without the segment and the length
	dst = appendPlainTime(dst, local[n:])
	return append(dst, local[n+store.TimeSize:]...) // the sequence number
}

func segmentedStore(name string, p Policy, span, retention int64) topology.StoreSpec {
	layout := segmented(nil, span)
	return expiring(topology.StoreSpec{
		Name:         name,
		ChangelogKey: segmentedChangelogKey,
		LocalKey: func(dst, logged []byte) ([]byte, error) {
			n := len(logged) - windowSuffix
			if n < 0 {
				return nil, errFormat
			}
			dst = append(dst, layout.At(delimit(logged[:n]), plainTime(logged[n:]))...)
			return append(dst, logged[n+store.TimeSize:]...), nil
		},
	}, p, retention)
}

func sessionChangelogKey(dst, local []byte) []byte {
	n := len(local) - 2*store.TimeSize
	dst = append(dst, local[lengthSize:n]...)
	dst = appendPlainTime(dst, local[n:])                 // the end
	return appendPlainTime(dst, local[n+store.TimeSize:]) // the start
}

func sessionLocalKey(dst, logged []byte) ([]byte, error) {
	n := len(logged) - 2*store.TimeSize
	if n < 0 {
		return nil, errFormat
	}
	dst = append(dst, delimit(logged[:n])...)
	dst = store.AppendTime(dst, plainTime(logged[n:]))                      // the end
	return store.AppendTime(dst, plainTime(logged[n+store.TimeSize:])), nil // the start
}

func sessionStore(name string, p Policy, retention int64) topology.StoreSpec {
	spec := topology.StoreSpec{Name: name, ChangelogKey: sessionChangelogKey, LocalKey: sessionLocalKey}
	spec = expiring(spec, p, retention)
	// The local keys of sessions do not start with a time, so they cannot expire by range. Timers delete them.
	spec.Expired = nil
	return spec
}

// TimersOf returns the name of the store with the timers of another store.
func TimersOf(store string) string { return store + "-timers" }

// committed lets a timeline scan a Reader, with values in the form of a timestampedStore. The embedded Store is
// nil and only completes the interface: no method but Scan may be called.
type committed struct {
	store.Store
	reader topology.Reader
}

func (c committed) Scan(from, to string, f func(key, value string) (bool, error)) error {
	return c.reader.Scan([]byte(from), []byte(to), func(key, value []byte, t int64) (bool, error) {
		return f(string(key), store.TimeKey("", t)+string(value))
	})
}

// Fetch calls f for the stored windows of a key whose starts are in [from, to], in order. It serves interactive
// queries, which read a store from outside its task.
func (w Windows) Fetch(
	r topology.Reader, key []byte, from, to int64, f func(start, end, time int64, value []byte) error,
) error {
	if w.Kind == SessionWindows {
		// Sessions are ordered by their ends. A session that starts at from or later also ends there or later.
		sessions := engine.Timeline{Store: committed{reader: r}}
		return sessions.Between(delimit(key), from, engine.End, func(stored, data string) (bool, error) {
			if start, end := sessionBounds(stored); start >= from && start <= to {
				return true, f(start, end, end, []byte(data[store.TimeSize:]))
			}
			return true, nil
		})
	}
	// Local keys start with the window's start or its segment, so the windows of one record key are not adjacent.
	// [from, to] may span years, so seek from each start or segment that exists to the next, instead of trying all.
	for next, more := from, true; more; {
		var first int64
		more = false
		err := r.Scan(store.AppendTime(nil, next), nil, func(stored, _ []byte, _ int64) (bool, error) {
			first = store.ReadTime(string(stored))
			more = true
			return false, nil
		})
		if err != nil || !more {
			return err
		}
		if w.Kind == SlidingWindows {
			l := segmented(committed{reader: r}, 2*w.Size)
			segmentStart := first - l.Width + 1 // a key has the last millisecond of its segment
			visit := func(stored, data string) (bool, error) {
				start := store.ReadTime(stored[len(stored)-windowSuffix:])
				return true, f(start, start+w.Size, store.ReadTime(data), []byte(data[store.TimeSize:]))
			}
			err = l.Between(delimit(key), max(from, segmentStart), min(to, first), visit)
		} else if first <= to {
			value, t, found, getErr := r.Get(append(store.AppendTime(nil, first), key...))
			err = getErr
			if found {
				err = f(first, first+w.Size, t, value)
			}
		}
		if err != nil {
			return err
		}
		next = first + 1
		more = first < to
	}
	return nil
}
