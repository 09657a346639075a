// Package engine has the operators of stream processing: windows, aggregations, joins and ordering.
// They are generic in the type of a record and know nothing of SQL or Kafka. The package is pure:
// time arrives as a watermark, and files arrive through an interface.
//
// An operator is a Sink that writes to another Sink. Its input is a sequence of batches and
// watermarks. A watermark W promises that later records have a time of at least W; a record that
// breaks the promise is late. Operators hold back a result until the watermark shows that it is
// final: the count for 10:00 to 10:01 is emitted when the watermark reaches 10:01. A query that reads only the existing
// records is the case in which the only watermark is End, so nothing is late. A result that cannot become final, such
// as a count without a window, is emitted at once, and retracted when it changes.
//
// Operators keep their state in ordered stores, under keys that the caller encodes. Keys compare as
// bytes, and no key of an operator may be a prefix of another. All stores and caches of a query
// share one Budget.
//
// The files *_bounded.go have the forms of the operators for such a query, which only collect records until End.
//
// The operators of package streams, which emit an update for each input, are in package event. The files here are:
//
//	basics       engine.go, stateless.go, time.go, watermark.go
//	state        durable.go, schedule.go, timeline.go
//	aggregation  aggregate*.go, merging.go, combine.go
//	windows      window.go, pane.go, session*.go
//	joins        join*.go
//	ordering     sort*.go, top.go, latest.go, unique.go
//	other rows   over*.go, repeat.go
//	wall time    wallclock.go
//	corrections  late*.go
//	tables       table*.go
//
// A comment of the form "a, b → c" on a store lists the parts of its keys and of its values.
//
// One goroutine drives all operators of a query. The output does not depend on the size of the
// batches or of the budget, except for the order in which partial aggregates are merged, the order of the
// results of a bounded join that spills, and the intermediate results of large groups.
//
// To run the main tests of this package:
//
//	go test ./internal/engine ./internal/sql
package engine

import (
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// ErrSatisfied is returned by a Sink that needs no more input. It is not a failure.
var ErrSatisfied = errors.New("no more input is needed")

// Change adds a record to a result or, if Retract is set, removes an equal record that was added before. An update is a
// retraction followed by an addition.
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

// Recycler is a Codec that can decode into the memory of a record which is no longer needed.
type Recycler[T any] interface {
	DecodeInto(old T, data string) (T, error)
}

// recycling returns the DecodeInto of a codec, or its Decode if it is no Recycler.
func recycling[T any](codec Codec[T]) func(old T, data string) (T, error) {
	if r, ok := codec.(Recycler[T]); ok {
		return r.DecodeInto
	}
	return func(_ T, data string) (T, error) { return codec.Decode(data) }
}

// Env holds the settings, resources and counters that the operators of a query share.
type Env struct {
	Budget *store.Budget
	// Open returns another store with each call. The store is empty unless the stores are durable.
	Open func() store.Store
	// Batch is the maximum number of records in an emitted batch, except that a batch does not end
	// between a retraction and its replacement.
	Batch int
	// Bounded promises that the only watermark is End, and that no record is retracted. Nothing expires before End, so
	// operators need no timers. The operators in *_bounded.go keep their state in Scratch, and not in stores.
	Bounded bool
	Scratch *store.Scratch
	// Durable means that the stores outlive the operators; see Flush. The order in which an operator
	// opens its stores is then part of the stored format.
	Durable bool
	// Late counts the late records.
	Late int64
	// OnLate receives the late records of the operator that is built next, which takes the function and resets this
	// field. It may be nil.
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
	spent []T // see spare
}

func newEmitter[T any](env *Env, sink Sink[T]) emitter[T] {
	return emitter[T]{sink: sink, limit: env.Batch}
}

// add appends a change to the batch, and pushes the batch if it is full. size estimates the bytes that the record keeps
// in memory until then.
func (e *emitter[T]) add(v T, retract bool, size int) error {
	e.batch = append(e.batch, Change[T]{v, retract})
	e.bytes += size
	// A retraction never ends a batch, so that the next operator gets it together with its replacement.
	if retract || len(e.batch) < e.limit && e.bytes < maxBatchBytes {
		return nil
	}
	return e.flush()
}

// spare returns a place for the next record. It holds a record of an earlier batch, whose memory can be reused.
func (e *emitter[T]) spare() *T {
	if missing := len(e.batch) + 1 - len(e.spent); missing > 0 {
		e.spent = append(e.spent, make([]T, missing)...)
	}
	return &e.spent[len(e.batch)]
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
