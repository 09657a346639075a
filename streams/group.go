package streams

import (
	"bytes"
	"reflect"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
)

// Grouped is a stream that is ready to be aggregated by key. The name of an aggregation is that of its
// store. Aggregations emit a change for each record, whose time is the highest of the records so far. A time
// that is more than an hour in the future is not passed on to the changes of later records.
type Grouped[K, V any] struct{ port *port[K, V] }

// GroupByKey groups the records by their keys. After a step that computes keys, each aggregation
// repartitions them through a topic with its own name.
func (s Stream[K, V]) GroupByKey() Grouped[K, V] { return Grouped[K, V](s) }

// GroupBy groups the records by the result of key, through the repartition topic name. It drops
// tombstones.
func GroupBy[K, V, K2 any](s Stream[K, V], name string, key func(K, V) K2) Grouped[K2, V] {
	keyed := selectKey(s.port, "GroupBy", key)
	return Grouped[K2, V]{partitioned(keyed, name, serdeOr(keyed.b, keyed.keys))}
}

// folding is an aggregation whose serde may not be known yet.
type folding[V, A any] struct {
	event.Fold[V, A]
	step      string
	serde     Serde[A]
	functions []any // the caller's
}

func counting[V any]() folding[V, int64] {
	return folding[V, int64]{step: "Count", serde: Int64, Fold: event.Fold[V, int64]{
		Add:        func(n int64, _ bool, _ V) int64 { return n + 1 },
		Merge:      func(a, b int64) int64 { return a + b },
		Tombstones: true,
	}}
}

func reducing[V any](serde Serde[V], reduce func(V, V) V) folding[V, V] {
	add := func(acc V, first bool, v V) V {
		if first {
			return v
		}
		return reduce(acc, v)
	}
	return folding[V, V]{
		step:      "Reduce",
		serde:     serde,
		functions: []any{reduce},
		Fold:      event.Fold[V, V]{Add: add, Merge: reduce, Aliases: true},
	}
}

func aggregating[V, A any](serde Serde[V], add func(A, V) A) folding[V, A] {
	return folding[V, A]{step: "Aggregate", serde: inherit[A](serde), functions: []any{add}, Fold: event.Fold[V, A]{
		Add: func(acc A, _ bool, v V) A { return add(acc, v) }, Aliases: mutable(reflect.TypeFor[V]()),
	}}
}

func (f folding[V, A]) merging(merge func(A, A) A) folding[V, A] {
	f.Merge = merge
	f.functions = append(f.functions, merge)
	return f
}

func (f folding[V, A]) subtracting(subtract func(A, V) A) folding[V, A] {
	f.Subtract = subtract
	f.functions = append(f.functions, subtract)
	return f
}

// order tells whether the final aggregate depends on the order of the values. A user's function may keep the last value,
// for example. A count does not depend on the order, and a fold that can subtract must not.
func (f folding[V, A]) order() graph.Order {
	if len(f.functions) == 0 || f.Subtract != nil {
		return graph.AnyOrder
	}
	return graph.ExactOrder
}

func aggregate[K, V, A any](in *port[K, V], name string, f folding[V, A]) Table[K, A] {
	in = partitioned(in, name, serdeOr(in.b, in.keys))
	n := graph.Node{Step: f.step, Name: name, Keyed: true, Order: f.order(), Stores: plainStores(in.b, name)}
	out := withValues[A](in, in.add(n, f.functions...))
	out.values = f.serde
	kind := f.step
	if f.Subtract != nil {
		kind += " of a table"
	}
	table, rows := stored(out, name, kind)
	f.Format = formatOf(out.values)
	in.read(func(t *graph.Task) event.Flow[K, V] {
		return event.AggregateByKey(t.Scope, rows(t), formatOf(in.keys), f.Fold, out.flow(t))
	})
	return table
}

// Count returns the number of records of each key.
func (g Grouped[K, V]) Count(name string) Table[K, int64] {
	return aggregate(g.port, name, counting[V]())
}

// Reduce returns the result of combining the values of each key in order, starting with the first.
func (g Grouped[K, V]) Reduce(name string, reduce func(acc, value V) V) Table[K, V] {
	return aggregate(g.port, name, reducing(g.port.values, reduce))
}

// Aggregate returns the result of adding the values of each key to the zero value of A. add may modify
// the aggregate. One that contains pointers, slices or maps is therefore copied for each record, by
// encoding and decoding it.
//
// An aggregate that is a map starts as nil, so add must create the map.
func Aggregate[K, V, A any](g Grouped[K, V], name string, add func(acc A, value V) A) Table[K, A] {
	return aggregate(g.port, name, aggregating(g.port.values, add))
}

// Cogrouped is a set of grouped streams, of any value types, that contribute to one aggregate of type A.
type Cogrouped[K, A any] struct {
	b     *Builder
	keys  Serde[K]
	fixed bool // a stream that is not repartitioned has the serde keys
	parts []func(name string, keys Serde[K]) *port[K, func(A) A]
}

// Cogroup returns the contribution of one stream to an aggregate. add is as for [Aggregate].
func Cogroup[K, V, A any](g Grouped[K, V], add func(acc A, value V) A) Cogrouped[K, A] {
	part := func(name string, keys Serde[K]) *port[K, func(A) A] {
		in := partitioned(g.port, name, keys)
		out := withValues[func(A) A](in, in.add(graph.Node{Step: "Cogroup"}, add))
		return connect(in, out, func(t *graph.Task, e *event.Event[K, V], o *event.Outlet[K, func(A) A]) error {
			if e.Null {
				t.Context.Ignored()
				return nil
			}
			v := e.Value
			return o.Add(event.Event[K, func(A) A]{
				Key:   e.Key,
				Value: func(acc A) A { return add(acc, v) },
				Meta:  e.Derived(),
			})
		})
	}
	return Cogrouped[K, A]{
		b:     g.port.b,
		keys:  g.port.keys,
		fixed: !g.port.rekeyed,
		parts: append(Cogrouped[K, A]{}.parts, part),
	}
}

// And returns the contributions of c and of other.
func (c Cogrouped[K, A]) And(other Cogrouped[K, A]) Cogrouped[K, A] {
	c.parts = slices.Concat(c.parts, other.parts)
	if !c.fixed && other.fixed {
		c.keys = other.keys
		c.fixed = true
	}
	return c
}

// merged returns the contributions as one stream. A part that needs a repartition topic gets the name
// <name>-<its position>.
func (c Cogrouped[K, A]) merged(name string) *port[K, func(A) A] {
	var ports []*port[K, func(A) A]
	keys := serdeOr(c.b, c.keys)
	for i, part := range c.parts {
		ports = append(ports, part(name+"-"+strconv.Itoa(i+1), keys))
	}
	out := merge("Merge", ports)
	out.rekeyed = false
	return out
}

func applying[A any]() folding[func(A) A, A] {
	return aggregating(nil, func(acc A, add func(A) A) A { return add(acc) })
}

// Aggregate returns the aggregate of each key.
func (c Cogrouped[K, A]) Aggregate(name string) Table[K, A] {
	return aggregate(c.merged(name), name, applying[A]())
}

// AggregateWindows returns the aggregate of each key and window.
func (c Cogrouped[K, A]) AggregateWindows(name string, w Windows) WindowedTable[K, A] {
	return aggregateWindows(c.merged(name), name, w, applying[A]())
}

// AggregateSessions returns the aggregate of each key and session. merge is as for [AggregateSessions].
func (c Cogrouped[K, A]) AggregateSessions(
	name string, s Sessions, merge func(earlier, later A) A,
) WindowedTable[K, A] {
	return aggregateWindows(c.merged(name), name, s.windows, applying[A]().merging(merge))
}

// GroupedTable is a table whose rows are ready to be aggregated by a new key. When a row changes, its
// old value is subtracted from its group, and then the new one is added. A group stays when its last row
// is gone.
type GroupedTable[K, V any] struct{ port *port[K, V] }

// GroupTableBy groups the rows by the result of key, through the repartition topic name.
func GroupTableBy[K, V, K2 any](t Table[K, V], name string, key func(K, V) K2) GroupedTable[K2, V] {
	out := withKeys[K2, V](t.port, t.port.add(graph.Node{Step: "GroupTableBy", ReadsOld: true}, key))
	out.keys = serdeOr(out.b, out.keys)
	keys := formatOf(out.keys)
	t.port.read(func(task *graph.Task) event.Flow[K, V] {
		o := event.NewOutlet(task.Scope, out.flow(task))
		var oldBuf, newBuf []byte
		return event.Each(o, func(e *event.Event[K, V]) error {
			if e.Stale {
				return nil
			}
			added := event.Event[K2, V]{Value: e.Value, Meta: e.Rekeyed()}
			if !e.Null {
				added.Key = key(e.Key, e.Value)
			}
			if e.Old != nil {
				removed := event.Event[K2, V]{Key: key(e.Key, *e.Old), Meta: added.Meta}
				// A key that cannot be encoded fails when it is written.
				before, errOld := keys.Bytes(&oldBuf, nil, removed.Key)
				if !e.Null && errOld == nil {
					if now, err := keys.Bytes(&newBuf, nil, added.Key); err == nil && bytes.Equal(before, now) {
						added.Old = e.Old
						return o.Add(added)
					}
				}
				removed.Old = e.Old
				removed.Null = true
				if err := o.Add(removed); err != nil {
					return err
				}
			}
			if e.Null {
				return nil
			}
			return o.Add(added)
		})
	})
	return GroupedTable[K2, V]{repartition(out, topology.Repartition{Name: name}, out.keys, true)}
}

// Count returns the number of rows in each group.
func (g GroupedTable[K, V]) Count(name string) Table[K, int64] {
	return aggregate(g.port, name, counting[V]().subtracting(func(n int64, _ V) int64 { return n - 1 }))
}

// Reduce returns the result of combining the values in each group, starting with the first.
func (g GroupedTable[K, V]) Reduce(name string, add, subtract func(acc, value V) V) Table[K, V] {
	return aggregate(g.port, name, reducing(g.port.values, add).subtracting(subtract))
}

// AggregateTable is like [Aggregate] for the rows of a table. subtract must undo add.
func AggregateTable[K, V, A any](g GroupedTable[K, V], name string, add, subtract func(acc A, value V) A) Table[K, A] {
	return aggregate(g.port, name, aggregating(g.port.values, add).subtracting(subtract))
}
