package streams

import (
	"math"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/internal/rows"
)

// A Stream is a sequence of records. Several steps may read the same stream, and each gets all records.
// The zero value is not usable.
type Stream[K, V any] struct{ port *port[K, V] }

// From returns the stream of a topic's records. For a topic of formats.Rows, it has the changes of the table's rows.
func From[K, V any](b *Builder, topic Topic[K, V]) Stream[K, V] {
	topic = topic.checked(b)
	switch src := rows.SourceOf(topic.Value); {
	case src == nil:
		return Stream[K, V]{userSource(b, topic, topology.Input{})}
	case src.Keyless:
		return Stream[K, V]{appendedRows(b, topic, src)}
	default:
		return Stream[K, V]{rowsOf(b, topic, src)}
	}
}

// To writes the records to a topic, in the partitions that Kafka's default partitioner chooses for their
// keys. A key or value that no step has changed is written as it was read, if the serdes are the same.
func (s Stream[K, V]) To(topic Topic[K, V]) {
	sink(s.port, "To", topic.writable(s.port.b), false, false)
}

// Filter returns the records for which keep returns true, and all tombstones.
func (s Stream[K, V]) Filter(keep func(K, V) bool) Stream[K, V] {
	return s.where(s.port.add(graph.Node{Step: "Filter"}, keep), func(e *event.Event[K, V]) bool {
		return e.Null || keep(e.Key, e.Value)
	})
}

// DropTombstones returns the records whose values are not null.
func (s Stream[K, V]) DropTombstones() Stream[K, V] {
	return s.where(s.port.add(graph.Node{Step: "DropTombstones"}), func(e *event.Event[K, V]) bool { return !e.Null })
}

// Peek calls f for each record but tombstones, and returns the same records. Exactly-once processing
// does not cover what f does.
func (s Stream[K, V]) Peek(f func(K, V)) Stream[K, V] {
	return s.where(s.port.add(graph.Node{Step: "Peek"}, f), func(e *event.Event[K, V]) bool {
		if !e.Null {
			f(e.Key, e.Value)
		}
		return true
	})
}

func (s Stream[K, V]) where(n *graph.Node, keep func(*event.Event[K, V]) bool) Stream[K, V] {
	return Stream[K, V]{
		connect(
			s.port,
			withValues[V](s.port, n),
			func(_ *graph.Task, e *event.Event[K, V], o *event.Outlet[K, V]) error {
				if !keep(e) {
					return nil
				}
				return o.Add(*e)
			},
		),
	}
}

// Branch splits the stream into the records for which match returns true, and the rest, which includes
// the tombstones. For more branches, split the rest again.
func (s Stream[K, V]) Branch(match func(K, V) bool) (matching, rest Stream[K, V]) {
	n := s.port.add(graph.Node{Step: "Branch"}, match)
	yes := withValues[V](s.port, n)
	no := withValues[V](s.port, n)
	s.port.read(func(t *graph.Task) event.Flow[K, V] {
		first := event.NewOutlet(t.Scope, yes.flow(t))
		second := event.NewOutlet(t.Scope, no.flow(t))
		each := event.Each(first, func(e *event.Event[K, V]) error {
			if !e.Null && match(e.Key, e.Value) {
				return first.Add(*e)
			}
			return second.Add(*e)
		})
		return func(batch []event.Event[K, V]) error {
			if err := each(batch); err != nil {
				return err
			}
			return second.Flush()
		}
	})
	return Stream[K, V]{yes}, Stream[K, V]{no}
}

// Merge returns the records of s and of the others. Each stream keeps its order, and records of
// different topics are taken in the order of their times.
func (s Stream[K, V]) Merge(others ...Stream[K, V]) Stream[K, V] {
	ports := []*port[K, V]{s.port}
	for _, other := range others {
		ports = append(ports, other.port)
	}
	return Stream[K, V]{merge("Merge", ports)}
}

func merge[K, V any](step string, ports []*port[K, V]) *port[K, V] {
	n := graph.Node{Step: step}
	for _, p := range ports[1:] {
		n.Parents = append(n.Parents, p.node)
	}
	out := withValues[V](ports[0], ports[0].add(n))
	for _, p := range ports {
		// Equal keys with different bytes are in different partitions.
		out.rekeyed = out.rekeyed || p.rekeyed || !sameSerde(p.keys, out.keys)
		out.origin = out.origin.and(p.originAs(out.keys))
		recode(p, out.keys, out.values).read(out.flow)
	}
	return out
}

// Repartition sends the records through the internal topic <id>-<name>-repartition, so that each is in
// the partition of its key. If partitions is 0, the count is that of the topics with which the result
// is joined, or else that of the input.
//
// Aggregations and joins of streams repartition by themselves after a step that computes keys. Call
// Repartition before a join with a table, to change the partition count, or if the producers of the
// input do not use Kafka's default partitioner.
//
// With exactly-once processing, each repartition topic adds a [Config.CommitInterval] to the latency. It can add another
// if a later step depends on the order of the records; see the section Time of the package's documentation.
func (s Stream[K, V]) Repartition(name string, partitions int) Stream[K, V] {
	if partitions < 0 || partitions > math.MaxInt32 {
		s.port.b.graph().Errorf("Repartition: invalid partition count %d", partitions)
	}
	spec := topology.Repartition{Name: name, Partitions: int32(partitions)}
	return Stream[K, V]{repartition(s.port, spec, serdeOr(s.port.b, s.port.keys), false)}
}

// MarkPartitioned declares that the records are in the partitions of their keys although a step has
// computed the keys, so that later steps need no repartition topic.
func (s Stream[K, V]) MarkPartitioned() Stream[K, V] {
	rejectSchemaKeys(s.port.b, s.port.node, "MarkPartitioned")
	out := withValues[V](s.port, s.port.node)
	out.rekeyed = false
	s.port.read(out.flow)
	return Stream[K, V]{out}
}

// MapValues replaces each value with the result of f.
func MapValues[K, V, V2 any](s Stream[K, V], f func(V) V2) Stream[K, V2] {
	return mapValues(s, s.port.add(graph.Node{Step: "MapValues"}, f), func(v V) (V2, error) { return f(v), nil })
}

// TryMapValues is like [MapValues], but passes the errors of f to the [ErrorPolicy].
func TryMapValues[K, V, V2 any](s Stream[K, V], f func(V) (V2, error)) Stream[K, V2] {
	return mapValues(s, s.port.add(graph.Node{Step: "TryMapValues"}, f), f)
}

func mapValues[K, V, V2 any](s Stream[K, V], n *graph.Node, f func(V) (V2, error)) Stream[K, V2] {
	return Stream[K, V2]{
		connect(
			s.port,
			withValues[V2](s.port, n),
			func(t *graph.Task, e *event.Event[K, V], o *event.Outlet[K, V2]) error {
				if e.Null {
					return o.Add(event.Event[K, V2]{Key: e.Key, Meta: e.Meta})
				}
				v, err := f(e.Value)
				if err != nil {
					return fail(t, n, e.Source, err)
				}
				return o.Add(event.Event[K, V2]{Key: e.Key, Value: v, Meta: e.Derived()})
			},
		),
	}
}

// FlatMapValues replaces each record with one record for each value that f returns.
func FlatMapValues[K, V, V2 any](s Stream[K, V], f func(V) []V2) Stream[K, V2] {
	out := withValues[V2](s.port, s.port.add(graph.Node{Step: "FlatMapValues"}, f))
	return Stream[K, V2]{
		connect(s.port, out, func(_ *graph.Task, e *event.Event[K, V], o *event.Outlet[K, V2]) error {
			if e.Null {
				return o.Add(event.Event[K, V2]{Key: e.Key, Meta: e.Meta})
			}
			for _, v := range f(e.Value) {
				if err := o.Add(event.Event[K, V2]{Key: e.Key, Value: v, Meta: e.Derived()}); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// Map replaces each key and value with the results of f. It drops tombstones.
func Map[K, V, K2, V2 any](s Stream[K, V], f func(K, V) (K2, V2)) Stream[K2, V2] {
	out := withKeys[K2, V2](s.port, s.port.add(graph.Node{Step: "Map"}, f))
	return Stream[K2, V2]{
		connect(s.port, out, func(t *graph.Task, e *event.Event[K, V], o *event.Outlet[K2, V2]) error {
			if e.Null {
				t.Context.Ignored()
				return nil
			}
			k, v := f(e.Key, e.Value)
			return o.Add(event.Event[K2, V2]{Key: k, Value: v, Meta: e.Rekeyed()})
		}),
	}
}

// SelectKey replaces each key with the result of f. It drops tombstones.
func SelectKey[K, V, K2 any](s Stream[K, V], f func(K, V) K2) Stream[K2, V] {
	return Stream[K2, V]{selectKey(s.port, "SelectKey", f)}
}

func selectKey[K, V, K2 any](in *port[K, V], step string, f func(K, V) K2) *port[K2, V] {
	out := withKeys[K2, V](in, in.add(graph.Node{Step: step}, f))
	return connect(in, out, func(t *graph.Task, e *event.Event[K, V], o *event.Outlet[K2, V]) error {
		if e.Null {
			t.Context.Ignored()
			return nil
		}
		keyed := event.Event[K2, V]{Key: f(e.Key, e.Value), Value: e.Value, Meta: e.Rekeyed()}
		keyed.RawValue = e.RawValue
		return o.Add(keyed)
	})
}

// FlatMap replaces each record with those that f passes to emit, which must not be modified afterwards. It
// drops tombstones.
func FlatMap[K, V, K2, V2 any](s Stream[K, V], f func(key K, value V, emit func(K2, V2))) Stream[K2, V2] {
	out := withKeys[K2, V2](s.port, s.port.add(graph.Node{Step: "FlatMap"}, f))
	s.port.read(func(t *graph.Task) event.Flow[K, V] {
		o := event.NewOutlet(t.Scope, out.flow(t))
		var meta event.Meta
		var err error
		emit := func(k K2, v V2) {
			if err == nil {
				err = o.Add(event.Event[K2, V2]{Key: k, Value: v, Meta: meta})
			}
		}
		return event.Each(o, func(e *event.Event[K, V]) error {
			if e.Null {
				t.Context.Ignored()
				return nil
			}
			meta = e.Rekeyed()
			f(e.Key, e.Value, emit)
			return err
		})
	})
	return Stream[K2, V2]{out}
}

// Transform is the general step without state. f sees whole records, including nulls, times and
// headers, and may emit any number of records. An emitted record with a zero Time gets that of the
// input. An error goes to the [ErrorPolicy], and does not take back what f has emitted.
func Transform[K, V, K2, V2 any](
	s Stream[K, V], f func(r Record[K, V], emit func(Record[K2, V2])) error,
) Stream[K2, V2] {
	n := s.port.add(graph.Node{Step: "Transform"}, f)
	return Stream[K2, V2]{process(s.port, n, func(c *Context[K2, V2]) func(Record[K, V]) error {
		emit := c.Forward
		return func(r Record[K, V]) error { return f(r, emit) }
	}, nil)}
}
