package task

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file derives the watermarks of a task's inputs. For a user topic, the watermark is the highest event time minus
// a delay. That rule fails for a repartition topic, which mixes the records of many tasks: if one upstream task has
// reached 10:05 and another only 10:00, the first would make all records of the second late. So at its commits, each
// task writes its own watermark, called a mark, to every partition of the repartition topic, and a reader takes the
// lowest mark of all upstream tasks.
//
// A partition without traffic would then stop time for the whole application. So after Options.Idle its mark is flagged
// as idle, and no longer counts towards the minimum.

// MarkHeader is the only header of a watermark record in a repartition topic. The record's key is null.
const MarkHeader = "ottla.watermark"

// A Holder is the partition that holds a watermark back. Topic is empty if there is none.
type Holder struct {
	Topic     string
	Partition int32
}

// A mark is the progress of an input or of an upstream task.
type mark struct {
	time   int64
	idle   bool // the source has been silent, so its time does not hold the others back
	holder Holder
}

// counts reports whether a mark holds time back.
func (m mark) counts() bool { return !m.idle && m.time != topology.End }

// IsMark reports whether a record of a repartition topic is a watermark record.
func IsMark(r *topology.Record) bool {
	return r.Key == nil && len(r.Headers) == 1 && r.Headers[0].Key == MarkHeader
}

func (in *input) isMark(r *topology.Record) bool { return in.spec.Internal && IsMark(r) }

// grow makes room for the marks of n tasks of a writer, which is a sub-topology that writes the input's topic.
func (in *input) grow(writer, n int) {
	for len(in.marks[writer]) < n {
		in.marks[writer] = append(in.marks[writer], mark{time: topology.Start})
	}
}

// receive applies a watermark record.
func (in *input) receive(value []byte, layout *topology.Layout, now int64) error {
	writer, partition, m, err := decodeMark(value)
	if err != nil {
		return err
	}
	if writer >= len(in.marks) {
		return fmt.Errorf("watermark of writer %d, but the topology has %d; %s",
			writer, len(in.marks), layout.ResetAdvice())
	}
	// The writer may have more tasks than this instance knows, if its input has just got more partitions.
	in.grow(writer, partition+1)
	old := &in.marks[writer][partition]
	m.time = max(m.time, old.time) // a writer's time never moves back
	*old = m
	wasIdle := in.own.idle
	in.own = in.lowestMark()
	if wasIdle && in.own.counts() {
		in.resumedAt = now
	}
	return nil
}

// awaitsWriters reports whether the input's watermark must pause, because all upstream tasks were idle and only some
// have resumed. New traffic reaches them at slightly different times, and the first task must not make the records of
// the others late. The pause lasts at most for the idle time.
func (t *Task) awaitsWriters(in *input) bool {
	if in.resumedAt == topology.Start || t.now-in.resumedAt >= t.cfg.Idle || !in.own.counts() {
		return false
	}
	isIdle := func(m mark) bool { return m.idle }
	return slices.ContainsFunc(in.marks, func(marks []mark) bool { return slices.ContainsFunc(marks, isIdle) })
}

// precedes reports whether m rather than other determines a watermark. Active marks come first, then idle marks with a
// time, then empty marks, and last End. Within each kind, the lower time comes first.
func (m mark) precedes(other mark) bool {
	switch {
	case m.counts() != other.counts():
		return m.counts()
	case m.empty() && other.time != topology.End:
		return false
	case other.empty():
		return m.time != topology.End
	}
	return m.time < other.time
}

// empty reports whether the source is idle and has never had an event time.
func (m mark) empty() bool { return m.idle && m.time == topology.Start }

// lowestMark returns the mark that determines the watermark of a repartition topic; see precedes.
func (in *input) lowestMark() mark {
	if !in.spec.Internal {
		return mark{time: topology.Start}
	}
	lowest := mark{time: topology.End}
	for _, marks := range in.marks {
		for _, m := range marks {
			if m.precedes(lowest) {
				lowest = m
			}
		}
	}
	return lowest
}

// minus returns t-d, saturated at Start. d must not be negative.
func minus(t, d int64) int64 {
	if t < topology.Start+d {
		return topology.Start
	}
	return t - d
}

// capAtNow limits an event time to the wall time. Otherwise one record from a producer whose clock is a year ahead
// would make all records late for a year.
func (t *Task) capAtNow(time int64) int64 {
	if t.cfg.TrustFuture {
		return time
	}
	return min(time, t.now)
}

// isIdle reports whether a user topic has been silent for the idle time while it was reachable.
func (t *Task) isIdle(in *input) bool {
	silence := in.quiet.Until - max(in.quiet.Since, in.lastRecord)
	return t.cfg.Idle > 0 && in.empty() && in.drained && silence >= t.cfg.Idle
}

// userMark returns the progress of a user topic.
func (t *Task) userMark(in *input) mark {
	holder := Holder{in.topic.Name, t.cfg.Partition}
	switch {
	case in.inHistory():
		// The records that existed at the start may be in any order. The watermark waits for them, and then catches up
		// in steps; see history.
		return mark{time: topology.Start, holder: holder}
	case len(in.history.steps) > 0:
		return mark{time: minus(in.history.steps[0], in.spec.Delay), holder: holder}
	case in.empty() && in.exhausted():
		return mark{time: topology.End}
	// The partition is still empty. Following the wall clock would make old records late if they are loaded afterwards.
	case t.isIdle(in) && in.highest == topology.Start:
		return mark{time: topology.Start, idle: true}
	case t.isIdle(in):
		// Follow the wall clock, so that the last windows close, but only as far as the broker has confirmed the
		// silence.
		return mark{time: minus(max(t.capAtNow(in.highest), in.quiet.Until), in.spec.Delay), idle: true}
	}
	return mark{
		time:   min(minus(t.capAtNow(in.highest), in.spec.Delay), topology.End-1), // an event time must not look like End
		holder: holder,
	}
}

// advance computes the watermark of each input, and passes it to the operators if it has risen.
func (t *Task) advance() error {
	continuous := t.cfg.Layout.Topology.Watermarks
	if !continuous && !t.cfg.Bounded {
		return nil
	}

	floor := topology.End              // the lowest time of the inputs that count, apart from feedback
	idle := false                      // an input is idle
	external := false                  // an input is not feedback
	lowest := mark{time: topology.End} // of all inputs, apart from feedback
	// Summarize the inputs. A feedback input, which the task's own output can reach, only reflects the task's own
	// progress. It is left out, or the task would wait for itself.
	for i := range t.inputs {
		in := &t.inputs[i]
		if !in.spec.Internal {
			in.own = t.userMark(in)
		}
		external = external || !in.feedback
		idle = idle || in.own.idle
		if in.own.counts() && !in.feedback {
			floor = min(floor, t.timeOf(in))
		}
		if !in.feedback && in.own.precedes(lowest) {
			lowest = in.own
		}
	}

	t.idle = idle && floor == topology.End &&
		(external || !slices.ContainsFunc(t.inputs, func(in input) bool { return in.own.counts() }))
	for i := range t.inputs {
		in := &t.inputs[i]
		w := t.timeOf(in)
		// An idle input that has never had a record takes its time from the other inputs.
		if in.own.empty() && lowest.time != topology.End {
			w = lowest.time
		}
		// An idle input must not run ahead of the active inputs. It follows the wall clock only if none is active.
		if in.own.idle && w != topology.End {
			w = min(w, floor)
		}
		if w <= in.watermark || !continuous && w != topology.End {
			continue
		}
		in.watermark = w
		// End must be committed, because the instances learn from the offsets that a bounded run is over.
		t.changed = t.changed || w == topology.End
		if err := t.front.Advance(i, w); err != nil {
			return err
		}
	}
	return nil
}

// timeOf returns the time that an input has reached by its own progress.
func (t *Task) timeOf(in *input) int64 {
	if t.awaitsWriters(in) {
		return in.watermark
	}
	return in.own.time
}

// holder returns the partition that holds the task's watermark back, for the status. Marks carry their holder, so this
// can be a user topic several repartitions upstream.
func (t *Task) holder() Holder {
	var lowest *input
	for i := range t.inputs {
		if in := &t.inputs[i]; in.own.counts() && !in.feedback && (lowest == nil || in.own.time < lowest.own.time) {
			lowest = in
		}
	}
	switch {
	case lowest == nil:
		return Holder{}
	case lowest.own.holder.Topic == "": // no upstream task has reported
		return Holder{lowest.topic.Name, t.cfg.Partition}
	}
	return lowest.own.holder
}

// An output is a task's use of one output topic.
type output struct {
	topic      int
	partitions int32
	writer     int // the sub-topology's index among the writers; -1 for a user topic
	watermark  int64
	sent       mark
	sentAt     int64
	announced  bool     // a mark has been sent since the task was opened
	stamper    *stamper // nil unless the topic is ordered
}

func (t *Task) openOutputs() {
	for _, i := range t.layout.Outputs {
		topic := &t.cfg.Layout.Topics[i]
		t.outputs = append(t.outputs, output{
			topic:      i,
			partitions: topic.Partitions,
			writer:     slices.Index(topic.Writers, t.cfg.Sub),
			watermark:  topology.Start,
		})
	}
}

// sendMarks writes the watermarks that have changed to all partitions of their repartition topics.
func (t *Task) sendMarks() error {
	for i := range t.outputs {
		out := &t.outputs[i]
		// Several outputs may share a topic. The first of them sends the mark for all.
		if out.writer < 0 || slices.Index(t.layout.Outputs, out.topic) != i {
			continue
		}
		m := t.outputMark(out.topic)
		switch {
		case m.time != topology.End && !t.cfg.Layout.Topology.Watermarks:
			continue
		case out.announced && m == out.sent:
			continue
		// An idle mark follows the wall clock and so always differs. Limit its rate, or an idle task would commit
		// constantly.
		case out.announced && m.idle && out.sent.idle && t.now-out.sentAt < t.cfg.IdleMarkInterval:
			continue
		}
		r := topology.Record{
			Value:   encodeMark(out.writer, int(t.cfg.Partition), m),
			Headers: []topology.Header{{Key: MarkHeader}},
			Time:    max(t.now, 0),
		}
		// The mark must be sorted after all records that the task has written.
		if out.stamper != nil && t.ordering() {
			r.Value = appendInts(r.Value, t.progress.highest)
		}
		for p := range out.partitions {
			if err := t.cfg.Sink.Write(out.topic, p, &r); err != nil {
				return err
			}
		}
		out.sent = m
		out.sentAt = t.now
		out.announced = true
		t.changed = true
	}
	return nil
}

// outputMark returns the lowest watermark of the outputs to a topic.
func (t *Task) outputMark(topic int) mark {
	time := topology.End
	for _, out := range t.outputs {
		if out.topic == topic {
			time = min(time, out.watermark)
		}
	}
	if time == topology.End || t.Ended() {
		return mark{time: topology.End}
	}
	return mark{time, t.idle && !t.Busy(), t.holder()}
}
