package explain

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/kafka/connecttopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// EmptyGroup is the kind of the problem of a group that has records to read, but no members. Its subject is the group.
const EmptyGroup finding.Kind = "empty_group"

// The kinds of the other problems of groups, by which a summary counts them.
const (
	stalledGroup   finding.Kind = "stalled_group"
	slowGroup      finding.Kind = "slow_group"
	beyondEnd      finding.Kind = "share_start_beyond_end"
	uninitialized  finding.Kind = "share_state_uninitialized"
	blockedWindow  finding.Kind = "share_window_blocked"
	shortRetention finding.Kind = "share_retention_short"
	hotKey         finding.Kind = "share_hot_key"
	expiringLocks  finding.Kind = "share_locks_expiring"
)

// GroupProblems judges two samples of each group, which are interval apart. The later ones were complete at the local
// time sampled. The problems are in the order of the groups.
func GroupProblems(
	ctx context.Context, c *admin.Client, groups []Samples, interval time.Duration, sampled time.Time,
) []finding.Finding {
	q := newInquiry(ctx, c, groups...)
	if positions := likelyPositions(groups); len(positions) > 0 {
		q.clusterTime(ctx)                    // as in judgeStalls, the time comes first
		_, _ = q.firstRecords(ctx, positions) // the inquiry keeps the records and the errors
	}
	found := make([][]finding.Finding, len(groups))
	for _, i := range orderOfLogs(q) {
		if ctx.Err() != nil {
			return nil
		}
		about := finding.Object{Type: finding.Group, Name: groups[i].Now.Group}
		found[i] = finding.AllAbout(about, problemsOf(ctx, q, groups[i].Was, groups[i].Now, interval, sampled))
	}
	return slices.Concat(found...)
}

// orderOfLogs returns the indexes of the groups, so that those of one partition of __consumer_offsets follow each other.
func orderOfLogs(q *inquiry) (indexes []int) {
	hasLag := func(g Samples) bool { return g.Now.Lag > 0 }
	if slices.ContainsFunc(q.groups, hasLag) && !q.IsHidden(model.OffsetsTopic) {
		byLog, _ := q.byLog() // the groups that need a log report the error
		return slices.Concat(byLog...)
	}
	for i := range q.groups { // no log is read
		indexes = append(indexes, i)
	}
	return indexes
}

// likelyPositions returns the positions whose records the judgement of running consumer groups begins with.
func likelyPositions(groups []Samples) (positions []admin.Position) {
	for _, g := range groups {
		if g.Now.Type == admin.ShareGroup || g.Now.State != "Stable" {
			continue
		}
		if mayStall(g.Was, g.Now) {
			positions = append(positions, standstillsOf(g.Was, g.Now)...)
		}
		if counted := withLagOfSpeed(g.Now, stallReport{}); counted.CommittedLag() > 0 {
			positions = append(positions, nextPosition(new(slowest(counted))))
		}
	}
	return positions
}

// mayStall reports whether a running group needs verdicts. An idle partition without a committed offset is not worth a
// read of the log.
func mayStall(was, now *admin.Group) bool {
	return Stuck(now, was) != "" || len(neglected(now, was)) > 0
}

// problemsOf judges two samples of a group. Its arguments are those of judgeStalls.
func problemsOf(
	ctx context.Context, q *inquiry, was, now *admin.Group, interval time.Duration, sampled time.Time,
) []finding.Finding {
	if now.Type == admin.ShareGroup {
		waits := q.waits()[now.Group]
		found := shareProblems(q, was, now, waits)
		if why := shareStall(ctx, q, was, now, waits); why != "" && copiedBy(q, now) == "" {
			found = append(found, stuckProblem(now, why))
		}
		return found
	}
	if now.State == "Stable" {
		var stalls stallReport
		if mayStall(was, now) {
			stalls = judgeStalls(ctx, q, was, now, interval, sampled)
		}
		if found := stalls.problems(now, neglected(now, was)); len(found) > 0 {
			return found
		}
		return measurePace(ctx, q, was, now, interval, stalls).problems()
	}
	why := Stuck(now, was)
	if why == "" || copiedBy(q, now) != "" {
		return nil
	}
	if now.State == "Empty" {
		if hasEndedInCutover(ctx, q, now.Group) {
			return nil
		}
		if stalls := judgeEmpty(ctx, q, was, now, interval, sampled); stalls.selfAssigned {
			return measurePace(ctx, q, was, now, interval, stalls).problems()
		}
	}
	return []finding.Finding{stuckProblem(now, why)}
}

// hasEndedInCutover reports whether a group is that of a sink whose cut-over has ended. Its lag grows for ever, but it
// must not be deleted: its offsets keep a repeated `ottla connect capture` from overwriting the target.
func hasEndedInCutover(ctx context.Context, q *inquiry, group string) bool {
	if !strings.HasPrefix(group, "connect-") {
		return false
	}
	ctx, cancel := q.Step(ctx)
	defer cancel()
	offsets, _ := groupoffset.Fetch(ctx, q.Kadm(), group) // after an error, the group is reported like any other
	return slices.ContainsFunc(offsets.Sorted(), func(o kadm.OffsetResponse) bool {
		return strings.HasPrefix(o.Metadata, connecttopic.CutoverMark)
	})
}

func stuckProblem(g *admin.Group, why string) finding.Finding {
	what := fmt.Sprintf("group %s %s", g.Group, why)
	f := finding.Finding{Kind: stalledGroup, Level: finding.Warn, What: what, Fix: GroupHint(g.Group)}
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
