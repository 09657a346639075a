// Package task has the logic of one stream processing task that needs no network, disk or clock. The runtime and the
// in-memory test driver both use it, so a test sees the same order of records and the same watermarks as a cluster.
//
// A Task wraps the front end: the operators of a streams application or a SQL query, behind the interface
// topology.Task. It buffers the records of its inputs, merges them by time and passes them to the front end. It derives
// watermarks and sends them through repartition topics. And it keeps store writes in memory until they are committed.
//
// The caller pushes records, calls Step and Tick, and commits with Prepare, Store.Apply and Committed.
// After a failed commit it closes the task and opens a new one. One goroutine at a time uses a Task.
//
// To run the main tests of this package:
//
//	go test ./internal/engine/task ./internal/engine/driver ./internal/engine/runtime
package task

import (
	"fmt"

	"ottla.dev/ottla/internal/engine/topology"
)

// A Sink takes the records that a task writes, and copies them. topic is an index into Layout.Topics.
type Sink interface {
	Write(topic int, partition int32, r *topology.Record) error
}

// A Position is the committed offset of an input, with its metadata.
type Position struct {
	Offset   int64
	Metadata string
}

// Options are the settings that all tasks of an application share. Times are in milliseconds.
type Options struct {
	Batch int // at most topology.MaxBatch
	// Bounded means that the caller sets the end of each user input with SetEnd.
	Bounded bool
	// Records of user topics are skipped unless From ≤ time < Until. 0 means no bound.
	From, Until int64
	// Idle and MaxTaskIdle are as in the runtime's Config.
	Idle, MaxTaskIdle int64
	// IdleMarkInterval limits how often a watermark that follows the wall clock is sent.
	IdleMarkInterval int64
	CacheBytes       func() int64
	// TrustFuture lets times ahead of the wall clock advance the watermark. It is for tests without a clock.
	TrustFuture bool
}

// Config describes a task.
type Config struct {
	Options
	Layout    *topology.Layout
	Sub       int
	Partition int32
	Positions []Position // for each input
	Bases     []Base     // for each store
	Globals   []Base     // for each global store
	Sink      Sink
}

// Counts are numbers of records.
type Counts struct{ Processed, Late, Bad int64 }

// A Task drives the front end's task for one partition of a sub-topology.
type Task struct {
	cfg     Config
	spec    *topology.Subtopology
	layout  *topology.SubLayout
	front   topology.Task // the front end's task
	inputs  []input
	outputs []output
	stores  []*Store
	globals []*Store
	samples []keySample // for each input

	now        int64
	state      state  // stored with each commit
	counts     Counts // since the last commit
	lastBad    error
	idle       bool // the inputs are idle, so downstream tasks need not wait for this task's watermark
	changed    bool // there is something to commit
	wantCommit bool
}

// Open opens the front end's task at the wall time now.
func Open(cfg Config, now int64) (*Task, error) {
	top := cfg.Layout.Topology
	t := &Task{cfg: cfg, spec: &top.Subtopologies[cfg.Sub], layout: &cfg.Layout.Subs[cfg.Sub], now: now}
	t.state.streamTime = topology.Start
	for i := range t.spec.Stores {
		t.stores = append(t.stores, &Store{spec: &t.spec.Stores[i], base: cfg.Bases[i]})
	}
	for i, g := range top.Globals {
		t.globals = append(t.globals, NewReader(g.Store, cfg.Globals[i]))
	}
	t.openOutputs()
	t.inputs = make([]input, len(t.spec.Inputs))
	for i := range t.inputs {
		if err := t.openInput(i); err != nil {
			return nil, err
		}
	}
	t.sampleKeys()

	front, err := t.spec.Open((*taskContext)(t))
	if err != nil {
		return nil, err
	}
	t.front = front
	// Operators do not store their watermarks, so pass them the committed watermarks again.
	for i := range t.inputs {
		if w := t.inputs[i].watermark; w != topology.Start {
			if err := front.Advance(i, w); err != nil {
				front.Close()
				return nil, err
			}
		}
	}
	return t, nil
}

// Close closes the front end's task.
func (t *Task) Close() { t.front.Close() }

// Step processes one batch of records or one watermark record. It returns false if the task has to wait for input.
func (t *Task) Step(now int64) (bool, error) {
	t.now = now
	i, n := t.choose()
	if n == 0 {
		if t.cfg.Bounded { // an input may have reached its end without a record
			return false, t.advance()
		}
		return false, nil
	}
	in := &t.inputs[i]
	batch := in.queue[in.head : in.head+n]
	in.head += n
	t.changed = true
	if in.isMark(&batch[0]) {
		if err := in.receive(batch[0].Value, t.cfg.Layout, now); err != nil {
			return false, fmt.Errorf("topic %q, partition %d, offset %d: %w",
				in.topic.Name, t.cfg.Partition, batch[0].Offset, err)
		}
	} else if err := t.process(i, batch); err != nil {
		return false, err
	}
	clear(batch) // releases the fetched bytes
	if in.head == len(in.queue) {
		in.queue = in.queue[:0]
		in.head = 0
		in.emptySince = now
	}
	// Watermarks move after the batch, so a record never makes another record of its batch late.
	return true, t.advance()
}

func (t *Task) process(i int, batch []topology.Record) error {
	if err := t.checkPartitioner(i, batch); err != nil {
		return err
	}
	in := &t.inputs[i]
	// Read the times first, because the front end may overwrite the batch.
	highest := topology.Start
	for j := range batch {
		highest = max(highest, batch[j].Time)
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

// Tick passes the wall time to the front end, and lets inputs become idle.
func (t *Task) Tick(now int64) error {
	t.now = now
	if err := t.advance(); err != nil || t.Ended() {
		return err
	}
	return t.front.Tick(now)
}

// Ended reports whether all inputs have reached End.
func (t *Task) Ended() bool {
	for i := range t.inputs {
		if t.inputs[i].watermark != topology.End {
			return false
		}
	}
	return true
}

// DirtyBytes returns the memory that uncommitted store writes take.
func (t *Task) DirtyBytes() (n int64) {
	for _, s := range t.stores {
		n += s.dirtyBytes()
	}
	return n
}

// WantsCommit reports whether the front end has requested a commit.
func (t *Task) WantsCommit() bool { return t.wantCommit }

// Store returns the store with an index of Subtopology.Stores.
func (t *Task) Store(i int) *Store { return t.stores[i] }

// Prepare flushes the front end, and writes the changelog records and watermarks to the sink. It returns the position
// to commit for each input, or nil if the task has nothing to commit.
func (t *Task) Prepare(now int64) ([]Position, error) {
	t.now = now
	// The flush goes first, because it writes to the stores and may emit records.
	if err := t.front.Flush(); err != nil {
		return nil, err
	}
	t.wantCommit = false
	for i, s := range t.stores {
		if s.failed != nil {
			return nil, s.failed
		}
		t.changed = t.changed || s.Dirty()
		if topic := t.layout.Changelogs[i]; topic >= 0 && s.Dirty() {
			if err := s.log(t.cfg.Sink, topic, t.cfg.Partition); err != nil {
				return nil, err
			}
		}
	}

	// Watermarks must follow all emitted records, which would otherwise be late downstream.
	if err := t.sendMarks(); err != nil {
		return nil, err
	}
	for i := range t.inputs {
		t.inputs[i].takeStep()
		// A position can move without any processing, past transaction markers and skipped records.
		t.changed = t.changed || t.inputs[i].position() != t.inputs[i].committed
	}
	if !t.changed {
		return nil, nil
	}
	return t.Positions(nil), nil
}

// Positions returns the same positions as Prepare, with the ends of the task's changelogs added to the metadata. These
// ends are known only after the sink has delivered the records that Prepare wrote.
func (t *Task) Positions(changelogs []ChangelogEnd) []Position {
	t.state.changelogs = changelogs
	positions := make([]Position, len(t.inputs))
	shared := &t.state // stored with the first input that is present
	for i := range t.inputs {
		if in := &t.inputs[i]; in.present {
			positions[i] = Position{in.position(), encodeMetadata(in, shared)}
			shared = nil
		}
	}
	return positions
}

// Committed notes that the positions of Prepare have been committed. It returns the counts since the
// previous commit.
func (t *Task) Committed() Counts {
	for i := range t.inputs {
		t.inputs[i].committed = t.inputs[i].position()
	}
	counts := t.counts
	t.counts = Counts{}
	t.changed = false
	return counts
}

// Status describes a task, including its uncommitted work.
type Status struct {
	StreamTime, Watermark int64
	Holder                Holder
	Late, Bad             int64 // over the life of the application
	Corrected             int64 // likewise
	LastBad               error // since the task was opened
}

// Status returns the task's status.
func (t *Task) Status() Status {
	s := Status{
		StreamTime: t.state.streamTime,
		Watermark:  topology.End,
		Late:       t.state.late,
		Bad:        t.state.bad,
		Corrected:  t.state.corrected,
		LastBad:    t.lastBad,
	}
	for i := range t.inputs {
		s.Watermark = min(s.Watermark, t.inputs[i].watermark)
	}
	if t.cfg.Layout.Topology.Watermarks {
		s.Holder = t.holder()
	}
	return s
}
