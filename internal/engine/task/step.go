package task

import (
	"cmp"
	"fmt"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file passes records to the front end. A call of the front end cannot be interrupted, because its operators each
// work through the whole batch in turn. If a user's function calls a service that takes 200 ms, a full batch would take
// over three minutes, during which the worker could neither commit, nor rebalance, nor stop. So a Paced sub-topology
// gets its batch in small parts, and the batch ends early when its time is used up.

const (
	// maxPart is the size of a part while the front end is fast. It bounds the number of calls that a worker sits out
	// when a service suddenly gets slow. Smaller parts cost several percent of the throughput.
	maxPart = 16
	// stepTime is a batch's time in milliseconds. After a part that took longer, parts start again with one record.
	stepTime = 20
)

// Step does a bounded amount of work: it processes one batch of records or one watermark record, or emits results of
// the background. It returns false if the task has to wait.
func (t *Task) Step(now int64) (bool, error) {
	t.now = now
	worked, err := t.collect()
	if err == nil && !worked {
		worked, err = t.processBatch()
	}
	if err == nil && !worked && t.order != nil {
		worked, err = t.admit()
	}
	// In a bounded run, an input may have reached its end without a record.
	if err != nil || !worked && !t.cfg.Bounded {
		return false, err
	}
	// Watermarks move after the batch, so a record never makes another record of its batch late.
	return worked, t.advance()
}

// collect lets the front end emit the results that it has computed in the background.
func (t *Task) collect() (bool, error) {
	if t.background == nil {
		return false, nil
	}
	worked, err := t.background.Collect()
	t.changed = t.changed || worked
	t.unprovoked = t.unprovoked || worked // the results are of records from earlier transactions
	return worked, err
}

// processBatch processes consecutive records of one input, and reports whether there were any.
func (t *Task) processBatch() (worked bool, _ error) {
	paced := t.spec.Paced && t.cfg.Clock != nil
	lap := t.now
	for left, only := t.allowance(t.cfg.Batch), -1; left > 0; {
		limit := left
		if paced {
			limit = min(left, t.part)
		}
		i, part, err := t.take(limit, only)
		if err != nil || len(part) == 0 {
			return worked, err
		}
		worked = true
		left -= len(part)
		only = i
		mark := t.inputs[i].isMark(&part[0])
		// A short part ends the batch. Inputs that take turns have many parts of one record, which need no clock.
		short := len(part) < limit
		if err := t.processPart(i, part); err != nil || mark || !paced || short && len(part) == 1 {
			return true, err
		}
		previous := lap
		lap = t.cfg.Clock()
		t.part = min(2*t.part, maxPart)
		if lap-previous > stepTime {
			t.part = 1
		}
		if short || lap-t.now > stepTime {
			break
		}
	}
	return worked, nil
}

// take removes up to limit records that are next in turn from an input, and returns them. A watermark record comes
// alone. If only is not negative, a batch of that input has begun, and nothing else can continue it.
func (t *Task) take(limit, only int) (from int, part []topology.Record, err error) {
	if t.order != nil {
		return t.takeInOrder(limit, only)
	}
	from, n := t.choose(limit)
	if n == 0 || !t.mayTake(from, only) {
		return from, nil, nil
	}
	in := &t.inputs[from]
	if only >= 0 && in.isMark(&in.queue[in.head]) {
		return from, nil, nil
	}
	in.head += n
	return from, in.queue[in.head-n : in.head], nil
}

func (t *Task) mayTake(from, only int) bool {
	return (only < 0 || from == only) && (t.background == nil || t.background.Accepts(from))
}

func (t *Task) processPart(i int, part []topology.Record) error {
	in := &t.inputs[i]
	t.changed = true
	if in.isMark(&part[0]) {
		if err := in.receive(part[0].Value, t.cfg.Layout, t.now); err != nil {
			return fmt.Errorf("topic %q, partition %d, offset %d: %w",
				in.topic.Name, t.cfg.Partition, part[0].Offset, err)
		}
	} else if err := t.process(i, part); err != nil {
		return err
	}
	clear(part) // releases the fetched bytes
	if in.empty() {
		in.queue = in.queue[:0]
		in.head = 0
		in.emptySince = t.now
	}
	return nil
}

func (t *Task) process(i int, batch []topology.Record) error {
	in := &t.inputs[i]
	if err := cmp.Or(t.checkKeys(in, batch), t.checkPartitioner(i, batch)); err != nil {
		return err
	}
	// Read the times first, because the front end may overwrite the batch.
	highest := topology.Start
	for j := range batch {
		if in.held != nil { // the record's Time has been its order so far
			batch[j].Time = batch[j].Timestamp
		}
		highest = max(highest, batch[j].Time)
	}
	if t.noteTaken(i, batch) {
		return t.front.(topology.Rejecter).Skip(i, &batch[0], t.cfg.Search.cause)
	}
	if err := t.front.Process(i, batch); err != nil {
		return err
	}
	// A negative time is invalid, and moves no clock.
	if highest >= 0 {
		t.state.streamTime = max(t.state.streamTime, highest)
		// For an Observed input, the front end reports the event times itself.
		if !in.spec.Observed {
			in.highest = max(in.highest, t.capAtNow(highest))
		}
	}
	in.lastRecord = t.now
	in.noteHistory(len(batch))
	t.counts.Processed += int64(len(batch))
	return nil
}

// Busy reports whether the front end is working on records in the background.
func (t *Task) Busy() bool { return t.background != nil && t.background.Busy() }

// Finished returns the offset of an input's first record whose results may be missing. That includes the records on
// which a step is still working in the background.
func (t *Task) Finished(input int) int64 {
	position := t.inputs[input].position()
	if t.background == nil {
		return position
	}
	return min(position, t.background.Unfinished(input))
}
