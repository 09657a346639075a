package engine

import (
	"encoding/binary"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/engine/store"
)

// In a view with WHERE created > now() - interval '1 hour', a row must leave the result after an hour, although no
// record arrives to cause that. Evaluating all rows again at each tick would be too slow. So Age computes when the
// result of each record can next change, and stores the record with a timer for that wall time. When the timer fires,
// it retracts the old result and emits the new result.

// Aging describes records whose results depend on the wall time.
type Aging[T any] struct {
	Now   func() int64
	Codec Codec[T]
	// At returns the result for a record at a time.
	At    func(v T, now int64) T
	Equal func(a, b T) bool
	// Next returns the earliest time after now at which the record's result may change, or End if it never will.
	Next func(v T, now int64) int64
}

// Age returns an operator that keeps the results up to date, and a function to call as time passes. It stores
// only the records whose results will still change. Its time never goes back, even if the clock does.
func Age[T any](env *Env, spec Aging[T], out Sink[T]) (in Sink[T], tick func() error) {
	a := &aging[T]{Aging: spec, out: newEmitter(env, out), records: env.Open(), timers: newSchedule(env)}
	env.persist(&a.time)
	return a, a.tick
}

type aging[T any] struct {
	Aging[T]
	out     emitter[T]
	records store.Store // hash of the record → time of the timer, count, record
	timers  Schedule    // time, hash of the record
	// time is the wall time as of which all emitted results are correct. It is stored, and moves only when there is
	// work, so that an idle task has nothing to commit.
	time int64
	buf  []byte
}

func (a *aging[T]) tick() error {
	if now := a.Now(); now >= a.timers.Next {
		if err := a.moveTo(now); err != nil {
			return err
		}
	}
	return a.out.flush()
}

// moveTo replaces the results that have changed by a time.
func (a *aging[T]) moveTo(now int64) error {
	before := a.time
	a.time = max(before, now)
	return a.timers.Drain(a.time, func(timer, _ string) error {
		key := timer[store.TimeSize:]
		data, found, err := a.records.Get(key)
		if !found {
			return err
		}
		count, record := store.Uvarint(data[store.TimeSize:])
		v, err := a.Codec.Decode(record)
		if err != nil {
			return err
		}
		// Next may name a time at which nothing changes after all.
		changed := !a.Equal(a.At(v, before), a.At(v, a.time))
		for i := uint64(0); changed && i < count; i++ {
			if err := a.out.add(a.At(v, before), true, len(record)); err != nil {
				return err
			}
			if err := a.out.add(a.At(v, a.time), false, len(record)); err != nil {
				return err
			}
		}
		due := a.Next(v, a.time)
		if due == End {
			return a.records.Delete(key)
		}
		return a.keep(key, due, count, record)
	})
}

// keep stores a record with its number of copies, and sets its timer.
func (a *aging[T]) keep(key string, due int64, count uint64, record string) error {
	a.timers.Expect(due)
	if err := a.timers.Put(store.TimeKey("", due)+key, ""); err != nil {
		return err
	}
	a.buf = binary.AppendUvarint(store.AppendTime(a.buf[:0], due), count)
	return a.records.Put(key, string(a.buf)+record)
}

func (a *aging[T]) Push(batch []Change[T]) error {
	// Bring all results up to date first. A retraction is evaluated at a.time, and must equal the emitted result.
	if err := a.moveTo(a.Now()); err != nil {
		return err
	}
	for _, c := range batch {
		if due := a.Next(c.Value, a.time); due != End {
			if err := a.count(c, due); err != nil {
				return err
			}
		}
		if err := a.out.add(a.At(c.Value, a.time), c.Retract, 0); err != nil {
			return err
		}
	}
	return a.out.flush()
}

// count adds a copy of a record to the store, or removes one.
func (a *aging[T]) count(c Change[T], due int64) error {
	a.buf = a.Codec.Append(a.buf[:0], c.Value)
	record := string(a.buf)
	hash := xxh3.HashString128(record).Bytes()
	key := string(hash[:])
	data, found, err := a.records.Get(key)
	if err != nil {
		return err
	}
	var count uint64
	// All copies share the timer that is already set.
	if found {
		due = store.ReadTime(data)
		count, _ = store.Uvarint(data[store.TimeSize:])
	}
	switch {
	case !c.Retract:
		return a.keep(key, due, count+1, record)
	case count > 1:
		return a.keep(key, due, count-1, record)
	}
	if err := a.timers.Delete(store.TimeKey("", due) + key); err != nil {
		return err
	}
	return a.records.Delete(key)
}

func (a *aging[T]) Advance(watermark int64) error { return a.out.advance(watermark) }
