package streams

import (
	"time"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
)

// Windows describes windows of a fixed size. The grace period is how long after its end a window
// accepts records that are out of order. All durations are whole milliseconds.
type Windows struct {
	kind                         event.WindowKind
	size, advance, grace, retain time.Duration
}

// Tumbling returns adjacent windows [start, end) whose starts are multiples of size since the epoch.
func Tumbling(size, grace time.Duration) Windows { return Hopping(size, size, grace) }

// Hopping returns overlapping windows [start, end) whose starts are multiples of advance since the
// epoch. A record updates each window that contains it.
func Hopping(size, advance, grace time.Duration) Windows {
	return Windows{kind: event.HoppingWindows, size: size, advance: advance, grace: grace}
}

// Sliding returns one window [start, end] for each distinct set of a key's records that are at most size
// apart: one ends at each record, and one starts just after it if it would contain a record.
func Sliding(size, grace time.Duration) Windows {
	return Windows{kind: event.SlidingWindows, size: size, advance: size, grace: grace}
}

// Retain returns the same windows, which [WindowedTable.Fetch] finds for at least d of stream time after
// they have closed.
func (w Windows) Retain(d time.Duration) Windows {
	w.retain = d
	return w
}

// Sessions describes session windows.
type Sessions struct{ windows Windows }

// Session returns windows [first, last] of a key's records that are at most gap apart. A record that
// extends or connects sessions deletes them, and creates a new one. A session closes when the stream time
// is more than gap and grace after its last record.
func Session(gap, grace time.Duration) Sessions {
	return Sessions{Windows{kind: event.SessionWindows, size: gap, advance: gap, grace: grace}}
}

// Retain is like [Windows.Retain].
func (s Sessions) Retain(d time.Duration) Sessions { return Sessions{s.windows.Retain(d)} }

// maxWindows is the maximum number of hopping windows that contain one record.
const maxWindows = 100_000

func (w Windows) checked(b *Builder) event.Windows {
	c := event.Windows{
		Kind:   w.kind,
		Size:   millis(b, "window size", w.size, 1),
		Grace:  millis(b, "grace period", w.grace, 0),
		Retain: millis(b, "retention", w.retain, 0),
	}
	c.Slide = c.Size
	if w.advance != w.size {
		if c.Slide = millis(b, "window advance", w.advance, 1); c.Slide > c.Size || c.Size/c.Slide > maxWindows {
			b.graph().Errorf("invalid window advance %v: it must be at most the size %v, and at least 1/%d of it",
				w.advance, w.size, maxWindows)
		}
	}
	return c
}

// GroupedWindows is a stream that is ready to be aggregated by key and window.
type GroupedWindows[K, V any] struct {
	port    *port[K, V]
	windows Windows
}

// Window divides each group into windows.
func (g Grouped[K, V]) Window(w Windows) GroupedWindows[K, V] { return GroupedWindows[K, V]{g.port, w} }

// Count returns the number of records in each window. As in Kafka Streams, tumbling and hopping windows
// count tombstones too.
func (g GroupedWindows[K, V]) Count(name string) WindowedTable[K, int64] {
	return aggregateWindows(g.port, name, g.windows, counting[V]())
}

// Reduce is like [Grouped.Reduce] for each window.
func (g GroupedWindows[K, V]) Reduce(name string, reduce func(acc, value V) V) WindowedTable[K, V] {
	return aggregateWindows(g.port, name, g.windows, reducing(g.port.values, reduce))
}

// AggregateWindows is like [Aggregate] for each window.
func AggregateWindows[K, V, A any](
	g GroupedWindows[K, V], name string, add func(acc A, value V) A,
) WindowedTable[K, A] {
	return aggregateWindows(g.port, name, g.windows, aggregating(g.port.values, add))
}

// GroupedSessions is a stream that is ready to be aggregated by key and session.
type GroupedSessions[K, V any] struct {
	port    *port[K, V]
	windows Windows
}

// Sessions divides each group into sessions.
func (g Grouped[K, V]) Sessions(s Sessions) GroupedSessions[K, V] {
	return GroupedSessions[K, V]{g.port, s.windows}
}

// Count returns the number of records in each session. As in Kafka Streams, it counts tombstones too.
func (g GroupedSessions[K, V]) Count(name string) WindowedTable[K, int64] {
	return aggregateWindows(g.port, name, g.windows, counting[V]())
}

// Reduce is like [Grouped.Reduce] for each session. reduce also merges sessions.
func (g GroupedSessions[K, V]) Reduce(name string, reduce func(acc, value V) V) WindowedTable[K, V] {
	return aggregateWindows(g.port, name, g.windows, reducing(g.port.values, reduce))
}

// AggregateSessions is like [Aggregate] for each session. merge combines the aggregates of two sessions
// that a record connects.
func AggregateSessions[K, V, A any](
	g GroupedSessions[K, V], name string, add func(acc A, value V) A, merge func(earlier, later A) A,
) WindowedTable[K, A] {
	return aggregateWindows(g.port, name, g.windows, aggregating(g.port.values, add).merging(merge))
}

// A WindowedTable has a value for each key and window. [WindowedStream] returns its changes. The zero
// value is not usable.
type WindowedTable[K, V any] struct {
	port  *port[Windowed[K], V]
	store *windowStore[K, V]
}

// windowStore is the aggregation from which a WindowedTable is derived.
type windowStore[K, V any] struct {
	name    string
	windows event.Windows
	keys    Serde[K]
	updates *port[Windowed[K], V]
	finals  *port[Windowed[K], V] // nil until Final is called
}

func aggregateWindows[K, V, A any](in *port[K, V], name string, windows Windows, f folding[V, A]) WindowedTable[K, A] {
	b := in.b
	w := windows.checked(in.b)
	in = partitioned(in, name, serdeOr(b, in.keys))
	store := &windowStore[K, A]{name: name, windows: w, keys: in.keys}
	stores := claimStores(b, func(p event.Policy) []topology.StoreSpec {
		return w.Stores(name, p, store.finals != nil)
	})
	order := max(f.order(), graph.RoughOrder)
	n := in.add(graph.Node{Step: f.step, Name: name, Keyed: true, Order: order, Stores: stores}, f.functions...)
	keys := windowSerde[K]{key: in.keys, size: w.Size, session: w.Kind == event.SessionWindows}
	store.updates = &port[Windowed[K], A]{b: b, node: n, keys: keys, values: serdeOr(b, f.serde)}
	f.Format = formatOf(store.updates.values)
	b.graph().DescribeStore(name, "windowed "+f.step, shapeOf(in.keys), shapeOf(store.updates.values))
	in.read(func(t *graph.Task) event.Flow[K, V] {
		spec := event.Windowing[K, Windowed[K], V, A]{
			Windows: w,
			Name:    name,
			Keys:    formatOf(in.keys),
			Fold:    f.Fold,
			Wrap:    windowed[K],
			Updates: store.updates.flow(t),
		}
		if store.finals != nil {
			spec.Finals = store.finals.flow(t)
		}
		push, advance, err := event.AggregateByWindow(t.Scope, spec)
		t.Hooks(n).Advance = advance
		t.Check(err)
		return push
	})
	return WindowedTable[K, A]{store.updates, store}
}

// Final returns the table with one change for each window: its result, when it closes. The results are
// in the order of the windows' ends and keys, and have no headers.
//
// Only later records close a window. To get the last results of a quiet input, see [Config.Idle] and
// [Config.ToEnd].
func (t WindowedTable[K, V]) Final() WindowedTable[K, V] {
	s := t.store
	if s.finals == nil {
		if s.windows.Kind == event.SlidingWindows {
			t.port.b.graph().Claim("store", event.TimersOf(s.name))
		}
		s.finals = withValues[V](s.updates, s.updates.add(graph.Node{Step: "Final", Delay: s.windows.Delay()}))
	}
	return WindowedTable[K, V]{s.finals, s}
}

// Suppress is like [Table.Suppress].
func (t WindowedTable[K, V]) Suppress(name string, wait time.Duration) WindowedTable[K, V] {
	t.port, _ = suppress(t.port, name, wait)
	return t
}

// Coalesce is like [Table.Coalesce].
func (t WindowedTable[K, V]) Coalesce() WindowedTable[K, V] {
	t.port, _ = coalesce(t.port)
	return t
}

// WindowedStream returns the changes of a windowed table. A session that has been merged is a tombstone.
// To write the keys as they are, use [WindowedKeys] or [SessionKeys].
func WindowedStream[K, V any](t WindowedTable[K, V]) Stream[Windowed[K], V] {
	return Stream[Windowed[K], V]{t.port}
}
