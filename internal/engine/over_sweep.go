package engine

import (
	"strings"

	"ottla.dev/ottla/internal/engine/store"
)

// A sweep recomputes the results of window functions around a change, without reading the whole partition. Take a sum
// over ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING, and a new record at position 50. The results of 49 to 51 change, and
// to compute 49 the sweep also needs 48.
//
// So the sweep first walks back to the earliest record that it needs (rewind). It then moves forward, and slides each
// function's frame along by adding records at the tail and removing them at the head. It stops once the frames no
// longer include a change. Within a sweep, records are numbered from 0, starting with the first record that it needs.
type sweep[T any] struct {
	*over[T]
	from, to  string                  // the range of keys from record 0 to the partition's end
	pages     map[int64]*framePage[T] // by the number of the first record; the cursors share them
	pageBytes int
}

// framePage is a series of decoded records. Several cursors pass over each record, and sharing pages saves decoding it
// for each of them.
type framePage[T any] struct {
	first   int64
	records []framed[T]
	last    bool // the partition ends with this page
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
		// The cursor needs the next page, which another cursor may have read already.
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
	// Bound the memory. Each cursor keeps its current page, and a cursor that lags reads the dropped pages again.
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
		// If the scan runs out of records while the page still has room, last stays true.
		p.last = int64(len(p.records)) < limit && bytes < store.MaxPageBytes
		return p.last, err
	})
	s.pageBytes += bytes
	return err
}

// frame is the state of a call during a sweep.
type frame[T any] struct {
	FrameCall[T]
	state      FrameState[T]  // covers the records in [head, tail)
	prefix     FrameState[T]  // covers all records up to the current record; nil unless only the start is unbounded
	head, tail frameCursor[T] // the first record in the frame, and the first after it
}

func newFrame[T any](call FrameCall[T]) *frame[T] {
	f := &frame[T]{FrameCall: call, state: call.New()}
	if call.Start.Unbounded && !call.End.Unbounded {
		f.prefix = call.New()
	}
	return f
}

// edge is the start or the end of one record's frame, as a sort key (byOrder) or as a record number.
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

// reachesBack reports whether any frame of v, whose number is index, has a bounded edge at or before the position p,
// whose number is at. An unbounded start does not count, because the stored prefixes cover it.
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

// rewind finds where a sweep for a change must start. affected is the lowest key whose results may change. before is
// the last record that the sweep need not read; its key is empty if the sweep starts with the partition.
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
			// This record's frame includes the change, so its results must be computed again.
			first = f
			firstIndex = index
			affected = key
		case first.key == "" || !o.reachesBack(first.value, firstIndex, f.place, index):
			// This record is neither affected, nor in a frame of the first affected record.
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
		// A frame with an unbounded start continues from the state that is stored with the preceding record.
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
	// last is the latest change that the sweep has reached, and lastIndex is the number of the record at or after it.
	last := changes[0]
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
		// This sweep also handles all further changes that it runs into.
		for ; len(changes) > 0 && changes[0].key <= f.key; changes = changes[1:] {
			last = changes[0]
			lastIndex = current.index
		}
		prefixes := s.extendPrefixes(f.value)
		// This record is only read as part of later frames.
		if f.key < affected {
			continue
		}
		// A changed running state, such as a running sum, affects the next record too, and so counts as a change.
		if prefixes != f.prefixes {
			last = f.place
			lastIndex = current.index
		}
		if err := s.update(*f, current.index, prefixes); err != nil {
			return nil, err
		}
		// Stop once the frames have left the last change behind. Frames only move forward, so later results are
		// unaffected.
		passed := current.index > lastIndex && o.started && !o.wholePartition
		if passed && !o.reachesBack(f.value, current.index, last, lastIndex) {
			return changes, nil
		}
	}
	// The partition's remaining changes are deletions after its last record, which this sweep has covered.
	for len(changes) > 0 && strings.HasPrefix(changes[0].key, last.partition()) {
		changes = changes[1:]
	}
	return changes, nil
}

// extendPrefixes adds a record to the running state of each frame with an unbounded start, and returns the stored form
// of these states.
func (s *sweep[T]) extendPrefixes(v T) string {
	// Every sweep then starts at the start of its partition, so no state would be read again.
	if s.wholePartition {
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
		if err := s.emit(&f, false); err != nil {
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

// moveHead removes the records before start from a frame.
func (s *sweep[T]) moveHead(f *frame[T], start edge) error {
	intact := true
	first, err := s.at(&f.head)
	for err == nil && first != nil && start.follows(first.place, f.head.index) {
		removed := first
		f.head.index++
		first, err = s.at(&f.head)
		intact = intact && first != nil && f.head.index < f.tail.index && f.state.Remove(removed.value, first.value)
	}
	// The frame has become empty, or the function cannot undo a record. Start from an empty frame, which slide fills.
	if !intact {
		f.state.Reset()
		f.tail = f.head
	}
	return err
}
