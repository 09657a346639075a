package assign

import (
	"container/heap"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// unassigned is the owner of a partition that has not been assigned yet.
const unassigned = -1

// passes limits the number of balancing passes over all topics. One pass is enough for identical
// subscriptions, and a few for overlapping ones.
const passes = 64

// Uniform is Kafka's uniform assignor.
func Uniform(g Group) []Partitions {
	u := newUniform(g)
	if u.homogeneous() {
		u.share()
	} else {
		u.list()
		u.spread()
		for range passes {
			if !u.balance() {
				break
			}
		}
	}
	return u.result()
}

// uniform holds the working state of the uniform assignor.
type uniform struct {
	g      Group
	topics []*topic // ascending by id
	byID   map[model.UUID]*topic
	load   []int // number of partitions assigned to each member
}

// topic is the working state of one topic.
type topic struct {
	id    model.UUID
	owner []int // member index of each partition's owner, or unassigned
	count int   // number of subscribers
	subs  []int // subscriber indexes, ascending; filled only if subscriptions differ
}

// newUniform starts from the part of the previous assignment that is still valid.
func newUniform(g Group) *uniform {
	u := &uniform{g: g, byID: make(map[model.UUID]*topic, len(g.Topics)), load: make([]int, len(g.Members))}
	for i := range g.Members {
		m := &g.Members[i]
		for _, id := range m.Topics {
			t := u.byID[id]
			if t == nil {
				t = &topic{id: id, owner: slices.Repeat([]int{unassigned}, int(g.Topics[id]))}
				u.byID[id] = t
				u.topics = append(u.topics, t)
			}
			t.count++
			for _, p := range m.Has[id] {
				if p >= 0 && int(p) < len(t.owner) && t.owner[p] == unassigned {
					t.owner[p] = i
					u.load[i]++
				}
			}
		}
	}
	slices.SortFunc(u.topics, func(a, b *topic) int { return a.id.Compare(b.id) })
	return u
}

// homogeneous reports whether all members subscribe to the same topics.
func (u *uniform) homogeneous() bool {
	for _, t := range u.topics {
		if t.count != len(u.g.Members) {
			return false
		}
	}
	return true
}

// list records the subscribers of each topic.
func (u *uniform) list() {
	for _, t := range u.topics {
		t.subs = make([]int, 0, t.count)
	}
	for i := range u.g.Members {
		for _, id := range u.g.Members[i].Topics {
			t := u.byID[id]
			t.subs = append(t.subs, i)
		}
	}
}

// share assigns each member an equal share of the partitions, rounded down or up. The extra
// partitions go first to members that already have more than the rounded-down share.
func (u *uniform) share() {
	if len(u.g.Members) == 0 {
		return
	}
	total := 0
	for _, t := range u.topics {
		total += len(t.owner)
	}
	least := total / len(u.load)
	extra := total % len(u.load)
	quota := make([]int, len(u.load))
	for _, aboveMinimum := range []bool{true, false} {
		for i, n := range u.load {
			if (n > least) != aboveMinimum {
				continue
			}
			quota[i] = least
			if extra > 0 {
				quota[i]++
				extra--
			}
		}
	}
	remaining := slices.Clone(quota)
	for _, t := range u.topics {
		for p, i := range t.owner {
			switch {
			case i == unassigned:
			case remaining[i] > 0:
				remaining[i]--
			default:
				t.owner[p] = unassigned
			}
		}
	}
	next := 0
	for _, t := range u.topics {
		for p, i := range t.owner {
			if i != unassigned {
				continue
			}
			for remaining[next] == 0 {
				next++
			}
			t.owner[p] = next
			remaining[next]--
		}
	}
}

// spread assigns each unassigned partition to the least loaded subscriber, starting with the topics
// that have the fewest subscribers.
func (u *uniform) spread() {
	order := slices.Clone(u.topics)
	slices.SortStableFunc(order, func(a, b *topic) int { return len(a.subs) - len(b.subs) })
	for _, t := range order {
		if !slices.Contains(t.owner, unassigned) {
			continue
		}
		least := newRanks(t.subs, u.load, 1)
		for p, i := range t.owner {
			if i != unassigned {
				continue
			}
			to := least.list[0].member
			t.owner[p] = to
			u.load[to]++
			least.list[0].load = u.load[to]
			heap.Fix(least, 0)
		}
	}
}

// balance moves partitions to subscribers that have at least two fewer than the current owner. It
// reports whether it moved any.
func (u *uniform) balance() bool {
	moved := false
	for _, t := range u.topics {
		moved = u.balanceTopic(t) || moved
	}
	return moved
}

func (u *uniform) balanceTopic(t *topic) bool {
	has := make(map[int][]int32) // partitions of this topic by owner
	for p, i := range t.owner {
		has[i] = append(has[i], int32(p))
	}
	owners := make([]int, 0, len(has))
	for _, i := range t.subs {
		if len(has[i]) > 0 {
			owners = append(owners, i)
		}
	}
	if !u.uneven(t, owners) {
		return false
	}
	least := newRanks(t.subs, u.load, 1)
	most := newRanks(owners, u.load, -1)
	moved := false
	for {
		to, ok := least.top(u.load, nil)
		from, any := most.top(u.load, has)
		if !ok || !any || u.load[from]-u.load[to] < 2 {
			return moved
		}
		last := len(has[from]) - 1
		p := has[from][last]
		has[from] = has[from][:last]
		if len(has[to]) == 0 {
			heap.Push(most, rank{to, u.load[to]})
		}
		has[to] = append(has[to], p)
		t.owner[p] = to
		u.load[from]--
		u.load[to]++
		moved = true
	}
}

// uneven is a cheap check for whether the topic has a partition that could be moved.
func (u *uniform) uneven(t *topic, owners []int) bool {
	least := -1
	most := 0
	for _, i := range t.subs {
		if least < 0 || u.load[i] < least {
			least = u.load[i]
		}
	}
	for _, i := range owners {
		most = max(most, u.load[i])
	}
	return most-least >= 2
}

// result returns the assignment of each member.
func (u *uniform) result() []Partitions {
	out := make([]Partitions, len(u.g.Members))
	for i := range out {
		out[i] = make(Partitions)
	}
	for _, t := range u.topics {
		for p, i := range t.owner {
			if i != unassigned {
				out[i][t.id] = append(out[i][t.id], int32(p))
			}
		}
	}
	return out
}

// ranks is a heap of members ordered by load: a min-heap if sign is 1, a max-heap if it is -1. Ties
// are broken by member index. The stored loads may be stale.
type ranks struct {
	list []rank
	sign int
}

type rank struct{ member, load int }

func newRanks(members, load []int, sign int) *ranks {
	r := &ranks{list: make([]rank, len(members)), sign: sign}
	for i, m := range members {
		r.list[i] = rank{m, load[m]}
	}
	heap.Init(r)
	return r
}

// top returns the first member of the heap, after refreshing any stale loads at the top. If the map
// has is not nil, members that have no partitions in that map are removed from the heap.
func (r *ranks) top(load []int, has map[int][]int32) (member int, ok bool) {
	for len(r.list) > 0 {
		first := &r.list[0]
		switch {
		case has != nil && len(has[first.member]) == 0:
			heap.Pop(r)
		case first.load != load[first.member]:
			first.load = load[first.member]
			heap.Fix(r, 0)
		default:
			return first.member, true
		}
	}
	return 0, false
}

func (r *ranks) Len() int      { return len(r.list) }
func (r *ranks) Swap(i, j int) { r.list[i], r.list[j] = r.list[j], r.list[i] }
func (r *ranks) Push(x any)    { r.list = append(r.list, x.(rank)) }
func (r *ranks) Pop() any {
	last := len(r.list) - 1
	x := r.list[last]
	r.list = r.list[:last]
	return x
}

func (r *ranks) Less(i, j int) bool {
	a := r.list[i]
	b := r.list[j]
	if a.load != b.load {
		return (a.load-b.load)*r.sign < 0
	}
	return a.member < b.member
}
