package migrate

import (
	"fmt"
	"slices"
)

// A canary is an Ottla broker that an operator adds to an Apache Kafka cluster to try it on real traffic before
// migrating. It gets more responsibility step by step. For canary 9 and a partition on brokers [1 2 3], the replicas
// become [1 2 3 9] as Follower, [9 1 2 3] as Leader, and [1 2 3] again at the end. Kafka's brokers keep all their
// replicas throughout. This file computes the reassignments, and `ottla migrate canary` submits them.

// Role is how much a canary broker does. Each role includes the roles before it.
type Role string

// The roles.
const (
	NoRole      Role = "none"        // it has no replicas
	Follower    Role = "follower"    // it has an additional replica of each partition of the chosen topics
	Leader      Role = "leader"      // it leads the partitions of the chosen topics
	Coordinator Role = "coordinator" // it also leads the first partition of each coordinator's topic
)

// ParseRole returns the role with a name.
func ParseRole(name string) (Role, error) {
	roles := []Role{Follower, Leader, Coordinator, NoRole}
	if !slices.Contains(roles, Role(name)) {
		return "", fmt.Errorf("unknown role %q; the roles are %v", name, roles)
	}
	return Role(name), nil
}

// Placement is the replicas of a partition, with the preferred leader first.
type Placement struct {
	Topic     string
	Partition int32
	Replicas  []int32
}

// coordinates reports whether a canary leads this partition in the role Coordinator.
func (p Placement) coordinates() bool {
	return p.Partition == 0 && (p.Topic == "__consumer_offsets" || p.Topic == "__transaction_state")
}

// PlanCanary returns the placements that change when a broker takes a role. The canary is only ever added to the
// existing replicas, which keep their order, so NoRole restores the original placement without any saved state.
func PlanCanary(all []Placement, canary int32, topics []string, role Role) (changed []Placement, _ error) {
	for _, topic := range topics {
		if !slices.ContainsFunc(all, func(p Placement) bool { return p.Topic == topic }) {
			return nil, fmt.Errorf("topic %s does not exist", topic)
		}
	}
	for _, p := range all {
		chosen := slices.Contains(topics, p.Topic)
		replicas := without(slices.Clone(p.Replicas), canary)
		switch {
		// The canary leaves every partition for NoRole, and the coordinators' partitions for any role below
		// Coordinator.
		case role == NoRole, role != Coordinator && p.coordinates() && !chosen:
		case !chosen && !p.coordinates():
			continue
		case role == Follower:
			replicas = append(replicas, canary)
		default:
			replicas = slices.Insert(replicas, 0, canary)
		}
		if len(replicas) == 0 {
			return nil, fmt.Errorf("broker %d has the only replica of %s-%d; move it with `ottla cluster reassign`",
				canary, p.Topic, p.Partition)
		}
		if !slices.Equal(replicas, p.Replicas) {
			changed = append(changed, Placement{p.Topic, p.Partition, replicas})
		}
	}
	return changed, nil
}

// NextRole returns the first role that a canary does not have yet, or Coordinator if it has all.
func NextRole(all []Placement, canary int32, topics []string) Role {
	for _, p := range all {
		if slices.Contains(topics, p.Topic) && !slices.Contains(p.Replicas, canary) {
			return Follower
		}
	}
	for _, p := range all {
		if slices.Contains(topics, p.Topic) && p.Replicas[0] != canary {
			return Leader
		}
	}
	return Coordinator
}
