package task

import (
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// After an unclean leader election, a log that a task has read up to offset 100 may end at 90, and new records then get
// the offsets from 90 on. A task that stayed at 100 would skip them. The runtime detects the truncation, and calls the
// methods in this file.

// Rewind makes an input continue at the offset at which its log was truncated. Buffered records from that offset on are
// dropped. Lost records that have already been processed stay in the results.
func (t *Task) Rewind(input int, offset int64) {
	in := &t.inputs[input]
	for !in.empty() && in.queue[len(in.queue)-1].Offset >= offset {
		in.queue = slices.Delete(in.queue, len(in.queue)-1, len(in.queue))
	}
	in.next = min(in.next, offset)
	in.drained = false
	// New records will get the lost offsets, and have been neither processed nor cleared. Lost records that are held for
	// sorting count as processed.
	in.released.before = min(in.released.before, offset)
	in.released.highest = min(in.released.highest, offset-1)
	if in.held == nil {
		in.settled = min(in.settled, offset)
	}
	if in.end > offset {
		// The rest of a bounded run's input is lost, and the new log may never grow that far.
		in.end = offset
	}
	// The watermark must not wait for lost records either.
	if in.history.end != unknownEnd {
		in.history.end = min(in.history.end, offset)
	}
	// Force a commit. The position may return to the committed offset, but its leader epoch will differ.
	t.changed = true
}

// Position returns the offset of an input's first record that has not been processed.
func (t *Task) Position(input int) int64 { return t.inputs[input].position() }

// ReportLoss reports the truncation of an input or a changelog to the application's code (the front end), if that code
// implements topology.LossObserver.
func (t *Task) ReportLoss(cause string) {
	t.changed = true // the front end may save the cause with the next commit
	if observer, ok := t.front.(topology.LossObserver); ok {
		observer.Lost(cause)
	}
}
