package streamsgroup

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/internal/kafka/record"
)

// candidate is a member as the assignor sees it.
type candidate struct {
	id      string
	meta    *record.StreamsGroupMemberMetadataValue
	had     assignment     // its previous target
	offsets map[task]int64 // of the local state that it has reported

	racks   []record.StreamsKeyValue // its first value of each rack tag
	process *process
	gets    assignment
}

// process is the members that share a state directory.
type process struct {
	members, load int
	tasks         map[task]bool
	// state ranks the tasks for which it has local state: the higher, the less there is to restore.
	state map[task]int64
}

func (c *candidate) load() int { return len(c.gets[active]) + len(c.gets[standby]) }

func (c *candidate) take(role int, t task) {
	c.gets.add(role, t, 0)
	c.process.load++
	c.process.tasks[t] = true
}

// lighter orders candidates by their own load, then by the load per member of their processes.
func lighter(a, b *candidate) int {
	return cmp.Or(
		cmp.Compare(a.load(), b.load()),
		cmp.Compare(a.process.load*b.process.members, b.process.load*a.process.members),
	)
}

// assignSticky is the sticky assignor. It sets gets in the candidates, which are ordered by ID.
//
// The members' numbers of active tasks differ by at most one. Within that limit a task stays where it
// was, or else goes to a process that has its state. A stateful task also gets standby tasks, on other
// processes, with other values of the rack tags where possible. Like Kafka's, the assignor creates no
// warm-up tasks.
func assignSticky(members []*candidate, all, stateful []task, standbys int, rackTags []string) {
	if len(members) == 0 {
		return
	}
	groupByProcess(members)
	for _, c := range members {
		c.racks = racksOf(c.meta.ClientTags, rackTags)
	}
	owners := assignActive(members, all)
	quota := (len(all) + len(stateful)*standbys + len(members) - 1) / len(members)
	holders := make(map[task][]*candidate, len(stateful))
	// Standby tasks that can stay come first, so that new ones do not use up their members' quotas.
	for _, sticky := range []bool{true, false} {
		for _, t := range stateful {
			if holders[t] == nil {
				holders[t] = []*candidate{owners[t]}
			}
			for len(holders[t]) <= standbys {
				best := chooseStandby(members, t, holders[t], quota)
				if best == nil || sticky && (best.process.state[t] == 0 || best.load() >= quota) {
					break
				}
				best.take(standby, t)
				holders[t] = append(holders[t], best)
			}
		}
	}
}

// racksOf selects the rack tags once, because a member may have any number of other tags.
func racksOf(tags []record.StreamsKeyValue, keys []string) (racks []record.StreamsKeyValue) {
	for _, key := range keys {
		if i := slices.IndexFunc(tags, func(tag record.StreamsKeyValue) bool { return tag.Key == key }); i >= 0 {
			racks = append(racks, tags[i])
		}
	}
	return racks
}

func groupByProcess(members []*candidate) {
	const running = 1 << 62 // state that is being updated beats any that was only reported
	processes := map[string]*process{}
	for _, c := range members {
		if processes[c.meta.ProcessID] == nil {
			processes[c.meta.ProcessID] = &process{tasks: map[task]bool{}, state: map[task]int64{}}
		}
		c.process = processes[c.meta.ProcessID]
		c.process.members++
		for t, offset := range c.offsets {
			c.process.state[t] = max(c.process.state[t], 1+min(max(offset, 0), running-2))
		}
		for _, set := range c.had {
			for t := range set {
				c.process.state[t] = running
			}
		}
	}
}

func assignActive(members []*candidate, all []task) map[task]*candidate {
	base := len(all) / len(members)
	extra := len(all) % len(members)
	owners := make(map[task]*candidate, len(all))
	previous := map[task]*candidate{}
	hasRoom := func(c *candidate) bool { return c.load() < base || c.load() == base && extra > 0 }
	give := func(c *candidate, t task) {
		if c.load() == base {
			extra--
		}
		c.take(active, t)
		owners[t] = c
	}
	for _, c := range members {
		for t := range c.had[active] {
			previous[t] = c
		}
	}
	// In the order of partitions, a member that has too many keeps some tasks of every subtopology.
	for _, t := range slices.SortedStableFunc(slices.Values(all), func(a, b task) int {
		return cmp.Compare(a.partition, b.partition)
	}) {
		if c := previous[t]; c != nil && hasRoom(c) {
			give(c, t)
		}
	}
	for _, needsState := range []bool{true, false} {
		for _, t := range all {
			if owners[t] != nil {
				continue
			}
			var best *candidate
			for _, c := range members {
				if hasRoom(c) && (!needsState || c.process.state[t] > 0) &&
					(best == nil ||
						cmp.Or(
							cmp.Compare(best.process.state[t], c.process.state[t]),
							preferHolder(c, best, t),
							lighter(c, best),
						) < 0) {
					best = c
				}
			}
			if best != nil {
				give(best, t)
			}
		}
	}
	return owners
}

// preferHolder orders the candidate that had the task in any role first.
func preferHolder(a, b *candidate, t task) int {
	rank := func(c *candidate) int {
		if c.had[active].has(t) || c.had[standby].has(t) {
			return 0
		}
		return 1
	}
	return rank(a) - rank(b)
}

// chooseStandby returns the best member for another standby task, or nil if every process has the task.
func chooseStandby(members []*candidate, t task, holders []*candidate, quota int) (best *candidate) {
	shared := func(c *candidate) (n int) {
		for _, tag := range c.racks {
			if slices.ContainsFunc(holders, func(h *candidate) bool { return slices.Contains(h.racks, tag) }) {
				n++
			}
		}
		return n
	}
	state := func(c *candidate) int64 {
		if c.load() >= quota {
			return 0
		}
		return c.process.state[t]
	}
	for _, c := range members {
		if c.process.tasks[t] {
			continue
		}
		if best == nil {
			best = c
			continue
		}
		order := cmp.Or(shared(c)-shared(best), cmp.Compare(state(best), state(c)))
		if order == 0 && state(c) > 0 {
			order = preferHolder(c, best, t)
		}
		if cmp.Or(order, lighter(c, best)) < 0 {
			best = c
		}
	}
	return best
}
