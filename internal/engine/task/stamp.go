package task

import (
	"encoding/binary"
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file is the writer's side of an ordered repartition topic; order.go is the reader's side.
//
// The reader sorts the records of all writers. It must not sort them by their own times: if one writer sends the price
// 5 with the time 10:01 and then the correction 6 with the time 10:00, the table would end at 5. So the writer stamps
// each record with its order, the highest time that the writer has sent to that partition so far. Sorting by order and
// offset keeps the sequence of each writer. It also gives each record the lowest stream time that any interleaving of
// the writers could give it, so the sorting never makes a record late.

// stampHeader is the key of the last header of a stamped record. The reader removes the header.
const stampHeader = "ottla.order"

// unstamped is the Written of a record that has no stamp, such as a record that was written with the ordering turned
// off.
const unstamped = -1

// maxAhead is how many milliseconds a record's time may be ahead of the wall clock and still raise the order. A record
// from next year would otherwise put all later records of its writer behind the records of the other writers. Kafka's
// default for message.timestamp.after.max.ms is the same.
const maxAhead = 60 * 60 * 1000

// progress is what a task reports in its offset metadata to the readers of its ordered topics; see Upstream.
type progress struct {
	// emitted is the time of the task's last record for an ordered topic, or Start. It is not the highest time, so that
	// one record with a wrong time does not make the task seem far ahead for good.
	emitted int64
	// highest is the highest order so far. A task that is opened again continues from it in every partition.
	highest int64
	// unfinished is the number of offsets before the committed offset whose results may still be missing, because a
	// step is working on them in the background.
	unfinished int64
}

// A stamper has the orders of one output.
type stamper struct {
	orders  []int64 // for each partition
	emitted int64   // the time of the last record since the task was opened, or Start

	record  topology.Record
	headers []topology.Header
	value   []byte
}

// openStampers continues the progress that the task has committed.
func (t *Task) openStampers() {
	if !t.cfg.Layout.IsUpstream(t.cfg.Sub) {
		return
	}
	t.progress = &progress{emitted: topology.Start}
	for i := range t.inputs {
		in := &t.inputs[i]
		if in.progress != nil {
			*t.progress = *in.progress
		}
		// Readers take a partition without a committed offset for unread. Commit the start, since no record may follow.
		t.changed = t.changed || in.present && in.next > 0 && t.cfg.Positions[i].Metadata == ""
	}
	for i := range t.outputs {
		if out := &t.outputs[i]; t.cfg.Layout.Topics[out.topic].Ordered {
			orders := slices.Repeat([]int64{t.progress.highest}, int(out.partitions))
			out.stamper = &stamper{orders: orders, emitted: topology.Start}
		}
	}
}

// stamp returns r with its stamp. The result is valid until the next call.
func (t *Task) stamp(s *stamper, r *topology.Record, partition int32) *topology.Record {
	if (*taskContext)(t).Plausible(r.Time) {
		s.emitted = r.Time
		s.orders[partition] = max(s.orders[partition], r.Time)
		t.progress.highest = max(t.progress.highest, r.Time)
	}
	if !t.ordering() {
		return r
	}
	// Both numbers are relative to the record's time, and so usually take one byte each.
	s.value = binary.AppendVarint(s.value[:0], s.orders[partition]-r.Time)
	s.value = binary.AppendVarint(s.value, max(r.Written-r.Time, 0))
	s.headers = append(append(s.headers[:0], r.Headers...), topology.Header{Key: stampHeader, Value: s.value})
	s.record = *r
	s.record.Headers = s.headers
	return &s.record
}

// unstamp removes the stamp of a record of a repartition topic, and sets the record's Time to its order. If there is
// no stamp, it sets Written to unstamped.
func unstamp(r *topology.Record) {
	r.Written = unstamped
	if IsMark(r) {
		// Without an order, the lowest time makes the task take a watermark record as soon as it is first in its queue.
		r.Time = topology.Start
		if order, ok := markOrder(r.Value); ok {
			r.Time = order
			r.Written = 0
		}
		return
	}
	last := len(r.Headers) - 1
	if last < 0 || r.Headers[last].Key != stampHeader {
		return
	}
	d := decoder{b: r.Headers[last].Value}
	order := r.Timestamp + d.int()
	written := r.Timestamp + d.int()
	if d.failed || written < 0 {
		return
	}
	r.Time = order
	r.Written = written
	r.Headers = r.Headers[:last:last]
}

// markOrder returns the order that follows the fields of a watermark record, if the record has one.
func markOrder(value []byte) (order int64, ok bool) {
	d := decoder{b: value}
	d.int() // the version
	d.mark()
	order = d.int()
	return order, !d.failed
}

// progressOf returns the progress to commit with an input's offset, or nil if no reader needs it.
func (t *Task) progressOf(input int) *progress {
	if t.progress == nil {
		return nil
	}
	// Outputs can have different times, as when one gets the results of windows. The lowest holds for all readers.
	lowest := topology.End
	for _, out := range t.outputs {
		if out.stamper != nil && out.stamper.emitted != topology.Start {
			lowest = min(lowest, out.stamper.emitted)
		}
	}
	if lowest != topology.End {
		t.progress.emitted = lowest
	}
	p := *t.progress
	p.unfinished = t.inputs[input].position() - t.Finished(input)
	return &p
}
