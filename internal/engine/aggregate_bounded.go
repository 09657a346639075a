package engine

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine/store"
)

// boundedAggregate is Aggregate for a bounded input. It folds the records into a hash table, and emits the groups at
// End in the order of their keys.
//
// If the table gets full, its accumulators are encoded into a Sorter, and the table starts afresh. A group may thus
// have a count of 3 in one entry of the Sorter and of 4 in another. At End these partial results are read next to each
// other, and merged into 7.
type boundedAggregate[In, Acc, Out any] struct {
	Aggregation[In, Acc, Out]
	out      emitter[Out]
	groups   *store.Table
	accs     []Acc         // by the numbers of groups
	partials *store.Sorter // key → accumulator
	spilled  bool
	sets     Sets
	last     int // the group of the previous record, whose key is sets.group; -1 if there is none
	ended    bool
	key, buf []byte
	keys     [store.Lookahead][]byte
	ahead    []Acc
}

// Lookahead lets an aggregation compute the keys of up to store.Lookahead records before it adds the first of them. It
// can then wait for the memory of all their groups at once.
type Lookahead[Acc any] interface {
	// SaveKey follows the call of Key for the record at an index, and RestoreKey precedes the call of New for it.
	SaveKey(index int)
	RestoreKey(index int)
	// Prefetch reads the memory that Add will need.
	Prefetch(accs []Acc)
}

func newBoundedAggregate[In, Acc, Out any](env *Env, spec Aggregation[In, Acc, Out], out Sink[Out]) Sink[In] {
	a := &boundedAggregate[In, Acc, Out]{
		Aggregation: spec,
		out:         newEmitter(env, out),
		groups:      env.Scratch.NewTable(),
		partials:    env.Scratch.NewSorter(false),
		last:        -1,
	}
	a.sets.collected = [2]collection{{members: env.Scratch.NewSorter(false)}, {members: env.Scratch.NewSorter(true)}}
	return a
}

func (a *boundedAggregate[In, Acc, Out]) Push(batch []Change[In]) error {
	if a.Lookahead != nil && a.groups.IsLarge() {
		for part := range slices.Chunk(batch, store.Lookahead) {
			if err := a.addTogether(part); err != nil {
				return err
			}
		}
		return nil
	}
	for _, c := range batch {
		// Records of one group often follow each other, and always do if there is no key.
		a.key = a.Key(a.key[:0], c.Value)
		if a.last < 0 || !bytes.Equal(a.key, a.sets.group) {
			a.key, a.sets.group = a.sets.group, a.key
			if a.last, _ = a.groups.Find(a.sets.group); a.last < 0 {
				a.last = a.addGroup(a.sets.group, c.Value)
			}
		}
		grown, err := a.Add(a.accs[a.last], c, &a.sets)
		a.groups.Grow(grown)
		if err == nil && a.groups.Full() {
			err = a.spill()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *boundedAggregate[In, Acc, Out]) addTogether(batch []Change[In]) error {
	a.last = -1
	keys := a.keys[:len(batch)]
	for i, c := range batch {
		keys[i] = a.Key(keys[i][:0], c.Value)
		a.Lookahead.SaveKey(i)
	}
	if a.groups.IsLarge() { // it may have spilled
		a.groups.Prefetch(keys)
	}
	var numbers [store.Lookahead]int
	for i, key := range keys {
		if numbers[i], _ = a.groups.Find(key); numbers[i] < 0 {
			a.Lookahead.RestoreKey(i)
			numbers[i] = a.addGroup(key, batch[i].Value)
		}
	}
	a.ahead = a.ahead[:0]
	for _, number := range numbers[:len(batch)] {
		a.ahead = append(a.ahead, a.accs[number])
	}
	a.Lookahead.Prefetch(a.ahead)
	for i, c := range batch {
		a.sets.group = append(a.sets.group[:0], keys[i]...)
		grown, err := a.Add(a.ahead[i], c, &a.sets)
		if err != nil {
			return err
		}
		a.groups.Grow(grown)
	}
	if a.groups.Full() {
		return a.spill()
	}
	return nil
}

// addGroup adds the group of a record, and returns its number.
func (a *boundedAggregate[In, Acc, Out]) addGroup(key []byte, v In) int {
	acc := a.New(v)
	a.accs = append(a.accs, acc)
	a.groups.Grow(a.Size(acc))
	return a.groups.Add(key, nil)
}

func (a *boundedAggregate[In, Acc, Out]) spill() error {
	a.spilled = true
	a.last = -1
	for number, acc := range a.accs {
		key, _ := a.groups.At(number)
		a.sets.group = append(a.sets.group[:0], key...)
		if a.Spill != nil {
			if err := a.Spill(acc, &a.sets); err != nil {
				return err
			}
		}
		a.buf = a.Codec.Append(a.buf[:0], acc)
		if _, err := a.partials.Add(a.sets.group, a.buf); err != nil {
			return err
		}
	}
	a.accs = nil
	a.groups.Reset()
	return nil
}

func (a *boundedAggregate[In, Acc, Out]) Advance(watermark int64) error {
	if watermark == End && !a.ended {
		a.ended = true
		err := a.emitAll()
		a.release()
		if err != nil {
			return err
		}
	}
	return a.out.advance(watermark)
}

// release frees the memory and the files for the operators above.
func (a *boundedAggregate[In, Acc, Out]) release() {
	a.accs = nil
	a.ahead = nil
	a.groups.Reset()
	a.partials.Clear()
	for _, c := range a.sets.collected {
		c.members.Clear()
	}
}

func (a *boundedAggregate[In, Acc, Out]) emitAll() error {
	switch {
	case a.spilled:
		if err := a.spill(); err != nil {
			return err
		}
		return a.mergePartials()
	case len(a.accs) == 0 && a.Empty != nil:
		return a.out.add(a.Empty(), false, 0)
	}
	return a.groups.InOrder(nil, func(number int, key, _ string) error { return a.emit(key, a.accs[number]) })
}

func (a *boundedAggregate[In, Acc, Out]) mergePartials() error {
	c := a.partials.Read()
	for more := c.Next(); more; {
		key := c.Key
		acc, err := a.Codec.Decode(c.Value)
		// The Sorter is stable, so the partial results of a group come in the order that Merge requires.
		for more = c.Next(); err == nil && more && c.Key == key; more = c.Next() {
			var later Acc
			if later, err = a.Codec.Decode(c.Value); err == nil {
				a.Merge(acc, later)
			}
		}
		if err == nil && c.Err == nil {
			err = a.emit(key, acc)
		}
		if err != nil {
			return err
		}
	}
	return c.Err
}

func (a *boundedAggregate[In, Acc, Out]) emit(key string, acc Acc) error {
	if a.ResultWithSets == nil {
		return a.out.add(a.Result(acc), false, len(key))
	}
	a.sets.group = append(a.sets.group[:0], key...)
	a.sets.scanned = 0
	result, err := a.ResultWithSets(acc, &a.sets)
	if err != nil {
		return err
	}
	return a.out.add(result, false, len(key)+a.sets.scanned)
}

// collection has the members of all sets of a bounded aggregation. The groups are emitted in the order of their keys,
// so one pass over the sorted members serves them all.
type collection struct {
	members *store.Sorter // group, set, member → payload
	cursor  *store.Cursor // nil until the first scan
	valid   bool          // the cursor is at a member that has not been scanned
}

func (s *Sets) collectionOf(set int, distinct bool) *collection {
	s.buf = binary.BigEndian.AppendUint16(append(s.buf[:0], s.group...), uint16(set))
	if distinct {
		return &s.collected[1]
	}
	return &s.collected[0]
}

// Collect replaces Update in a bounded aggregation. A distinct set keeps only the first occurrence of a member, and
// isNew reports whether this is the first; but see MayHaveRepeated.
func (s *Sets) Collect(set int, distinct bool, member, payload []byte) (isNew bool, err error) {
	c := s.collectionOf(set, distinct)
	s.buf = append(s.buf, member...)
	return c.members.Add(s.buf, payload)
}

// MayHaveRepeated reports whether Collect may have called a member of a distinct set new more than once, because the
// earlier occurrence was no longer in memory. ScanCollected returns it only once.
func (s *Sets) MayHaveRepeated() bool { return s.collected[1].members.Spilled() }

// ScanCollected calls f for each occurrence in a set, in the order of the members, until f returns false. It is for
// ResultWithSets, which may scan each set of its group once, in the order of their numbers.
func (s *Sets) ScanCollected(set int, distinct bool, f func(payload string) bool) error {
	c := s.collectionOf(set, distinct)
	if c.cursor == nil {
		c.cursor = c.members.Read()
		c.valid = c.cursor.Next()
	}
	prefix := string(s.buf)
	for c.valid && c.cursor.Key < prefix {
		c.valid = c.cursor.Next()
	}
	for c.valid && strings.HasPrefix(c.cursor.Key, prefix) && f(c.cursor.Value) {
		s.scanned += len(c.cursor.Value)
		c.valid = c.cursor.Next()
	}
	return c.cursor.Err
}
