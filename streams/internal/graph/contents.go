package graph

import (
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/shape"
)

// This file tells the runtime what a program assumes of the data that it finds on the cluster: the formats of its
// stores and repartition topics, and the inputs whose keys must each be in one partition.

// held is a store or a repartition topic with its contents.
type held struct {
	shape.Contents
	name, at    string
	repartition bool
}

// DescribeStore notes what a store holds.
func (b *Builder) DescribeStore(name, kind string, key, value shape.Format) {
	b.contents = append(b.contents, held{shape.Contents{Kind: kind, Key: key, Value: value}, name, Caller(), false})
}

// DescribeRepartition notes what a repartition topic holds.
func (b *Builder) DescribeRepartition(name, kind string, key, value shape.Format) {
	b.contents = append(b.contents, held{shape.Contents{Kind: kind, Key: key, Value: value}, name, Caller(), true})
}

// AddAssumptions sets the Contents of the program's topology, and the Keys of its inputs.
func (b *Builder) AddAssumptions(t *topology.Topology) {
	origins := map[string]shape.Origins{} // by the label of a store
	uses := map[string]topology.KeyUse{}  // by user topic
	for _, n := range b.nodes {
		stores := n.stores()
		use := topology.KeysUnused
		if n.Keyed || n.Step == "VersionedTable" {
			use = topology.KeysGrouped
		} else if len(n.Shares) > 0 {
			use = topology.KeysMayMatter
		}
		if len(stores) > 0 {
			origin := b.originsOf(n.Parents, map[*Node]bool{})
			for _, label := range stores {
				origins[label] |= origin
			}
		}
		markKeyed(slices.Concat(n.Parents, n.Reads), use, uses, map[*Node]bool{})
	}

	for _, h := range b.contents {
		if !h.repartition {
			h.Origins = origins["store "+h.name]
		}
		c := topology.Contents{Name: h.name, Repartition: h.repartition, At: h.at, Compare: h.Compare}
		c.Full, c.Brief = h.Describe()
		c.Queue = h.Kind == "Call"
		if !h.repartition && !c.Queue && h.Kind != "Suppress" {
			c.Lineage = b.lineageOf(h.name)
		}
		t.Contents = append(t.Contents, c)
	}
	for _, sub := range t.Subtopologies {
		for i := range sub.Inputs {
			if in := &sub.Inputs[i]; !in.Internal {
				in.Keys = uses[in.Topic]
			}
		}
	}
}

// keyOrigin returns how a node makes the keys of its records, or 0 if it keeps the keys of its input.
func (n *Node) keyOrigin() shape.Origins {
	switch n.Step {
	case "SelectKey", "GroupBy", "GroupTableBy":
		return shape.Selected
	case "Map", "FlatMap", "Transform", "Process":
		return shape.Mapped
	}
	if n.Source != nil && !n.Source.Internal {
		return shape.FromTopic
	}
	return 0
}

// originsOf returns the origins of the keys that some nodes emit. It follows the keys back through repartition topics.
func (b *Builder) originsOf(nodes []*Node, seen map[*Node]bool) (origins shape.Origins) {
	for _, n := range nodes {
		if seen[n] {
			continue
		}
		seen[n] = true
		if own := n.keyOrigin(); own != 0 {
			origins |= own
		} else {
			origins |= b.originsOf(slices.Concat(n.Parents, b.writersOf(n)), seen)
		}
	}
	return origins
}

// keyWarnings returns the KeyWarning of each source whose keys reach a step that groups or joins by them.
func (b *Builder) keyWarnings() (warnings []Warning) {
	seen := map[*Node]bool{}
	for _, n := range b.nodes {
		if n.Keyed || n.Step == "VersionedTable" {
			b.originsOf(slices.Concat(n.Parents, n.Reads), seen)
		}
	}
	for _, n := range b.nodes {
		if seen[n] && n.KeyWarning != "" {
			warnings = append(warnings, Warning{n.At, n.KeyWarning})
		}
	}
	return warnings
}

// writersOf returns the nodes that write the repartition topic that a node reads.
func (b *Builder) writersOf(reader *Node) (writers []*Node) {
	if reader.Source == nil {
		return nil
	}
	for _, n := range b.nodes {
		if n.Sink != nil && n.Sink.Internal && n.Sink.Topic == reader.Source.Topic {
			writers = append(writers, n)
		}
	}
	return writers
}

// markKeyed raises the use of each user topic whose records reach some nodes without a repartition topic.
func markKeyed(nodes []*Node, use topology.KeyUse, uses map[string]topology.KeyUse, seen map[*Node]bool) {
	for _, n := range nodes {
		if use == topology.KeysUnused || seen[n] {
			continue
		}
		seen[n] = true
		switch n.keyOrigin() {
		case 0:
			markKeyed(n.Parents, use, uses, seen)
		case shape.FromTopic:
			uses[n.Source.Topic] = max(uses[n.Source.Topic], use)
		default:
			// After MarkPartitioned, the new keys may be in their partitions although the topic's own keys are not.
			markKeyed(n.Parents, topology.KeysMayMatter, uses, seen)
		}
	}
}

// setKeyGroups gives the inputs whose keys meet in a step with state the same topology.Input.KeyGroup.
func (p *plan) setKeyGroups() {
	groups := 0
	sharing := map[string][]int{} // the inputs of each store of a processor
	for _, n := range p.nodes {
		if !n.Keyed && n.Step != "VersionedTable" && len(n.Shares) == 0 {
			continue
		}
		inputs := p.keyedAbove(slices.Concat(n.Parents, n.Reads), map[*Node]bool{})
		for _, store := range n.Shares {
			inputs = append(inputs, sharing[store]...)
			sharing[store] = slices.Clone(inputs)
		}
		groups++
		for _, i := range inputs {
			merged := p.Inputs[i].KeyGroup
			for j := range p.Inputs {
				if j == i || merged != 0 && p.Inputs[j].KeyGroup == merged {
					p.Inputs[j].KeyGroup = groups
				}
			}
		}
	}
}

// keyedAbove returns the inputs whose keys reach some nodes unchanged.
func (p *plan) keyedAbove(nodes []*Node, seen map[*Node]bool) (inputs []int) {
	for _, n := range nodes {
		if seen[n] {
			continue
		}
		seen[n] = true
		switch {
		case n.Step == "Resolve": // a foreign-key join sends each response to the partition of its left row
			inputs = append(inputs, p.keyedAbove(n.Reads, seen)...)
		case n.Source != nil:
			inputs = append(inputs, p.input(n))
		case n.keyOrigin() == 0:
			inputs = append(inputs, p.keyedAbove(n.Parents, seen)...)
		}
	}
	return inputs
}
