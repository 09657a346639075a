package migrate

import (
	"fmt"
	"slices"
)

// Migrating a controller means stopping it for a while. If one of three voters is already down or lagging, stopping a
// second leaves no majority, and the cluster can elect no partition leaders. The hand-over, in which all voters switch
// between Kafka's Raft protocol and Ottla's, is stricter still: it needs every voter. This file finds such risks for
// the plans in plan.go, as messages for the operator. --force does not overrule them.

// forwardRisks returns the risks of stopping Kafka on the local controller. last is set if no other voter runs Kafka,
// so that this step starts the hand-over.
func (c Cluster) forwardRisks(l Local, last bool) []string {
	if risks := c.handOverRisks(l); last && len(risks) > 0 {
		return risks
	}
	if risks := c.majorityRisks(l); len(risks) > 0 {
		return risks
	}
	if c.Leader < 0 && !last {
		// Only the active controller knows which of Kafka's voters have caught up.
		return append([]string{"the state of the quorum is unknown"}, c.Objections...)
	}
	// Two controllers that ran these checks at the same time would both pass, so they go in the order of their IDs.
	return l.waitsFor(without(c.votersOn(Kafka), c.Leader))
}

// backRisks returns the risks of returning the local node to Kafka.
func (c Cluster) backRisks(l Local) []string {
	if !l.Controller || c.kafkaQuorumIsLost() { // going back is what restores a lost quorum
		return nil
	}
	handsOver := len(c.votersIn(OttlaQuorum)) > 0
	if risks := c.handOverRisks(l); handsOver && len(risks) > 0 {
		return risks
	}
	// The node is already stopped, so the quorum loses no further voter.
	if !l.Running {
		return nil
	}
	return slices.Concat(l.waitsFor(c.backQueue()), c.majorityRisks(l))
}

// kafkaQuorumIsLost reports whether the voters use Kafka's protocol and have no leader.
func (c Cluster) kafkaQuorumIsLost() bool {
	if c.Leader >= 0 || len(c.votersIn(OttlaQuorum)) > 0 {
		return false
	}
	// An unknown leader is no proof, because the brokers that would name it may merely be unreachable. So consult the
	// Ottla voters too. They never campaign, so without a Kafka voter there can be no leader.
	followed := slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.HasLeader })
	return !followed || len(c.votersOn(Kafka)) == 0
}

// handOverRisks returns why a hand-over would not complete.
func (c Cluster) handOverRisks(l Local) []string {
	silent := c.silentVoters(l)
	if len(silent) == 0 {
		return nil
	}
	return append(silent, "the hand-over of the quorum needs all controllers")
}

// majorityRisks returns why the other voters would not be a majority while the local one is stopped.
func (c Cluster) majorityRisks(l Local) []string {
	voters := c.ids(func(n Node) bool { return n.Voter })
	switch {
	case len(voters) == 0:
		return append([]string{"the voters of the quorum are unknown"}, c.Objections...)
	case len(voters) == 1 || !c.Node(l.ID).Voter: // a single voter pauses only as long as any hand-over does
		return nil
	}

	risks := c.silentVoters(l)
	lagging := c.ids(func(n Node) bool { return n.Lagging && n.Program != Silent })
	for _, id := range without(lagging, l.ID) {
		risks = append(risks, fmt.Sprintf("controller %d has not caught up", id))
	}
	// Each risk so far stands for one other voter that cannot help to commit.
	remaining := len(voters) - 1 - len(risks)
	switch {
	case 2*remaining > len(voters):
		return nil
	case len(risks) == 0:
		return []string{"a quorum of two has no majority without this node; " +
			"add a third controller, or stop this one yourself to accept the pause"}
	}
	return append(risks, "the quorum would lose its majority without this node")
}
