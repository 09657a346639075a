package task

import (
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// Rewind makes an input continue at an offset, after its log was truncated there. Buffered records from
// that offset on are dropped; those that have been processed stay in the results.
func (t *Task) Rewind(input int, offset int64) {
	in := &t.inputs[input]
	for !in.empty() && in.queue[len(in.queue)-1].Offset >= offset {
		in.queue = slices.Delete(in.queue, len(in.queue)-1, len(in.queue))
	}
	in.next = min(in.next, offset)
	in.drained = false
	if in.end > offset {
		// The rest of a bounded run's input is lost, and the new log may never grow that far.
		in.end = offset
	}
	// The position may return to the committed offset, but its leader epoch will differ.
	t.changed = true
}

// ReportLoss passes the truncation of an input or a changelog to the front end, if that observes it.
func (t *Task) ReportLoss(cause string) {
	t.changed = true // the front end may save the cause with the next commit
	if observer, ok := t.front.(topology.LossObserver); ok {
		observer.Lost(cause)
	}
}
