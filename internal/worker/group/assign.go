package group

import (
	"cmp"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/worker/store"
)

// This file computes which worker runs which unit, that is, which connector or task. The group's leader calls Assign in
// each rebalance. Say worker A runs tasks 0 and 1, and worker B joins. If B got task 1 at once, both would run it until
// A had stopped it. So a move takes two rebalances: the first leaves task 1 without an owner and tells A to stop it,
// and the second, which A requests afterwards, gives it to B. Task 0 runs throughout.

// Claim is the metadata that a member sends in its JoinGroup request.
type Claim struct {
	WorkerID string       `json:"worker_id"`
	Units    []store.Unit `json:"units"` // assigned to the member, or still stopping there
	// Topics has the names of the group's config, offset and status topics, by kind. Commands use it to recognize these
	// topics.
	Topics map[string]string `json:"topics,omitempty"`
	// StatusError is why the worker cannot publish statuses. Its records in the status topic may then be outdated.
	StatusError string `json:"status_error,omitempty"`
}

// Plan is the result of a rebalance. Every member receives all of it.
type Plan struct {
	Revision int64 `json:"revision"` // how far the leader had read the config topic
	// Owners has the member ID for each unit. The ID is empty while the previous owner stops the unit.
	Owners map[store.Unit]string `json:"owners"`
	// Draining has the units that each member must stop. It then joins again.
	Draining map[string][]store.Unit `json:"draining"`
	Workers  map[string]string       `json:"workers"` // worker IDs by member ID

	Member     string `json:"-"` // the receiver
	Generation int32  `json:"-"`
	Lease      int64  `json:"-"` // how often the receiver has lost its membership
}

// Mine reports whether the receiver of the plan owns a unit.
func (p Plan) Mine(u store.Unit) bool { return p.Member != "" && p.Owners[u] == p.Member }

// Assign spreads units evenly, connectors and tasks separately, and moves as few as it can. A unit
// that another member still claims gets no owner in this round.
func Assign(units []store.Unit, claims map[string]Claim) Plan {
	plan := Plan{Owners: map[store.Unit]string{}, Draining: map[string][]store.Unit{}, Workers: map[string]string{}}
	members := slices.Sorted(maps.Keys(claims))
	claimants := map[store.Unit][]string{}
	for _, m := range members {
		plan.Workers[m] = claims[m].WorkerID
		for _, u := range claims[m].Units {
			claimants[u] = append(claimants[u], m)
		}
	}

	for _, tasks := range []bool{false, true} {
		kind := slices.DeleteFunc(slices.Clone(units), func(u store.Unit) bool { return u.IsTask() != tasks })
		// Keeping low task numbers first moves a part of each connector, not whole connectors.
		slices.SortStableFunc(kind, func(a, b store.Unit) int { return cmp.Compare(a.Task, b.Task) })
		spread(kind, members, claimants, plan.Owners)
	}

	// A claimed unit must be stopped if it moves, no longer exists, or has several claimants.
	for u, holders := range claimants {
		if len(holders) == 1 && plan.Owners[u] == holders[0] {
			continue
		}
		if _, exists := plan.Owners[u]; exists {
			plan.Owners[u] = ""
		}
		for _, m := range holders {
			plan.Draining[m] = append(plan.Draining[m], u)
		}
	}
	return plan
}

// spread sets the owner of each unit, so that the members' shares differ by at most one.
func spread(units []store.Unit, members []string, claimants map[store.Unit][]string, owners map[store.Unit]string) {
	// Every member gets quota units, and extra is the number of members that get one more. First, each member keeps the
	// units that no other member claims, up to that share.
	quota := len(units) / len(members)
	extra := len(units) % len(members)
	load := map[string]int{}
	var free []store.Unit
	for _, u := range units {
		holders := claimants[u]
		if len(holders) != 1 || load[holders[0]] > quota || load[holders[0]] == quota && extra == 0 {
			free = append(free, u)
			continue
		}
		owners[u] = holders[0]
		load[holders[0]]++
		if load[holders[0]] > quota {
			extra--
		}
	}

	// Each remaining unit goes to the least loaded member. Sorting by connector spreads a connector's tasks over the
	// members.
	slices.SortStableFunc(free, func(a, b store.Unit) int { return cmp.Compare(a.Connector, b.Connector) })
	for _, u := range free {
		m := slices.MinFunc(members, func(a, b string) int { return cmp.Compare(load[a], load[b]) })
		owners[u] = m
		load[m]++
	}
}
