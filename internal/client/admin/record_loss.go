package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/text/timetext"
)

// parallelOffsetFetches is the number of groups whose offsets are fetched at a time.
const parallelOffsetFetches = 8

// A RecordLoss is what a topic loses if its partitions get new log start offsets.
type RecordLoss struct {
	Topic string
	// Deleted and Kept count offsets, so they include transaction markers and records that compaction has removed.
	Deleted, Kept int64
	// Unread has, by group, how many of the deleted records follow the group's committed offsets. It omits groups that
	// have read them all, and groups that the user may not describe.
	Unread map[string]int64
}

// RecordLosses returns the loss of each topic of newStarts, sorted by topic. If only the groups cannot be read, it
// returns the losses together with the error.
func (c *Client) RecordLosses(ctx context.Context, newStarts kadm.Offsets) ([]RecordLoss, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	topics := slices.Sorted(maps.Keys(newStarts))
	ranges, err := c.ReadOffsetRanges(ctx, topics)
	if err != nil {
		return nil, err
	}
	commits, groupsErr := c.allCommits(ctx)
	var losses []RecordLoss
	for _, topic := range topics {
		loss := RecordLoss{Topic: topic, Unread: map[string]int64{}}
		for partition := range ranges.Ends[topic] {
			p := ranges.groupPartition(topic, partition)
			newStart, isCut := newStarts.Lookup(topic, partition)
			switch {
			case p.Start != nil && p.End != nil:
				loss.add(&p, max(*p.Start, newStart.At), commits)
			case isCut:
				return nil, fmt.Errorf("the offsets of %s are not available", p.Name())
			}
		}
		losses = append(losses, loss)
	}
	return losses, groupsErr
}

func (l *RecordLoss) add(p *GroupPartition, newStart int64, commits map[string]kadm.OffsetResponses) {
	l.Deleted += p.gaps.Count(*p.Start, newStart)
	l.Kept += p.RecordsFrom(newStart)
	for group, offsets := range commits {
		committed, isCommitted := offsets.Lookup(p.Topic, p.Partition)
		if next := max(*p.Start, committed.At); isCommitted && committed.At >= 0 && next < newStart {
			l.Unread[group] += p.gaps.Count(next, newStart)
		}
	}
}

// allCommits returns the committed offsets of the consumer groups, by group. After an error, some are missing.
func (c *Client) allCommits(ctx context.Context) (map[string]kadm.OffsetResponses, error) {
	groups, listErr := c.ListGroups(ctx)
	commits := map[string]kadm.OffsetResponses{}
	var mu sync.Mutex
	var fetches errgroup.Group
	fetches.SetLimit(parallelOffsetFetches)
	for _, g := range groups {
		if g.Type == ShareGroup {
			continue
		}
		fetches.Go(func() error {
			offsets, err := CommittedOffsets(ctx, c.adm, g.Group)
			mu.Lock()
			defer mu.Unlock()
			commits[g.Group] = offsets
			return err
		})
	}
	return commits, cmp.Or(fetches.Wait(), listErr)
}

// UnreadWarnings names the groups that would never get some of the deleted records.
func (l RecordLoss) UnreadWarnings() (warnings []string) {
	const most = 10
	groups := slices.Sorted(maps.Keys(l.Unread))
	for _, group := range groups[:min(most, len(groups))] {
		warnings = append(warnings, fmt.Sprintf("group %s has not read %d of these records of topic %s",
			group, l.Unread[group], l.Topic))
	}
	if len(groups) > most {
		warnings = append(warnings, human.Count(len(groups)-most, "more group has", "more groups have")+
			" not read all of these records")
	}
	return warnings
}

// IsFuture reports whether an argument of PlanDeleteRecords is a time after now, which usually keeps no record.
func IsFuture(before string, now time.Time) bool {
	at, err := timetext.Time(before)
	return err == nil && at.After(now)
}
