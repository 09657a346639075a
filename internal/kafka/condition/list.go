package condition

import (
	"cmp"
	"slices"
)

// Entry is a part of a cluster, with the nodes that report it in that state.
type Entry struct {
	Part
	Nodes []int32
}

// Distinct returns the parts of one node without repetitions, such as a certificate that several listeners use.
func Distinct(parts []Part) (distinct []Part) {
	index := make(map[Part]int)
	for _, p := range parts {
		key := p
		key.Essential = false
		key.BlocksStart = false
		at, repeated := index[key]
		if repeated {
			distinct[at].Essential = distinct[at].Essential || p.Essential
			distinct[at].BlocksStart = distinct[at].BlocksStart || p.BlocksStart
			continue
		}
		index[key] = len(distinct)
		distinct = append(distinct, p)
	}
	return distinct
}

// Merge returns the parts of all reports, sorted by kind and name. A part of the cluster is listed once, in the worst
// state that any node reports. The parts of single nodes share an entry only if they are equal.
func Merge(reports []Report) (entries []Entry) {
	index := make(map[Part]int)
	for _, r := range reports {
		for _, p := range r.Parts {
			p.URL = "" // each node has its own, which must not split the entry of a service
			key := p
			if p.Kind.OfCluster() {
				key = Part{Kind: p.Kind, Name: p.Name}
			}
			at, known := index[key]
			if !known {
				index[key] = len(entries)
				entries = append(entries, Entry{p, []int32{r.Node}})
				continue
			}
			switch e := &entries[at]; {
			case p.rank() > e.rank():
				*e = Entry{p, []int32{r.Node}}
			case p.rank() == e.rank() && !slices.Contains(e.Nodes, r.Node):
				e.Nodes = append(e.Nodes, r.Node)
				slices.Sort(e.Nodes)
			}
		}
	}

	kinds := PartKinds()
	slices.SortStableFunc(entries, func(a, b Entry) int {
		return cmp.Or(slices.Index(kinds, a.Kind)-slices.Index(kinds, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	return entries
}

// rank is higher for the one of two reports of a part that should be shown. Of two in the same state, that is the one
// which no other condition reports, because it would otherwise be lost.
func (p Part) rank() int {
	rank := 2 * slices.Index(States(), p.State)
	if !p.HasCondition {
		rank++
	}
	return rank
}
