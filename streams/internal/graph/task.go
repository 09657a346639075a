package graph

import (
	"cmp"
	"fmt"
	"runtime/debug"
	"slices"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
)

// Task runs the nodes of a sub-topology for one partition number.
type Task struct {
	*event.Scope
	plan    *plan
	sources [][]func([]topology.Record) error // by input
	hooks   map[*Node]*Hooks
	memo    map[any]any
	inputs  []int64 // watermarks
	current int     // the input whose batch is being processed
	err     error   // of opening
	queues  []*CallQueue
	kept    topology.Origin // the last result of Origin that has a copy of its record
}

// Hooks are the functions that a task calls for a node. Each may be nil.
type Hooks struct {
	Advance func(watermark int64) error
	Tick    func(now int64) error
	Flush   func() error
	Close   func()

	watermark int64 // of the node's input
	queue     *CallQueue
}

// passed returns the watermark of the node's output. It stays where it was when the oldest unfinished record arrived, or
// the result of that record would be late.
func (h *Hooks) passed() int64 {
	if h.queue != nil && len(h.queue.waiting) > 0 {
		return h.queue.waiting[0].watermark
	}
	return h.watermark
}

func (p *plan) open(ctx topology.Context) (_ topology.Task, err error) {
	t := &Task{
		plan:    p,
		sources: make([][]func([]topology.Record) error, len(p.Inputs)),
		hooks:   map[*Node]*Hooks{},
		memo:    map[any]any{},
	}
	t.inputs = slices.Repeat([]int64{topology.Start}, len(p.Inputs))
	policy := p.policy
	policy.Fail = func(source *topology.Record, cause error) error { return p.onError.Handle(t, source, cause) }
	if t.Scope, err = event.NewScope(ctx, policy); err != nil {
		return nil, err
	}
	for _, n := range p.nodes {
		t.hooks[n] = &Hooks{watermark: topology.Start}
	}
	if err := cmp.Or(t.openSources(), t.err, t.checkStoredCalls()); err != nil {
		t.Close()
		return nil, err
	}
	if len(t.queues) > 0 {
		return backgroundTask{t}, nil
	}
	return t, nil
}

// openSources opens the nodes that read topics, which open the nodes that follow them.
func (t *Task) openSources() (err error) {
	defer t.catch(&err)
	p := t.plan
	for _, n := range p.nodes {
		if i := p.input(n); i >= 0 {
			run := Inspection{t.Context.Partition(), reachesTable(p.program, n), p.accepted}
			source := run.inspected(n.Source.Inspectors, n.Source.Open(t))
			if p.from > 0 && p.Inputs[i].Table && !n.Source.Table {
				source = since(p.from, source)
			}
			t.sources[i] = append(t.sources[i], source)
		}
	}
	return nil
}

// catch is deferred. It turns a panic of a user's function into an error, because the caller of Run cannot
// recover on the task's goroutine.
func (t *Task) catch(err *error) {
	source := t.Source
	t.Source = nil
	cause := recover()
	if cause == nil {
		return
	}
	place := fmt.Sprint("partition ", t.Context.Partition())
	if source != nil {
		place = fmt.Sprintf("topic %s, %s, offset %d", t.Topic(), place, source.Offset)
	}
	*err = fmt.Errorf("%s: panic: %v\n\n%s", place, cause, debug.Stack())
}

// since skips the records before the start of a run, for a stream whose topic is also that of a table.
func since(from int64, source func([]topology.Record) error) func([]topology.Record) error {
	return func(batch []topology.Record) error {
		for i, r := range batch {
			if r.Time >= from || r.Time < 0 {
				if err := source(batch[i : i+1]); err != nil {
					return err
				}
			}
		}
		return nil
	}
}

// Check makes the opening of the task fail if err is not nil.
func (t *Task) Check(err error) { t.err = cmp.Or(t.err, err) }

// IdleOnly returns Options.IdleOnly.
func (t *Task) IdleOnly() bool { return t.plan.idle }

// Hooks returns the hooks of a node.
func (t *Task) Hooks(n *Node) *Hooks { return t.hooks[n] }

// NeedsOld reports whether the events of a node can reach one with ReadsOld.
func (t *Task) NeedsOld(from *Node) bool {
	reached := map[*Node]bool{from: true}
	for _, n := range t.plan.nodes { // parents precede their children
		if !slices.ContainsFunc(n.Parents, func(parent *Node) bool { return reached[parent] }) {
			continue
		}
		if n.ReadsOld {
			return true
		}
		reached[n] = true
	}
	return false
}

// Output returns the index of an output.
func (t *Task) Output(o topology.Output) int { return slices.Index(t.plan.Outputs, o) }

// Topic returns the topic of the record that is being processed.
func (t *Task) Topic() string { return t.Context.InputTopic(t.current) }

// Reads reports whether a user topic is an input of the program.
func (t *Task) Reads(topic string) bool {
	return slices.ContainsFunc(t.plan.program, func(n *Node) bool {
		return n.Source != nil && !n.Source.Internal && n.Source.Topic == topic
	})
}

// Observe reports the event time of the record that is being processed.
func (t *Task) Observe(time int64) {
	if t.plan.Inputs[t.current].Observed {
		t.Context.Observe(t.current, time)
	}
}

// Once returns the task's value for a key, which create returns at the first call.
func Once[T any](t *Task, key any, create func() T) T {
	v, ok := t.memo[key]
	if !ok {
		v = create()
		t.memo[key] = v
	}
	return v.(T)
}

func (t *Task) Process(input int, batch []topology.Record) (err error) {
	defer t.catch(&err)
	t.current = input
	for part := range slices.Chunk(batch, t.Batch) {
		for _, source := range t.sources[input] {
			if err := source(part); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *Task) Advance(input int, watermark int64) (err error) {
	defer t.catch(&err)
	t.inputs[input] = watermark
	return t.propagate()
}

// propagate passes the watermarks of the inputs through the nodes to the outputs.
func (t *Task) propagate() error {
	outputs := slices.Repeat([]int64{topology.End}, len(t.plan.Outputs))
	for _, n := range t.plan.nodes {
		w := topology.End
		h := t.hooks[n]
		if n.Source != nil {
			w = t.inputs[t.plan.input(n)]
		}
		for _, parent := range n.Parents {
			w = min(w, engine.Add(t.hooks[parent].passed(), -parent.Delay))
		}
		if w > h.watermark {
			h.watermark = w
			if h.Advance != nil {
				if err := h.Advance(w); err != nil {
					return err
				}
			}
		}
		if n.Sink != nil {
			i := t.Output(*n.Sink)
			outputs[i] = min(outputs[i], w)
		}
	}
	for i, w := range outputs {
		if t.plan.Outputs[i].Internal && w != topology.Start {
			t.Context.Advance(i, w)
		}
	}
	return nil
}

func (t *Task) Tick(now int64) (err error) {
	defer t.catch(&err)
	for _, n := range t.plan.nodes {
		if tick := t.hooks[n].Tick; tick != nil {
			if err := tick(now); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *Task) Flush() (err error) {
	defer t.catch(&err)
	for _, n := range t.plan.nodes {
		if flush := t.hooks[n].Flush; flush != nil {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	return t.Scope.Flush()
}

func (t *Task) Close() {
	for _, n := range t.plan.nodes {
		if h := t.hooks[n]; h.Close != nil {
			h.Close()
		}
	}
}
