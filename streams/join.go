package streams

import (
	"time"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
)

// A JoinWindow is how far apart the times of two records can be in a join of streams. The bounds are
// inclusive. The grace period is how long a record waits for partners that are out of order.
type JoinWindow struct{ before, after, grace time.Duration }

// Within returns the window of the records that are at most d apart.
func Within(d, grace time.Duration) JoinWindow { return JoinWindow{d, d, grace} }

// Between returns the window in which the right record is at most before earlier, and at most after
// later, than the left record.
func Between(before, after, grace time.Duration) JoinWindow { return JoinWindow{before, after, grace} }

// Join returns a record for each pair of records with equal keys in a window. Its time is the later
// one. The stores and repartition topics of the join start with name.
func Join[K, L, R, V any](
	left Stream[K, L], right Stream[K, R], name string, w JoinWindow, join func(L, R) V,
) Stream[K, V] {
	return joinStreams(left.port, right.port, "Join", name, w, event.Sides{}, join, func(l *L, r *R) V {
		return join(*l, *r)
	})
}

// LeftJoin is like [Join], but also has a result for each left record without a partner, for which
// the right argument is nil. That result has the record's own time. It comes when the window and the
// grace period have passed, or at once if the key is null or the record arrives after its window.
func LeftJoin[K, L, R, V any](
	left Stream[K, L], right Stream[K, R], name string, w JoinWindow, join func(L, *R) V,
) Stream[K, V] {
	return joinStreams(left.port, right.port, "LeftJoin", name, w, event.Sides{Left: true}, join, func(l *L, r *R) V {
		return join(*l, r)
	})
}

// OuterJoin is like [LeftJoin] for the records of both sides.
func OuterJoin[K, L, R, V any](
	left Stream[K, L], right Stream[K, R], name string, w JoinWindow, join func(*L, *R) V,
) Stream[K, V] {
	return joinStreams(left.port, right.port, "OuterJoin", name, w, event.Sides{Left: true, Right: true}, join, join)
}

func joinStreams[K, L, R, V any](
	left *port[K, L], right *port[K, R], step, name string, w JoinWindow, outer event.Sides, given any,
	combine func(*L, *R) V,
) Stream[K, V] {
	b := left.b
	keys := keysOf(left, right)
	b.graph().CheckName("step", name)
	left = partitioned(left, name+"-left", keys)
	right = partitioned(right, name+"-right", keys)
	left.origin.and(right.origin).meet()
	spec := event.StreamJoin[K, L, R, V]{
		JoinWindow: event.JoinWindow{
			Name:   name,
			Outer:  outer,
			Before: millis(b, "join window", w.before, 0),
			After:  millis(b, "join window", w.after, 0),
			Grace:  millis(b, "grace period", w.grace, 0),
		},
		Keys:    formatOf(keys),
		Lefts:   formatOf(serdeOr(b, left.values)),
		Rights:  formatOf(serdeOr(b, right.values)),
		Combine: combine,
	}
	n := left.add(
		graph.Node{
			Step:    step,
			Name:    name,
			Parents: []*graph.Node{right.node},
			Keyed:   true,
			Order:   graph.RoughOrder,
			Stores:  claimStores(b, spec.Stores),
		},
		given,
	)
	describeJoin(b, step, spec.Stores(event.Policy{}), shapeOf(keys), shapeOf(serdeOr(b, left.values)),
		shapeOf(serdeOr(b, right.values)))
	if outer.Left {
		n.Delay = spec.Delay()
	}
	out := withValues[V](left, n)
	type inputs struct {
		left  event.Flow[K, L]
		right event.Flow[K, R]
	}
	open := func(t *graph.Task) inputs {
		return graph.Once(t, n, func() inputs {
			l, r, advance, err := event.JoinStreams(t.Scope, spec, out.flow(t))
			t.Hooks(n).Advance = advance
			t.Check(err)
			return inputs{l, r}
		})
	}
	left.read(func(t *graph.Task) event.Flow[K, L] { return open(t).left })
	right.read(func(t *graph.Task) event.Flow[K, R] { return open(t).right })
	return Stream[K, V]{out}
}

// JoinTable joins each record with the table's row for its key, and drops the records without one.
// Changes of the table cause no results. The row is the one last written, or for a versioned table the one
// as of the record's time. After a step that computes keys, the stream needs [Stream.Repartition].
func JoinTable[K, V, R, Out any](s Stream[K, V], t Table[K, R], join func(V, R) Out) Stream[K, Out] {
	return joinTable(s.port, t, "JoinTable", false, join, func(v V, r *R) Out { return join(v, *r) })
}

// LeftJoinTable is like [JoinTable], but passes nil for a missing row.
func LeftJoinTable[K, V, R, Out any](s Stream[K, V], t Table[K, R], join func(V, *R) Out) Stream[K, Out] {
	return joinTable(s.port, t, "LeftJoinTable", true, join, join)
}

func joinTable[K, V, R, Out any](
	in *port[K, V], table Table[K, R], step string, left bool, given any, combine func(V, *R) Out,
) Stream[K, Out] {
	if in.rekeyed {
		in.b.graph().Errorf(
			"%s: an earlier step has computed the keys of the stream: call Repartition first, or MarkPartitioned if the keys are unchanged",
			step)
	}
	checkKeys(in, table.port, step)
	in.originAs(table.port.keys).and(table.port.origin).meet()
	if !sameSerde(in.keys, table.port.keys) {
		in.origin.place()
	}
	if table.port.node.FollowsForeignJoin() {
		in.b.graph().Warn(step + " reads the result of a foreign-key join, whose rows come only after a round trip " +
			"through two topics, so a backlog misses rows: to wait for them, join with " +
			"table.Stream().Repartition(name, 0).ToTable(name)")
	}
	n := graph.Node{Step: step, Reads: []*graph.Node{table.port.node}, Keyed: true, Order: graph.ExactOrder}
	out := withValues[Out](in, in.add(n, given))
	key := func(e *event.Event[K, V]) (K, []byte, bool) { return e.Key, e.RawKey, !e.NullKey }
	in.read(func(t *graph.Task) event.Flow[K, V] {
		return event.JoinLookup(t.Scope, key, table.lookup(t, in.keys), left, combine, out.flow(t))
	})
	return Stream[K, Out]{out}
}

// checkKeys notes an error if the inputs of a join that cannot repartition them are not co-partitioned.
func checkKeys[K, L, R any](left *port[K, L], right *port[K, R], step string) {
	if differentSerdes(left.keys, right.keys) {
		left.b.graph().Errorf("%s: the inputs have different key serdes, so equal keys are in different partitions: "+
			"call UseSerde with the table's serde for a key of a new type, or write one input to a topic with the other's serde", step)
	}
}

// JoinGlobal joins each record with the row whose key the function key returns, and drops the records
// without one. The stream needs no particular partitioning.
func JoinGlobal[K, V, GK, R, Out any](
	s Stream[K, V], t GlobalTable[GK, R], key func(K, V) GK, join func(V, R) Out,
) Stream[K, Out] {
	return joinGlobal(s.port, t, "JoinGlobal", false, key, join, func(v V, r *R) Out { return join(v, *r) })
}

// LeftJoinGlobal is like [JoinGlobal], but passes nil for a missing row.
func LeftJoinGlobal[K, V, GK, R, Out any](
	s Stream[K, V], t GlobalTable[GK, R], key func(K, V) GK, join func(V, *R) Out,
) Stream[K, Out] {
	return joinGlobal(s.port, t, "LeftJoinGlobal", true, key, join, join)
}

func joinGlobal[K, V, GK, R, Out any](
	in *port[K, V], table GlobalTable[GK, R], step string, left bool, key func(K, V) GK, given any,
	combine func(V, *R) Out,
) Stream[K, Out] {
	if table.b != in.b {
		in.b.graph().Errorf("%s: the inputs belong to different builders", step)
	}
	table.origin.lookUp()
	out := withValues[Out](in, in.add(graph.Node{Step: step, Global: table.topic.Name}, key, given))
	rowKey := func(e *event.Event[K, V]) (GK, []byte, bool) { return key(e.Key, e.Value), nil, true }
	in.read(func(t *graph.Task) event.Flow[K, V] {
		return event.JoinLookup(t.Scope, rowKey, table.lookup(t), left, combine, out.flow(t))
	})
	return Stream[K, Out]{out}
}

// JoinTables returns the table with a row for each key that both tables have. A change of either table
// changes the result, with the later of both times.
//
// If one record changes both tables, as when they are derived from the same table, call
// [Table.Materialize] on the result before [GroupTableBy] or [JoinForeignKey]. They would otherwise retract
// rows that the result never had.
func JoinTables[K, L, R, V any](left Table[K, L], right Table[K, R], join func(L, R) V) Table[K, V] {
	return joinTables(left, right, "JoinTables", event.Sides{}, join, func(l *L, r *R) V { return join(*l, *r) })
}

// LeftJoinTables is like [JoinTables], but has a row for each key of the left table. A missing row is nil.
func LeftJoinTables[K, L, R, V any](left Table[K, L], right Table[K, R], join func(L, *R) V) Table[K, V] {
	return joinTables(left, right, "LeftJoinTables", event.Sides{Left: true}, join, func(l *L, r *R) V {
		return join(*l, r)
	})
}

// OuterJoinTables is like [JoinTables], but has a row for each key of either table. A missing row is nil.
func OuterJoinTables[K, L, R, V any](left Table[K, L], right Table[K, R], join func(*L, *R) V) Table[K, V] {
	return joinTables(left, right, "OuterJoinTables", event.Sides{Left: true, Right: true}, join, join)
}

func joinTables[K, L, R, V any](
	left Table[K, L], right Table[K, R], step string, outer event.Sides, given any, combine func(*L, *R) V,
) Table[K, V] {
	keys := left.port.keys
	checkKeys(left.port, right.port, step)
	origin := left.port.origin.and(right.port.origin)
	origin.onlyTopics = origin.onlyTopics && sameSerde(keys, right.port.keys)
	origin.meet()
	out := withValues[V](left.port,
		left.port.add(graph.Node{Step: step, Parents: []*graph.Node{right.port.node}, Keyed: true}, given))
	left.port.read(func(t *graph.Task) event.Flow[K, L] {
		return event.JoinChanges(t.Scope, right.lookup(t, keys), outer, combine, out.flow(t))
	})
	recode(right.port, keys, right.port.values).read(func(t *graph.Task) event.Flow[K, R] {
		flipped := func(r *R, l *L) V { return combine(l, r) }
		return event.JoinChanges(t.Scope, left.open(t), event.Sides{Left: outer.Right, Right: outer.Left}, flipped,
			out.flow(t))
	})
	return Table[K, V]{port: out, open: func(t *graph.Task) event.Lookup[K, V] {
		return event.LookupJoin(left.open(t), right.lookup(t, keys), outer, combine)
	}}
}

// JoinForeignKey returns the table with a row for each left row that refers to a right row. key returns
// the key of that row, or false if the left row refers to none. A change of a right row changes all
// results that it is part of. The tables need not be co-partitioned.
//
// The result is in the store name, and the join's other store and its two internal topics start with
// name. A result that is replaced while it passes through those topics may be skipped.
//
// After a change of a left row, the result has the later time of the two rows. After a change of a right
// row, the result has the time of that change.
func JoinForeignKey[K, L, F, R, V any](
	left Table[K, L], right Table[F, R], name string, key func(K, L) (F, bool), join func(L, R) V,
) Table[K, V] {
	spec := &event.ForeignJoin[K, L, F, R, V]{ForeignKey: key, Combine: func(l L, r *R) V { return join(l, *r) }}
	return joinForeignKey(left, right, "JoinForeignKey", name, join, spec)
}

// LeftJoinForeignKey is like [JoinForeignKey], but has a row for each left row. A missing row is nil.
func LeftJoinForeignKey[K, L, F, R, V any](
	left Table[K, L], right Table[F, R], name string, key func(K, L) (F, bool), join func(L, *R) V,
) Table[K, V] {
	return joinForeignKey(left, right, "LeftJoinForeignKey", name, join,
		&event.ForeignJoin[K, L, F, R, V]{ForeignKey: key, Combine: join, Left: true})
}

func joinForeignKey[K, L, F, R, V any](
	left Table[K, L], right Table[F, R], step, name string, given any, j *event.ForeignJoin[K, L, F, R, V],
) Table[K, V] {
	b := left.port.b
	g := left.port.b.graph()
	right.port.origin.lookUp()
	j.Keys = formatOf(left.port.keys)
	j.ForeignKeys = formatOf(right.port.keys)
	j.Rights = formatOf(serdeOr(b, right.port.values))
	j.Unhashed = graph.WindowBytes(right.port.keys)
	subscriptions := topology.Output{Topic: name + "-subscription-registration", Internal: true}
	responses := topology.Output{Topic: name + "-subscription-response", Internal: true}
	g.AddRepartition(topology.Repartition{Name: subscriptions.Topic})
	g.AddRepartition(topology.Repartition{Name: responses.Topic})

	subscriber := graph.Node{Step: "Subscribe", Name: name, Sink: &subscriptions, ReadsOld: true}
	direct := withValues[V](left.port, left.port.add(subscriber, j.ForeignKey, given))
	left.port.read(func(t *graph.Task) event.Flow[K, L] {
		return j.Subscriber(t.Scope, t.Output(subscriptions), direct.flow(t))
	})

	store := name + "-subscription-store"
	keys := shapeOf(left.port.keys)
	g.DescribeRepartition(subscriptions.Topic, "Subscribe", shapeOf(right.port.keys), keys)
	g.DescribeStore(store, "Subscribe", shapeOf(right.port.keys), keys)
	g.DescribeRepartition(responses.Topic, "Respond", keys, shapeOf(serdeOr(b, right.port.values)))
	responder := func(t *graph.Task) (func(*topology.Record) error, event.Flow[F, R]) {
		return j.Responder(t.Scope, store, right.open(t), t.Output(responses))
	}
	from := g.Add(&graph.Node{
		Step: "From",
		Source: rawSource(subscriptions, func(t *graph.Task) (func(*topology.Record) error, func() error) {
			subscribe, _ := responder(t)
			return subscribe, func() error { return nil }
		}),
	})
	g.Add(&graph.Node{
		Step:    "Respond",
		Name:    name,
		Parents: []*graph.Node{from, right.port.node},
		Keyed:   true,
		Stores:  plainStores(b, store),
		Sink:    &responses,
	})
	right.port.read(func(t *graph.Task) event.Flow[F, R] {
		_, changes := responder(t)
		return changes
	})

	resolved := withValues[V](left.port, nil)
	resolved.node = g.Add(&graph.Node{
		Step:  "Resolve",
		Name:  name,
		Reads: []*graph.Node{left.port.node},
		Keyed: true,
		Source: rawSource(responses,
			func(t *graph.Task) (func(*topology.Record) error, func() error) {
				out := event.NewOutlet(t.Scope, resolved.flow(t))
				return j.Resolver(left.open(t), out), out.Flush
			}),
	})
	return materialize(merge("Merge", []*port[K, V]{direct, resolved}), step, name, true)
}

// rawSource returns the source of an internal topic with its own format. open returns the functions
// that handle a record and end a batch.
func rawSource(
	topic topology.Output, open func(*graph.Task) (func(*topology.Record) error, func() error),
) *graph.Source {
	return &graph.Source{
		Input: topology.Input{Topic: topic.Topic, Internal: true},
		Raw:   true,
		Open: func(t *graph.Task) func([]topology.Record) error {
			handle, flush := open(t)
			return func(records []topology.Record) error {
				for i := range records {
					if err := handle(&records[i]); err != nil {
						return &RecordError{
							Topic:     t.Topic(),
							Partition: t.Context.Partition(),
							Offset:    records[i].Offset,
							Err:       err,
						}
					}
				}
				return flush()
			}
		},
	}
}
