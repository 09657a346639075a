package assign

import (
	"cmp"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// With returns the union of p and q.
func (p Partitions) With(q Partitions) Partitions {
	out := make(Partitions, len(p))
	maps.Copy(out, p)
	for topic, list := range q {
		both := slices.Concat(p[topic], list)
		slices.Sort(both)
		out[topic] = slices.Compact(both)
	}
	return out
}

// Without returns the partitions of p that are not in q.
func (p Partitions) Without(q Partitions) Partitions {
	out := Partitions{}
	for topic, list := range p {
		for _, n := range list {
			if _, ok := slices.BinarySearch(q[topic], n); !ok {
				out[topic] = append(out[topic], n)
			}
		}
	}
	return out
}

// Simple is the assignor of share groups (KIP-932), in which a partition may have several members.
// Members with the same subscription divide its partitions evenly and keep those that they have
// where possible. If they outnumber the partitions, each partition gets just enough members that
// none is idle. members must be ascending by ID, and all their topics must be in available.
func Simple(members []Member, available Partitions) map[string]Partitions {
	classes := map[string][]Member{}
	for _, m := range members {
		var key []byte
		for _, topic := range m.Topics {
			key = append(key, topic[:]...)
		}
		classes[string(key)] = append(classes[string(key)], m)
	}
	out := make(map[string]Partitions, len(members))
	for _, class := range classes {
		var all []model.TopicIDPartition
		for _, topic := range class[0].Topics {
			for _, n := range available[topic] {
				all = append(all, model.TopicIDPartition{ID: topic, Partition: n})
			}
		}
		// The members that have the most partitions get the larger shares.
		slices.SortStableFunc(class, func(a, b Member) int { return cmp.Compare(b.Has.Len(), a.Has.Len()) })
		for i, list := range spread(class, all) {
			p := Partitions{}
			for _, tp := range list {
				p[tp.ID] = append(p[tp.ID], tp.Partition)
			}
			out[class[i].ID] = Partitions{}.With(p)
		}
	}
	return out
}

// spread divides partitions among members.
func spread(members []Member, all []model.TopicIDPartition) [][]model.TopicIDPartition {
	got := make([][]model.TopicIDPartition, len(members))
	if len(all) == 0 {
		return got
	}
	sharing := (len(members) + len(all) - 1) / len(all)
	slots := sharing * len(all)
	free := make(map[model.TopicIDPartition]int, len(all)) // how many more members each partition takes
	for _, tp := range all {
		free[tp] = sharing
	}
	wants := func(i int) bool { return len(got[i]) < (slots+len(members)-1-i)/len(members) }
	give := func(i int, tp model.TopicIDPartition) {
		// With sharing, a member has at most two partitions, so the search is short.
		if wants(i) && free[tp] > 0 && (sharing == 1 || !slices.Contains(got[i], tp)) {
			got[i] = append(got[i], tp)
			free[tp]--
		}
	}
	for i, m := range members {
		for _, topic := range m.Has.Topics() {
			for _, n := range m.Has[topic] {
				give(i, model.TopicIDPartition{ID: topic, Partition: n})
			}
		}
	}
	for i := range members {
		for len(all) > 0 && free[all[0]] == 0 {
			all = all[1:]
		}
		for j := 0; j < len(all) && wants(i); j++ {
			give(i, all[j])
		}
	}
	return got
}
