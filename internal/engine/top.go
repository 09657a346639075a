package engine

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine/store"
)

// Top returns an operator that keeps the first records of each partition up to date, as in a live leaderboard. When a
// new score enters the top 3, it retracts the former third place and adds the new record. If ranks are part of the
// result, it also replaces the records whose ranks have shifted, so a change may take time in proportion to the limit.
//
// If the input has retractions, all records are stored, because deleting the winner promotes the fourth. If retractions
// is false, a record beyond the limit can never return, and is not kept.
func Top[T any](env *Env, spec Ordering[T], retractions bool, out Sink[T]) Sink[T] {
	t := &top[T]{Ordering: spec, out: newEmitter(env, out), records: env.Open(), retractions: retractions}
	env.persist(&t.sequence)
	return t
}

// top keeps the records of all partitions in a store, and the emitted result of one partition in memory. A
// change that can affect that result sets pending, and emitChanges then reads the result again and emits the
// difference.
type top[T any] struct {
	Ordering[T]
	out emitter[T]
	// records maps (partition, sort key, identity) to (number of copies, offset of the identity in the key, record).
	// The identity is the record itself if it may be retracted, and a sequence number otherwise.
	records     store.Store
	retractions bool
	sequence    int64
	buf         []byte

	// The emitted result of the partition that was changed last. It is valid if loaded is set.
	loaded    bool
	partition string
	emitted   []ranked
	cutoff    string // a record whose partition and sort key are higher cannot enter the result; "" if any can
	// pending means that the result may have changed since it was emitted.
	pending bool
}

// ranked is an emitted record.
type ranked struct {
	key, data string
	rank      int64 // 0 if the rank is not emitted
}

func (t *top[T]) Push(batch []Change[T]) (err error) {
	for _, c := range batch {
		t.buf = t.Partition(t.buf[:0], c.Value)
		if !t.loaded || string(t.buf) != t.partition {
			// Finish the previous partition before its result is replaced.
			if err = t.emitChanges(); err == nil {
				t.loaded = true
				t.partition = string(t.buf)
				t.emitted, err = t.readResult()
			}
		}
		if err == nil {
			err = t.apply(c)
		}
		// Do not emit after a retraction. It may be the first half of an update, which should not briefly promote
		// another record.
		if err == nil && !c.Retract {
			err = t.emitChanges()
		}
		if err != nil {
			return err
		}
	}
	if err := t.emitChanges(); err != nil {
		return err
	}
	return t.out.flush()
}

// apply adds a record to the store or removes it. A record beyond the cutoff is kept only if a retraction can
// later move it into the result.
func (t *top[T]) apply(c Change[T]) error {
	t.buf = t.Order(append(t.buf[:0], t.partition...), c.Value)
	split := len(t.buf)
	if t.cutoff == "" || string(t.buf) <= t.cutoff {
		t.pending = true
	} else if !t.retractions {
		return nil
	}

	t.sequence++
	if t.retractions {
		t.buf = t.Codec.Append(t.buf, c.Value)
	} else {
		t.buf = binary.BigEndian.AppendUint64(t.buf, uint64(t.sequence))
	}
	key := string(t.buf)
	if t.shiftsNoRank(key[:split]) {
		t.pending = false
		return t.insert(key, split, c.Value)
	}

	// Update the number of copies. emitChanges works out the effect on the result.
	data, _, err := t.records.Get(key)
	if err != nil {
		return err
	}
	count, _ := store.Uvarint(data)
	switch {
	case c.Retract && count <= 1:
		return t.records.Delete(key)
	case c.Retract:
		count--
	default:
		count++
	}
	t.buf = t.Codec.Append(binary.AppendUvarint(binary.AppendUvarint(t.buf[:0], count), uint64(split)), c.Value)
	return t.records.Put(key, string(t.buf))
}

// shiftsNoRank reports whether a new record can take the shortcut of insert, because it changes no emitted rank. The
// shortcut needs an input without retractions, and no Offset. With RowNumber it applies if the numbers are not emitted,
// and with the other rankings if the record ties with the last record of the result.
func (t *top[T]) shiftsNoRank(order string) bool {
	switch {
	case t.retractions || t.Offset > 0:
		return false
	case t.Ranking == RowNumber:
		return t.Number == nil
	}
	return len(t.emitted) > 0 && strings.HasPrefix(t.emitted[len(t.emitted)-1].key, order)
}

// insert stores and emits a record for which shiftsNoRank holds, without reading the whole result again.
func (t *top[T]) insert(key string, split int, v T) error {
	at, _ := slices.BinarySearchFunc(t.emitted, key, func(r ranked, key string) int {
		return strings.Compare(r.key, key)
	})
	added := ranked{key: key, data: string(t.Codec.Append(nil, v))}
	switch n := len(t.emitted); {
	case t.Ranking != RowNumber: // the new record ties with the last record
		added.rank = t.emitted[n-1].rank
	case int64(at) >= t.Limit:
		return nil
	case int64(n) >= t.Limit: // the new record displaces the last record
		err := cmp.Or(t.records.Delete(t.emitted[n-1].key), t.emitDifference(t.emitted[n-1:], nil, true))
		if err != nil {
			return err
		}
		t.emitted = t.emitted[:n-1]
	}
	t.emitted = slices.Insert(t.emitted, at, added)
	if t.Ranking == RowNumber && int64(len(t.emitted)) == t.Limit {
		last := t.emitted[len(t.emitted)-1].key
		t.cutoff = last[:len(last)-sequenceSize]
	}
	t.buf = append(binary.AppendUvarint(binary.AppendUvarint(t.buf[:0], 1), uint64(split)), added.data...)
	if err := t.records.Put(key, string(t.buf)); err != nil {
		return err
	}
	return t.emitDifference([]ranked{added}, nil, false)
}

// readResult returns the records of t.partition that are in the result, and sets the cutoff.
func (t *top[T]) readResult() (all []ranked, err error) {
	var r ranker
	t.cutoff = ""
	err = t.records.Scan(t.partition, store.PrefixEnd(t.partition), func(key, data string) (bool, error) {
		count, data := store.Uvarint(data)
		split, data := store.Uvarint(data)
		for range count {
			switch rank := r.next(t.Ranking, key[:split]); {
			case rank > t.Limit && t.retractions:
				return false, nil
			case rank > t.Limit: // without retractions, the record can never return to the result
				return true, t.records.Delete(key)
			case rank <= t.Offset:
			case t.Number == nil:
				all = append(all, ranked{key, data, 0})
			default:
				all = append(all, ranked{key, data, rank})
			}
			// The result is full. With Rank, ties can skip the limit itself (1, 1, 3 for a limit of 2), so the count
			// decides too.
			if r.rank == t.Limit || t.Ranking != DenseRank && r.count >= t.Limit {
				t.cutoff = key[:split]
			}
		}
		return true, nil
	})
	return all, err
}

// emitChanges emits how the result of t.partition has changed: first the retractions, and then the additions.
func (t *top[T]) emitChanges() (err error) {
	if !t.pending {
		return nil
	}
	before := t.emitted
	t.pending = false
	if t.emitted, err = t.readResult(); err == nil {
		err = t.emitDifference(before, t.emitted, true)
	}
	if err != nil {
		return err
	}
	return t.emitDifference(t.emitted, before, false)
}

// emitDifference emits the records of a that are not in b. Both are sorted.
func (t *top[T]) emitDifference(a, b []ranked, retract bool) error {
	for _, x := range a {
		for len(b) > 0 && cmp.Or(cmp.Compare(b[0].key, x.key), cmp.Compare(b[0].rank, x.rank)) < 0 {
			b = b[1:]
		}
		if len(b) > 0 && b[0].key == x.key && b[0].rank == x.rank {
			b = b[1:]
			continue
		}
		v, err := t.decode(x.data, x.rank)
		if err == nil {
			err = t.out.add(v, retract, len(x.data))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (t *top[T]) Advance(watermark int64) error { return t.out.advance(watermark) }
