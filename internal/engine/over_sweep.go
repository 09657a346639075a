package engine

import (
	"strings"

	"ottla.dev/ottla/internal/engine/store"
)

// A sweep computes the results of consecutive records of a partition. It numbers the records from the first that
// any of their frames needs.
type sweep[T any] struct {
	*over[T]
	from, to  string                  // the range of the numbered keys
	pages     map[int64]*framePage[T] // by the number of the first record; the cursors share them
	pageBytes int
}

type framePage[T any] struct {
	first   int64
	records []framed[T]
	last    bool // of the partition
}

// frameCursor is a position in a sweep, which only moves forward.
type frameCursor[T any] struct {
	page  *framePage[T]
	index int64
}

// at returns the record at a cursor, or nil at the end of the partition.
func (s *sweep[T]) at(c *frameCursor[T]) (*framed[T], error) {
	for {
		from := s.from
		if p := c.page; p != nil {
			if i := c.index - p.first; i < int64(len(p.records)) {
				return &p.records[i], nil
			}
			if p.last {
				return nil, nil
			}
			from = p.records[len(p.records)-1].key + "\x00"
		}
		c.page = s.pages[c.index]
		if c.page == nil {
			c.page = &framePage[T]{first: c.index, last: true}
			if err := s.read(c.page, from); err != nil {
				return nil, err
			}
		}
	}
}

// read fills a page. Pages grow with the length of the sweep, because most sweeps are short.
func (s *sweep[T]) read(p *framePage[T], from string) error {
	if s.pageBytes > maxBatchBytes {
		clear(s.pages)
		s.pageBytes = 0
	}
	s.pages[p.first] = p
	limit := min(max(p.first, store.FirstPage), store.MaxPage)
	bytes := 0
	err := s.records.Scan(from, s.to, func(key, data string) (bool, error) {
		f, err := s.decode(key, data)
		p.records = append(p.records, f)
		bytes += store.CacheEntryOverhead + len(key) + len(data)
		p.last = int64(len(p.records)) < limit && bytes < store.MaxPageBytes
		return p.last, err
	})
	s.pageBytes += bytes
	return err
}

// frame is the state of a call during a sweep.
type frame[T any] struct {
	FrameCall[T]
	state      FrameState[T]  // of the records from head up to tail
	prefix     FrameState[T]  // of the records up to the current one; nil unless the start is unbounded
	head, tail frameCursor[T] // the first record in the frame, and the first after it
}

func newFrame[T any](call FrameCall[T]) *frame[T] {
	f := &frame[T]{FrameCall: call, state: call.New()}
	if call.Start.Unbounded && !call.End.Unbounded {
		f.prefix = call.New()
	}
	return f
}

// edge is a bound of the frame of one record.
type edge struct {
	unbounded, byOrder bool
	order              string
	index              int64
}

func (o *over[T]) edgeOf(b FrameBound[T], v T, index int64) edge {
	if b.Order == nil {
		return edge{unbounded: b.Unbounded, index: Saturate(index, b.Rows)}
	}
	o.buf = b.Order(o.buf[:0], v)
	return edge{byOrder: true, order: string(o.buf)}
}

// precedes reports whether the edge lies before a position.
func (e edge) precedes(p place, index int64) bool {
	if e.byOrder {
		return e.order < p.order()
	}
	return !e.unbounded && e.index < index
}

// follows reports whether the edge lies after a position.
func (e edge) follows(p place, index int64) bool {
	if e.byOrder {
		return e.order > p.order()
	}
	return !e.unbounded && e.index > index
}

// reachesBack reports whether a frame of record v has an edge at or before a position.
func (o *over[T]) reachesBack(v T, index int64, p place, at int64) bool {
	for _, f := range o.frames {
		for _, b := range [...]FrameBound[T]{f.Start, f.End} {
			if !b.Unbounded && !o.edgeOf(b, v, index).follows(p, at) {
				return true
			}
		}
	}
	return false
}

// reachesForward reports whether a frame of record v ends at or after a position.
func (o *over[T]) reachesForward(v T, index int64, p place, at int64) bool {
	for _, f := range o.frames {
		if !o.edgeOf(f.End, v, index).precedes(p, at) {
			return true
		}
	}
	return false
}

// rewind walks back from a change, first over the records whose frames include it, and then over those that their
// frames include. It returns the lowest key of the first kind, and the record before all of them, if any.
func (o *over[T]) rewind(change place) (affected string, before framed[T], err error) {
	var first framed[T] // the first record to compute
	err = o.records.Scan(change.key, store.PrefixEnd(change.partition()), func(key, data string) (_ bool, err error) {
		first, err = o.decode(key, data)
		return false, err
	})
	if err != nil {
		return "", before, err
	}

	affected = change.key
	var index, firstIndex int64 // relative to the change
	err = o.records.ReverseScan(change.partition(), change.key, func(key, data string) (bool, error) {
		f, err := o.decode(key, data)
		index--
		switch {
		case err != nil:
			return false, err
		case o.reachesForward(f.value, index, change, 0):
			first = f
			firstIndex = index
			affected = key
		case first.key == "" || !o.reachesBack(first.value, firstIndex, f.place, index):
			before = f
			return false, nil
		}
		return true, nil
	})
	return affected, before, err
}

// startSweep prepares the frames for the records around a change, and returns the lowest key to compute.
func (o *over[T]) startSweep(change place) (s *sweep[T], affected string, err error) {
	s = &sweep[T]{over: o, from: change.partition(), to: store.PrefixEnd(change.partition())}
	s.pages = map[int64]*framePage[T]{}
	var before framed[T]
	if o.started && !o.wholePartition {
		if affected, before, err = o.rewind(change); err != nil {
			return nil, "", err
		}
	}
	if before.key != "" {
		s.from = before.key + "\x00"
	}
	for _, f := range o.frames {
		f.head = frameCursor[T]{}
		f.tail = frameCursor[T]{}
		f.state.Reset()
		if f.prefix == nil {
			continue
		}
		f.prefix.Reset()
		if before.key == "" {
			continue
		}
		var state string
		if state, before.prefixes, err = cutSized(before.prefixes); err != nil {
			return nil, "", err
		}
		if f.state.Load(state) != nil || f.prefix.Load(state) != nil {
			return nil, "", errCorruptFrame
		}
	}
	return s, affected, nil
}

// sweep corrects the results around the first of the changes, which are in order. It returns the changes that it
// has not reached.
func (o *over[T]) sweep(changes []place) ([]place, error) {
	last := changes[0] // the last change so far, and the number of the record at or after it
	lastIndex := End
	s, affected, err := o.startSweep(last)
	if err != nil {
		return nil, err
	}
	for current := (frameCursor[T]{}); ; current.index++ {
		f, err := s.at(&current)
		if err != nil {
			return nil, err
		}
		if f == nil {
			break
		}
		for ; len(changes) > 0 && changes[0].key <= f.key; changes = changes[1:] {
			last = changes[0]
			lastIndex = current.index
		}
		prefixes := s.extendPrefixes(f.value)
		if f.key < affected {
			continue
		}
		if prefixes != f.prefixes { // the change carries on to the next record
			last = f.place
			lastIndex = current.index
		}
		if err := s.update(*f, current.index, prefixes); err != nil {
			return nil, err
		}
		passed := current.index > lastIndex && o.started && !o.wholePartition
		if passed && !o.reachesBack(f.value, current.index, last, lastIndex) {
			return changes, nil
		}
	}
	for len(changes) > 0 && strings.HasPrefix(changes[0].key, last.partition()) { // deletions at the end
		changes = changes[1:]
	}
	return changes, nil
}

// extendPrefixes adds a record to the prefixes, and returns their stored form. They are of no use if every sweep
// starts with its partition.
func (s *sweep[T]) extendPrefixes(v T) string {
	if s.env.Bounded || s.wholePartition {
		return ""
	}
	var all []byte
	for _, f := range s.frames {
		if f.prefix != nil {
			f.prefix.Add(v)
			s.buf = f.prefix.Append(s.buf[:0])
			all = appendSized(all, string(s.buf))
		}
	}
	return string(all)
}

// update computes the results of a record, and emits and stores them if they have changed.
func (s *sweep[T]) update(f framed[T], index int64, prefixes string) error {
	var results []byte
	for _, frame := range s.frames {
		if err := s.slide(frame, f.value, index); err != nil {
			return err
		}
		results = frame.state.AppendResult(results)
	}
	if string(results) != f.results {
		if err := s.emit(&f, true); err != nil {
			return err
		}
		f.results = string(results)
		if err := s.emit(&f, false); err != nil || s.env.Bounded {
			return err
		}
	} else if prefixes == f.prefixes {
		return nil
	}
	f.prefixes = prefixes
	return s.save(&f)
}

// slide moves a frame to record v.
func (s *sweep[T]) slide(f *frame[T], v T, index int64) error {
	if !f.Start.Unbounded {
		if err := s.moveHead(f, s.edgeOf(f.Start, v, index)); err != nil {
			return err
		}
	}
	end := s.edgeOf(f.End, v, index)
	for ; ; f.tail.index++ {
		next, err := s.at(&f.tail)
		if err != nil || next == nil || end.precedes(next.place, f.tail.index) {
			return err
		}
		f.state.Add(next.value)
	}
}

// moveHead removes the records before the start of a frame. If the state cannot follow, the frame becomes empty.
func (s *sweep[T]) moveHead(f *frame[T], start edge) error {
	intact := true
	first, err := s.at(&f.head)
	for err == nil && first != nil && start.follows(first.place, f.head.index) {
		removed := first
		f.head.index++
		first, err = s.at(&f.head)
		intact = intact && first != nil && f.head.index < f.tail.index && f.state.Remove(removed.value, first.value)
	}
	if !intact {
		f.state.Reset()
		f.tail = f.head
	}
	return err
}
