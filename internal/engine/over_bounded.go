package engine

import (
	"encoding/binary"
	"slices"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/engine/store"
)

// boundedOver is Over for a bounded input. It sorts the records, and at End passes over them once. Each function has a
// cursor at either end of its frame, so each record enters and leaves a frame once.
//
// The cursors share the last few pages of decoded records. A cursor that is further behind, as in a large partition
// whose frame reaches to its end, reads its pages from the Sorter again. So no partition has to fit into memory.
type boundedOver[T any] struct {
	Framing[T]
	out     emitter[T]
	records *store.Sorter // partition, order, tie, hash of the record → the offsets of order and tie, record
	decode  func(old T, data string) (T, error)
	ended   bool
	buf     []byte

	states    []FrameState[T]
	cursors   []pageCursor[T] // the head and the tail of each frame, and then the current record
	pages     [sharedPages]*sortedPage[T]
	partition string // of the current record
	err       error  // of reading a page
}

const (
	sharedPages = 32
	pageRecords = 128
	pageBytes   = 32 << 10
)

// sortedPage is a series of decoded records, which may belong to several partitions.
type sortedPage[T any] struct {
	number  int
	first   int64 // the index of its first record
	records []sortedRecord[T]
	rest    *store.Cursor // at its last record; nil if no record follows
}

type sortedRecord[T any] struct {
	partition, order string
	size             int
	value            T
}

// pageCursor is a position among all sorted records, which only moves forward.
type pageCursor[T any] struct {
	page  *sortedPage[T]
	index int64
}

func newBoundedOver[T any](env *Env, spec Framing[T], out Sink[T]) Sink[T] {
	o := &boundedOver[T]{
		Framing: spec,
		out:     newEmitter(env, out),
		records: env.Scratch.NewSorter(false),
		decode:  recycling(spec.Codec),
	}
	for _, call := range spec.Calls {
		o.states = append(o.states, call.New())
	}
	return o
}

func (o *boundedOver[T]) Push(batch []Change[T]) error {
	var value []byte
	for _, c := range batch {
		o.buf = o.Partition(o.buf[:0], c.Value)
		value = binary.AppendUvarint(value[:0], uint64(len(o.buf)))
		o.buf = o.Order(o.buf, c.Value)
		value = binary.AppendUvarint(value, uint64(len(o.buf)))
		start := len(value)
		value = o.Codec.Append(value, c.Value)
		// Records that still tie are ordered by their hashes, as in a view of the same query.
		o.buf = binary.BigEndian.AppendUint64(o.Tie(o.buf, c.Value), xxh3.Hash(value[start:]))
		if _, err := o.records.Add(o.buf, value); err != nil {
			return err
		}
	}
	return nil
}

func (o *boundedOver[T]) Advance(watermark int64) error {
	if watermark == End && !o.ended {
		o.ended = true
		err := o.emitAll()
		o.records.Clear()
		o.cursors = nil
		clear(o.pages[:])
		if err != nil {
			return err
		}
	}
	return o.out.advance(watermark)
}

func (o *boundedOver[T]) emitAll() error {
	o.cursors = make([]pageCursor[T], 2*len(o.Calls)+1)
	current := &o.cursors[len(o.cursors)-1]
	current.page = &sortedPage[T]{number: -1, rest: o.records.Read()}
	for ; ; current.index++ {
		r := o.at(current)
		if r == nil {
			return o.err
		}
		if current.index == 0 || r.partition != o.partition {
			o.partition = r.partition
			for i, state := range o.states {
				state.Reset()
				o.cursors[2*i] = *current
				o.cursors[2*i+1] = *current
			}
		}
		for i := range o.Calls {
			o.moveHead(i, r.value, current.index)
			o.moveTail(i, r.value, current.index)
		}
		if o.err != nil {
			return o.err
		}
		result := o.out.spare()
		*result = o.Extend(*result, r.value, o.states)
		if err := o.out.add(*result, false, r.size); err != nil {
			return err
		}
	}
}

// moveHead removes the records from the frame of a call that lie before the frame of v, whose index is given.
func (o *boundedOver[T]) moveHead(call int, v T, index int64) {
	start := &o.Calls[call].Start
	if start.Unbounded {
		return
	}
	if start.Order != nil {
		o.buf = start.Order(o.buf[:0], v)
	}
	head := &o.cursors[2*call]
	tail := &o.cursors[2*call+1]
	intact := true
	for first := o.inPartition(head); first != nil; {
		if start.Order != nil && first.order >= string(o.buf) ||
			start.Order == nil && head.index >= Saturate(index, start.Rows) {
			break
		}
		removed := first.value
		head.index++
		first = o.inPartition(head)
		intact = intact && first != nil && head.index < tail.index && o.states[call].Remove(removed, first.value)
	}
	// The frame has become empty, or the function cannot undo a record. Start from an empty frame, which moveTail fills.
	if !intact {
		o.states[call].Reset()
		*tail = *head
	}
}

// moveTail adds the records up to the end of v's frame.
func (o *boundedOver[T]) moveTail(call int, v T, index int64) {
	end := &o.Calls[call].End
	last := End
	switch {
	case end.Order != nil:
		o.buf = end.Order(o.buf[:0], v)
	case !end.Unbounded:
		last = Saturate(index, end.Rows)
	}
	for tail := &o.cursors[2*call+1]; tail.index <= last; tail.index++ {
		next := o.inPartition(tail)
		if next == nil || end.Order != nil && next.order > string(o.buf) {
			return
		}
		o.states[call].Add(next.value)
	}
}

// inPartition returns the record at a cursor, or nil if the cursor has left the current partition.
func (o *boundedOver[T]) inPartition(c *pageCursor[T]) *sortedRecord[T] {
	if r := o.at(c); r != nil && r.partition == o.partition {
		return r
	}
	return nil
}

// at returns the record at a cursor, or nil after the last record or an error.
func (o *boundedOver[T]) at(c *pageCursor[T]) *sortedRecord[T] {
	for {
		p := c.page
		if i := c.index - p.first; i < int64(len(p.records)) {
			return &p.records[i]
		}
		if p.rest == nil || o.err != nil {
			return nil
		}
		c.page = o.pageAfter(p)
	}
}

func (o *boundedOver[T]) pageAfter(previous *sortedPage[T]) *sortedPage[T] {
	number := previous.number + 1
	p := o.pages[number%sharedPages]
	if p != nil && p.number == number {
		return p
	}
	// The new page takes the memory of the page that it displaces, unless a cursor is still there.
	if p == nil || slices.ContainsFunc(o.cursors, func(c pageCursor[T]) bool { return c.page == p }) {
		p = &sortedPage[T]{}
		o.pages[number%sharedPages] = p
	}
	p.number = number
	p.first = previous.first + int64(len(previous.records))
	p.rest = previous.rest.Clone()
	o.fill(p)
	return p
}

// fill reads the records of a page from its cursor.
func (o *boundedOver[T]) fill(p *sortedPage[T]) {
	p.records = p.records[:0]
	for bytes := 0; len(p.records) < pageRecords && bytes < pageBytes && o.err == nil; {
		c := p.rest
		if !c.Next() {
			o.err = c.Err
			p.rest = nil
			return
		}
		partitionEnd, data := store.Uvarint(c.Value)
		orderEnd, data := store.Uvarint(data)
		p.records = slices.Grow(p.records, 1)[:len(p.records)+1]
		r := &p.records[len(p.records)-1]
		r.partition = c.Key[:partitionEnd]
		r.order = c.Key[partitionEnd:orderEnd]
		r.size = len(data)
		r.value, o.err = o.decode(r.value, data)
		bytes += len(c.Key) + len(data)
	}
}
