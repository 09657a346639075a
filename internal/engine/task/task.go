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
	"sync/atomic"

	"ottla.dev/ottla/internal/engine/topology"
)

// A Sink takes the records that a task writes, and copies them. topic is an index into Layout.Topics.
type Sink interface {
	Write(topic int, partition int32, r *topology.Record) error
	// WriteFor is like Write. If the broker rejects the record, the sink's owner calls origin.Reject before it commits.
	WriteFor(topic int, partition int32, r *topology.Record, origin Origin) error
	// Lookup returns an index for a topic that is not in the layout, or an error with topology.ErrNoTopic.
	Lookup(name string) (topic int, partitions int32, err error)
}

// An Origin is the task and the input record that have caused a record.
type Origin struct {
	Task *Task
	topology.Origin
}

// Reject tells the task that the broker has rejected the record. The task may write other records, and its positions
// may change.
func (o Origin) Reject(topic string, cause error) error {
	return o.Task.front.(topology.Rejecter).Reject(o.Origin, topic, cause)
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
	// Clock returns the wall time. If it is nil, the time that a batch takes is not limited.
	Clock func() int64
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
	// Interrupt, Wake and Report implement the methods of topology.Context. Interrupt may be nil.
	Interrupt *atomic.Bool
	Wake      func()
	Report    func(error)
	// Search must be the same each time that the task is opened. It may be nil if the caller never calls Narrow.
	Search *Search
	// KeyGroups has the group of each user topic whose keys are tested. All tasks of an instance share them.
	KeyGroups map[string]*KeyGroup
}

// Counts are numbers of records.
type Counts struct{ Processed, Late, Bad, Ignored int64 }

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

	background topology.Background // front, if it has steps that work in the background
	part       int                 // the number of records for the next call of a paced front end
	order      *orderer            // nil unless an input is ordered
	progress   *progress           // nil unless the readers of an ordered topic wait for this task

	// taken counts the records since the last commit, of which the last is at lastOffset in lastInput; see Search.
	taken, lastInput int
	lastOffset       int64
	unprovoked       bool // see topology.Context.Unprovoked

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
	if cfg.Interrupt == nil {
		cfg.Interrupt = new(atomic.Bool)
	}
	if cfg.Search == nil {
		cfg.Search = &Search{}
	}
	t := &Task{cfg: cfg, spec: &top.Subtopologies[cfg.Sub], layout: &cfg.Layout.Subs[cfg.Sub], now: now}
	t.state.streamTime = topology.Start
	t.part = 1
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
	if err := t.openKeyGroups(); err != nil {
		return nil, err
	}
	t.sampleKeys()
	t.describe()
	t.openStampers()
	t.openOrder()

	front, err := t.spec.Open((*taskContext)(t))
	if err != nil {
		return nil, err
	}
	t.front = front
	t.background, _ = front.(topology.Background)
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

// Tick passes the wall time to the front end, and lets inputs become idle.
func (t *Task) Tick(now int64) error {
	t.now = now
	if err := t.advance(); err != nil || t.Ended() {
		return err
	}
	return t.front.Tick(now)
}

// Ended reports whether all inputs have reached End, and the front end has emitted all their results.
func (t *Task) Ended() bool {
	for i := range t.inputs {
		if t.inputs[i].watermark != topology.End {
			return false
		}
	}
	return !t.Busy()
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
		in := t.inputs[i]
		if !in.present {
			continue
		}
		in.progress = t.progressOf(i)
		in.released.before = max(in.released.before, in.admitted())
		// The instances take a committed End to mean that a bounded run is over.
		if t.Busy() {
			in.watermark = min(in.watermark, topology.End-1)
		}
		positions[i] = Position{in.position(), encodeMetadata(&in, shared)}
		shared = nil
	}
	return positions
}

// Committed notes that the positions of Prepare have been committed. It returns the counts since the
// previous commit.
func (t *Task) Committed() Counts {
	for i := range t.inputs {
		t.inputs[i].committed = t.inputs[i].position()
	}
	t.cfg.Search.committed(t.taken)
	t.taken = 0
	t.unprovoked = false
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
