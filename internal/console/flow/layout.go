package flow

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/internal/console/ui"
)

// bandGap separates the parts of a diagram that are not connected, in rows.
const bandGap = 0.25

// box is a node with its place in the diagram, in columns and rows.
type box struct {
	*node
	column  int
	row     float64
	in, out []*link
}

type link struct {
	from, to *box
	lag      int64
}

func join(from, to *box, lag int64) {
	l := &link{from, to, lag}
	from.out = append(from.out, l)
	to.in = append(to.in, l)
}

// boxes returns a box for each selected node, sorted by name, and one for the neighbours that are left
// out on each side.
func (s *selection) boxes() (all []*box) {
	nodes := slices.SortedFunc(slices.Values(s.nodes), byName)
	of := map[*node]*box{}
	for _, n := range nodes {
		of[n] = &box{node: n}
		all = append(all, of[n])
	}
	for _, n := range nodes {
		rest := func(edges []*edge, singular, plural string) *box {
			count := 0
			for _, e := range edges {
				if !s.chosen[e.other(n)] {
					count++
				}
			}
			if count == 0 {
				return nil
			}
			all = append(all, &box{
				node: &node{kind: more, name: ui.Count(count, singular, plural), href: focusPath(n)},
			})
			return all[len(all)-1]
		}
		for _, e := range n.in {
			if s.chosen[e.from] {
				join(of[e.from], of[n], e.lag)
			}
		}
		if b := rest(n.in, "more input", "more inputs"); b != nil {
			join(b, of[n], -1)
		}
		if b := rest(n.out, "more output", "more outputs"); b != nil {
			join(of[n], b, -1)
		}
	}
	return all
}

// arrange places the boxes in layers from left to right. Each connected part gets its own band of rows.
// It returns the numbers of columns and rows.
func arrange(all []*box) (columns int, rows float64) {
	assignColumns(all)
	seen := map[*box]bool{}
	for _, first := range all {
		// A band starts at a topic or an isolated box, so bands are in the order of their first topics.
		if seen[first] || first.kind != topic && len(first.in)+len(first.out) > 0 {
			continue
		}
		seen[first] = true
		part := []*box{first}
		for i := 0; i < len(part); i++ {
			for _, l := range slices.Concat(part[i].in, part[i].out) {
				for _, b := range []*box{l.from, l.to} {
					if !seen[b] {
						seen[b] = true
						part = append(part, b)
					}
				}
			}
		}
		if rows > 0 {
			rows += bandGap
		}
		rows = placeRows(part, rows)
	}
	for _, b := range all {
		if !seen[b] { // a reader of which no topic is shown, or its placeholder
			b.row = rows
			rows++
		}
		columns = max(columns, b.column+1)
	}
	return columns, rows
}

// assignColumns puts each box to the right of its inputs, except along a cycle, and the inputs that
// have none directly before their readers.
func assignColumns(all []*box) {
	// The leftmost column of each kind, so that parts without a source line up with those that have
	// one.
	first := map[kind]int{topic: 1, view: 2, sink: 2, group: 2}
	visited := map[*box]bool{}
	var visit func(b *box)
	visit = func(b *box) {
		if visited[b] {
			return
		}
		visited[b] = true // before the inputs, which ends a cycle
		b.column = first[b.kind]
		for _, l := range b.in {
			visit(l.from)
			b.column = max(b.column, l.from.column+1)
		}
	}
	for _, b := range all {
		visit(b)
	}

	lowest := len(all) + 2
	for _, b := range all {
		if len(b.in) == 0 && len(b.out) > 0 {
			b.column = slices.MinFunc(b.out, ui.By(func(l *link) int { return l.to.column })).to.column - 1
		}
		lowest = min(lowest, b.column)
	}
	for _, b := range all {
		b.column -= lowest
	}
}

// placeRows sweeps over the columns of a connected part in both directions, and moves each box towards
// the mean row of its neighbours in the columns before. The part starts at the row top. It returns the
// row after the part.
func placeRows(part []*box, top float64) float64 {
	var columns [][]*box
	for _, b := range part {
		for len(columns) <= b.column {
			columns = append(columns, nil)
		}
		b.row = float64(len(columns[b.column]))
		columns[b.column] = append(columns[b.column], b)
	}
	for _, forward := range []bool{true, false, true, false} {
		for i := range columns {
			if !forward {
				i = len(columns) - 1 - i
			}
			pull(columns[i], forward)
		}
	}
	byRow := ui.By(func(b *box) float64 { return b.row })
	shift := top - slices.MinFunc(part, byRow).row
	for _, b := range part {
		b.row += shift
	}
	return slices.MaxFunc(part, byRow).row + 1
}

// pull orders a column by where its boxes' inputs or outputs are, and centres it there without overlap.
func pull(column []*box, inputs bool) {
	wanted := map[*box]float64{}
	for _, b := range column {
		links := b.out
		sum := 0.0
		if inputs {
			links = b.in
		}
		for _, l := range links {
			// One end of the link is b, so this adds the row of the other.
			sum += l.from.row + l.to.row - b.row
		}
		wanted[b] = b.row
		if len(links) > 0 {
			wanted[b] = float64(int(sum/float64(len(links))*16)) / 16 // in sixteenths, so that near ties go by name
		}
	}
	last := func(b *box) int { return map[kind]int{more: 1}[b.kind] }
	slices.SortStableFunc(column, func(a, b *box) int {
		return cmp.Or(cmp.Compare(wanted[a], wanted[b]), last(a)-last(b), byName(a.node, b.node))
	})

	// Push overlapping boxes down, then move the column up by the mean of those pushes.
	displaced := 0.0
	for i, b := range column {
		b.row = wanted[b]
		if i > 0 {
			b.row = max(b.row, column[i-1].row+1)
		}
		displaced += b.row - wanted[b]
	}
	for _, b := range column {
		b.row -= displaced / float64(len(column))
	}
}
