package runtime

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

func TestBalanceIsCompleteEvenAndSticky(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var subs []subInfo
		total := 0
		for i := range 1 + rng.IntN(3) {
			name := strconv.Itoa(i)
			n := 1 + rng.IntN(9)
			subs = append(subs, subInfo{name, map[string]int32{name: int32(n)}, i != 1})
			total = total + n
		}
		var members []subscription
		for step := range 8 {
			if len(members) > 1 && rng.IntN(3) == 0 {
				members = slices.Delete(members, 0, 1)
			} else {
				members = append(members, subscription{
					Name:     strconv.Itoa(step),
					Instance: strconv.Itoa(step / 2),
					Subs:     subs,
					Standbys: 1,
				})
			}
			a := balance(&members[0], members)
			owners := map[taskID]string{}
			for i, w := range a.Workers {
				if n := total / len(members); len(w.Active) != n && len(w.Active) != n+1 {
					t.Fatalf("a worker has %d of %d tasks among %d", len(w.Active), total, len(members))
				}
				for _, id := range w.Active {
					owners[id] = w.Instance
				}
				members[i].Active = w.Active
				members[i].Standby = w.Standby
			}
			if len(owners) != total {
				t.Fatalf("%d of %d tasks are assigned", len(owners), total)
			}
			for i, w := range balance(&members[0], members).Workers {
				if slices.ContainsFunc(w.Active, func(id taskID) bool {
					return !slices.Contains(members[i].Active, id)
				}) {
					t.Fatalf("tasks move without a cause: %v after %v", w.Active, members[i].Active)
				}
				if slices.ContainsFunc(w.Standby, func(id taskID) bool {
					return owners[id] == w.Instance || id.Sub == "1"
				}) {
					t.Fatalf("useless standby in %v", w.Standby)
				}
			}
		}
	}
}

func TestBalanceFollowsStateAndTopologies(t *testing.T) {
	two := []subInfo{{"in", map[string]int32{"in": 2}, true}}
	three := []subInfo{{"in", map[string]int32{"in": 3}, true}}
	members := []subscription{
		{Subs: two, Local: []localTask{{taskID{"in", 0}, 5}, {taskID{"in", 1}, 9}}},
		{Subs: two, Local: []localTask{{taskID{"in", 0}, 8}}},
		{Subs: three}, // has seen an added partition
		{Subs: []subInfo{{"in", map[string]int32{"in": 3, "other": 3}, true}}},
	}
	a := balance(&members[0], members)
	for i, want := range [][]taskID{{{"in", 1}}, {{"in", 0}}, {{"in", 2}}, nil} {
		if got := a.Workers[i].Active; !slices.Equal(got, want) {
			t.Errorf("worker %d has %v, want %v", i, got, want)
		}
	}
}
