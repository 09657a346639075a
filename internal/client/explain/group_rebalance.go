package explain

import (
	"fmt"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/rebalance"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

const (
	// namedAwaited is the number of awaited members that get a finding of their own.
	namedAwaited = 10
	// silentAfter is the time without a heartbeat after which a member has probably stopped. Clients send one every
	// three seconds by default.
	silentAfter = 10 * time.Second
)

// rebalanceFindings explains the rebalance of a classic group whose coordinator has reported what it waits for. long
// says for how long the state has lasted, and may be empty.
func rebalanceFindings(g *admin.Group, long string) (found []finding.Finding) {
	w := g.Rebalance
	left := wholeSeconds(w.RemainingMs)
	state := "The group is rebalancing" + long
	switch w.Phase {
	case rebalance.Delay:
		return []finding.Finding{{
			What: fmt.Sprintf(
				"%s: it is new, and waits another %v for more members (group.initial.rebalance.delay.ms).",
				state, left),
			Fix: "wait; each new member extends the delay",
		}}
	case rebalance.Join:
		state += ": it is waiting for its members to rejoin, and consumption is paused. "
		state += fmt.Sprintf("%d of %s rejoined. ",
			max(0, len(g.Members)-len(w.Members)), human.Count(len(g.Members), "member has", "members have"))
	case rebalance.Assign:
		state += ": all members have joined and are waiting for the group leader's assignment. "
	case rebalance.Sync:
		state = ""
	default:
		if g.State != "Stable" {
			return []finding.Finding{{What: "The group has just completed a rebalance."}}
		}
	}
	for _, m := range w.Members[:min(len(w.Members), namedAwaited)] {
		found = append(found, awaitedFinding(w, m))
	}
	if more := len(w.Members) - namedAwaited; more > 0 {
		found = append(found, finding.Finding{
			What: fmt.Sprintf("The rebalance also waits for %s.", human.Count(more, "more member", "more members")),
			Fix:  "look for a cause that the members share, such as a slow system that they call",
		})
	}
	if w.Pending > 0 {
		found = append(found, finding.Finding{
			What: fmt.Sprintf(
				"The rebalance waits at most another %v for %s that asked for a member ID and did not join.",
				left, human.Count(w.Pending, "new client", "new clients")),
			Fix: "look for a consumer that stops while it starts; its member ID expires after its session.timeout.ms",
		})
	}
	// The console folds away all findings but the first, which therefore has both the state and a member.
	if len(found) > 0 {
		found[0].What = state + found[0].What
	}
	return found
}

// awaitedFinding names one member that delays a rebalance.
func awaitedFinding(w *rebalance.Wait, m rebalance.Member) finding.Finding {
	lacks := "has not rejoined"
	then := "removes the member"
	switch {
	case w.Phase == rebalance.Assign:
		lacks = "is the group leader and has not sent the assignment"
		then = "removes the member and rebalances again"
	case w.Phase == rebalance.Sync:
		lacks = "has not requested its assignment, so its partitions are not consumed"
		then = "removes the member and rebalances again"
	case m.Static:
		then = "goes on without this static member, which stays in the group"
	}
	name := memberName(&admin.Member{ID: m.ID, Client: m.Client, Host: m.Host})
	f := finding.Finding{
		What: fmt.Sprintf("The rebalance waits for member %s, which %s. ", name, lacks),
		Fix: "a member rejoins on its next poll, so check what that consumer is doing, or stop it; " +
			"if its batches take too long, lower its max.poll.records",
	}
	if w.Phase != rebalance.Join {
		f.Fix = "check that consumer's log, or restart it"
	}
	silent := wholeSeconds(m.SilentMs)
	if silent >= silentAfter && m.SessionMs < w.RemainingMs {
		f.What += fmt.Sprintf("The member has sent no heartbeat for %v, and the coordinator removes it in %v "+
			"(its session timeout) unless it sends one.", silent, wholeSeconds(m.SessionMs))
		f.Fix = "check whether that consumer is running and can reach the brokers"
		return f
	}
	f.What += fmt.Sprintf("The coordinator waits at most another %v (the rebalance timeout), and then %s.",
		wholeSeconds(w.RemainingMs), then)
	if m.SessionMs > 0 {
		f.What += fmt.Sprintf(" The member's last heartbeat was %v ago.", silent)
	}
	return f
}

func wholeSeconds(ms int64) time.Duration {
	return (time.Duration(ms) * time.Millisecond).Round(time.Second)
}
