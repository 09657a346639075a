package task

import (
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// With live input, the records in a repartition topic are roughly in the order of their times. In a backlog, one
// upstream task may write its whole day before another has written its first hour. The second task's records would
// then find their windows closed, and a join would see a table as it was hours later or earlier.
//
// So a task holds the records of an ordered topic back, sorted by the stamps of stamp.go, and holds its other inputs
// back too. It processes a record once a Clearance shows that no older record is on its way. The operators thus get a
// backlog in the order of live input, and need to know nothing about it.
//
// The committed offset of the input is that of the first record that is still held. Later records may have been
// processed by then, so the offset metadata records which; see released.

// maxClearances limits the clearances that wait until a slow task has read up to their ends.
const maxClearances = 256

// released describes the records at or after an input's position that have been processed all the same: a record has
// been processed if its offset is below before, and its key is not above last.
type released struct {
	before  int64
	last    sortKey
	highest int64 // no processed record has a higher offset
}

// includes reports whether a record, which has passed unstamp, has been processed.
func (r *released) includes(record *topology.Record) bool {
	return record.Offset < r.before && (record.Written == unstamped || !r.last.less(keyOf(record)))
}

// An orderer is the state of a task with ordered inputs.
type orderer struct {
	pending []Clearance // in the order of their ends
	horizon int64       // of the last clearance that has come into effect
	batch   []topology.Record
}

// openOrder gives each ordered input its buffer.
func (t *Task) openOrder() {
	for i := range t.inputs {
		in := &t.inputs[i]
		if !in.topic.Ordered || !in.present {
			continue
		}
		t.order = &orderer{horizon: topology.Start}
		in.settled = topology.Start
		in.held = &held{
			store:  t.stores[slices.IndexFunc(t.spec.Stores, func(s topology.StoreSpec) bool { return s.Held })],
			prefix: byte(i),
			limit:  func() int64 { return t.cfg.CacheBytes() / int64(2*len(t.inputs)) },
		}
	}
}

// ordering reports whether the task stamps and merges repartition topics. A negative MaxTaskIdle turns that off. A task
// that holds records from a run with ordering then processes them without waiting.
func (t *Task) ordering() bool { return t.cfg.MaxTaskIdle >= 0 }

// KnownEnds returns the offsets up to which the task's inputs are known to have records, for Upstream.Probe. It returns
// nil if the task needs no clearance.
func (t *Task) KnownEnds() []int64 {
	if t.order == nil || !t.ordering() {
		return nil
	}
	needed := false
	for i := range t.inputs {
		in := &t.inputs[i]
		// The unread records of a direct input need no further clearance once they are settled.
		needed = needed || in.held != nil && (!in.held.empty() || !in.empty()) ||
			in.held == nil && !in.empty() && in.next > in.settled
	}
	if !needed {
		return nil
	}
	ends := make([]int64, len(t.inputs))
	for i := range t.inputs {
		ends[i] = max(t.inputs[i].next, t.inputs[i].logEnd)
	}
	return ends
}

// Clear passes the task the result of a probe.
func (t *Task) Clear(c Clearance) {
	o := t.order
	// Drop the clearances that cannot come into effect any earlier than c. That includes a clearance whose ends a
	// truncated log no longer reaches.
	o.pending = slices.DeleteFunc(o.pending, func(old Clearance) bool { return slices.Compare(old.ends, c.ends) >= 0 })
	if len(o.pending) == maxClearances {
		for i := range maxClearances / 2 {
			o.pending[i] = o.pending[2*i+1]
		}
		o.pending = o.pending[:maxClearances/2]
	}
	o.pending = append(o.pending, c)
}

// admit moves records from the queues into the sorted buffers, as far as the next clearance needs them, and then puts
// that clearance into effect. It reports whether anything has changed. Reading no further keeps the buffers small when
// the task itself is slower than its writers.
func (t *Task) admit() (changed bool, err error) {
	o := t.order
	if t.ordering() && len(o.pending) == 0 {
		return false, nil
	}
	complete := true
	for i := range t.inputs {
		in := &t.inputs[i]
		if in.held == nil {
			continue
		}
		end := topology.End
		if t.ordering() {
			end = o.pending[0].ends[i]
		}
		for !in.empty() && in.queue[in.head].Offset < end && in.needsSorting(&in.queue[in.head]) {
			if err := in.held.add(&in.queue[in.head]); err != nil {
				return false, err
			}
			in.queue[in.head] = topology.Record{}
			in.head++
			changed = true
		}
		if err := in.held.seal(); err != nil {
			return false, err
		}
		complete = complete && in.admitted() >= end
	}
	if t.ordering() && complete {
		t.apply(o.pending[0])
		o.pending = slices.Delete(o.pending, 0, 1)
		changed = true
	}
	return changed, nil
}

func (t *Task) apply(c Clearance) {
	t.order.horizon = c.horizon
	for i, offset := range c.settled {
		in := &t.inputs[i]
		if in.held != nil {
			offset = in.held.highestOrder(offset)
		}
		in.settled = max(in.settled, offset)
	}
}

// needsSorting reports whether a record of an ordered input goes into the sorted buffer. The other records are taken
// straight from the queue: a record without a stamp, and a record whose turn has passed.
func (in *input) needsSorting(r *topology.Record) bool {
	return r.Written != unstamped && in.released.last.less(keyOf(r))
}

// first returns the record that an input would process next, or nil. sorted is set if the record is in the buffer.
func (in *input) first() (r *topology.Record, sorted bool) {
	if !in.empty() {
		r = &in.queue[in.head]
	}
	switch {
	case in.held == nil:
		return r, false
	// A record without a stamp must not overtake the held records, of which some may be from the same writer.
	case r != nil && !in.needsSorting(r) && (r.Written != unstamped || in.held.empty()):
		return r, false
	// After a restart, released.last must not move until the records that it describes have been skipped.
	case in.held.empty() || in.admitted() < in.released.before:
		return nil, false
	}
	return in.held.first(), true
}

// overdue reports whether an input's first record must not wait any longer.
func (in *input) overdue() bool {
	r, sorted := in.first()
	switch {
	case r == nil:
		return false
	case in.held == nil:
		return r.Offset < in.settled
	case !sorted:
		return true
	}
	return r.Time <= in.settled || !in.empty() && in.queue[in.head].Written == unstamped
}

// nextInOrder returns the input whose first record is to be processed next, or -1 if the task has to wait.
func (t *Task) nextInOrder() int {
	next := -1
	var oldest *topology.Record
	cleared := !t.ordering()
	for i := range t.inputs {
		in := &t.inputs[i]
		r, _ := in.first()
		if r == nil {
			// The clearances account for the unsorted records of an ordered input. Without them, admit comes first.
			if in.empty() && t.waitsFor(in) || !in.empty() && !t.ordering() {
				return -1
			}
			continue
		}
		// An overdue record clears the older records of all inputs, which must precede it.
		cleared = cleared || in.overdue()
		if oldest == nil || r.Time < oldest.Time {
			next = i
			oldest = r
		}
	}
	if oldest == nil || !cleared && oldest.Time >= t.order.horizon {
		return -1
	}
	if in := &t.inputs[next]; in.isBackdated(oldest) {
		if table, written := t.nextRow(); written <= oldest.Written {
			return table
		}
	}
	return next
}

// takeInOrder is take for a task with ordered inputs.
func (t *Task) takeInOrder(limit, only int) (from int, batch []topology.Record, err error) {
	from = t.nextInOrder()
	if from < 0 || !t.mayTake(from, only) {
		return from, nil, nil
	}
	in := &t.inputs[from]
	batch = t.order.batch[:0]
	for next := from; next == from && len(batch) < limit; next = t.nextInOrder() {
		r, sorted := in.first()
		mark := in.isMark(r)
		if mark && (len(batch) > 0 || only >= 0) {
			break
		}
		batch = append(batch, *r)
		if err := in.remove(r, sorted); err != nil {
			return from, nil, err
		}
		if mark {
			break
		}
	}
	t.order.batch = batch
	return from, batch, nil
}

// remove drops the result of first from an input.
func (in *input) remove(r *topology.Record, sorted bool) error {
	if in.held != nil {
		in.released.highest = max(in.released.highest, r.Offset)
	}
	if sorted {
		in.released.last = keyOf(r)
		return in.held.removeFirst()
	}
	*r = topology.Record{}
	in.head++
	return nil
}
