package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

// checkGroups samples all groups twice, interval apart, and reports the groups that make too little progress.
func (c *Client) checkGroups(ctx context.Context, interval time.Duration) (found []Problem) {
	listed, err := c.ListGroups(ctx)       // after an error, it has the groups of the brokers that responded
	if !errors.Is(err, errNoCoordinator) { // Health reports that
		found = groupListCheck.Skipped(err)
	}
	unread := make(map[string]error)
	before := c.sampleGroups(ctx, listed, unread)
	if len(before) > 0 && retry.Sleep(ctx, interval) == nil {
		after := c.sampleGroups(ctx, listed, unread)
		sampled := time.Now()
		for _, g := range listed {
			if was, now := before[g.Group], after[g.Group]; was != nil && now != nil {
				found = append(found, c.shareProblems(ctx, was, now)...)
				found = append(found, c.groupProblems(ctx, was, now, interval, sampled)...)
			}
		}
	}
	return append(found, skippedGroups(listed, unread)...)
}

// sampleGroups describes groups, and adds their errors to unread.
func (c *Client) sampleGroups(ctx context.Context, listed []ListedGroup, unread map[string]error) map[string]*Group {
	all := make(map[string]*Group)
	for _, g := range listed {
		now, err := c.DescribeGroup(ctx, g.Group)
		if ctx.Err() != nil {
			return nil
		}
		if err == nil {
			all[g.Group] = now
			err = now.LagErr()
		}
		hasNoOffsets := errclass.Is(err, kerr.GroupIDNotFound, errUnsupportedGroupType)
		if err != nil && !hasNoOffsets {
			unread[g.Group] = err
		}
	}
	return all
}

// skippedGroups reports the groups that could not be described.
func skippedGroups(listed []ListedGroup, unread map[string]error) (found []Problem) {
	var failed []string
	for _, g := range listed {
		if err := unread[g.Group]; errclass.Denied(err) {
			check := Check{Subject: "group " + g.Group, Right: "Describe on the groups and their topics"}
			found = append(found, check.Denied()...)
		} else if err != nil {
			failed = append(failed, g.Group)
		}
	}
	if len(failed) == 0 {
		return found
	}
	first := failed[0]
	what := fmt.Sprintf("%s%s (first: %s): %v",
		human.Count(len(failed), "group", "groups"), notChecked, first, unread[first])
	return append(found, Problem{Warn, what, skippedPrefix + fixExplain(first)})
}

// groupProblems judges two samples of a group. Its arguments are those of judgeStalls.
func (c *Client) groupProblems(
	ctx context.Context, was, now *Group, interval time.Duration, sampled time.Time,
) []Problem {
	why := now.stuck(was)
	switch {
	case now.Type == shareGroup:
		why = c.shareStall(ctx, was, now)
	case now.State == "Stable":
		var stalls stallReport
		neglected := now.neglected(was)
		if why != "" || len(neglected) > 0 { // an idle partition without a committed offset is not worth a read of the log
			stalls = c.judgeStalls(ctx, was, now, interval, sampled)
		}
		if found := stalls.problems(now, neglected); len(found) > 0 {
			return found
		}
		return c.measurePace(ctx, was, now, interval, stalls).problems()
	}
	if why == "" || c.copiedBy(ctx, now) != "" {
		return nil
	}
	if now.State == "Empty" && now.Type != shareGroup {
		if stalls := c.judgeEmpty(ctx, was, now, interval, sampled); stalls.selfAssigned {
			return c.measurePace(ctx, was, now, interval, stalls).problems()
		}
	}
	fix := fixExplain(now.Group)
	if len(now.Members) == 0 {
		fix = "start its consumers, or delete the group if it is unused; " + fix
	}
	return []Problem{{Warn, fmt.Sprintf("group %s %s", now.Group, why), fix}}
}

func fixExplain(group string) string {
	return fmt.Sprintf("run `ottla group explain %s` for details", human.ShellWord(group))
}

// stuck compares the group with an earlier sample and describes why it made no progress in between.
// It returns "" if the group is progressing or has nothing to consume. For a group that commits
// offsets, judgeStalls decides whether that is a stall.
func (g *Group) stuck(was *Group) string {
	switch g.State {
	case "Stable":
	case "Empty", "Dead":
		var facts []string
		if g.Lag > 0 {
			facts = append(facts, " and is "+g.behind())
		}
		if uncommitted := g.Uncommitted(); uncommitted != "" {
			facts = append(facts, ": "+uncommitted)
		}
		if len(facts) == 0 {
			return ""
		}
		return "has no members" + strings.Join(facts, "")
	default:
		return g.stuckInState(was)
	}
	var still []string
	for _, p := range g.Partitions {
		i := slices.IndexFunc(was.Partitions, func(q GroupPartition) bool {
			return q.Topic == p.Topic && q.Partition == p.Partition
		})
		if i < 0 || p.Lag == nil || was.Partitions[i].Lag == nil {
			continue
		}
		q := was.Partitions[i]
		if g.Type == shareGroup && (*p.Lag < *q.Lag || p.End != nil && q.End != nil && *p.End-*p.Lag > *q.End-*q.Lag) {
			continue // it has finished with records after its start offset
		}
		// The partition has lag in both samples, and its committed offset has not changed.
		if q := was.Partitions[i]; *q.Lag > 0 && *p.Lag > 0 && (p.Committed == nil) == (q.Committed == nil) &&
			(p.Committed == nil || *p.Committed == *q.Committed) {
			still = append(still, p.name())
		}
	}
	if len(still) == 0 {
		return ""
	}
	symptom := "commits no offsets"
	if g.Type == shareGroup {
		symptom = "finishes no records"
	}
	return fmt.Sprintf("is stalled on %s (first: %s): it has members and lag, but %s",
		human.Count(len(still), "partition", "partitions"), still[0], symptom)
}

// stuckInState is stuck for a group that is between two assignments.
func (g *Group) stuckInState(was *Group) string {
	switch {
	case g.State != was.State || g.Epoch != was.Epoch:
		return ""
	case g.State == "Reconciling": // with KIP-848, only the partitions that move wait
		return "is in state Reconciling in both samples: partitions wait for a member to revoke them at its next poll"
	}
	return fmt.Sprintf("is stuck in state %s, which blocks consumption", g.State)
}
