package topology

import "slices"

// This file finds the repartition topics whose records are put back into the order of their times, and the topics for
// which their readers wait. Package task has the mechanism.

// planOrder sets Topic.Ordered and SubLayout.Upstream. It needs SubLayout.Feedback.
func (l *Layout) planOrder() {
	for i := range l.Subs {
		s := &l.Subs[i]
		seen := map[int]bool{}
		for j, topic := range s.Inputs {
			// A task cannot wait for the writers of a feedback input, because they wait for the task.
			if l.Topics[topic].Role != RepartitionRole || !l.Topology.Repartitions[topic].Ordered || s.Feedback[j] {
				continue
			}
			l.Topics[topic].Ordered = true
			s.Upstream = l.appendUpstream(s.Upstream, topic, seen)
		}
	}
}

// appendUpstream appends the topics whose records can reach a repartition topic, each after the topics that feed it.
func (l *Layout) appendUpstream(topics []int, repartition int, seen map[int]bool) []int {
	for _, writer := range l.Topics[repartition].Writers {
		for _, in := range l.Subs[writer].Inputs {
			if !seen[in] {
				seen[in] = true
				topics = append(l.appendUpstream(topics, in, seen), in)
			}
		}
	}
	return topics
}

// IsUpstream reports whether the tasks of another sub-topology wait for the progress of a sub-topology.
func (l *Layout) IsUpstream(sub int) bool {
	return slices.ContainsFunc(l.Subs, func(s SubLayout) bool {
		return slices.Contains(s.Upstream, l.Subs[sub].Inputs[0])
	})
}

// Unordered returns the names of the repartition topics that ask for Repartition.Ordered and cannot have it, because
// they lead back to the sub-topology that feeds them.
func (l *Layout) Unordered() (topics []string) {
	for i, r := range l.Topology.Repartitions {
		if r.Ordered && !l.Topics[i].Ordered {
			topics = append(topics, l.Topics[i].Name)
		}
	}
	return topics
}
