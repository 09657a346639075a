package streams

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/internal/shape"
)

// A Resource is a [Store] or [Timers].
type Resource interface{ declaration() *declaration }

// declaration is the identity of a resource.
type declaration struct {
	name      string
	exclusive bool   // only one processor may use it
	problem   string // with its serdes

	kind         string // see shape.Contents
	keys, values shape.Format
}

// problemOf describes why a serde does not suit a store, or returns "". What JSON loses would be in the
// cache, and disappear at a restart.
func problemOf[T any](serde Serde[T]) string {
	if serde == nil {
		return "has a nil serde"
	}
	if _, isJSON := serde.(*jsonSerde[T]); isJSON {
		if lost := lostInJSON(reflect.TypeFor[T](), map[reflect.Type]bool{}); lost != "" {
			return fmt.Sprintf("cannot hold %v as JSON, because it would lose %s: change the type or the serde",
				reflect.TypeFor[T](), lost)
		}
	}
	return ""
}

// listedBy returns an error unless the processor was given the resource.
func (d *declaration) listedBy(p *processor) error {
	if slices.Contains(p.uses, d) {
		return nil
	}
	return p.check(fmt.Errorf("%s: the store or timers must be among the last arguments of Process at %s",
		graph.Caller(), p.node.At))
}

// A Store declares a key-value store for [Process]. Each task has its own part of it. Writes are
// committed together with the task's outputs.
type Store[K, V any] struct {
	d      *declaration
	keys   Serde[K]
	values Serde[V]
}

// NewStore returns a Store. With [JSON], the fields of its types must be exported or have the tag `json:"-"`.
func NewStore[K, V any](name string, key Serde[K], value Serde[V]) Store[K, V] {
	key = local(key)
	value = local(value)
	d := &declaration{
		name:    name,
		problem: cmp.Or(problemOf(key), problemOf(value)),
		kind:    "NewStore",
		keys:    shapeOf(key),
		values:  shapeOf(value),
	}
	return Store[K, V]{d, key, value}
}

func (s Store[K, V]) declaration() *declaration { return s.d }

// Open returns the task's part of the store.
func (s Store[K, V]) Open(t Task) *TaskStore[K, V] {
	p := t.processor()
	if s.d.listedBy(p) != nil {
		return &TaskStore[K, V]{p: p}
	}
	values := formatOf(s.values)
	rows := graph.Once(p.task, s.d, func() *event.Rows[V] { return event.NewRows(p.task.Scope, s.d.name, values) })
	return &TaskStore[K, V]{p: p, rows: rows, keys: formatOf(s.keys), values: values}
}

// A TaskStore is one task's part of a [Store]. Values are copied in both directions. Keys are ordered by
// their bytes. If the disk fails, the application stops regardless of the [ErrorPolicy].
type TaskStore[K, V any] struct {
	p      *processor
	rows   *event.Rows[V]
	keys   event.Format[K]
	values event.Format[V]
	buf    []byte
}

func (s *TaskStore[K, V]) encode(key K) ([]byte, error) {
	if s.p.fatal != nil {
		return nil, s.p.fatal
	}
	return s.keys.Bytes(&s.buf, nil, key)
}

// Get returns the value of a key.
func (s *TaskStore[K, V]) Get(key K) (value V, found bool, err error) {
	raw, err := s.encode(key)
	if err != nil {
		return value, false, err
	}
	value, found, err = s.rows.Get(raw)
	return value, found, s.p.check(err)
}

// Put sets the value of a key.
func (s *TaskStore[K, V]) Put(key K, value V) error {
	raw, err := s.encode(key)
	if err == nil {
		value, err = s.values.Private(value)
	}
	if err != nil {
		return err
	}
	return s.p.check(s.rows.Put(raw, value, s.p.time))
}

// Delete removes a key.
func (s *TaskStore[K, V]) Delete(key K) error {
	raw, err := s.encode(key)
	if err != nil {
		return err
	}
	return s.p.check(s.rows.Delete(raw, s.p.time))
}

// Scan calls f for each key in order, until f returns false. f may change the store; the scan does not
// reliably see such changes.
func (s *TaskStore[K, V]) Scan(f func(K, V) bool) error { return s.scan("", f) }

// ScanFrom is like Scan, but starts at the first key that is not before from.
func (s *TaskStore[K, V]) ScanFrom(from K, f func(K, V) bool) error {
	raw, err := s.encode(from)
	if err != nil {
		return err
	}
	return s.scan(string(raw), f)
}

func (s *TaskStore[K, V]) scan(from string, f func(K, V) bool) error {
	if s.p.fatal != nil {
		return s.p.fatal
	}
	return s.p.check(s.rows.Scan(from, "", func(raw string, v V, _ int64) (bool, error) {
		key, err := s.keys.Parse([]byte(raw))
		return err == nil && f(key, v), err
	}))
}

// Timers declares durable timers for one [Process] step. A timer is a key and a time, and is due when the
// stream time of the processor reaches that time.
//
// A record can have a later time than a timer that has not fired yet: the record that moves the stream time comes
// first, and with [Config.Watermarks], a whole backlog can. To notice every silence of a key, or every payment after
// its deadline, compare the record's time with the timer's before you cancel the timer. With [Config.Idle] and without
// Watermarks, a timer fires before any later record.
type Timers[K any] struct {
	d    *declaration
	keys Serde[K]
}

// NewTimers returns Timers that are kept in the store name.
func NewTimers[K any](name string, key Serde[K]) Timers[K] {
	key = local(key)
	d := &declaration{name: name, exclusive: true, problem: problemOf(key), kind: "NewTimers", keys: shapeOf(key)}
	return Timers[K]{d, key}
}

func (t Timers[K]) declaration() *declaration { return t.d }

// Open returns the task's timers. It is called once for each task. fire is called for each timer that is
// due, in the order of times and keys, after the record that moved the stream time. At the end of a
// bounded run all timers fire, and new ones are ignored.
func (t Timers[K]) Open(task Task, fire func(key K, at time.Time) error) *TaskTimers[K] {
	p := task.processor()
	if t.d.listedBy(p) != nil {
		return &TaskTimers[K]{p: p}
	}
	timers := &TaskTimers[K]{p: p, keys: formatOf(t.keys), timers: event.NewTimers(p.task.Scope, t.d.name)}
	if graph.Once(p.task, t.d, func() any { return timers }) != any(timers) || fire == nil {
		_ = p.check(fmt.Errorf("%s: timers %q must be opened once, with a function", graph.Caller(), t.d.name))
	}
	p.timers = append(p.timers, func(now int64) error {
		for {
			due, raw, found, err := timers.timers.Pop(now)
			if err != nil || !found {
				return err
			}
			key, err := timers.keys.Parse([]byte(raw))
			if err == nil {
				err = p.call(due, func(at time.Time) error { return fire(key, at) })
			}
			if err != nil {
				return err
			}
		}
	})
	return timers
}

// TaskTimers is one task's part of [Timers].
type TaskTimers[K any] struct {
	p      *processor
	keys   event.Format[K]
	timers event.Timers
	buf    []byte
}

// Set adds a timer. A key can have timers at several times.
func (t *TaskTimers[K]) Set(key K, at time.Time) error {
	if t.p.clock.Now() == engine.End {
		return nil
	}
	return t.change(key, at, t.timers.Set)
}

// Cancel removes a timer, if it exists.
func (t *TaskTimers[K]) Cancel(key K, at time.Time) error {
	return t.change(key, at, t.timers.Cancel)
}

func (t *TaskTimers[K]) change(key K, at time.Time, apply func(int64, string) error) error {
	if err := cmp.Or(t.p.fatal, checkTime(at.UnixMilli())); err != nil {
		return err
	}
	raw, err := t.keys.Bytes(&t.buf, nil, key)
	if err != nil {
		return err
	}
	return t.p.check(apply(at.UnixMilli(), string(raw)))
}
