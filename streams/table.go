package streams

import (
	"fmt"
	"time"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/internal/rows"
)

// A Table has the latest value of each key. Each task has the rows of one partition. The zero value is
// not usable.
type Table[K, V any] struct {
	port *port[K, V] // its key serde is known
	// open returns the Lookup for keys in the port's serde.
	open      func(*graph.Task) event.Lookup[K, V]
	store     string // empty if the rows are computed from those of other tables
	versioned bool
}

// lookup returns the Lookup of the table in a task, for events with the given key serde.
func (t Table[K, V]) lookup(task *graph.Task, keys Serde[K]) event.Lookup[K, V] {
	find := t.open(task)
	if sameSerde(keys, t.port.keys) {
		return find
	}
	return func(key K, _ []byte, asOf int64) (event.Found[V], error) { return find(key, nil, asOf) }
}

// TableOf returns the table of a topic. Its store has the name of the topic. A record replaces the row
// of its key, whatever its time, and a tombstone deletes the row.
func TableOf[K, V any](b *Builder, topic Topic[K, V]) Table[K, V] {
	return materialize(tableSource(b, topic), "Table", topic.Name, false)
}

// VersionedTableOf is like [TableOf], but the table keeps each value for history after a later one has
// replaced it. A join with a stream finds the value as of each record's time. A record that is older than
// its key's latest one does not change joins with tables and aggregations, and one that is more than
// history behind the table's stream time is late. A stream's record that is so far behind finds a row only if the row
// has not changed since; otherwise it finds none, and counts as late.
func VersionedTableOf[K, V any](b *Builder, topic Topic[K, V], history time.Duration) Table[K, V] {
	in := tableSource(b, topic)
	out := withValues[V](in, in.add(graph.Node{
		Step:   "VersionedTable",
		Name:   topic.Name,
		Stores: plainStores(b, topic.Name),
	}))
	b.graph().DescribeStore(topic.Name, "VersionedTable", shapeOf(in.keys), shapeOf(in.values))
	retention := millis(b, "history", history, 0)
	versions := func(t *graph.Task) *event.Versions[K, V] {
		return graph.Once(t, out.node, func() *event.Versions[K, V] {
			return event.NewVersions(t.Scope, topic.Name, formatOf(in.keys), formatOf(in.values), retention)
		})
	}
	in.read(func(t *graph.Task) event.Flow[K, V] { return versions(t).Writer(out.flow(t)) })
	return Table[K, V]{
		port:      out,
		open:      func(t *graph.Task) event.Lookup[K, V] { return versions(t).Lookup },
		store:     topic.Name,
		versioned: true,
	}
}

// ToTable returns the table with the latest value of each key of the stream, in the store name.
func (s Stream[K, V]) ToTable(name string) Table[K, V] {
	table := materialize(partitioned(s.port, name, serdeOr(s.port.b, s.port.keys)), "Table", name, false)
	table.port.node.Order = graph.ExactOrder // the last record of a key wins
	return table
}

// stored returns the table whose changes are the events of a port, and the function that opens its rows.
// kind is as in shape.Contents.
func stored[K, V any](out *port[K, V], name, kind string) (Table[K, V], func(*graph.Task) *event.Rows[V]) {
	out.values = serdeOr(out.b, out.values)
	out.b.graph().DescribeStore(name, kind, shapeOf(out.keys), shapeOf(out.values))
	kept := func(t *graph.Task) *event.Rows[V] {
		return graph.Once(t, out.node, func() *event.Rows[V] {
			return event.NewRows(t.Scope, name, formatOf(out.values))
		})
	}
	open := func(t *graph.Task) event.Lookup[K, V] { return event.LookupRows(kept(t), formatOf(out.keys)) }
	return Table[K, V]{port: out, open: open, store: name}, kept
}

func materialize[K, V any](in *port[K, V], step, name string, quiet bool) Table[K, V] {
	kind := step
	if step == "Materialize" { // it stores the same rows as ToTable, so one can replace the other
		kind = "Table"
	}
	table, kept := stored(
		withValues[V](in, in.add(graph.Node{Step: step, Name: name, Keyed: true, Stores: plainStores(in.b, name)})),
		name, kind)
	in.read(func(t *graph.Task) event.Flow[K, V] {
		options := event.TableOptions{Quiet: quiet, OmitOld: !t.NeedsOld(table.port.node)}
		return event.Materialize(t.Scope, kept(t), formatOf(in.keys), options, table.port.flow(t))
	})
	return table
}

// Materialize returns the same table with its rows in the store name, so that [Table.Get] can read
// them. The results of Filter, MapTableValues, Suppress, Coalesce and JoinTables have no store otherwise.
func (t Table[K, V]) Materialize(name string) Table[K, V] {
	return materialize(t.port, "Materialize", name, false)
}

// Stream returns the changes of the table. A deleted row is a tombstone.
func (t Table[K, V]) Stream() Stream[K, V] {
	if !t.versioned {
		return Stream[K, V]{t.port}
	}
	return Stream[K, V]{
		connect(
			t.port,
			withValues[V](t.port, t.port.node),
			func(_ *graph.Task, e *event.Event[K, V], o *event.Outlet[K, V]) error {
				change := *e
				change.Stale = false
				return o.Add(change)
			},
		),
	}
}

// Filter returns the table with the rows for which keep returns true.
func (t Table[K, V]) Filter(keep func(K, V) bool) Table[K, V] {
	out := withValues[V](t.port, t.port.add(graph.Node{Step: "Filter", ReadsOld: true}, keep))
	connect(t.port, out, func(_ *graph.Task, e *event.Event[K, V], o *event.Outlet[K, V]) error {
		change := *e
		if !e.Null && !keep(e.Key, e.Value) {
			change = event.Event[K, V]{Key: e.Key, Old: e.Old, Meta: e.Derived()}
			change.Null = true
		}
		if e.Old != nil && !keep(e.Key, *e.Old) {
			change.Old = nil
		}
		if change.Null && change.Old == nil && !t.versioned {
			return nil
		}
		return o.Add(change)
	})
	return view(t, out, func(key K, v V) (V, bool) { return v, keep(key, v) })
}

// MapTableValues returns the table with the result of f for each value.
func MapTableValues[K, V, V2 any](t Table[K, V], f func(V) V2) Table[K, V2] {
	out := withValues[V2](t.port, t.port.add(graph.Node{Step: "MapTableValues"}, f))
	connect(t.port, out, func(_ *graph.Task, e *event.Event[K, V], o *event.Outlet[K, V2]) error {
		change := event.Event[K, V2]{Key: e.Key, Meta: e.Meta}
		if !e.Null {
			change.Value = f(e.Value)
			change.RawValue = nil
		}
		if e.Old != nil {
			change.Old = o.Keep(f(*e.Old))
		}
		return o.Add(change)
	})
	return view(t, out, func(_ K, v V) (V2, bool) { return f(v), true })
}

// view returns a table whose rows are computed from those of t.
func view[K, V, V2 any](t Table[K, V], out *port[K, V2], row func(K, V) (V2, bool)) Table[K, V2] {
	return Table[K, V2]{port: out, versioned: t.versioned, open: func(task *graph.Task) event.Lookup[K, V2] {
		find := t.open(task)
		return func(key K, raw []byte, asOf int64) (event.Found[V2], error) {
			found, err := find(key, raw, asOf)
			if err != nil || !found.OK {
				return event.Found[V2]{}, err
			}
			v, ok := row(key, found.Value)
			return event.Found[V2]{Value: v, Time: found.Time, OK: ok}, nil
		}
	}}
}

// Suppress returns the table with fewer changes. It holds back the changes of a key until the stream
// time is wait after the first of them, and then emits the last. The held changes are in the store
// <name>-store, and have no headers.
func (t Table[K, V]) Suppress(name string, wait time.Duration) Table[K, V] {
	out, open := suppress(t.port, name, wait)
	return Table[K, V]{
		port: out,
		open: func(task *graph.Task) event.Lookup[K, V] { return open(task).Lookup(t.open(task)) },
	}
}

func suppress[K, V any](in *port[K, V], name string, wait time.Duration) (
	*port[K, V], func(*graph.Task) *event.Suppressor[K, V],
) {
	store := name + "-store"
	ms := millis(in.b, "wait", wait, 0)
	values := serdeOr(in.b, in.values)
	in.b.graph().CheckName("step", name)
	in.b.graph().DescribeStore(store, "Suppress", shapeOf(in.keys), shapeOf(values))
	out := withValues[V](in, in.add(graph.Node{
		Step:     "Suppress",
		Name:     name,
		Delay:    ms,
		ReadsOld: true,
		Stores:   plainStores(in.b, store, event.TimersOf(store)),
	}))
	open := func(t *graph.Task) *event.Suppressor[K, V] {
		return graph.Once(t, out.node, func() *event.Suppressor[K, V] {
			return event.NewSuppressor(t.Scope, store, formatOf(in.keys), formatOf(values), ms)
		})
	}
	in.read(func(t *graph.Task) (push event.Flow[K, V]) {
		push, t.Hooks(out.node).Advance = open(t).Operator(out.flow(t))
		return push
	})
	return out, open
}

// Coalesce returns the table with fewer changes, as the record cache of Kafka Streams does. It emits the
// last change of each key at each commit, when its memory is full, and when a watermark advances. That
// saves most of the work of later steps if keys change often. The final rows are the same, but which of
// the earlier values appear depends on timing. The changes have no headers.
func (t Table[K, V]) Coalesce() Table[K, V] {
	out, open := coalesce(t.port)
	return Table[K, V]{
		port: out,
		open: func(task *graph.Task) event.Lookup[K, V] { return open(task).Lookup(t.open(task)) },
	}
}

func coalesce[K, V any](in *port[K, V]) (*port[K, V], func(*graph.Task) *event.Coalescer[K, V]) {
	out := withValues[V](in, in.add(graph.Node{Step: "Coalesce", ReadsOld: true}))
	open := func(t *graph.Task) *event.Coalescer[K, V] {
		return graph.Once(t, out.node, func() *event.Coalescer[K, V] {
			return event.NewCoalescer[K, V](t.Scope, formatOf(in.keys))
		})
	}
	in.read(func(t *graph.Task) event.Flow[K, V] {
		push, flush := open(t).Operator(out.flow(t))
		t.Hooks(out.node).Flush = flush
		t.Hooks(out.node).Advance = func(int64) error { return flush() } // or the changes would be late
		return push
	})
	return out, open
}

// A GlobalTable is a table of which each instance has all rows. It is loaded before processing starts,
// and then follows its topic regardless of time. It suits small tables that are looked up by any key.
type GlobalTable[K, V any] struct {
	b     *Builder
	topic Topic[K, V] // with the serdes of the store
	store string
	// section is the first byte of the keys of all rows, if the store has other entries too.
	section string
	origin  keyBytes
}

// GlobalTableOf returns the global table of a topic. Its store has the name of the topic.
func GlobalTableOf[K, V any](b *Builder, topic Topic[K, V]) GlobalTable[K, V] {
	topic = topic.checked(b)
	if src := rows.SourceOf(topic.Value); src != nil {
		return globalRows(b, topic, src)
	}
	origin := keysOfTopic(topic.Name, topic.Key)
	entry, kept := globalEntries(b, topic)
	spec := topology.Global{Topic: topic.Name, Store: topic.Name, Entry: entry}
	b.graph().AddGlobal(spec, inspectors(topic, origin)...)
	return GlobalTable[K, V]{b: b, topic: kept, store: topic.Name, origin: origin}
}

// lookup decodes a row at each use, so that an invalid one fails only the records that need it.
func (g GlobalTable[K, V]) lookup(t *graph.Task) event.Lookup[K, V] {
	store := t.Context.Store(g.store)
	keys := formatOf(g.topic.Key)
	values := formatOf(g.topic.Value)
	var buf []byte
	return func(key K, _ []byte, _ int64) (found event.Found[V], err error) {
		raw, err := keys.Bytes(&buf, nil, key)
		if err != nil {
			return found, fmt.Errorf("%w in global table %s: %w", event.ErrBadRow, g.topic.Name, err)
		}
		data, _, ok, err := store.Get(raw)
		if err != nil || !ok {
			return found, err
		}
		if found.Value, err = values.Parse(data); err != nil {
			return found, fmt.Errorf("%w for key %v in global table %s: %w", event.ErrBadRow, key, g.topic.Name, err)
		}
		found.OK = true
		return found, nil
	}
}
