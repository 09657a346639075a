package streams

import (
	"reflect"
	"time"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
)

// A Builder collects the steps of a program. It is not safe for concurrent use, and must not be changed
// once an application has been created from it.
type Builder graph.Builder

// NewBuilder returns an empty builder.
func NewBuilder() *Builder {
	b := new(Builder)
	b.OnError(Stop())
	return b
}

func (b *Builder) graph() *graph.Builder { return (*graph.Builder)(b) }

// Describe returns the sub-topologies, steps, topics and stores of the program as text, or the
// program's errors. The text is for people, and its form may change.
func (b *Builder) Describe() (string, error) { return b.graph().Describe() }

// Diagram is like Describe, but returns a Mermaid flowchart.
func (b *Builder) Diagram() (string, error) { return b.graph().Diagram() }

// port is an output of a node. The raw bytes in its events, if any, are those of its serdes, which are
// nil if they are not known.
type port[K, V any] struct {
	b       *Builder
	node    *graph.Node
	keys    Serde[K]
	values  Serde[V]
	rekeyed bool // the records may not be in the partitions of their keys
	origin  keyBytes
	readers []func(*graph.Task) event.Flow[K, V]
}

// flow returns the input of all readers of the port in a task, or nil if there are none.
func (p *port[K, V]) flow(t *graph.Task) event.Flow[K, V] {
	return graph.Once(t, p, func() event.Flow[K, V] {
		var flows []event.Flow[K, V]
		for _, open := range p.readers {
			if f := open(t); f != nil {
				flows = append(flows, f)
			}
		}
		switch len(flows) {
		case 0:
			return nil
		case 1:
			return flows[0]
		}
		return func(batch []event.Event[K, V]) error {
			for _, f := range flows {
				if err := f(batch); err != nil {
					return err
				}
			}
			return nil
		}
	})
}

func (p *port[K, V]) read(open func(*graph.Task) event.Flow[K, V]) {
	p.readers = append(p.readers, open)
}

// add adds a node that reads the port. functions are the arguments that must not be nil.
func (p *port[K, V]) add(n graph.Node, functions ...any) *graph.Node {
	for _, f := range functions {
		if reflect.ValueOf(f).IsNil() {
			p.b.graph().Errorf("%s: the function is nil", n.Step)
		}
	}
	n.Parents = append([]*graph.Node{p.node}, n.Parents...)
	return p.b.graph().Add(&n)
}

// withValues returns the port of a node that keeps the keys of in, and computes values.
func withValues[V2, K, V any](in *port[K, V], n *graph.Node) *port[K, V2] {
	values := inherit[V2](in.values)
	return &port[K, V2]{b: in.b, node: n, keys: in.keys, values: values, rekeyed: in.rekeyed, origin: in.origin}
}

// withKeys returns the port of a node that computes keys and values.
func withKeys[K2, V2, K, V any](in *port[K, V], n *graph.Node) *port[K2, V2] {
	return &port[K2, V2]{b: in.b, node: n, keys: inherit[K2](in.keys), values: inherit[V2](in.values), rekeyed: true}
}

// connect makes f the step between two ports, and returns the second.
func connect[K, V, K2, V2 any](
	in *port[K, V], out *port[K2, V2], f func(*graph.Task, *event.Event[K, V], *event.Outlet[K2, V2]) error,
) *port[K2, V2] {
	in.read(func(t *graph.Task) event.Flow[K, V] {
		o := event.NewOutlet(t.Scope, out.flow(t))
		return event.Each(o, func(e *event.Event[K, V]) error { return f(t, e, o) })
	})
	return out
}

// recode returns a port with the events of in and the given serdes.
func recode[K, V any](in *port[K, V], keys Serde[K], values Serde[V]) *port[K, V] {
	in = withoutSchemaIDs(in, keys, values)
	out := &port[K, V]{b: in.b, node: in.node, keys: keys, values: values, rekeyed: in.rekeyed}
	out.origin = in.originAs(keys)
	keepKey := in.keys == nil || sameSerde(in.keys, keys)
	keepValue := in.values == nil || sameSerde(in.values, values)
	if keepKey && keepValue {
		in.read(out.flow)
		return out
	}
	return connect(in, out, func(_ *graph.Task, e *event.Event[K, V], o *event.Outlet[K, V]) error {
		bare := *e
		if !keepKey {
			bare.RawKey = nil
		}
		if !keepValue {
			bare.RawValue = nil
		}
		return o.Add(bare)
	})
}

// originAs returns the origin of the port's keys once they have a serde.
func (p *port[K, V]) originAs(keys Serde[K]) keyBytes {
	if sameSerde(p.keys, keys) {
		return p.origin
	}
	return keyBytes{}
}

// plainStores claims the names of key-value stores, and returns the function for Node.Stores.
func plainStores(b *Builder, names ...string) func(event.Policy) []topology.StoreSpec {
	var specs []topology.StoreSpec
	for _, name := range names {
		specs = append(specs, topology.StoreSpec{Name: name})
	}
	return claimStores(b, func(event.Policy) []topology.StoreSpec { return specs })
}

func claimStores(b *Builder, stores func(event.Policy) []topology.StoreSpec) func(event.Policy) []topology.StoreSpec {
	for _, spec := range stores(event.Policy{}) {
		b.graph().Claim("store", spec.Name)
	}
	return stores
}

// millis returns a duration in milliseconds, and notes an error unless it is a whole number of at
// least the given one.
func millis(b *Builder, what string, d time.Duration, least int64) int64 {
	if d%time.Millisecond != 0 || d.Milliseconds() < least {
		b.graph().Errorf("invalid %s %v: it must be a whole number of milliseconds, and at least %d ms", what, d, least)
		return least
	}
	return d.Milliseconds()
}
