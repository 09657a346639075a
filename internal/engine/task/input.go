package task

import (
	"fmt"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file buffers the records of a task's inputs, and merges them by event time. If orders are joined with prices,
// the price from 10:00 must be processed before the order from 10:01, even if the fetch of the orders returns first. So
// the task always continues with the input whose next record is oldest, and waits for an empty input while the broker
// may still have records for it.

// An input is a task's partition of one input topic.
type input struct {
	spec     *topology.Input
	topic    *topology.Topic
	present  bool // the topic has a partition with the task's number
	feedback bool // the sub-topology's own output can reach this input

	queue      []topology.Record // the records from head on have not been processed
	head       int
	next       int64 // the offset after the records that have been pushed
	committed  int64 // the position of the last commit
	end        int64 // the offset at which a bounded run ends; -1 until it is known
	drained    bool  // the broker had nothing beyond next
	emptySince int64 // the wall time at which the queue last became empty
	lastRecord int64 // the wall time of the last record
	quiet      Quiet // as last reported by the caller
	resumedAt  int64 // the wall time at which an upstream task became active after all were idle, or Start
	history    history
	logEnd     int64 // as last reported by the caller

	keyGroup  *KeyGroup    // nil unless the keys are tested
	described Partitioners // those of keyGroup, as they are in the task's descriptions

	held     *held // the records of an ordered input that have left the queue to be sorted; nil for other inputs
	released released
	// settled tells which records need not wait for upstream tasks: in an ordered input the records up to this order,
	// and in another input the records before this offset.
	settled  int64
	progress *progress // as in the offset metadata, or nil

	highest   int64    // the highest event time so far
	watermark int64    // the watermark that the operators have been given
	marks     [][]mark // for a repartition topic, each upstream task's watermark, by sub-topology and partition
	own       mark     // this input's watermark before the other inputs are considered; see Task.advance
}

// openInput initializes an input from its committed offset and metadata.
func (t *Task) openInput(i int) error {
	in := &t.inputs[i]
	pos := t.cfg.Positions[i]
	*in = input{
		spec:       &t.spec.Inputs[i],
		topic:      &t.cfg.Layout.Topics[t.layout.Inputs[i]],
		feedback:   t.layout.Feedback[i],
		next:       pos.Offset,
		committed:  pos.Offset,
		end:        -1,
		emptySince: t.now,
		lastRecord: t.now,
		resumedAt:  topology.Start,
		highest:    topology.Start,
		watermark:  topology.Start,
		released:   released{last: sortKey{order: topology.Start}, highest: -1},
	}
	in.present = t.cfg.Partition < in.topic.Partitions
	// The topic has fewer partitions than another input. This task will never get a record from it, so it must not hold
	// the watermark back.
	if !in.present {
		if t.cfg.Bounded || t.cfg.Layout.Topology.Watermarks {
			in.watermark = topology.End
		}
		in.own.time = topology.End
		return nil
	}

	in.marks = make([][]mark, len(in.topic.Writers))
	if err := decodeMetadata(pos.Metadata, in, &t.state); err != nil {
		return fmt.Errorf("committed offset of topic %q, partition %d: %w", in.topic.Name, t.cfg.Partition, err)
	}
	// Every upstream task holds the watermark at Start until it has sent a watermark of its own.
	for w, sub := range in.topic.Writers {
		in.grow(w, int(t.cfg.Layout.Subs[sub].Tasks))
	}
	in.own = in.lowestMark()
	if t.awaitsHistory(in) {
		in.history.end = unknownEnd
	}
	if !t.cfg.Bounded {
		in.end = -1
		// A watermark never decreases, so after End every new record would be late.
		if in.watermark == topology.End {
			return fmt.Errorf("application %q has ended a bounded run and closed its windows; %s, or use another ID",
				t.cfg.Layout.ID, t.cfg.Layout.ResetAdvice())
		}
	}
	return nil
}

func (in *input) empty() bool { return in.head == len(in.queue) }

// position returns the offset of the first record that has not been processed.
func (in *input) position() int64 {
	if in.held != nil {
		return min(in.held.lowestOffset(), in.admitted())
	}
	return in.admitted()
}

// admitted returns the offset of the first record that has not left the queue.
func (in *input) admitted() int64 {
	if in.empty() {
		return in.next
	}
	return in.queue[in.head].Offset
}

// exhausted reports whether no more records will be pushed.
func (in *input) exhausted() bool {
	return !in.present || in.end >= 0 && in.next >= in.end || in.own.time == topology.End
}

// Buffered returns the number of records that an input holds.
func (t *Task) Buffered(input int) int { return len(t.inputs[input].queue) - t.inputs[input].head }

// End returns the offset at which a user input of a bounded run ends, or -1 if it has not been set.
func (t *Task) End(input int) int64 { return t.inputs[input].end }

// SetEnd sets the offset at which a user input ends. Records that have been pushed are still processed.
func (t *Task) SetEnd(input int, offset int64) {
	in := &t.inputs[input]
	in.end = max(offset, in.next)
	t.changed = true
}

// Push adds a record with its Timestamp and Offset to an input. The task keeps the record's bytes.
func (t *Task) Push(input int, r *topology.Record) {
	in := &t.inputs[input]
	if r.Offset < in.next || in.end >= 0 && r.Offset >= in.end {
		return
	}
	in.next = r.Offset + 1
	in.drained = false
	// Reuse the space of the processed records before the queue grows.
	if in.head > 0 && len(in.queue) == cap(in.queue) {
		n := copy(in.queue, in.queue[in.head:])
		clear(in.queue[n:])
		in.queue = in.queue[:n]
		in.head = 0
	}
	in.queue = append(in.queue, *r)
	q := &in.queue[len(in.queue)-1]
	q.Time = q.Timestamp
	q.Written = q.Timestamp
	if in.spec.Internal && !in.keepsInternal(q) || !in.spec.Internal && !t.keepsUser(in, q) {
		*q = topology.Record{}
		in.queue = in.queue[:len(in.queue)-1]
	}
}

// keepsUser sets the time of a record of a user topic, and reports whether that is in [From, Until). A table keeps its
// records before From, which are still its rows.
func (t *Task) keepsUser(in *input, r *topology.Record) bool {
	if in.spec.Time != nil {
		r.Time = in.spec.Time(r)
	}
	return r.Time < 0 || (r.Time >= t.cfg.From || in.spec.Table) && (t.cfg.Until == 0 || r.Time < t.cfg.Until)
}

// keepsInternal sets the time by which a record of a repartition topic is merged, and reports whether the record has
// yet to be processed. An input that is not ordered can have stamps too, from an earlier version of the program.
func (in *input) keepsInternal(r *topology.Record) bool {
	unstamp(r)
	switch {
	case in.released.includes(r):
		return false
	case in.held != nil:
	case IsMark(r):
		r.Time = topology.Start
	case in.spec.Time != nil:
		r.Time = in.spec.Time(r)
	default:
		r.Time = r.Timestamp
	}
	return true
}

// Fetched notes that all records of an input below the offset next have been pushed, and whether the broker is known to
// have no more. This moves the position past transaction markers and aborted records, which are never pushed.
func (t *Task) Fetched(input int, next int64, drained bool) {
	in := &t.inputs[input]
	if in.end >= 0 {
		next = min(next, in.end)
	}
	in.next = max(in.next, next)
	in.drained = drained
}

// Quiet is a span of wall time throughout which a partition was reachable and read to its end. The zero value means
// that the partition is unreachable, or has unread records.
type Quiet struct{ Since, Until int64 }

// SetQuiet reports the current span of an input. Only silence within it makes the input idle, because
// producers cannot deliver their records to an unreachable partition either.
func (t *Task) SetQuiet(input int, q Quiet) { t.inputs[input].quiet = q }

// choose returns the input to process next, and how many of its records, up to most, can be processed before another
// input has an older record. A watermark record is always returned alone. n is 0 if the task has to wait.
func (t *Task) choose(most int) (first, n int) {
	first = -1
	second := -1
	headTime := func(i int) int64 { return t.inputs[i].queue[t.inputs[i].head].Time }
	// Find the two inputs whose next records are oldest.
	for i := range t.inputs {
		switch in := &t.inputs[i]; {
		case in.empty():
			if t.waitsFor(in) {
				return 0, 0
			}
		case first < 0 || headTime(i) < headTime(first):
			first, second = i, first
		case second < 0 || headTime(i) < headTime(second):
			second = i
		}
	}
	if first < 0 {
		return 0, 0
	}

	in := &t.inputs[first]
	run := in.queue[in.head:min(len(in.queue), in.head+most)]
	if in.isMark(&run[0]) {
		return first, 1
	}
	table, written := t.nextRow()
	followsRow := func(r *topology.Record) bool { return written <= r.Written && in.isBackdated(r) }
	if followsRow(&run[0]) {
		return table, 1
	}

	// Take records from the first input until the second input's record is due.
	limit := topology.End
	if second >= 0 {
		limit = headTime(second)
		if second < first {
			limit-- // the lower index wins a tie; no overflow, since the run's first record is older
		}
	}
	for n = 1; n < len(run) && run[n].Time <= limit && !in.isMark(&run[n]) && !followsRow(&run[n]); {
		n++
	}
	return first, n
}

// isBackdated reports whether the record of a stream has a time from before it was written. The rows of tables that were
// written until then precede it.
//
// Orders from last year are loaded after their customers, and take their times from their values. The customers have
// only the timestamps of the load, so by time they would follow all orders. With live input the orders find them.
func (in *input) isBackdated(r *topology.Record) bool {
	if in.held != nil {
		return r.Written > r.Timestamp // Time is the record's order while it is held
	}
	return !in.spec.Internal && !in.spec.Table && r.Written > r.Time
}

// nextRow returns the table input whose next row was written first, and that row's timestamp. The timestamp is End if no
// table has a row. Tables that take their times from their values do not count.
func (t *Task) nextRow() (input int, written int64) {
	written = topology.End
	for i := range t.inputs {
		if in := &t.inputs[i]; in.spec.Table && in.spec.Time == nil && !in.empty() &&
			in.queue[in.head].Timestamp < written {
			input = i
			written = in.queue[in.head].Timestamp
		}
	}
	return input, written
}

// waitsFor reports whether an empty input keeps the task from processing its other inputs.
func (t *Task) waitsFor(in *input) bool {
	if t.cfg.MaxTaskIdle < 0 || in.exhausted() {
		return false
	}
	// Wait while the broker may have records, and until the input has been empty for MaxTaskIdle, like max.task.idle.ms
	// in Kafka Streams. The second wait does not apply to a feedback input, whose records depend on this task's
	// progress.
	return !in.drained || !in.feedback && t.now-in.emptySince < t.cfg.MaxTaskIdle
}
