package graph

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/calls"
)

// A Call step may retry one record for an hour, and commits must go on meanwhile. The task cannot just commit the offset
// before that record: earlier steps have already counted the record, or written it to a topic. So the commit includes
// the record's offset, and writes the record to the step's store. A task that is opened starts the calls for its stored
// records again. The transaction that has a record's result also deletes the record from the store.

const (
	// waitingPerSlot limits a task's unfinished records to this many times the concurrency. Results are emitted in
	// order, so there must be room for the records that pass a slow call, and for the records that wait for their keys.
	waitingPerSlot = 8
	// maxCollected is the most results that one call of Collect emits for a step, since later steps may be slow too.
	maxCollected = 8
	// waitingCounter is the number of stored records of all Call steps of a task.
	waitingCounter = "ottla/calls"
)

// The keys in a step's store are a sequence number and one of these bytes. The value starts with callFormat. The input
// record is an entry of its own, so that the two records together need not fit into one changelog record.
const (
	recordEntry = 0 // the step's record
	sourceEntry = 1 // the input record that caused it, followed by the name of its topic
	callFormat  = 1
)

// A waitingCall is a record whose result has not been emitted.
type waitingCall struct {
	calls.Call
	queue     *CallQueue
	sequence  uint64
	stored    bool
	bytes     int64
	source    *topology.Record // nil if the passing of time caused the record
	input     int              // of source
	topic     string           // of source
	watermark int64            // of the step's input, before the record arrived
}

func (w *waitingCall) String() string {
	n := w.queue.node
	place := fmt.Sprint("partition ", w.queue.partition)
	if w.source != nil {
		place = fmt.Sprintf("topic %s, %s, offset %d", w.topic, place, w.source.Offset)
	}
	return fmt.Sprintf("%s: %s at %s", place, n.Step, n.At)
}

// A CallQueue has the unfinished records of a Call step in one task, in the order of their arrival.
type CallQueue struct {
	task      *Task
	node      *Node
	partition int32
	store     topology.Store
	runner    *calls.Runner
	emit      func(result any, source *topology.Record) error
	limit     int
	rivals    []int // the inputs that must wait while the queue has records; see plan.rivals

	waiting  []*waitingCall
	bytes    int64
	sequence uint64 // of the next record
	counted  *int64 // see waitingCounter
}

// OpenCalls returns the queue of a Call step, and starts the calls for its stored records.
func (t *Task) OpenCalls(
	n *Node, settings calls.Settings, f calls.Func, emit func(result any, source *topology.Record) error,
) *CallQueue {
	q := &CallQueue{
		task:      t,
		node:      n,
		partition: t.Context.Partition(),
		store:     t.Context.Store(n.Name),
		emit:      emit,
		limit:     waitingPerSlot * settings.Concurrency,
		rivals:    t.plan.rivals(n),
		counted:   t.Counter(waitingCounter, 0),
	}
	slots, _ := t.plan.slots.LoadOrStore(n, make(chan struct{}, settings.Concurrency))
	q.runner = calls.NewRunner(calls.Config{
		Settings: settings,
		Func:     f,
		Slots:    slots.(chan struct{}),
		Running:  t.plan.running,
		Wake:     t.Context.Wake,
		Report:   t.Context.Report,
	})
	t.queues = append(t.queues, q)
	t.hooks[n].Flush = q.flush
	t.hooks[n].Close = q.runner.Close
	t.hooks[n].queue = q
	t.Check(q.store.Scan(nil, nil, q.restore))
	for _, w := range q.waiting {
		q.runner.Start(&w.Call)
	}
	return q
}

// checkStoredCalls fails if records were waiting in a Call step that the program no longer has. Their offsets have been
// committed, so they would be lost.
func (t *Task) checkStoredCalls() error {
	missing := t.SavedCounter(waitingCounter)
	for _, q := range t.queues {
		missing -= int64(len(q.waiting))
	}
	if missing > 0 {
		return fmt.Errorf(
			"partition %d: %d records wait in a Call step that the program no longer has under its name: "+
				"run the earlier program until its Status.Lag is 0, or reset the application",
			t.Context.Partition(), missing)
	}
	return nil
}

func (q *CallQueue) restore(key, value []byte, _ int64) (bool, error) {
	r, topic, ok := topology.ReadRecord(bytes.Clone(value[min(len(value), 1):]))
	if !ok || len(key) != 8+1 || value[0] != callFormat || key[8] != recordEntry && len(q.waiting) == 0 {
		return false, fmt.Errorf("store %q does not have the records of a Call step, or is from a newer version",
			q.node.Name)
	}
	if key[8] == recordEntry {
		q.sequence = binary.BigEndian.Uint64(key)
		q.push(r, topology.Start).stored = true
		return true, nil
	}
	// The program may no longer read the topic. Errors then name no input record.
	for i := range q.task.plan.Inputs {
		if q.task.Context.InputTopic(i) == string(topic) {
			q.waiting[len(q.waiting)-1].setSource(r, i)
		}
	}
	return true, nil
}

func (q *CallQueue) push(r topology.Record, watermark int64) *waitingCall {
	w := &waitingCall{queue: q, sequence: q.sequence, watermark: watermark, bytes: int64(len(r.Key) + len(r.Value))}
	w.Record = r
	w.Label = w
	q.sequence++
	q.bytes += w.bytes
	q.waiting = append(q.waiting, w)
	return w
}

func (w *waitingCall) setSource(r topology.Record, input int) {
	w.source = &r
	w.input = input
	w.topic = w.queue.task.Context.InputTopic(input)
}

// Add copies a record into the queue, and starts its call. source may be nil.
func (q *CallQueue) Add(r, source *topology.Record) {
	record := detach(r)
	record.Timestamp = r.Time
	w := q.push(record, q.task.hooks[q.node].watermark)
	if source != nil {
		w.setSource(detach(source), q.task.current)
	}
	q.runner.Start(&w.Call)
}

// detach returns a record that shares no memory with r.
func detach(r *topology.Record) topology.Record {
	c, _, _ := topology.ReadRecord(topology.AppendRecord(nil, r))
	return c
}

func (w *waitingCall) key(entry byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, w.sequence), entry)
}

// flush writes the records that have arrived since the last commit, and are still unfinished.
func (q *CallQueue) flush() (err error) {
	now := q.task.Context.Now()
	for _, w := range q.waiting {
		if w.stored {
			continue
		}
		w.stored = true
		*q.counted++
		err = errors.Join(err,
			q.store.Put(w.key(recordEntry), topology.AppendRecord([]byte{callFormat}, &w.Record), now))
		if w.source == nil {
			continue
		}
		source := topology.Record{Offset: w.source.Offset, Written: w.source.Written}
		if q.task.plan.onError.NeedsRecords {
			source = *w.source
		}
		value := append(topology.AppendRecord([]byte{callFormat}, &source), w.topic...)
		err = errors.Join(err, q.store.Put(w.key(sourceEntry), value, now))
	}
	return err
}

// collect emits the results at the front of the queue.
func (q *CallQueue) collect() (worked bool, err error) {
	for n := 0; n < maxCollected && len(q.waiting) > 0 && q.waiting[0].Done(); n++ {
		w := q.waiting[0]
		q.waiting[0] = nil
		q.waiting = q.waiting[1:]
		q.bytes -= w.bytes
		worked = true
		if err := q.finish(w); err != nil {
			return true, err
		}
	}
	return worked, nil
}

func (q *CallQueue) finish(w *waitingCall) error {
	t := q.task
	if w.stored {
		*q.counted--
		now := t.Context.Now()
		if err := errors.Join(
			q.store.Delete(w.key(recordEntry), now), q.store.Delete(w.key(sourceEntry), now),
		); err != nil {
			return err
		}
	}
	t.current = w.input
	switch {
	case w.Err == nil:
		return q.emit(w.Result, w.source)
	case errors.As(w.Err, new(calls.Panic)):
		return fmt.Errorf("%v: %w", w, w.Err)
	}
	if err := t.Fail(w.source, fmt.Errorf("%s at %s: %w", q.node.Step, q.node.At, w.Err)); err != nil {
		return err
	}
	q.runner.Skip(&w.Call)
	return nil
}

// backgroundTask is a Task with Call steps. It implements topology.Background.
type backgroundTask struct{ *Task }

func (t backgroundTask) Collect() (worked bool, err error) {
	defer t.catch(&err)
	for _, q := range t.queues {
		collected, err := q.collect()
		if err != nil {
			return true, err
		}
		worked = worked || collected
	}
	if !worked {
		return false, nil
	}
	// The emitted records may have held a watermark back.
	return true, t.propagate()
}

func (t backgroundTask) Accepts(input int) bool {
	return !slices.ContainsFunc(t.queues, func(q *CallQueue) bool {
		return len(q.waiting) > 0 &&
			(len(q.waiting) >= q.limit || q.bytes > t.Context.CacheBytes() || slices.Contains(q.rivals, input))
	})
}

func (t backgroundTask) Busy() bool {
	return slices.ContainsFunc(t.queues, func(q *CallQueue) bool { return len(q.waiting) > 0 })
}

func (t backgroundTask) Unfinished(input int) int64 {
	lowest := topology.End
	for _, q := range t.queues {
		for _, w := range q.waiting {
			if w.source != nil && w.input == input {
				lowest = min(lowest, w.source.Offset)
			}
		}
	}
	return lowest
}
