package task

import (
	"math"

	"ottla.dev/ottla/internal/engine/topology"
)

// history is what an input holds when its first record is processed. It may be in any order, so the watermark
// waits until it has been read. The watermark then crosses it in steps, one for each commit, because closing all
// its windows at once would need unbounded memory and a single transaction.
type history struct {
	end     int64   // the offset after it
	steps   []int64 // the event times that the watermark has yet to pass, in order
	records int     // processed since the last step was added
}

const (
	// stepRecords is the number of records of a history whose windows close in one commit.
	stepRecords = 1 << 16
	// maxStoredSteps limits the steps in the offset metadata. After a restart they are larger instead.
	maxStoredSteps = 128
)

// unknownEnd is the end of a history until the caller has reported it. It is not stored, so a task that is
// opened again before its watermark has started takes the end at that time.
const unknownEnd = math.MaxInt64

// awaitsHistory reports whether the watermark of an input has yet to start.
func (t *Task) awaitsHistory(in *input) bool {
	return t.cfg.Layout.Topology.Watermarks && !in.spec.Internal && in.watermark == topology.Start
}

// SetLogEnd reports where the log of an input ends, which is the end of its history until a record has a time.
// A negative offset means that it is not known.
func (t *Task) SetLogEnd(input int, offset int64) {
	in := &t.inputs[input]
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
