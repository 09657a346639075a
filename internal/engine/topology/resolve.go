package topology

import (
	"cmp"
	"fmt"
	"slices"
)

// This file chooses the partition counts of internal topics. A changelog has one partition for each task. A repartition
// topic is harder: if it is joined with a topic of 12 partitions it needs 12 too, and otherwise it follows the number
// of tasks that write it. These tasks may read other repartition topics, even in a cycle, so the counts are propagated
// step by step from the user topics.

// Resolve returns a copy of the layout with partition counts. existing returns the count of a topic, or 0 if it does
// not exist. User topics must exist, and an internal topic that exists must have the count that the application needs.
func (l *Layout) Resolve(existing func(topic string) int32) (*Layout, error) {
	r := *l
	r.Topics = slices.Clone(l.Topics)
	r.Subs = slices.Clone(l.Subs)
	// Start from the counts that the cluster or the topology fixes. 0 means not known yet.
	for i := range r.Topics {
		t := &r.Topics[i]
		t.Partitions = 0
		if t.Role == LateRole {
			t.Partitions = max(existing(t.Name), 1)
		}
		if t.Role == UserRole {
			if t.Partitions = existing(t.Name); t.Partitions == 0 {
				return nil, fmt.Errorf("topic %q does not exist; create it first", t.Name)
			}
		}
	}
	for i, spec := range r.Topology.Repartitions {
		r.Topics[i].Partitions = spec.Partitions
	}

	if err := r.resolveRepartitions(existing); err != nil {
		return nil, err
	}
	for i := range r.Subs {
		s := &r.Subs[i]
		s.Tasks = r.tasks(i)
		for _, topic := range s.Changelogs {
			if topic >= 0 {
				r.Topics[topic].Partitions = s.Tasks
			}
		}
	}

	// Adding partitions to an internal topic would send keys to tasks that do not have their state.
	for i, t := range r.Topics {
		n := existing(t.Name)
		if n == 0 || n == t.Partitions {
			continue
		}
		advice := l.ResetAdvice()
		if input := r.grownInput(i, n); input != "" {
			advice = "starting again is not enough, because the old and the new records of a key are in different " +
				"partitions; " + l.RegroupAdvice(input)
		}
		return nil, fmt.Errorf("internal topic %q has %d partitions, but the application now needs %d: "+
			"state cannot follow its keys to other partitions; %s", t.Name, n, t.Partitions, advice)
	}
	return &r, nil
}

// The sources of a repartition topic's partition count, from the least to the most reliable.
const (
	fromSomeWriters = iota + 1 // the task counts that are known so far; in a cycle there is nothing better
	fromAllWriters
	fromExistingTopic // an existing topic keeps its count, so the input of a stateless writer can get more partitions
)

// resolveRepartitions sets the counts that are still 0.
func (l *Layout) resolveRepartitions(existing func(string) int32) error {
	for {
		// Co-partitioning is a requirement, so it goes before any choice.
		if err := l.copartition(); err != nil {
			return err
		}

		// Decide only one topic in each round, because its count may determine others. Take the topic with the most
		// reliable source, and among equals the highest count.
		best := -1
		bestRank := 0
		count := int32(0)
		for i := range l.Topology.Repartitions {
			if l.Topics[i].Partitions != 0 {
				continue
			}
			n, complete := l.upstreamTasks(i)
			if like := l.Topology.Repartitions[i].Like; like != "" {
				n = existing(like)
			}
			rank := fromSomeWriters
			if have := existing(l.Topics[i].Name); have > 0 {
				n = have
				rank = fromExistingTopic
			} else if complete {
				rank = fromAllWriters
			}
			if n > 0 && (rank > bestRank || rank == bestRank && n > count) {
				best = i
				bestRank = rank
				count = n
			}
		}
		if best < 0 {
			break
		}
		l.Topics[best].Partitions = count
	}

	for i := range l.Topology.Repartitions {
		if l.Topics[i].Partitions == 0 {
			return fmt.Errorf("no user topic feeds the repartition topic %q", l.Topics[i].Name)
		}
	}
	return nil
}

// upstreamTasks returns the highest task count of a topic's writers so far, and whether all their inputs have
// counts.
func (l *Layout) upstreamTasks(topic int) (n int32, complete bool) {
	complete = true
	for _, w := range l.Topics[topic].Writers {
		n = max(n, l.tasks(w))
		complete = complete &&
			!slices.ContainsFunc(l.Subs[w].Inputs, func(in int) bool { return l.Topics[in].Partitions == 0 })
	}
	return n, complete
}

// tasks returns the task count of a sub-topology: the highest partition count of its inputs.
func (l *Layout) tasks(sub int) (n int32) {
	for _, in := range l.Subs[sub].Inputs {
		n = max(n, l.Topics[in].Partitions)
	}
	return n
}

// copartition gives all topics of a co-partitioned group the count that is known for any of them, and fails if known
// counts differ. Groups may overlap, so it repeats until nothing changes.
func (l *Layout) copartition() error {
	for changed := true; changed; {
		changed = false
		for i, sub := range l.Topology.Subtopologies {
			for _, group := range sub.Copartitioned {
				var known *Topic
				for _, in := range group {
					if t := &l.Topics[l.Subs[i].Inputs[in]]; t.Partitions != 0 {
						known = cmp.Or(known, t)
					}
				}
				for _, in := range group {
					switch t := &l.Topics[l.Subs[i].Inputs[in]]; {
					case known == nil:
					case t.Partitions == 0:
						t.Partitions = known.Partitions
						changed = true
					case t.Partitions != known.Partitions:
						return fmt.Errorf(
							"topics %q and %q are not co-partitioned: they have %d and %d partitions; repartition one of them",
							known.Name, t.Name, known.Partitions, t.Partitions)
					}
				}
			}
		}
	}
	return nil
}
