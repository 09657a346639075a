package flow

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/console/ui"
)

// The limits of a diagram.
const (
	maxNodes      = 80
	maxNeighbours = 8 // on each side of a node, unless it has the focus
)

// kind is what a node stands for. It is also the first part of the node's ID.
type kind string

const (
	source kind = "source"
	topic  kind = "topic"
	view   kind = "query"
	sink   kind = "sink"
	group  kind = "group"
	// more stands for the neighbours of a node that are left out.
	more kind = "more"
)

// node is a connector, topic, persistent query or group.
type node struct {
	kind       kind
	name, href string
	state      string // a word, if it is not normal
	tone       ui.Tone
	rate       float64 // records per second; negative if unknown
	lag        int64   // negative if unknown
	in, out    []*edge
}

func (n *node) id() string { return string(n.kind) + ":" + n.name }

type edge struct {
	from, to *node
	lag      int64 // of the reader in the topic; negative if unknown
}

func (e *edge) other(n *node) *node {
	if e.from == n {
		return e.to
	}
	return e.from
}

func connect(from, to *node, lag int64) {
	e := &edge{from, to, lag}
	from.out = append(from.out, e)
	to.in = append(to.in, e)
}

// magnitude changes only when a figure changes tenfold, so that a refresh seldom changes what is selected.
func magnitude(v float64) (digits int) {
	for ; v >= 1; v /= 10 {
		digits++
	}
	return digits
}

// urgency orders nodes for a diagram that cannot show all: failures, then lag, then traffic.
//
// The weights exceed any magnitude, so a later criterion only breaks ties.
func urgency(n *node) int {
	score := magnitude(float64(n.lag))*32 + magnitude(n.rate)
	if n.tone == ui.Bad {
		score += 1 << 16
	}
	return score
}

func byName(a, b *node) int {
	if order := strings.Compare(a.name, b.name); order != 0 {
		return order
	}
	return cmp.Compare(a.kind, b.kind)
}

// byUrgency yields nodes, the most urgent first. It sorts only as much as the caller takes.
func byUrgency(nodes []*node) iter.Seq[*node] {
	return func(yield func(*node) bool) {
		levels := map[int][]*node{}
		for _, n := range nodes {
			score := -urgency(n)
			levels[score] = append(levels[score], n)
		}
		for _, score := range slices.Sorted(maps.Keys(levels)) {
			slices.SortFunc(levels[score], byName)
			for _, n := range levels[score] {
				if !yield(n) {
					return
				}
			}
		}
	}
}

// selection is the part of a graph that a diagram shows.
type selection struct {
	nodes  []*node
	chosen map[*node]bool
	grown  map[*node]bool // the starts of grow
}

// grow adds a node, and what is upstream and downstream of it, nearest first. It adds at most limit
// neighbours on each side of that node, and maxNeighbours for the others. The search never turns
// around, so it leaves out the other readers of an upstream topic.
func (s *selection) grow(start *node, limit int) {
	type step struct {
		*node
		up, down bool
	}
	add := func(n *node) bool {
		if s.chosen[n] || len(s.nodes) >= maxNodes {
			return false
		}
		s.chosen[n] = true
		s.nodes = append(s.nodes, n)
		return true
	}
	add(start)
	s.grown[start] = true
	for queue := []step{{start, true, true}}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		for side, edges := range [][]*edge{at.in, at.out} {
			upstream := side == 0
			if upstream && !at.up || !upstream && !at.down {
				continue
			}
			remaining := limit
			neighbours := make([]*node, len(edges))
			for i, e := range edges {
				neighbours[i] = e.other(at.node)
				if s.chosen[neighbours[i]] {
					remaining--
				}
			}
			for n := range byUrgency(neighbours) {
				if remaining <= 0 {
					break
				}
				if add(n) {
					remaining--
					queue = append(queue, step{n, upstream, !upstream})
				}
			}
		}
		limit = maxNeighbours
	}
}

// choose selects what to show: the flows through the node with the ID focus, or else those through the
// nodes whose names contain filter, the most urgent first. Without either, isolated nodes are left out.
func choose(all []*node, focus, filter string) *selection {
	s := &selection{chosen: map[*node]bool{}, grown: map[*node]bool{}}
	var candidates []*node
	for _, n := range all {
		switch {
		case focus != "":
			if name, ok := strings.CutPrefix(focus, string(n.kind)); ok && strings.TrimPrefix(name, ":") == n.name {
				s.grow(n, maxNodes/2)
			}
		case filter != "" && strings.Contains(strings.ToLower(n.name), strings.ToLower(filter)),
			filter == "" && (len(n.in)+len(n.out) > 0 || n.kind == source || n.kind == sink):
			candidates = append(candidates, n)
		}
	}

	for n := range byUrgency(candidates) {
		if len(s.nodes) >= maxNodes {
			break
		}
		// A reader is drawn with its topics, so that a topic with thousands does not fill the diagram.
		if filter != "" || n.kind == topic || n.kind == view || len(n.in) == 0 {
			s.grow(n, maxNeighbours)
			continue
		}
		byLag := ui.By(func(e *edge) int { return magnitude(float64(e.lag)) })
		if busiest := slices.MaxFunc(n.in, byLag).from; !s.grown[busiest] {
			s.grow(busiest, maxNeighbours)
		}
	}
	return s
}
