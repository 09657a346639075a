package streams

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
)

// Process is the general step with state. It calls open whenever a task starts, which also happens after
// an aborted transaction, and then passes the task's records to the function that open returns. One
// goroutine at a time calls that function and the callbacks of timers.
//
// Only the contents of stores survive a restart. uses lists the stores and timers that open may open.
// Processors that use the same [Store] share it. Process does not repartition its input, so call
// [Stream.Repartition] after a step that computes keys. Otherwise [New] logs a warning, which
// [Stream.MarkPartitioned] turns off if the keys are unchanged or the state is meant for one partition.
//
// Errors go to the [ErrorPolicy]. Skipping a record does not take back what the function has forwarded or
// stored for it.
//
// Topics that reach the same store, through [Stream.Merge] or because processors share the store, need the
// same partition count and partitioner, as in a join. If records reach a store with the keys of their topic, [Run]
// fails unless a common partitioner has placed them. For state that is meant for one partition, add
// "TOPIC:partitions" to [Config.AcceptChanges].
func Process[K, V, K2, V2 any](
	s Stream[K, V], name string, open func(*Context[K2, V2]) func(Record[K, V]) error, uses ...Resource,
) Stream[K2, V2] {
	b := s.port.b
	n := graph.Node{Step: "Process", Name: name, Order: graph.ExactOrder}
	b.graph().Claim("processor", name)
	var own []string
	var listed []*declaration
	for _, r := range uses {
		if r == nil || r.declaration() == nil {
			b.graph().Errorf("Process: a store was not created by NewStore or NewTimers")
			continue
		}
		d := r.declaration()
		listed = append(listed, d)
		n.Shares = append(n.Shares, d.name)
		if d.problem != "" {
			b.graph().Errorf("store %q %s", d.name, d.problem)
		}
		if d.exclusive || !b.graph().Declare(d) {
			own = append(own, d.name)
			b.graph().DescribeStore(d.name, d.kind, d.keys, d.values)
		}
	}
	if len(uses) > 0 {
		rejectSchemaKeys(b, s.port.node, "Process")
	}
	if s.port.rekeyed && len(listed) > 0 {
		b.graph().Warn("Process has state, but an earlier step has computed the keys, so the records of one key can " +
			"reach several partitions, each with its own state: call Repartition first, or MarkPartitioned if that is right")
	}
	n.Stores = plainStores(b, own...)
	return Stream[K2, V2]{process(s.port, s.port.add(n, open), open, listed)}
}

func process[K, V, K2, V2 any](
	in *port[K, V], n *graph.Node, open func(*Context[K2, V2]) func(Record[K, V]) error, uses []*declaration,
) *port[K2, V2] {
	out := withKeys[K2, V2](in, n)
	in.read(func(t *graph.Task) event.Flow[K, V] {
		c := &Context[K2, V2]{p: &processor{task: t, node: n, uses: uses}, out: event.NewOutlet(t.Scope, out.flow(t))}
		p := c.p
		p.flush = c.out.Flush
		if n.Name != "" {
			p.start()
		}
		handle := open(c)
		p.opened = true
		if handle == nil {
			t.Check(fmt.Errorf("%s: %s: open returned nil", n.At, n.Step))
		}
		t.Check(p.fatal)
		return event.Each(c.out, func(e *event.Event[K, V]) error {
			r := recordOf(e)
			if n.Name != "" {
				if err := p.reach(e.Time); err != nil {
					return err
				}
			}
			p.source = e.Source
			p.time = e.Time
			if err := p.settle(handle(r)); err != nil || n.Name == "" {
				return err
			}
			return p.fire()
		})
	})
	return out
}

// processor is the untyped part of a Context.
type processor struct {
	task    *graph.Task
	node    *graph.Node
	uses    []*declaration
	flush   func() error
	clock   event.StreamClock
	highest *int64 // the highest time of a record or a finite watermark
	source  *topology.Record
	time    int64 // of the current record or timer
	opened  bool
	fatal   error // an error that no policy can skip

	timers         []func(now int64) error
	periodic, wall []*periodic
	closers        []func()
}

type periodic struct {
	interval, next int64
	f              func(time.Time) error
}

// after returns the first multiple of the interval after now.
func (s *periodic) after(now int64) int64 { return engine.Add(now-now%s.interval, s.interval) }

func (p *processor) start() {
	name := "processor " + p.node.Name
	p.clock = p.task.Clock(name)
	p.highest = p.task.Counter(name+"/highest", engine.Start)
	hooks := p.task.Hooks(p.node)
	hooks.Advance = func(watermark int64) error {
		if watermark <= p.clock.Now() {
			return nil
		}
		p.clock.Advance(watermark)
		if watermark != engine.End {
			*p.highest = max(*p.highest, watermark)
		}
		if err := p.fire(); err != nil {
			return err
		}
		return p.flush()
	}
	hooks.Tick = func(now int64) error {
		for _, s := range p.wall {
			if now >= s.next && p.clock.Now() != engine.End {
				s.next += s.after(now - s.next)
				if err := p.call(now, s.f); err != nil {
					return err
				}
			}
		}
		return p.flush()
	}
	hooks.Close = func() {
		for _, f := range slices.Backward(p.closers) {
			f()
		}
	}
}

// reach notes the time of the next record. With Config.Watermarks, the input may be out of order, so only a watermark
// moves the stream time. With Config.Idle alone, the record moves it: watermarks lag behind in a backlog, so timers
// that waited for them would come after later records than with live input.
func (p *processor) reach(at int64) (err error) {
	p.clock.Observe(at)
	// A record from a producer with a wrong clock must not fire all timers.
	if p.task.IdleOnly() && p.task.Context.Plausible(at) {
		// With live input, the wall clock would have fired the timers that are due before the record.
		if now := p.clock.Now(); now != engine.Start && now < at-1 {
			source := p.task.Source
			p.clock.Advance(at - 1)
			*p.highest = max(*p.highest, at-1)
			err = p.fire()
			p.task.Source = source
		}
		p.clock.Advance(at)
	}
	*p.highest = max(*p.highest, at)
	return err
}

// settle returns the error that stops the task after a function of the user has returned err.
func (p *processor) settle(err error) error {
	if p.source == nil {
		p.task.Context.Unprovoked()
	}
	if p.fatal != nil || err == nil {
		return p.fatal
	}
	return fail(p.task, p.node, p.source, err)
}

// check notes an error of a store.
func (p *processor) check(err error) error {
	p.fatal = cmp.Or(p.fatal, err)
	return err
}

func (p *processor) call(now int64, f func(time.Time) error) error {
	// At the end of a bounded run a timer can be in the future, and brokers reject such timestamps.
	p.source = nil
	p.task.Source = nil
	p.time = min(now, max(*p.highest, p.task.Context.Now()))
	return p.settle(f(timeOf(now)))
}

// streamTime returns the stream time, or at the end of a bounded run the last one.
func (p *processor) streamTime() int64 { return min(p.clock.Now(), *p.highest) }

// fire calls what is due by stream time.
func (p *processor) fire() error {
	now := p.clock.Now()
	for _, timers := range p.timers {
		if err := timers(now); err != nil {
			return err
		}
	}
	for _, s := range p.periodic {
		if now >= s.next && p.streamTime() >= 0 {
			s.next = s.after(p.streamTime())
			if err := p.call(p.streamTime(), s.f); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *processor) newPeriodic(interval time.Duration, f func(time.Time) error) *periodic {
	if interval < time.Millisecond || f == nil {
		_ = p.check(fmt.Errorf(
			"%s: invalid periodic call: it needs a function and an interval of at least 1 ms, not %v",
			graph.Caller(), interval))
	}
	return &periodic{interval: max(interval.Milliseconds(), 1), f: f}
}

// A Context connects a processor to its task. K and V are the types of the records that it forwards.
type Context[K, V any] struct {
	p   *processor
	out *event.Outlet[K, V]
}

// A Task is a [Context] of any types.
type Task interface{ processor() *processor }

func (c *Context[K, V]) processor() *processor { return c.p }

// Forward emits a record, which must not be modified afterwards. If its Time is zero, it gets the time of
// the current record or timer. Forward must not be called before open has returned.
func (c *Context[K, V]) Forward(r Record[K, V]) {
	p := c.p
	if !p.opened {
		_ = p.check(fmt.Errorf("%s: Forward was called while the processor was being opened", graph.Caller()))
	}
	if p.fatal != nil {
		return
	}
	e := event.Event[K, V]{
		Key:   r.Key,
		Value: r.Value,
		Meta:  event.Meta{Time: p.time, Source: p.source, NullKey: r.NullKey, Null: r.Tombstone},
	}
	if !r.Time.IsZero() {
		e.Time = r.Time.UnixMilli()
	}
	if err := checkTime(e.Time); err != nil {
		p.fatal = p.settle(err)
		return
	}
	for _, h := range r.Headers {
		e.Headers = append(e.Headers, topology.Header(h))
	}
	p.fatal = c.out.Add(e)
}

// Every calls f with the stream time after the first record, and whenever the stream time has reached
// another multiple of interval since the epoch. Intervals without records cause no calls. At the end of a
// bounded run, f is called once more.
func (c *Context[K, V]) Every(interval time.Duration, f func(now time.Time) error) {
	s := c.p.newPeriodic(interval, f)
	if now := c.p.clock.Now(); now >= 0 {
		s.next = s.after(c.p.streamTime())
	}
	c.p.periodic = append(c.p.periodic, s)
}

// EveryWallClock calls f with the wall time at intervals from now on, with a precision of about 100 ms.
func (c *Context[K, V]) EveryWallClock(interval time.Duration, f func(now time.Time) error) {
	s := c.p.newPeriodic(interval, f)
	s.next = c.p.task.Context.Now() + s.interval
	c.p.wall = append(c.p.wall, s)
}

// OnClose calls f when the task stops on this instance. f must not use the Context or a store, or panic.
func (c *Context[K, V]) OnClose(f func()) { c.p.closers = append(c.p.closers, f) }

// StreamTime returns the stream time of the processor, or the zero time if it has none yet.
func (c *Context[K, V]) StreamTime() time.Time { return timeOrZero(c.p.streamTime()) }

// Partition returns the partition number of the task.
func (c *Context[K, V]) Partition() int32 { return c.p.task.Context.Partition() }

// Source returns the topic and the offset of the input record that caused the current call. If the
// passing of time caused it, they are "" and -1.
func (c *Context[K, V]) Source() (topic string, offset int64) {
	if c.p.source == nil {
		return "", -1
	}
	return c.p.task.Topic(), c.p.source.Offset
}

func timeOrZero(ms int64) time.Time {
	if ms == engine.Start || ms == engine.End {
		return time.Time{}
	}
	return timeOf(ms)
}
