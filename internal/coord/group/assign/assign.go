// Package assign implements Kafka's server-side partition assignors, uniform and range (KIP-848),
// and the assignor of share groups (Simple).
//
// An assignor is a function of the group's members, their subscriptions and their previous
// assignment. Each call covers the whole group and takes time linear in the number of members and
// partitions, so the caller must limit how often it is called.
//
// All assignors are deterministic. Those of consumer groups assign every partition of every subscribed topic to exactly
// one of its subscribers:
//
//	Uniform  balances partition counts as far as the subscriptions allow, and
//	         stays close to the previous assignment (it is sticky)
//	Range    splits each topic into contiguous ranges, one per subscriber in ID
//	         order; topics with the same partition count are split the same way
//
// All functions in this package are pure.
package assign

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// Partitions maps each topic to its partitions in ascending order. Topics without partitions are
// omitted. Values are shared and must not be modified.
type Partitions map[model.UUID][]int32

// Equal reports whether p and q contain the same partitions.
func (p Partitions) Equal(q Partitions) bool {
	return maps.EqualFunc(p, q, func(a, b []int32) bool { return slices.Equal(a, b) })
}

// Len counts the partitions.
func (p Partitions) Len() int {
	n := 0
	for _, parts := range p {
		n += len(parts)
	}
	return n
}

// Topics returns the topic IDs in ascending order.
func (p Partitions) Topics() []model.UUID { return slices.SortedFunc(maps.Keys(p), model.UUID.Compare) }

// Member is one member of a group.
type Member struct {
	ID       string
	Instance *string      // set for a static member, whose member ID changes on restart
	Topics   []model.UUID // subscribed topics: ascending, distinct, all in Group.Topics
	Has      Partitions   // previous assignment; may include deleted topics or partitions
}

// Group is the input of an assignor.
type Group struct {
	Members []Member             // ascending by ID
	Topics  map[model.UUID]int32 // partition count of every subscribed topic
}

// Func is an assignor. It returns one assignment per member, in the order of Group.Members.
type Func func(Group) []Partitions

// Find returns the assignor with the given Kafka name.
func Find(name string) (Func, bool) {
	switch name {
	case "uniform":
		return Uniform, true
	case "range":
		return Range, true
	}
	return nil, false
}

// Range is Kafka's range assignor. Static members come first, ordered by instance ID, so that
// restarting one does not change the assignment.
func Range(g Group) []Partitions {
	order := make([]int, len(g.Members))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return byInstance(&g.Members[a], &g.Members[b]) })
	left := make(map[model.UUID]*run, len(g.Topics))
	for _, i := range order {
		for _, t := range g.Members[i].Topics {
			if left[t] == nil {
				left[t] = &run{of: g.Topics[t]}
			}
			left[t].members++
		}
	}
	out := make([]Partitions, len(g.Members))
	for _, i := range order {
		out[i] = make(Partitions)
		for _, t := range g.Members[i].Topics {
			if parts := left[t].nextRange(); len(parts) > 0 {
				out[i][t] = parts
			}
		}
	}
	return out
}

func byInstance(a, b *Member) int {
	switch {
	case a.Instance != nil && b.Instance != nil:
		return strings.Compare(*a.Instance, *b.Instance)
	case a.Instance != nil:
		return -1
	case b.Instance != nil:
		return 1
	}
	return strings.Compare(a.ID, b.ID)
}

// run describes the part of a topic that the range assignor has not assigned yet: the partitions in
// [next, of), and the number of members that still need a range.
type run struct{ next, of, members int32 }

// nextRange returns the next member's partitions. If they do not divide evenly, earlier members get
// one more.
func (r *run) nextRange() []int32 {
	n := (r.of - r.next + r.members - 1) / r.members
	parts := make([]int32, n)
	for i := range parts {
		parts[i] = r.next + int32(i)
	}
	r.next = r.next + n
	r.members = r.members - 1
	return parts
}
