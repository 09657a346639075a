package event

import (
	"encoding/binary"
	"errors"
	"math"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file has three of the joins of Kafka Streams: stream with stream (JoinStreams), stream with table (JoinLookup),
// and table with table (JoinChanges).
//
// Only the first has state of its own. To join an order with a payment within ten minutes, whichever arrives first must
// wait for the other. So each side buffers its events by key and time, and each new event searches the other side's
// buffer. In a left join, an order without a payment must be emitted too, but only when its window has closed: an
// earlier result could be contradicted by a payment. Such events wait in a third store.

// Sides selects the inputs of a join whose events have a result even without a match.
type Sides struct{ Left, Right bool }

// JoinWindow describes a join of the events for which -Before ≤ right time − left time ≤ After.
type JoinWindow struct {
	Name                 string
	Before, After, Grace int64
	Outer                Sides
}

// Delay returns how far the time of an unmatched event can be behind the time that emits it.
func (w JoinWindow) Delay() int64 { return max(w.Before, w.After) + w.Grace + 1 }

// retention returns how long events stay buffered. It is the retention that Kafka Streams uses, extended to cover the
// last millisecond of a window in which Before or After is 0.
func (w JoinWindow) retention() int64 { return max(w.Before+w.After+w.Grace, w.Delay()) }

// names returns the names that Kafka Streams gives to the stores of both sides and of the unmatched events.
func (w JoinWindow) names() (left, right, unmatched string) {
	switch {
	case w.Outer.Right:
		return w.Name + "-outer-this-join-store",
			w.Name + "-outer-other-join-store",
			w.Name + "-outer-shared-join-store"
	case w.Outer.Left:
		return w.Name + "-this-join-store", w.Name + "-outer-other-join-store", w.Name + "-left-shared-join-store"
	default:
		return w.Name + "-this-join-store", w.Name + "-other-join-store", ""
	}
}

// Stores returns the stores of the join.
func (w JoinWindow) Stores(p Policy) []topology.StoreSpec {
	left, right, unmatched := w.names()
	stores := []topology.StoreSpec{
		segmentedStore(left, p, w.Before+w.After, w.retention()),
		segmentedStore(right, p, w.Before+w.After, w.retention()),
	}
	if unmatched != "" {
		stores = append(stores, topology.StoreSpec{Name: unmatched})
	}
	return stores
}

// StreamJoin joins two streams in a window.
type StreamJoin[K, L, R, V any] struct {
	JoinWindow
	Keys   Format[K]
	Lefts  Format[L]
	Rights Format[R]
	// Combine returns a result. The argument for a missing side is nil. Combine may retain its arguments.
	Combine func(*L, *R) V
}

// windowJoin is the state that both inputs of a StreamJoin share. An entry of unmatched is
//
//	latest matching time | side | key | time | sequence → formatVersion | value
//
// An event of an outer side stays there until it matches, or until its window closes and it is emitted alone.
type windowJoin[K, V any] struct {
	JoinWindow
	scope     *Scope
	clock     StreamClock
	keys      keyEncoder[K]
	out       *Outlet[K, V]
	unmatched *engine.Schedule // nil in an inner join
	// alone has, for each side, a function that returns the result for an encoded value without a match. The functions
	// spare windowJoin the type parameters of the two sides.
	alone [2]func(value []byte) (V, error)
}

// The sides of a join, as stored in the keys of unmatched events. The right sorts first among equal times.
const (
	rightSide = 0
	leftSide  = 1
)

// joinBuffer holds the events of one input.
type joinBuffer[T any] struct {
	store    *timestampedStore
	events   engine.Timeline
	format   Format[T]
	side     byte  // leftSide or rightSide
	lower    int64 // an event matches if lower ≤ the other side's time − this side's time ≤ upper
	upper    int64
	outer    bool
	clock    StreamClock // the stream time of this side alone, by which its events expire
	sequence *int64      // distinguishes events with the same key and time
	buf      []byte
}

func newJoinBuffer[T any](s *Scope, w JoinWindow, name string, f Format[T]) *joinBuffer[T] {
	b := &joinBuffer[T]{store: s.open(name), format: f, clock: s.Clock(name), sequence: s.Counter(name+"/sequence", 0)}
	b.events = segmented(b.store, w.Before+w.After)
	s.flushers = append(s.flushers, func() error { return b.store.expire(engine.Add(b.clock.Now(), -w.retention())) })
	return b
}

// JoinStreams returns the inputs of a join, and the function that passes it a watermark.
func JoinStreams[K, L, R, V any](
	s *Scope, spec StreamJoin[K, L, R, V], next Flow[K, V],
) (Flow[K, L], Flow[K, R], func(int64) error, error) {
	leftName, rightName, unmatchedName := spec.names()
	j := &windowJoin[K, V]{
		JoinWindow: spec.JoinWindow,
		scope:      s,
		clock:      s.Clock(spec.Name + "/join"),
		keys:       keyEncoder[K]{scope: s, format: spec.Keys},
		out:        NewOutlet(s, next),
	}
	if unmatchedName != "" {
		j.unmatched = s.schedule(unmatchedName)
	}

	// Each side sees the window from its own events, so the bounds of the right side are mirrored.
	left := newJoinBuffer(s, j.JoinWindow, leftName, spec.Lefts)
	right := newJoinBuffer(s, j.JoinWindow, rightName, spec.Rights)
	left.side = leftSide
	left.lower = -spec.Before
	left.upper = spec.After
	left.outer = spec.Outer.Left
	right.side = rightSide
	right.lower = -spec.After
	right.upper = spec.Before
	right.outer = spec.Outer.Right

	advance := func(watermark int64) error {
		j.clock.Advance(watermark)
		left.clock.Advance(watermark)
		right.clock.Advance(watermark)
		if err := j.expire(); err != nil {
			return err
		}
		return j.out.Flush()
	}

	flipped := func(r *R, l *L) V { return spec.Combine(l, r) }
	leftInput := joinSide(j, left, right, spec.Combine)
	rightInput := joinSide(j, right, left, flipped)
	return leftInput, rightInput, advance, s.Pin(leftName, spec.Before, spec.After)
}

// joinSide returns the input of one side. Each event is joined with the other side's buffer, and stored in this side's
// buffer. An event of an outer side that finds no match is also added to the store of unmatched events.
func joinSide[K, T, O, V any](
	j *windowJoin[K, V], this *joinBuffer[T], other *joinBuffer[O], combine func(*T, *O) V,
) Flow[K, T] {
	j.alone[this.side] = func(data []byte) (v V, err error) {
		value, err := this.format.Parse(data)
		if err != nil {
			return v, err
		}
		return combine(&value, nil), nil
	}
	return Each(j.out, func(e *Event[K, T]) error {
		j.clock.Observe(e.Time)
		alone := func() error {
			return j.out.Add(Event[K, V]{Key: e.Key, Value: combine(new(e.Value), nil), Meta: e.Derived()})
		}
		// A null key matches nothing, so the result of an outer side is final at once.
		if e.NullKey && !e.Null && this.outer {
			return alone()
		}
		key, err := j.keys.of(e.Key, &e.Meta)
		if key == nil {
			return err
		}
		if e.Null {
			// A null value is skipped, but uses up a sequence number, as in Kafka Streams.
			*this.sequence++
			j.scope.Context.Ignored()
			return nil
		}
		value, err := this.format.Bytes(&this.buf, e.RawValue, e.Value)
		if err != nil {
			return j.scope.Fail(e.Source, err)
		}

		// An event that has the highest time so far may have closed windows, whose results must precede the event's own
		// results. A late event is counted, but is still joined with the buffered events.
		if e.Time == j.clock.Now() {
			err = j.expire()
		} else if e.Time < engine.Add(j.clock.Now(), -j.Grace) {
			j.scope.Context.Late(1)
		}
		if err != nil {
			return err
		}

		this.clock.Observe(e.Time)
		matched, err := probeBuffer(j, this, other, key, e, combine)
		if err != nil {
			return err
		}
		// Buffer the event even if it has matched, because more partners may follow.
		stored, err := this.put(key, value, e.Time)
		switch last := engine.Saturate(e.Time, this.upper); {
		case err != nil || matched || !this.outer:
			return err
		// The event's window is already over, so do not wait for a match. Only with watermarks does the grace
		// period extend the wait.
		case last < j.clock.Now() && !j.scope.Watermarks, engine.Saturate(last, j.Grace) < j.clock.Now():
			return alone()
		}

		// Wait for a match. probeBuffer removes this entry if a partner arrives, and otherwise expire emits it.
		id := this.unmatchedKey(stored)
		j.unmatched.Expect(store.ReadTime(id))
		return j.unmatched.Put(id, store.TimeKey("", e.Time)+string(rune(formatVersion))+string(value))
	})
}

// put stores an event, and returns its key in the store.
func (b *joinBuffer[T]) put(key, value []byte, t int64) (string, error) {
	*b.sequence = (*b.sequence + 1) & math.MaxInt32 // it is logged as a non-negative 32-bit integer
	stored := binary.BigEndian.AppendUint32([]byte(b.events.At(delimit(key), t)), uint32(*b.sequence))
	// A late event may lie in a range that has already expired. Make the next expiry cover that range again.
	b.store.expired = min(b.store.expired, string(stored[:store.TimeSize]))
	return string(stored), b.store.store.Put(stored, value, t)
}

// unmatchedKey converts the key of a buffered event to its key in the store of unmatched events.
func (b *joinBuffer[T]) unmatchedKey(stored string) string {
	t := store.ReadTime(stored[len(stored)-windowSuffix:])
	id := store.AppendTime(nil, engine.Saturate(t, b.upper))
	return string(segmentedChangelogKey(append(id, b.side), []byte(stored)))
}

// probeBuffer emits the results of e with the events of the other side.
func probeBuffer[K, T, O, V any](
	j *windowJoin[K, V], this *joinBuffer[T], other *joinBuffer[O], key []byte, e *Event[K, T], combine func(*T, *O) V,
) (matched bool, err error) {
	from, to := engine.MatchRange(e.Time, this.lower, this.upper)
	// Expired events may still be stored, because they are removed by segment and only at commits.
	from = max(from, 0, engine.Add(other.clock.Now(), 1-j.retention()))
	err = other.events.Between(delimit(key), from, to, func(stored, data string) (bool, error) {
		partner, err := decodeRow(&other.format, other.store.name, data)
		// The partner has a match now, so it must not be emitted alone when its window closes.
		if err == nil && other.outer {
			err = j.forget(other.unmatchedKey(stored))
		}
		if err != nil {
			return false, err
		}
		result := Event[K, V]{Key: e.Key, Value: combine(new(e.Value), &partner.value), Meta: e.Derived()}
		matched = true
		result.Time = max(e.Time, partner.time)
		return true, j.out.Add(result)
	})
	return matched, err
}

// forget removes an event from the store of unmatched events.
func (j *windowJoin[K, V]) forget(id string) error {
	// Read first, because deleting a missing key would still write a tombstone to the changelog.
	if _, found, err := j.unmatched.Get(id); err != nil || !found {
		return err
	}
	return j.unmatched.Delete(id)
}

// expire emits the unmatched events whose windows have closed.
func (j *windowJoin[K, V]) expire() error {
	if j.unmatched == nil || j.clock.Now() == engine.Start {
		return nil
	}
	return j.unmatched.Drain(engine.Add(j.clock.Now(), -j.Grace-1), func(id, data string) error {
		if len(data) <= store.TimeSize || data[store.TimeSize] != formatVersion ||
			len(id) <= store.TimeSize+windowSuffix ||
			id[store.TimeSize] > leftSide {
			return errFormat
		}
		raw := []byte(id[store.TimeSize+1 : len(id)-windowSuffix])
		key, err := j.keys.format.Parse(raw)
		if err != nil {
			return err
		}
		value, err := j.alone[id[store.TimeSize]]([]byte(data[store.TimeSize+1:]))
		if err != nil {
			return err
		}
		return j.out.Add(Event[K, V]{Key: key, Value: value, Meta: Meta{Time: store.ReadTime(data), RawKey: raw}})
	})
}

// ErrBadRow marks an error of a Lookup that concerns only one row. Policy.Fail may then skip the event, instead of
// stopping the task.
var ErrBadRow = errors.New("invalid row")

// JoinLookup returns an operator that joins each event with a table's row as of the event's time. key returns the key
// of that row, its encoded form or nil, and false if the event has no such key. With left set, an event without a row
// has a result too. Events with a null value are dropped.
func JoinLookup[K, V, TK, R, Out any](
	s *Scope, key func(*Event[K, V]) (TK, []byte, bool), table Lookup[TK, R], left bool, combine func(V, *R) Out,
	next Flow[K, Out],
) Flow[K, V] {
	out := NewOutlet(s, next)
	return Each(out, func(e *Event[K, V]) error {
		if e.Null {
			s.Context.Ignored()
			return nil
		}
		var match *R
		if k, raw, ok := key(e); ok {
			found, err := table(k, raw, e.Time)
			if errors.Is(err, ErrBadRow) {
				return s.Fail(e.Source, err)
			}
			if err != nil {
				return err
			}
			match = found.pointer()
		} else if !left {
			s.Context.Bad(ErrNullKey)
		}
		if match == nil && !left {
			return nil
		}
		return out.Add(Event[K, Out]{Key: e.Key, Value: combine(e.Value, match), Meta: e.Derived()})
	})
}

// pointer returns a pointer to a copy of the value, or nil if none was found.
func (f Found[V]) pointer() *V {
	if !f.OK {
		return nil
	}
	return new(f.Value)
}

// JoinChanges returns one input of a join of two tables. outer.Left refers to this input, and
// outer.Right to the other table.
func JoinChanges[K, T, O, V any](
	s *Scope, other Lookup[K, O], outer Sides, combine func(*T, *O) V, next Flow[K, V],
) Flow[K, T] {
	out := NewOutlet(s, next)
	return Each(out, func(e *Event[K, T]) error {
		if e.Stale {
			return nil
		}
		// Without a row in the other table, only an outer input has a result, and a tombstone for a row that
		// did not exist changes nothing.
		found, err := other(e.Key, e.RawKey, engine.End)
		if err != nil || !found.OK && (!outer.Left || e.Null && e.Old == nil) {
			return err
		}
		change := Event[K, V]{Key: e.Key, Meta: e.Derived()}
		alone := found.OK && outer.Right // the other table's row has a result even without a row on this side
		if found.OK {
			change.Time = s.later(e.Time, found.Time)
		}
		switch {
		case !e.Null:
			change.Value = combine(new(e.Value), found.pointer())
		case alone:
			change.Value = combine(nil, found.pointer())
		default:
			change.Null = true
		}
		// The join does not store its results, so compute the previous result again.
		if e.Old != nil {
			change.Old = out.Keep(combine(new(*e.Old), found.pointer()))
		} else if alone {
			change.Old = out.Keep(combine(nil, found.pointer()))
		}
		return out.Add(change)
	})
}

// LookupJoin returns the Lookup of a join of two tables. It computes each result from the current rows of both.
func LookupJoin[K, L, R, V any](
	left Lookup[K, L], right Lookup[K, R], outer Sides, combine func(*L, *R) V,
) Lookup[K, V] {
	return func(key K, raw []byte, _ int64) (Found[V], error) {
		l, err := left(key, raw, engine.End)
		if err != nil {
			return Found[V]{}, err
		}
		r, err := right(key, raw, engine.End)
		if err != nil || !(l.OK && (r.OK || outer.Left) || r.OK && outer.Right) {
			return Found[V]{}, err
		}
		result := Found[V]{Value: combine(l.pointer(), r.pointer()), OK: true}
		if l.OK {
			result.Time = l.Time
		}
		if r.OK {
			result.Time = max(result.Time, r.Time)
		}
		return result, nil
	}
}
