package graph

import (
	"cmp"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
)

// Options are the settings of a run that affect its topology.
type Options struct {
	Watermarks bool
	// IdleOnly is set if the run has watermarks only so that time passes while the inputs are silent. The user has then
	// not stated that the input is out of order.
	IdleOnly bool
	// Bounded is set if the run has a start or an end.
	Bounded bool
	// From is the start of the run, or 0.
	From int64
	// Calls counts the goroutines of Call steps. It may be nil if the program has none.
	Calls *sync.WaitGroup
	// AcceptChanges has the entries that turn tests of the inputs off.
	AcceptChanges []string
}

// plan is a sub-topology with its nodes.
type plan struct {
	topology.Subtopology
	nodes   []*Node
	policy  event.Policy
	onError ErrorHandler
	from    int64
	idle    bool    // Options.IdleOnly
	program []*Node // the nodes of all sub-topologies

	accepted []string // Options.AcceptChanges

	running *sync.WaitGroup // Options.Calls
	slots   sync.Map        // from a node to its calls.Config.Slots, which all tasks of the instance share
}

// Topology returns the topology of the program, and freezes the builder.
func (b *Builder) Topology(o Options) (*topology.Topology, error) {
	if err := b.Err(); err != nil {
		return nil, err
	}
	b.frozen.Store(true)
	t := &topology.Topology{Globals: b.inspectedGlobals(o), Watermarks: o.Watermarks}
	ordered := b.orderedTopics(o)
	for _, r := range b.repartitions {
		r.Ordered = ordered[r.Name]
		t.Repartitions = append(t.Repartitions, r)
	}
	for _, p := range b.plans(o) {
		p.addHeldStore(ordered)
		t.Subtopologies = append(t.Subtopologies, p.Subtopology)
	}
	return t, nil
}

// plans divides the nodes into connected components.
func (b *Builder) plans(o Options) (plans []*plan) {
	root := make([]int, len(b.nodes))
	find := func(i int) int {
		for root[i] != i {
			i = root[i]
		}
		return i
	}
	users := map[string]*Node{}
	for i, n := range b.nodes {
		root[i] = i
		linked := slices.Concat(n.Parents, n.Reads)
		resources := slices.Clone(n.Shares)
		if n.Source != nil {
			resources = append(resources, topicLabel(n.Source.Topic, n.Source.Internal))
		}
		for _, r := range resources {
			if users[r] != nil {
				linked = append(linked, users[r])
			}
			users[r] = n
		}
		for _, other := range linked {
			x := find(i)
			y := find(other.id)
			root[max(x, y)] = min(x, y)
		}
	}
	byRoot := map[int]*plan{}
	for i, n := range b.nodes {
		if find(i) == i {
			byRoot[i] = &plan{onError: b.onError, from: o.From, idle: o.IdleOnly, program: b.nodes, running: o.Calls}
			plans = append(plans, byRoot[i])
		}
		byRoot[find(i)].nodes = append(byRoot[find(i)].nodes, n)
	}
	for _, p := range plans {
		p.complete(o, cmp.Or(b.batch, topology.MaxBatch))
	}
	return plans
}

func (p *plan) complete(o Options, batch int) {
	p.accepted = o.AcceptChanges
	p.policy = event.Policy{Batch: batch, Watermarks: o.Watermarks, Replay: o.Watermarks || o.Bounded}
	if p.onError.Topic != "" {
		p.addOutput(topology.Output{Topic: p.onError.Topic})
	}
	for _, n := range p.nodes {
		if n.Source != nil {
			if p.input(n) < 0 {
				p.Inputs = append(p.Inputs, n.Source.Input)
			}
			in := &p.Inputs[p.input(n)]
			in.Table = in.Table || n.Source.Table
		}
		if n.Sink != nil {
			p.addOutput(*n.Sink)
		}
		if n.Stores != nil {
			p.Stores = append(p.Stores, n.Stores(p.policy)...)
		}
		if n.Keyed {
			if group := p.above(n, map[*Node]bool{}, nil); len(group) > 1 {
				p.Copartitioned = append(p.Copartitioned, group)
			}
		}
	}
	p.setStoreInputs()
	p.setKeyGroups()
	for _, store := range p.Stores {
		// A processor is not keyed, but a key of its store must be in one partition all the same.
		ofProcessor := slices.ContainsFunc(p.nodes, func(n *Node) bool { return slices.Contains(n.Shares, store.Name) })
		if ofProcessor && len(store.Inputs) > 1 {
			p.Copartitioned = append(p.Copartitioned, store.Inputs)
		}
	}
	// The runtime needs the time of a record in advance only to merge inputs and to bound a run.
	if in := &p.Inputs[0]; len(p.Inputs) == 1 && in.Time != nil && !o.Bounded {
		in.Time = nil
		in.Observed = true
	}
	for i := range p.Inputs {
		if p.converges(i) {
			p.policy.Batch = 1
		}
	}
	p.Paced = true
	p.Open = p.open
}

// setStoreInputs sets the inputs of each store to those above the nodes that own or share it.
func (p *plan) setStoreInputs() {
	inputs := map[string][]int{}
	for _, n := range p.nodes {
		stores := slices.Clone(n.Shares)
		if n.Stores != nil {
			for _, spec := range n.Stores(p.policy) {
				stores = append(stores, spec.Name)
			}
		}
		for _, store := range stores {
			inputs[store] = p.above(n, map[*Node]bool{}, inputs[store])
		}
	}
	for i := range p.Stores {
		p.Stores[i].Inputs = inputs[p.Stores[i].Name]
	}
}

func (p *plan) addOutput(o topology.Output) {
	if !slices.Contains(p.Outputs, o) {
		p.Outputs = append(p.Outputs, o)
	}
}

// input returns the index of a source's topic among the inputs, or -1.
func (p *plan) input(n *Node) int {
	return slices.IndexFunc(p.Inputs, func(in topology.Input) bool {
		return n.Source != nil && in.Topic == n.Source.Topic && in.Internal == n.Source.Internal
	})
}

// above appends the inputs on which a node depends.
func (p *plan) above(n *Node, seen map[*Node]bool, inputs []int) []int {
	if seen[n] {
		return inputs
	}
	seen[n] = true
	if i := p.input(n); i >= 0 && !slices.Contains(inputs, i) {
		inputs = append(inputs, i)
	}
	for _, other := range slices.Concat(n.Parents, n.Reads) {
		inputs = p.above(other, seen, inputs)
	}
	return inputs
}

// converges reports whether two paths from an input reach the same node, store or topic. The order of
// their records would then depend on the size of the batches, so the task needs batches of one.
func (p *plan) converges(input int) bool {
	reached := map[*Node]bool{}
	used := map[string]bool{}
	for _, n := range p.nodes {
		paths := 0
		for _, parent := range n.Parents {
			if reached[parent] {
				paths++
			}
		}
		if p.input(n) == input {
			paths++
		}
		if paths == 0 {
			continue
		}
		reached[n] = true
		if paths > 1 || slices.ContainsFunc(n.Reads, func(table *Node) bool { return reached[table] }) {
			return true
		}
		resources := slices.Clone(n.Shares)
		if n.Sink != nil {
			resources = append(resources, topicLabel(n.Sink.Topic, n.Sink.Internal))
		}
		if n.NamesTopics {
			resources = append(resources, "any topic")
		}
		for _, r := range resources {
			if used[r] {
				return true
			}
			used[r] = true
		}
	}
	return false
}

// NamesTopics reports whether the program may write topics that are not in its topology.
func (b *Builder) NamesTopics() bool {
	decides := b.onError.NeedsRecords && b.onError.Topic == ""
	return decides || slices.ContainsFunc(b.nodes, func(n *Node) bool { return n.NamesTopics })
}
