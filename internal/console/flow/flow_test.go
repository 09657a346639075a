package flow

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/console/ui"
)

func (b *builder) many(k kind, n int) (nodes []*node) {
	for i := range n {
		nodes = append(nodes, b.add(node{kind: k, name: fmt.Sprint(k, i)}))
	}
	return nodes
}

func TestBoxesNeverOverlapAndLinksPointRight(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := new(builder)
		sources := b.many(source, 5)
		topics := b.many(topic, 40)
		groups := b.many(group, 90)
		for range rapid.IntRange(0, 200).Draw(t, "edges") {
			at := rapid.SampledFrom(topics).Draw(t, "topic")
			if rapid.IntRange(0, 5).Draw(t, "side") == 0 {
				connect(rapid.SampledFrom(sources).Draw(t, "source"), at, -1)
			} else {
				connect(at, rapid.SampledFrom(groups).Draw(t, "group"), 0)
			}
		}
		all := choose(b.all, "", rapid.SampledFrom([]string{"", "group", "1"}).Draw(t, "query")).boxes()
		columns, rows := arrange(all)
		for i, x := range all {
			if x.column < 0 || x.column >= columns || x.row < -1e-9 || x.row+1 > rows+1e-9 ||
				slices.ContainsFunc(x.out, func(l *link) bool { return l.to.column <= x.column }) {
				t.Fatalf("%s is misplaced at %d, %v", x.name, x.column, x.row)
			}
			for _, y := range all[:i] {
				if x.column == y.column && math.Abs(x.row-y.row) < 1-1e-9 {
					t.Fatalf("%s overlaps %s", x.name, y.name)
				}
			}
		}
	})
}

func TestALargeClusterShowsWhatIsUrgent(t *testing.T) {
	b := new(builder)
	topics := b.many(topic, 10_000)
	groups := b.many(group, 10_000)
	for i, g := range groups {
		connect(topics[0], g, 0)
		connect(topics[max(1, i)], g, 0)
	}
	late := groups[7777]
	late.lag = 5000
	late.in[1].lag = 5000
	failed := b.add(node{kind: source, name: "zzz", tone: ui.Bad})
	s := choose(b.all, "", "")
	if !s.chosen[late] || !s.chosen[topics[7777]] || !s.chosen[failed] || len(s.nodes) != maxNodes {
		t.Errorf("%d nodes, with the late group %v and the failed source %v",
			len(s.nodes), s.chosen[late], s.chosen[failed])
	}
	s = choose(b.all, topics[0].id(), "")
	if !s.chosen[late] || !slices.ContainsFunc(s.boxes(), func(x *box) bool { return x.name == "9,960 more outputs" }) {
		t.Errorf("the focus on a topic shows %d nodes", len(s.nodes))
	}
}
