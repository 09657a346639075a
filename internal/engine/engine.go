// Package engine has the operators of stream processing: windows, aggregations, joins and ordering.
// They are generic in the type of a record and know nothing of SQL or Kafka. The package is pure:
// time arrives as a watermark, and files arrive through an interface.
//
// An operator is a Sink that writes to another Sink. Its input is a sequence of batches and
// watermarks. A watermark W promises that later records have a time of at least W; a record that
// breaks the promise is late. Operators hold back a result until the watermark shows that it is
// final. A query over history is the case in which the only watermark is End, so nothing is late.
// A result that cannot become final is emitted at once, and retracted when it changes.
//
// Operators keep their state in ordered stores, under keys that the caller encodes. Keys compare as
// bytes, and no key of an operator may be a prefix of another. All stores and caches of a query
// share one Budget.
//
// The operators of package streams, which emit an update for each input, are in package event. The files here are:
//
//	basics       engine.go, stateless.go, watermark.go
//	state        durable.go, timeline.go
//	aggregation  aggregate*.go, merging.go, combine.go
//	windows      window.go, pane.go, session_fold.go
//	joins        join*.go
//	ordering     sort.go, top.go, latest.go, unique.go
//	other rows   over*.go, repeat.go
//	wall time    wallclock.go
//	corrections  late*.go
//	tables       table*.go
//
// A comment of the form "a, b → c" on a store lists the parts of its keys and of its values.
//
// One goroutine drives all operators of a query. The output does not depend on the size of the
// batches or of the budget, except for the order in which partial aggregates are merged, and for the
// intermediate results of large groups.
package engine

import (
	"errors"
	"math"

	"ottla.dev/ottla/internal/engine/store"
)

// The first and the last watermark. No record follows End.
const (
	Start int64 = math.MinInt64
	End   int64 = math.MaxInt64
)

// ErrSatisfied is returned by a Sink that needs no more input. It is not a failure.
var ErrSatisfied = errors.New("no more input is needed")

// Change adds a record to a result or, if Retract is set, removes one that was added before.
type Change[T any] struct {
	Value   T
	Retract bool
}

// Sink receives a stream.
type Sink[T any] interface {
	// Push processes a batch. The sink may overwrite the slice, and must not retain it or its values.
	Push(batch []Change[T]) error
	// Advance sets the watermark, which never decreases.
	Advance(watermark int64) error
}

// Codec converts records to and from their stored form.
type Codec[T any] interface {
	Append(dst []byte, v T) []byte
	Decode(data string) (T, error)
}

// Env is what the operators of a query share.
type Env struct {
	Budget *store.Budget
	// Open returns the next store, which is empty unless the stores are durable.
	Open func() store.Store
	// Batch is the maximum number of records in an emitted batch, except that a batch does not end
	// between a retraction and its replacement.
	Batch int
	// Bounded promises that the only watermark is End, which saves the timers.
	Bounded bool
	// Durable means that the stores outlive the operators; see Flush. The order in which an operator
	// opens its stores is then part of the stored format.
	Durable bool
	// Late counts the late records.
	Late int64
	// OnLate gets the late records of the operator that is built next. It may be nil.
	OnLate func(v any, watermark int64) error
	// Corrected counts the records that changed a closed window, and Now returns the wall time; see Correction.
	Corrected int64
	Now       func() int64

	flushes []func() error
	failure error
}

// maxBatchBytes ends a batch of large records early.
const maxBatchBytes = 1 << 20

// emitter collects an operator's output into batches.
type emitter[T any] struct {
	sink  Sink[T]
	limit int
	batch []Change[T]
	bytes int
}

func newEmitter[T any](env *Env, sink Sink[T]) emitter[T] {
	return emitter[T]{sink: sink, limit: env.Batch}
}

// add emits a record that keeps size bytes of state in memory. A retraction never ends a batch, so that the
// consumer gets it together with its replacement.
func (e *emitter[T]) add(v T, retract bool, size int) error {
	e.batch = append(e.batch, Change[T]{v, retract})
	e.bytes += size
	if retract || len(e.batch) < e.limit && e.bytes < maxBatchBytes {
		return nil
	}
	return e.flush()
}

func (e *emitter[T]) flush() error {
	if len(e.batch) == 0 {
		return nil
	}
	err := e.sink.Push(e.batch)
	clear(e.batch)
	e.batch = e.batch[:0]
	e.bytes = 0
	return err
}

// advance passes on a watermark. The collected records go first, because they would be late after it.
func (e *emitter[T]) advance(watermark int64) error {
	if err := e.flush(); err != nil {
		return err
	}
	return e.sink.Advance(watermark)
}

// Add returns t+d, saturated at Start and End. Start and End themselves do not move.
func Add(t, d int64) int64 {
	if t == Start || t == End {
		return t
	}
	return Saturate(t, d)
}

// Saturate returns t+d, or Start or End if the sum overflows. Unlike Add, it treats t as an ordinary number.
func Saturate(t, d int64) int64 {
	switch sum := t + d; {
	case d > 0 && sum < t:
		return End
	case d < 0 && sum > t:
		return Start
	default:
		return sum
	}
}

// Schedule is a store whose keys start with the time at which the entry is due.
type Schedule struct {
	store.Store
	// Next is a lower bound of the times in the store, or End if the store is empty. It lets most watermarks
	// pass without a scan, and lets a scan start after the deletions of earlier drains.
	Next int64
}

func newSchedule(env *Env) Schedule {
	if env.Durable { // it may have entries
		return Schedule{env.Open(), Start}
	}
	return Schedule{env.Open(), End}
}

// Expect must be called with the time of every entry that is added.
func (s *Schedule) Expect(due int64) { s.Next = min(s.Next, due) }

// Drain removes the entries that are due at the watermark, and calls f for each in key order.
func (s *Schedule) Drain(watermark int64, f func(key, value string) error) error {
	if watermark < s.Next {
		return nil
	}
	from := store.TimeKey("", s.Next)
	s.Next = End
	err := s.Scan(from, "", func(key, value string) (bool, error) {
		if due := store.ReadTime(key); due > watermark {
			s.Expect(due)
			return false, nil
		}
		if watermark != End { // at End, one Clear replaces the deletions
			if err := s.Delete(key); err != nil {
				return false, err
			}
		}
		return true, f(key, value)
	})
	if watermark == End {
		s.Clear()
	}
	return err
}
