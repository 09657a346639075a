package explain

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// EmptyGroup is the kind of the problem of a group that has records to read, but no members. Its subject is the group.
const EmptyGroup finding.Kind = "empty_group"

// GroupProblems judges two samples of a group. Its arguments are those of judgeStalls.
func GroupProblems(
	ctx context.Context, c *admin.Client, was, now *admin.Group, interval time.Duration, sampled time.Time,
) []finding.Finding {
	if now.Type == admin.ShareGroup {
		waits := c.ReadShareWaits(ctx, now.Group)
		found := shareProblems(ctx, c, was, now, waits)
		if why := shareStall(ctx, c, was, now, waits); why != "" && copiedBy(ctx, c, now) == "" {
			found = append(found, stuckProblem(now, why))
		}
		return found
	}
	why := Stuck(now, was)
	if now.State == "Stable" {
		var stalls stallReport
		neglected := neglected(now, was)
		if why != "" || len(neglected) > 0 { // an idle partition without a committed offset is not worth a read of the log
			stalls = judgeStalls(ctx, c, was, now, interval, sampled)
		}
		if found := stalls.problems(now, neglected); len(found) > 0 {
			return found
		}
		return measurePace(ctx, c, was, now, interval, stalls).problems()
	}
	if why == "" || copiedBy(ctx, c, now) != "" {
		return nil
	}
	if now.State == "Empty" {
		if stalls := judgeEmpty(ctx, c, was, now, interval, sampled); stalls.selfAssigned {
			return measurePace(ctx, c, was, now, interval, stalls).problems()
		}
	}
	return []finding.Finding{stuckProblem(now, why)}
}

func stuckProblem(g *admin.Group, why string) finding.Finding {
	f := finding.Finding{Level: finding.Warn, What: fmt.Sprintf("group %s %s", g.Group, why), Fix: GroupHint(g.Group)}
	if len(g.Members) == 0 {
		f.Kind = EmptyGroup
		f.Subject = g.Group
		f.Fix = "start its consumers, or delete the group if it is unused; " + f.Fix
	}
	return f
}

// GroupHint returns the advice to run `ottla group explain`, for the fix of a problem.
func GroupHint(group string) string {
	return fmt.Sprintf("run %s for details", finding.Ottla("group explain %s", group))
}

// Stuck compares the group with an earlier sample and describes why it made no progress in between.
// It returns "" if the group is progressing or has nothing to consume. For a group that commits
// offsets, judgeStalls decides whether that is a stall.
func Stuck(g *admin.Group, was *admin.Group) string {
	switch g.State {
	case "Stable":
	case "Empty", "Dead":
		var facts []string
		if g.Lag > 0 {
			facts = append(facts, " and is "+behind(g))
		}
		if uncommitted := Uncommitted(g); uncommitted != "" {
			facts = append(facts, ": "+uncommitted)
		}
		if len(facts) == 0 {
			return ""
		}
		return "has no members" + strings.Join(facts, "")
	default:
		return stuckInState(g, was)
	}
	var still []string
	for _, p := range g.Partitions {
		i := slices.IndexFunc(was.Partitions, func(q admin.GroupPartition) bool {
			return q.Topic == p.Topic && q.Partition == p.Partition
		})
		if i < 0 || p.Lag == nil || was.Partitions[i].Lag == nil {
			continue
		}
		q := was.Partitions[i]
		if g.Type == admin.ShareGroup &&
			(*p.Lag < *q.Lag || p.End != nil && q.End != nil && *p.End-*p.Lag > *q.End-*q.Lag) {
			continue // it has finished with records after its start offset
		}
		// The partition has lag in both samples, and its committed offset has not changed.
		if q := was.Partitions[i]; *q.Lag > 0 && *p.Lag > 0 && (p.Committed == nil) == (q.Committed == nil) &&
			(p.Committed == nil || *p.Committed == *q.Committed) {
			still = append(still, p.Name())
		}
	}
	if len(still) == 0 {
		return ""
	}
	symptom := "commits no offsets"
	if g.Type == admin.ShareGroup {
		symptom = "finishes no records"
	}
	return fmt.Sprintf("is stalled on %s (first: %s): it has members and lag, but %s",
		human.Count(len(still), "partition", "partitions"), still[0], symptom)
}

// stuckInState is stuck for a group that is between two assignments.
func stuckInState(g *admin.Group, was *admin.Group) string {
	switch {
	case g.State != was.State || g.Epoch != was.Epoch:
		return ""
	case g.State == "Reconciling": // with KIP-848, only the partitions that move wait
		return "is in state Reconciling in both samples: partitions wait for a member to revoke them at its next poll"
	}
	return fmt.Sprintf("is stuck in state %s, which blocks consumption", g.State)
}
