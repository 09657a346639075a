package event

import (
	"encoding/binary"
	"reflect"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
)

// An aggregation emits an update for each input, so a count that goes from 5 to 1,005 sends 1,000 records downstream.
// The two operators here reduce them to one change, with the value 1,005 and the old value 5. Suppressor waits for a
// span of event time, which can cover many commits, so it keeps the pending changes in a store. Coalescer waits only
// until the next commit, like the record cache of Kafka Streams, so memory is enough.

// held is the pending change of a key: its latest value, and the value that was last emitted.
type held[V any] struct {
	value, old       V
	hasValue, hasOld bool
}

// merge folds a change into the pending change. first is set if nothing was pending.
func (h *held[V]) merge(first, null bool, value V, old *V) {
	h.value = value
	h.hasValue = !null
	// Keep the old value of the first change only. Later operators have never seen the values in between, and must not
	// subtract them from an aggregate.
	if first && old != nil {
		h.old = *old
		h.hasOld = true
	}
}

// release emits a pending change.
func release[K, V any](out *Outlet[K, V], key K, raw string, h held[V], t int64) error {
	e := Event[K, V]{Key: key, Value: h.value, Meta: Meta{Time: t, RawKey: []byte(raw), Null: !h.hasValue}}
	if h.hasOld {
		e.Old = out.Keep(h.old)
	}
	return out.Add(e)
}

// heldFormat encodes formatVersion and both values, each after its length plus one, or 0 if it is absent.
func heldFormat[V any](f Format[V]) Format[held[V]] {
	var buf []byte
	appendValue := func(dst []byte, exists bool, v V) ([]byte, error) {
		if !exists {
			return append(dst, 0), nil
		}
		data, err := f.Bytes(&buf, nil, v)
		return append(binary.AppendUvarint(dst, uint64(len(data))+1), data...), err
	}
	decodeValue := func(data []byte, exists *bool, v *V) ([]byte, error) {
		size, n := binary.Uvarint(data)
		if n <= 0 || size > uint64(len(data)-n)+1 {
			return nil, errFormat
		}
		*exists = size > 0
		if !*exists {
			return data[n:], nil
		}
		end := n + int(size) - 1
		return data[end:], f.Decode(data[n:end], v)
	}
	return Format[held[V]]{
		Append: func(dst []byte, h held[V]) ([]byte, error) {
			dst, err := appendValue(append(dst, formatVersion), h.hasValue, h.value)
			if err != nil {
				return nil, err
			}
			return appendValue(dst, h.hasOld, h.old)
		},
		Decode: func(data []byte, h *held[V]) error {
			if len(data) == 0 || data[0] != formatVersion {
				return errFormat
			}
			data, err := decodeValue(data[1:], &h.hasValue, &h.value)
			if err == nil {
				_, err = decodeValue(data, &h.hasOld, &h.old)
			}
			return err
		},
	}
}

// Suppressor holds back the changes of a key until wait milliseconds of event time after the first of them, and then
// emits the latest value.
type Suppressor[K, V any] struct {
	scope  *Scope
	rows   *Rows[held[V]]
	timers Timers // a timer for each pending key, at the time of its first change
	keys   keyEncoder[K]
	clock  StreamClock
	wait   int64
}

// NewSuppressor opens the stores name and TimersOf(name).
func NewSuppressor[K, V any](s *Scope, name string, keys Format[K], values Format[V], wait int64) *Suppressor[K, V] {
	return &Suppressor[K, V]{
		scope: s, rows: NewRows(s, name, heldFormat(values)), timers: NewTimers(s, TimersOf(name)),
		keys: keyEncoder[K]{scope: s, format: keys}, clock: s.Clock(name), wait: wait,
	}
}

// Operator returns the input, and the function that passes a watermark.
func (p *Suppressor[K, V]) Operator(next Flow[K, V]) (Flow[K, V], func(int64) error) {
	out := NewOutlet(p.scope, next)
	// fire emits the keys whose wait is over.
	fire := func() error {
		return p.timers.Fire(engine.Add(p.clock.Now(), -p.wait), func(_ int64, raw string) error {
			key, err := p.keys.format.Parse([]byte(raw))
			if err != nil {
				return err
			}
			entry, err := p.rows.entry([]byte(raw))
			if err != nil || !entry.Present {
				return err
			}
			pending := entry.Value
			p.rows.remove(entry)
			return release(out, key, raw, pending.value, pending.time)
		})
	}
	push := Each(out, func(e *Event[K, V]) error {
		key, err := p.keys.of(e.Key, &e.Meta)
		if key == nil || e.Stale {
			return err
		}
		entry, err := p.rows.entry(key)
		// Only the first change sets a timer, so a key that changes constantly is still emitted.
		if err == nil && !entry.Present {
			err = p.timers.Set(e.Time, entry.Key)
		}
		if err != nil {
			return err
		}
		pending := entry.Value.value
		pending.merge(!entry.Present, e.Null, e.Value, e.Old)
		// The entry holds a new and an old value, which are assumed to be of similar size.
		p.rows.set(entry, pending, e.Time, 2*len(e.RawValue))
		p.clock.Observe(e.Time)
		return fire()
	})
	return push, func(watermark int64) error {
		p.clock.Advance(watermark)
		if err := fire(); err != nil {
			return err
		}
		return out.Flush()
	}
}

// Lookup wraps the Lookup of the input table, so that a key with a pending change still has its last emitted value. A
// join downstream thus does not see a value before it has been emitted.
func (p *Suppressor[K, V]) Lookup(input Lookup[K, V]) Lookup[K, V] {
	pending := LookupRows(p.rows, p.keys.format)
	return func(key K, raw []byte, _ int64) (Found[V], error) {
		found, err := pending(key, raw, engine.End)
		if err != nil || found.OK {
			return Found[V]{Value: found.Value.old, OK: found.Value.hasOld}, err
		}
		return input(key, raw, engine.End)
	}
}

// Coalescer holds back the changes of each key until the next commit, and then emits the latest value.
type Coalescer[K, V any] struct {
	scope   *Scope
	keys    keyEncoder[K]
	share   *store.Share
	index   map[string]int // into pending
	pending []coalesced[K, V]
	// emitted counts the entries of pending that a running flush has released. Operators downstream may call Lookup
	// during the flush, and must then see the new values of the released keys.
	emitted int
}

type coalesced[K, V any] struct {
	key  K
	raw  string
	time int64
	held[V]
}

// NewCoalescer returns an empty Coalescer.
func NewCoalescer[K, V any](s *Scope, keys Format[K]) *Coalescer[K, V] {
	return &Coalescer[K, V]{
		scope: s,
		keys:  keyEncoder[K]{scope: s, format: keys},
		share: s.env.Budget.NewShare(),
		index: map[string]int{},
	}
}

// Operator returns the input, and a function that emits the pending changes, which must be called before each commit.
func (c *Coalescer[K, V]) Operator(next Flow[K, V]) (Flow[K, V], func() error) {
	out := NewOutlet(c.scope, next)
	size := store.CacheEntryOverhead + int(reflect.TypeFor[coalesced[K, V]]().Size())
	flush := func() error {
		for _, p := range c.pending {
			c.emitted++
			if err := release(out, p.key, p.raw, p.held, p.time); err != nil {
				return err
			}
		}
		clear(c.pending)
		clear(c.index)
		c.pending = c.pending[:0]
		c.emitted = 0
		c.share.Release()
		return out.Flush()
	}
	return Each(out, func(e *Event[K, V]) error {
		key, err := c.keys.of(e.Key, &e.Meta)
		if key == nil || e.Stale {
			return err
		}
		i, known := c.index[string(key)]
		if !known {
			i = len(c.pending)
			c.pending = append(c.pending, coalesced[K, V]{key: e.Key, raw: string(key)})
			c.index[c.pending[i].raw] = i
			c.share.Grow(size + 2*len(key) + 2*len(e.RawValue))
		}
		c.pending[i].time = e.Time
		c.pending[i].merge(!known, e.Null, e.Value, e.Old)
		// There is no store to spill to, so emit early when the memory is used up.
		if c.share.Full() {
			return flush()
		}
		return nil
	}), flush
}

// Lookup wraps the Lookup of the input table, so that a key with a pending change still has its last emitted value.
func (c *Coalescer[K, V]) Lookup(input Lookup[K, V]) Lookup[K, V] {
	var buf []byte
	return func(key K, raw []byte, _ int64) (Found[V], error) {
		raw, err := c.keys.format.Bytes(&buf, raw, key)
		if err != nil {
			return Found[V]{}, err
		}
		if i, known := c.index[string(raw)]; known && i >= c.emitted {
			return Found[V]{Value: c.pending[i].old, OK: c.pending[i].hasOld}, nil
		}
		return input(key, raw, engine.End)
	}
}
