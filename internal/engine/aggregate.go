package engine

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine/store"
)

// This file implements GROUP BY, in two modes. A count per minute has groups that close: each is emitted once, when the
// watermark reaches the end of its minute, and is then deleted. A count per user never becomes final, so each record
// retracts the old count and emits the new count (see aggregate_update.go).
//
// A group's key in the store starts with its closing time. The groups that a watermark closes are therefore at the
// start of the store, and need no timers.

// Aggregation describes how records are grouped, and folded into an accumulator of type Acc.
type Aggregation[In, Acc, Out any] struct {
	Key func(dst []byte, v In) []byte // appends the key of v's group
	// Closes returns the watermark at which a record's group is final, which must be the same for all
	// records of the group. If it is nil, a result is emitted whenever it changes.
	Closes func(In) int64
	// New returns the empty accumulator for the group of v.
	New func(v In) Acc
	// Add applies a change, and returns by how many bytes the accumulator grew.
	Add func(acc Acc, c Change[In], sets *Sets) (grown int, err error)
	// Merge adds the accumulator from, which has later records, to into. A bounded input needs it. Otherwise it must be
	// nil if Add needs Sets, or if the input has retractions.
	Merge func(into, from Acc)
	// Spill may be nil. A bounded aggregation calls it before it encodes an accumulator, which can then move values that
	// grow with the input to its Sets.
	Spill func(Acc, *Sets) error
	// Lookahead may be nil. A bounded aggregation of many groups is faster with it.
	Lookahead Lookahead[Acc]
	Result    func(Acc) Out
	// ResultWithSets, if it is set, replaces Result for accumulators whose values are in Sets.
	ResultWithSets func(Acc, *Sets) (Out, error)
	Equal          func(a, b Out) bool
	Codec          Codec[Acc]
	// Size returns the number of bytes that an accumulator takes in memory.
	Size func(Acc) int
	// Empty returns the result for an input without records, such as 0 for count(*) without GROUP BY. It is nil if such
	// an input has no result.
	Empty func() Out
	// Correction lets late records change closed groups. It applies only if Closes is set.
	Correction Correction
}

// Aggregate returns an operator that emits one record for each group. Accumulators stay decoded in
// a write-back cache. A record whose group has closed is late: it corrects the result, or is dropped.
func Aggregate[In, Acc, Out any](env *Env, spec Aggregation[In, Acc, Out], out Sink[Out]) Sink[In] {
	if env.Bounded {
		return newBoundedAggregate(env, spec, out)
	}
	// The merging operator is faster, since it never reads a single group from the store. But it keeps its newest
	// groups only in memory, so it cannot serve a query that must resume from its stores, or correct a group.
	if spec.Merge != nil && spec.Closes != nil && !env.Durable && spec.Correction.Keep == 0 {
		return newMerging(env, spec, out)
	}
	a := &aggregate[In, Acc, Out]{
		Aggregation: spec, env: env, out: newEmitter(env, out), watermark: Start, latest: Start,
		groups: newSchedule(env), sets: Sets{entries: newSchedule(env)},
	}
	a.cache = store.NewCache(env.Budget.NewShare(), a.groups.Store, a.encode, a.decode)
	env.persist(&a.started, &a.latest)
	a.uncached = a.latest // after a restart, any group that closes up to this time may be in the store
	env.OnFlush(a.cache.Flush)
	env.OnFlush(a.release)
	a.late = env.takeLateHandler()
	if spec.Correction.Keep > 0 {
		a.closed = newClosedGroups(env, a)
	}
	return a
}

// aggregate is the general form of Aggregate. The current state of a group is in the cache if it has an entry
// there, and otherwise in the store. Groups that never close have the closing time End.
type aggregate[In, Acc, Out any] struct {
	Aggregation[In, Acc, Out]
	env       *Env
	out       emitter[Out]
	cache     *store.Cache[group[Acc]]
	groups    Schedule // closing time, key → number of records, accumulator
	sets      Sets
	late      lateHandler
	closed    *closedGroups[In, Acc, Out] // nil if results are final
	held      heldResults[Out]
	watermark int64
	started   int64 // 1 once a record has arrived, or the result of Empty was emitted
	latest    int64 // the highest closing time so far
	// A group that closes after uncached is either in the cache or does not exist.
	uncached int64
	key      []byte
}

type group[Acc any] struct {
	acc     Acc
	records uint64 // additions minus retractions; the group is deleted at 0
}

func (a *aggregate[In, Acc, Out]) Push(batch []Change[In]) error {
	for _, c := range batch {
		closes := End
		if a.Closes != nil {
			closes = a.Closes(c.Value)
		}
		// The group has already been emitted, so the record is late.
		if closes <= a.watermark {
			if err := a.correct(c, closes); err != nil {
				return err
			}
			continue
		}

		// Apply the change to its group. Only a group that never closes emits a result right away.
		a.groups.Expect(closes)
		a.latest = max(a.latest, closes)
		a.key = a.Key(store.AppendTime(a.key[:0], closes), c.Value)
		a.sets.group = a.key
		a.sets.closes = closes
		g, err := a.load(c.Value, closes)
		switch {
		case err != nil:
		case a.Closes == nil:
			err = a.update(g, c)
		default:
			err = a.add(g, c)
		}

		a.started = 1
		if err == nil && a.cache.Share.Full() {
			a.uncached = a.latest // Trim moves every group out of the cache
			err = a.cache.Trim()
		}
		if err != nil {
			return err
		}
	}
	if err := a.closed.endBatch(); err != nil {
		return err
	}
	// Large groups hold back their changes until the next Flush. Without durable stores there is no Flush, so emit
	// these changes now.
	if !a.env.Durable {
		return a.release()
	}
	return a.out.flush()
}

func (a *aggregate[In, Acc, Out]) encode(dst []byte, g *group[Acc]) ([]byte, error) {
	return a.Codec.Append(binary.AppendUvarint(dst, g.records), g.acc), nil
}

func (a *aggregate[In, Acc, Out]) decode(data string, g *group[Acc]) (size int, err error) {
	g.records, data = store.Uvarint(data)
	if g.acc, err = a.Codec.Decode(data); err != nil {
		return 0, err
	}
	return a.Size(g.acc), nil
}

// load returns the group of a.key, with an empty accumulator if the group is new. Time mostly moves forward,
// so most new groups close after a.uncached and cost no lookup in the store.
func (a *aggregate[In, Acc, Out]) load(v In, closes int64) (g *store.CacheEntry[group[Acc]], err error) {
	if closes > a.uncached {
		g = a.cache.GetNew(a.key)
	} else {
		g, err = a.cache.Get(a.key)
	}
	if err == nil && !g.Present {
		g.Value.acc = a.New(v)
		a.cache.Grow(g, a.Size(g.Value.acc)-g.Size)
	}
	return g, err
}

func (a *aggregate[In, Acc, Out]) add(g *store.CacheEntry[group[Acc]], c Change[In]) error {
	if c.Retract {
		g.Value.records--
	} else {
		g.Value.records++
	}
	grown, err := a.Add(g.Value.acc, c, &a.sets)
	a.cache.Grow(g, grown)
	a.cache.Touch(g, g.Value.records > 0)
	return err
}

func (a *aggregate[In, Acc, Out]) Advance(watermark int64) error {
	a.watermark = watermark
	if watermark == End {
		if err := a.release(); err != nil {
			return err
		}
	}
	// An updating aggregate emits the result of an empty input right away, and retracts it when a record arrives. A
	// final result must wait for End, because only then is the input known to be empty.
	if a.Empty != nil && a.started == 0 && (a.Closes == nil || watermark == End) {
		a.started = 1
		if err := a.out.add(a.Empty(), false, 0); err != nil {
			return err
		}
	}
	if a.Closes != nil && watermark >= a.groups.Next {
		if err := a.close(); err != nil {
			return err
		}
	}
	if err := a.closed.advanceTo(watermark, &a.sets); err != nil {
		return err
	}
	return a.out.advance(watermark)
}

// close emits the groups that have become final, in the order of their closing times and keys. It merges the cached
// groups with the stored groups instead of flushing the cache first, so a group that opens and closes between two
// flushes is never written.
func (a *aggregate[In, Acc, Out]) close() (err error) {
	due, next := a.takeDue()
	// emitUpTo emits the cached groups up to a key, and reports whether that key was among them.
	emitUpTo := func(key string) (cached bool, err error) {
		for ; err == nil && len(due) > 0 && due[0].Key <= key; due = due[1:] {
			cached = due[0].Key == key
			if due[0].Present {
				err = errors.Join(a.keep(due[0]), a.emitFinal(due[0].Key, due[0].Value.acc, due[0].Size))
			}
		}
		return cached, err
	}

	err = a.groups.Drain(a.watermark, func(key, data string) error {
		// If the group is both cached and stored, the cache has the newer state.
		if cached, err := emitUpTo(key); cached || err != nil {
			return err
		}
		if a.closed != nil {
			if err := a.closed.archive.append(key, data); err != nil {
				return err
			}
		}
		_, data = store.Uvarint(data) // skip the number of records
		acc, err := a.Codec.Decode(data)
		if err != nil {
			return err
		}
		return a.emitFinal(key, acc, len(data))
	})
	a.groups.Expect(next) // Drain saw only the closing times of the stored groups
	// Emit the cached groups that sort after the last stored group.
	if err == nil && len(due) > 0 {
		_, err = emitUpTo(due[len(due)-1].Key)
	}
	if err != nil {
		return err
	}
	return a.dropSets()
}

// takeDue removes the final groups from the cache without storing them, and returns them in order.
// It also returns the earliest closing time of the others.
func (a *aggregate[In, Acc, Out]) takeDue() (due []*store.CacheEntry[group[Acc]], next int64) {
	next = End
	due = a.cache.Take(func(key string) bool {
		closes := store.ReadTime(key)
		if closes > a.watermark {
			next = min(next, closes)
		}
		return closes <= a.watermark
	})
	slices.SortFunc(due, func(x, y *store.CacheEntry[group[Acc]]) int { return strings.Compare(x.Key, y.Key) })
	return due, next
}

// Sets gives an accumulator ordered multisets for state that grows with the input, such as the values of count(DISTINCT
// x). Each member is an entry of a store, so a set can be larger than memory. The methods act on the group that is
// being updated, whose sets are identified by numbers.
type Sets struct {
	entries Schedule // closing time, group, set, member → count, payload
	group   []byte   // the closing time and key of the group that is being updated
	closes  int64
	buf     []byte
	// collected has the members of a bounded aggregation, in place of entries; see Collect.
	collected [2]collection
	scanned   int // the bytes that ScanCollected has returned for the group, which its result may keep
}

func (s *Sets) prefix(set int) []byte {
	s.buf = binary.AppendUvarint(append(s.buf[:0], s.group...), uint64(set))
	return s.buf
}

// Update adds an occurrence of a member to a set, or removes one. changed reports whether the member has thereby
// entered or left the set. stored is the payload that was given with the member's first occurrence.
func (s *Sets) Update(set int, member, payload []byte, retract bool) (stored string, changed bool, err error) {
	s.buf = append(s.prefix(set), member...)
	key := string(s.buf)
	data, found, err := s.entries.Get(key)
	if err != nil {
		return "", false, err
	}
	count, stored := store.Uvarint(data)
	switch {
	case retract && count <= 1:
		return stored, found, s.entries.Delete(key)
	case retract:
		count--
	case found:
		count++
	default:
		count = 1
		stored = string(payload)
		s.entries.Expect(s.closes)
	}
	s.buf = append(binary.AppendUvarint(s.buf[:0], count), stored...)
	return stored, !found, s.entries.Put(key, string(s.buf))
}
