package task

import (
	"math"

	"ottla.dev/ottla/internal/engine/topology"
)

// history describes the records that an input already has when a new application processes its first record. They may
// be in any order, as after the import of a year of orders sorted by customer. If the watermark followed them, the
// first December order would make most of the others late. So the watermark does not start until the whole history has
// been read.
//
// Jumping to December at that point would close a year of windows at once, which needs unbounded memory and a single
// huge transaction. So the task notes the highest event time after every stepRecords records, and the watermark then
// visits these steps, one for each commit.
type history struct {
	end     int64   // the offset after the history's last record
	steps   []int64 // the event times that the watermark has yet to pass, in order
	records int     // processed since the last step was added
}

const (
	// stepRecords is the number of records of a history whose windows close in one commit.
	stepRecords = 1 << 16
	// maxStoredSteps limits the steps in the offset metadata. If there are more, only every nth step is stored, so the
	// watermark takes larger steps after a restart.
	maxStoredSteps = 128
)

// unknownEnd is the value of history.end until SetLogEnd is called. The end is not stored, so a task that is opened
// again before its watermark has started uses the log's end at that time.
const unknownEnd = math.MaxInt64

// awaitsHistory reports whether the watermark of an input has yet to start.
func (t *Task) awaitsHistory(in *input) bool {
	return t.cfg.Layout.Topology.Watermarks && !in.spec.Internal && in.watermark == topology.Start
}

// SetLogEnd reports the offset at which the log of an input ends. A negative offset means that the end is not known.
func (t *Task) SetLogEnd(input int, offset int64) {
	in := &t.inputs[input]
	in.logEnd = offset
	// The end follows the log until the first event time has been seen, so if an empty topic is loaded, the records
	// that it has by then count as history too. After that the end stays fixed, even if the load goes on, or a busy
	// topic would never get a watermark.
	if offset >= 0 && t.awaitsHistory(in) && (in.highest == topology.Start || in.history.end == unknownEnd) {
		in.history.end = offset
	}
}

// inHistory reports whether records of the history have not been processed.
func (in *input) inHistory() bool {
	return in.position() < in.history.end && !(in.empty() && in.exhausted())
}

// noteHistory adds a step if enough records of the history have been processed.
func (in *input) noteHistory(records int) {
	h := &in.history
	if !in.inHistory() {
		return
	}
	h.records += records
	if h.records >= stepRecords && in.highest != topology.Start {
		h.records = 0
		h.steps = append(h.steps, in.highest)
	}
}

// takeStep drops the steps that the watermark has reached. It is called for each commit.
func (in *input) takeStep() {
	h := &in.history
	for len(h.steps) > 0 && in.watermark != topology.Start && minus(h.steps[0], in.spec.Delay) <= in.watermark {
		h.steps = h.steps[1:]
	}
}

// appendSteps appends the number of stored steps, and each as the difference to the previous one.
func (h *history) appendSteps(b []byte) []byte {
	stride := len(h.steps)/maxStoredSteps + 1
	b = appendInts(b, int64(len(h.steps)/stride))
	previous := int64(0)
	for i := stride - 1; i < len(h.steps); i += stride {
		b = appendInts(b, h.steps[i]-previous)
		previous = h.steps[i]
	}
	return b
}

func (d *decoder) steps() (steps []int64) {
	time := int64(0)
	for range d.count(maxStoredSteps) {
		time += d.int()
		steps = append(steps, time)
	}
	return steps
}
