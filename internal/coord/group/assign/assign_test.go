package assign

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/kafka/model"
)

func id(n int) model.UUID { return model.UUID{14: byte(n >> 8), 15: byte(n)} }

// drawGroup generates a group whose subscriptions may differ and whose previous assignment may no
// longer be valid.
func drawGroup(t *rapid.T) Group {
	g := Group{Topics: map[model.UUID]int32{}}
	topics := rapid.IntRange(0, 5).Draw(t, "topics")
	for n := range topics {
		g.Topics[id(n)] = rapid.Int32Range(0, 9).Draw(t, "partitions")
	}
	homogeneous := rapid.Bool().Draw(t, "alike")
	for n := range rapid.IntRange(0, 6).Draw(t, "members") {
		m := Member{ID: fmt.Sprintf("m%02d", n), Has: Partitions{}}
		if rapid.IntRange(0, 3).Draw(t, "static") == 0 {
			i := fmt.Sprint("i", 9-n)
			m.Instance = &i
		}
		for k := range topics {
			if homogeneous || rapid.Bool().Draw(t, "subscribed") {
				m.Topics = append(m.Topics, id(k))
			}
			parts := rapid.SliceOfNDistinct(rapid.Int32Range(-1, 10), 0, 5, rapid.ID[int32]).Draw(t, "has")
			if len(parts) > 0 {
				slices.Sort(parts)
				m.Has[id(k)] = parts
			}
		}
		g.Members = append(g.Members, m)
	}
	return g
}

// owners returns the owner of each partition, and fails the test if a partition has two.
func owners(t tb, g Group, out []Partitions) map[model.TopicIDPartition]int {
	t.Helper()
	if len(out) != len(g.Members) {
		t.Fatalf("%d answers for %d members", len(out), len(g.Members))
	}
	own := map[model.TopicIDPartition]int{}
	for i, parts := range out {
		for topic, list := range parts {
			if !slices.Contains(g.Members[i].Topics, topic) || len(list) == 0 || !slices.IsSorted(list) {
				t.Fatalf("%s is subscribed to %v and gets %v of %v", g.Members[i].ID, g.Members[i].Topics, list, topic)
			}
			for _, p := range list {
				tp := model.TopicIDPartition{ID: topic, Partition: p}
				if other, taken := own[tp]; taken || p < 0 || p >= g.Topics[topic] {
					t.Fatalf("%v goes to %d and %d", tp, other, i)
				}
				own[tp] = i
			}
		}
	}
	return own
}

type tb interface {
	Helper()
	Fatalf(string, ...any)
}

func subscribed(g Group, topic model.UUID) bool {
	return slices.ContainsFunc(g.Members, func(m Member) bool { return slices.Contains(m.Topics, topic) })
}

func TestEverySubscribedPartitionHasOneOwner(t *testing.T) {
	for _, name := range []string{"uniform", "range"} {
		f, ok := Find(name)
		if !ok {
			t.Fatal(name)
		}
		t.Run(name, rapid.MakeCheck(func(t *rapid.T) {
			g := drawGroup(t)
			out := f(g)
			own := owners(t, g, out)
			for topic, n := range g.Topics {
				for p := range n {
					if _, ok := own[model.TopicIDPartition{ID: topic, Partition: p}]; !ok && subscribed(g, topic) {
						t.Fatalf("nobody has %v-%d", topic, p)
					}
				}
			}
			for i, again := range f(g) {
				if !again.Equal(out[i]) {
					t.Fatalf("once %v, then %v", out[i], again)
				}
			}
		}))
	}
}

func TestUniformIsBalanced(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := drawGroup(t)
		out := Uniform(g)
		for i := range out {
			for topic := range out[i] {
				for j := range out {
					if slices.Contains(g.Members[j].Topics, topic) && out[i].Len()-out[j].Len() > 1 {
						t.Fatalf("%v: %d has %v, %d has %v", topic, i, out[i], j, out[j])
					}
				}
			}
		}
	})
}

// A balanced assignment is kept exactly as it is.
func TestUniformIsSticky(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := drawGroup(t)
		out := Uniform(g)
		for i := range g.Members {
			g.Members[i].Has = out[i]
		}
		for i, again := range Uniform(g) {
			if !again.Equal(out[i]) {
				t.Fatalf("%d had %v and gets %v", i, out[i], again)
			}
		}
	})
}

// When members with identical subscriptions join or leave, only the new members' share or the
// departed members' partitions move.
func TestUniformMovesOnlyWhatItMust(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		parts := rapid.Int32Range(0, 60).Draw(t, "partitions")
		before := rapid.IntRange(1, 8).Draw(t, "before")
		after := rapid.IntRange(1, 8).Draw(t, "after")
		g := Group{Topics: map[model.UUID]int32{id(1): parts}}
		for n := range before {
			g.Members = append(g.Members, Member{ID: fmt.Sprint(n), Topics: []model.UUID{id(1)}})
		}
		out := Uniform(g)
		had := owners(t, g, out)
		for i := range out {
			g.Members[i].Has = out[i]
		}
		for n := before; n < after; n++ {
			g.Members = append(g.Members, Member{ID: fmt.Sprint(n), Topics: []model.UUID{id(1)}})
		}
		g.Members = g.Members[:after]
		moved := 0
		must := 0
		have := owners(t, g, Uniform(g))
		for tp, i := range have {
			if had[tp] != i {
				moved++
			}
			if i >= before || had[tp] >= after {
				must++
			}
		}
		if moved > must {
			t.Fatalf("%d of %d partitions moved from %d to %d members, %d must", moved, parts, before, after, must)
		}
	})
}

func TestRangeIsKafkas(t *testing.T) {
	a := "a"
	b := "b"
	g := Group{
		Topics: map[model.UUID]int32{id(1): 3, id(2): 5, id(3): 1},
		Members: []Member{
			{ID: "A", Topics: []model.UUID{id(1), id(2)}},
			{ID: "B", Topics: []model.UUID{id(1), id(2), id(3)}, Instance: &b},
			{ID: "C", Topics: []model.UUID{id(2), id(3)}, Instance: &a},
		},
	}
	want := []Partitions{
		{id(1): {2}, id(2): {4}},
		{id(1): {0, 1}, id(2): {2, 3}},
		{id(2): {0, 1}, id(3): {0}},
	}
	for i, got := range Range(g) {
		if !got.Equal(want[i]) {
			t.Errorf("%s gets %v, want %v", g.Members[i].ID, got, want[i])
		}
	}
}

// large returns a group that subscribes to 100 topics and has one new member without an assignment.
func large(members, partitions int, homogeneous bool) Group {
	const topics = 100
	r := rand.New(rand.NewPCG(1, 2))
	g := Group{Topics: map[model.UUID]int32{}}
	for n := range topics {
		g.Topics[id(n)] = int32(partitions / topics)
	}
	for n := range members {
		m := Member{ID: fmt.Sprintf("m%05d", n)}
		for k := range topics {
			if homogeneous || r.IntN(2) == 0 {
				m.Topics = append(m.Topics, id(k))
			}
		}
		g.Members = append(g.Members, m)
	}
	out := Uniform(Group{Members: g.Members[:members-1], Topics: g.Topics})
	for i := range out {
		g.Members[i].Has = out[i]
	}
	return g
}

// Most members of a very large group get no partition of most topics. Allocating space for every
// topic per member would cost hundreds of megabytes for each assignment.
func TestAssignorsAllocateOnlyForAssignedPartitions(t *testing.T) {
	const (
		members    = 5000
		partitions = 1000
	)
	g := large(members, partitions, true)
	for _, name := range []string{"uniform", "range"} {
		f, _ := Find(name)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f(g)
		runtime.ReadMemStats(&after)
		if got := after.TotalAlloc - before.TotalAlloc; got > 1000*(members+partitions) {
			t.Errorf("%s gives %d members %d partitions in %d bytes", name, members, partitions, got)
		}
	}
}

// BenchmarkAssign measures the cost of a new target assignment when one member joins.
func BenchmarkAssign(b *testing.B) {
	for _, size := range []struct{ members, partitions int }{{10, 100}, {1000, 10_000}, {1000, 100_000}} {
		for _, homogeneous := range []bool{true, false} {
			g := large(size.members, size.partitions, homogeneous)
			for _, name := range []string{"uniform", "range"} {
				f, _ := Find(name)
				b.Run(
					fmt.Sprintf("%s/members=%d/partitions=%d/alike=%v",
						name, size.members, size.partitions, homogeneous),
					func(b *testing.B) {
						b.ReportAllocs()
						for b.Loop() {
							f(g)
						}
					},
				)
			}
		}
	}
}
