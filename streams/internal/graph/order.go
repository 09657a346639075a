package graph

import (
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file decides where the order of records matters. Merging a repartition topic by time costs CPU time and up to a
// commit interval of latency, so a word count, whose result is the same in any order, does without it.

// An Order tells how the final result of a node depends on the order in which the records of different upstream tasks
// arrive.
type Order int

// The kinds of Order.
const (
	AnyOrder Order = iota
	// RoughOrder is for a node whose windows close by the times of its records, unless watermarks close them.
	RoughOrder
	// ExactOrder is for a node that looks at earlier records, such as a table, a join with one, or a user's aggregation.
	ExactOrder
)

// orderedTopics returns the names of the repartition topics that need topology.Repartition.Ordered.
func (b *Builder) orderedTopics(o Options) map[string]bool {
	ordered := map[string]bool{}
	seen := map[*Node]bool{}
	// A node gets its records in order only if all repartition topics above it are ordered, however far upstream.
	var visit func(n *Node)
	visit = func(n *Node) {
		if seen[n] {
			return
		}
		seen[n] = true
		for _, above := range slices.Concat(n.Parents, n.Reads) {
			visit(above)
		}
		// The topics of a foreign-key join have no order, and the join needs none.
		if n.Source == nil || !n.Source.Internal || n.Source.Raw {
			return
		}
		ordered[n.Source.Topic] = true
		for _, writer := range b.nodes {
			if writer.Sink != nil && *writer.Sink == (topology.Output{Topic: n.Source.Topic, Internal: true}) {
				visit(writer)
			}
		}
	}
	for _, n := range b.nodes {
		if n.Order == ExactOrder || n.Order == RoughOrder && !o.Watermarks {
			visit(n)
		}
	}
	return ordered
}

// addHeldStore gives a sub-topology with ordered inputs the store for their records.
func (p *plan) addHeldStore(ordered map[string]bool) {
	if i := slices.IndexFunc(p.Inputs, func(in topology.Input) bool {
		return in.Internal && ordered[in.Topic]
	}); i >= 0 {
		p.Stores = append(p.Stores, topology.StoreSpec{
			Name:     "ottla-held." + p.Inputs[i].Topic,
			Unlogged: true,
			Held:     true,
		})
	}
}

// rivals returns the inputs whose records could overtake the records that wait in a Call step, at a later node for which
// the order matters. The table of a join would otherwise run ahead of a stream that passes through the step.
func (p *plan) rivals(call *Node) (inputs []int) {
	for _, n := range p.nodes {
		above := map[*Node]bool{}
		p.above(n, above, nil)
		if n.Order != AnyOrder && above[call] {
			inputs = p.above(n, map[*Node]bool{call: true}, inputs)
		}
	}
	return inputs
}

// FollowsForeignJoin reports whether the results of a foreign-key join reach the node without a repartition topic.
func (n *Node) FollowsForeignJoin() bool {
	return n.findAbove(func(n *Node) bool { return n.Source != nil && n.Source.Raw }) != nil
}
