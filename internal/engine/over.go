package engine

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/engine/store"
)

// This file and over_sweep.go implement SQL's window functions, such as sum(x) OVER (PARTITION BY k ORDER BY t ROWS 2
// PRECEDING). A record's frame is the range of neighbors that the function covers. A record that is inserted in the
// middle of its partition needs a result of its own, and in this example also changes the results of the two records
// after it.
//
// So every record is stored in order, together with the results that were emitted for it. A change only updates the
// store and marks its position. Later, a sweep computes the results around the marked positions, and replaces the
// results that differ.

// A FrameBound is the first or the last record of a frame, relative to the record whose frame it is.
type FrameBound[T any] struct {
	// Unbounded means the start or the end of the partition.
	Unbounded bool
	// Order is set for a bound by value, as with RANGE. It appends the lowest or highest sort key that the frame of v
	// includes, which must not decrease from one record to the next.
	Order func(dst []byte, v T) []byte
	// Rows applies if Order is nil. It is the distance in records, and is negative for preceding records.
	Rows int64
}

// A FrameState computes a function over consecutive records.
type FrameState[T any] interface {
	// Add appends a record.
	Add(v T)
	// Remove removes the first record, v, after which next is the first. It returns false if the function cannot undo
	// v, and the caller then builds the state again from the remaining records.
	Remove(v, next T) bool
	Reset()
	AppendResult(dst []byte) []byte
	// Append and Load store and restore the state of a frame with an unbounded start.
	Append(dst []byte) []byte
	Load(data string) error
}

// A FrameCall is a function with its frame.
type FrameCall[T any] struct {
	Start, End FrameBound[T]
	New        func() FrameState[T]
}

// Framing describes functions of each record's neighbors in an ordered partition.
type Framing[T any] struct {
	// Tie orders the records whose Order is equal.
	Partition, Order, Tie func(dst []byte, v T) []byte
	Codec                 Codec[T]
	Calls                 []FrameCall[T]
	// Combine returns a stored record with the concatenated results of the calls.
	Combine func(record, results string) (T, error)
	// Extend replaces Combine for a bounded input. It returns v with the results of the states, one for each call, and
	// may reuse the memory of old.
	Extend func(old, v T, states []FrameState[T]) T
}

// Over returns an operator that adds the results of the calls to each record. It keeps all records in order, so
// none is late: a change at any place retracts and replaces the results that it affects.
//
// Results are computed for many changes at once: at each Flush if the stores are durable, and otherwise after
// each batch that follows the first watermark.
func Over[T any](env *Env, spec Framing[T], out Sink[T]) Sink[T] {
	if env.Bounded {
		return newBoundedOver(env, spec, out)
	}
	o := &over[T]{
		Framing: spec,
		env:     env,
		out:     newEmitter(env, out),
		records: env.Open(),
		changed: map[string]place{},
		share:   env.Budget.NewShare(),
		started: env.Durable,
	}
	for _, call := range spec.Calls {
		o.frames = append(o.frames, newFrame(call))
		o.wholePartition = o.wholePartition || call.End.Unbounded
	}
	env.persist(&o.sequence)
	env.OnFlush(o.correct)
	return o
}

type over[T any] struct {
	Framing[T]
	env      *Env
	out      emitter[T]
	records  store.Store // partition, order, tie, hash of the record, sequence → see framed.append
	frames   []*frame[T]
	sequence int64

	wholePartition bool             // a frame extends to the partition's end, so a change affects all earlier records
	started        bool             // the results of the first records have been emitted
	changed        map[string]place // the positions that have changed since the last sweep, by key
	share          *store.Share     // accounts for the memory of changed
	buf            []byte
}

// place is a position in a partition, at which there may no longer be a record.
type place struct {
	key                    string
	partitionEnd, orderEnd int // the offsets in key at which the partition and the sort key end
}

func (p place) partition() string { return p.key[:p.partitionEnd] }
func (p place) order() string     { return p.key[p.partitionEnd:p.orderEnd] }

// framed is a stored record.
type framed[T any] struct {
	place
	record  string
	results string // the encoded results as last emitted; empty if none have been
	// prefixes has, for each frame with an unbounded start, the function's state over all records up to this record. A
	// running sum can thus continue from here, instead of from the start of the partition.
	prefixes string
	value    T
}

func (f *framed[T]) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(f.partitionEnd))
	dst = binary.AppendUvarint(dst, uint64(f.orderEnd))
	dst = appendSized(dst, f.record)
	dst = appendSized(dst, f.results)
	return append(dst, f.prefixes...)
}

var errCorruptFrame = errors.New("corrupt record in the state of a window function")

func (o *over[T]) decode(key, data string) (f framed[T], err error) {
	partitionEnd, data := store.Uvarint(data)
	orderEnd, data := store.Uvarint(data)
	if partitionEnd > orderEnd || orderEnd > uint64(len(key)) {
		return f, errCorruptFrame
	}
	f.place = place{key, int(partitionEnd), int(orderEnd)}
	if f.record, data, err = cutSized(data); err != nil {
		return f, err
	}
	if f.results, f.prefixes, err = cutSized(data); err != nil {
		return f, err
	}
	f.value, err = o.Codec.Decode(f.record)
	return f, err
}

func (o *over[T]) Push(batch []Change[T]) error {
	for _, c := range batch {
		if err := o.apply(c); err != nil {
			return err
		}
	}
	// Wait for the commit, so that a result which many changes affect is replaced only once.
	if o.env.Durable && !o.share.Full() {
		return nil
	}
	return o.correct()
}

// apply stores a new record, which has no results yet, or removes a retracted record.
func (o *over[T]) apply(c Change[T]) error {
	var f framed[T]
	o.buf = o.Codec.Append(o.buf[:0], c.Value)
	f.record = string(o.buf)
	o.buf = o.Partition(o.buf[:0], c.Value)
	f.partitionEnd = len(o.buf)
	o.buf = o.Order(o.buf, c.Value)
	f.orderEnd = len(o.buf)
	o.buf = o.Tie(o.buf, c.Value)
	// The hash lets a retraction find its record without a scan of all records that tie with it.
	o.buf = binary.BigEndian.AppendUint64(o.buf, xxh3.HashString(f.record))
	if c.Retract {
		return o.remove(string(o.buf), f.record)
	}

	o.sequence++
	f.key = string(binary.BigEndian.AppendUint64(o.buf, uint64(o.sequence)))
	o.mark(f.place)
	return o.save(&f)
}

func (o *over[T]) save(f *framed[T]) error {
	o.buf = f.append(o.buf[:0])
	return o.records.Put(f.key, string(o.buf))
}

// remove deletes one copy of a record.
func (o *over[T]) remove(prefix, record string) error {
	return o.records.Scan(prefix, store.PrefixEnd(prefix), func(key, data string) (bool, error) {
		f, err := o.decode(key, data)
		if err != nil || f.record != record {
			return true, err
		}
		o.mark(f.place)
		// Retract the result now. If this is half of an update, the retraction thus precedes the result of the new
		// record, wherever that record sorts.
		if err := o.emit(&f, true); err != nil {
			return false, err
		}
		return false, o.records.Delete(key)
	})
}

func (o *over[T]) emit(f *framed[T], retract bool) error {
	if f.results == "" {
		return nil
	}
	v, err := o.Combine(f.record, f.results)
	if err != nil {
		return err
	}
	size := len(f.record) + len(f.results)
	// The emitter never ends a batch at a retraction, so end a long series of retractions here.
	if o.out.bytes > 2*maxBatchBytes || len(o.out.batch) > 2*o.out.limit {
		if err := o.out.flush(); err != nil {
			return err
		}
	}
	return o.out.add(v, retract, size)
}

// mark notes a changed position for the next sweep. That is needless before computeAll, which visits all records.
func (o *over[T]) mark(p place) {
	if o.started {
		o.changed[p.key] = p
		o.share.Grow(store.CacheEntryOverhead + len(p.key))
	}
}

// correct computes the results that the changes may have affected.
func (o *over[T]) correct() (err error) {
	var pending []place
	for _, key := range slices.Sorted(maps.Keys(o.changed)) {
		pending = append(pending, o.changed[key])
	}
	clear(o.changed)
	o.share.Release()
	for len(pending) > 0 {
		if pending, err = o.sweep(pending); err != nil {
			return err
		}
	}
	return o.out.flush()
}

// computeAll computes the first results of all partitions.
func (o *over[T]) computeAll() error {
	for from := ""; ; {
		var first framed[T]
		err := o.records.Scan(from, "", func(key, data string) (_ bool, err error) {
			first, err = o.decode(key, data)
			return false, err
		})
		if err != nil || first.key == "" {
			return err
		}
		if _, err := o.sweep([]place{first.place}); err != nil {
			return err
		}
		if from = store.PrefixEnd(first.partition()); from == "" {
			return nil
		}
	}
}

func (o *over[T]) Advance(watermark int64) (err error) {
	switch {
	case !o.started:
		err = o.computeAll()
		o.started = true
	case watermark == End:
		err = o.correct()
	}
	if err != nil {
		return err
	}
	return o.out.advance(watermark)
}
