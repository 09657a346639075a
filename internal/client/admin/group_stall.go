package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

// stallReport holds the verdicts on the partitions of a group that stood still between two samples.
type stallReport struct {
	verdicts map[model.TopicPartition]verdict
	// missing is the reason for the verdicts that are undecided.
	missing error
}

func (r stallReport) anyStalledOrLate() bool {
	for _, v := range r.verdicts {
		if v.progress == stalled || v.mayBeStalled() {
			return true
		}
	}
	return false
}

func (p *GroupPartition) id() model.TopicPartition {
	return model.TopicPartition{Topic: p.Topic, Partition: p.Partition}
}

func (g *Group) byID() map[model.TopicPartition]*GroupPartition {
	partitions := make(map[model.TopicPartition]*GroupPartition)
	for i := range g.Partitions {
		partitions[g.Partitions[i].id()] = &g.Partitions[i]
	}
	return partitions
}

// next returns the offset of the first record that the group has not committed, and whether there is
// such a record that every consumer may read.
func (p *GroupPartition) next() (int64, bool) {
	begin := cmp.Or(p.Committed, p.Start)
	end := cmp.Or(p.Stable, p.End)
	if begin == nil || end == nil {
		return 0, false
	}
	return p.gaps.Skip(max(*begin, deref(p.Start))), p.gaps.Count(*begin, *end) > 0
}

// standstills returns the partitions that have unconsumed records and have committed nothing since
// the sample was, which is interval older.
func (g *Group) standstills(was *Group, interval time.Duration) (found []standstill, next []Position) {
	before := was.byID()
	for _, p := range g.Partitions {
		q := before[p.id()]
		offset, behind := p.next()
		if !behind || q != nil && q.committedOrNone() != p.committedOrNone() {
			continue
		}
		s := standstill{partition: p.id(), committed: p.committedOrNone()}
		if q != nil {
			if _, wasBehind := q.next(); wasBehind {
				s.observed = max(interval, time.Nanosecond)
			}
		}
		found = append(found, s)
		next = append(next, Position{Topic: p.Topic, Partition: p.Partition, Offset: offset})
	}
	return found, next
}

func (p *GroupPartition) committedOrNone() int64 { return *cmp.Or(p.Committed, new(int64(-1))) }

// judgeStalls judges the partitions of a consumer group that stood still between two samples,
// which are interval apart. The later one was complete at the local time sampled.
func (c *Client) judgeStalls(
	ctx context.Context, was, now *Group, interval time.Duration, sampled time.Time,
) stallReport {
	report := stallReport{verdicts: make(map[model.TopicPartition]verdict)}
	standstills, positions := now.standstills(was, interval)
	if len(standstills) == 0 {
		return report
	}
	// Commits and records that are newer than this must not make an older sample look overdue, so the
	// time is taken first.
	at := c.clusterTime(ctx)
	times := c.RecordTimes(ctx, positions)
	var needHistory []model.TopicPartition
	for i := range standstills {
		s := &standstills[i]
		s.now = at
		s.next, s.nextKnown = times[positions[i]]
		if s.next.Sub(at) > minStallTimeout { // from a wrong clock, so the record may be of any age
			s.next = time.UnixMilli(0)
		}
		if !s.nextKnown {
			report.missing = errors.New("its next record cannot be read")
		}
		if !s.nextKnown || !s.next.IsZero() && max(s.observed, at.Sub(s.next)) >= minStallTimeout {
			needHistory = append(needHistory, s.partition)
		}
	}
	var history *commitHistory
	if len(needHistory) > 0 { // a consumer that keeps up costs no read of the log
		var err error
		if history, err = c.readHistory(ctx, now.Group, needHistory); err != nil {
			report.missing = fmt.Errorf("its commit history in %s cannot be read: %w", model.OffsetsTopic, err)
		}
	}
	for _, s := range standstills {
		s.history = history
		report.verdicts[s.partition] = s.judge()
	}
	c.recheckDoubtful(ctx, now.Group, standstills, report.verdicts, sampled.Add(-interval))
	report.alignByMember(now)
	return report
}

// alignByMember counts the late partitions of a stalled member as stalled too. Each partition has its own
// timeout, so those of a frozen member would otherwise get different verdicts for a while.
func (r stallReport) alignByMember(g *Group) {
	stalledMembers := make(map[string]bool)
	for _, p := range g.Partitions {
		// A partition without a committed offset may only have been started at its end.
		if p.Member != "" && p.Committed != nil && r.verdicts[p.id()].progress == stalled {
			stalledMembers[p.Member] = true
		}
	}
	for _, p := range g.Partitions {
		if v := r.verdicts[p.id()]; v.mayBeStalled() && stalledMembers[p.Member] {
			v.progress = stalled
			r.verdicts[p.id()] = v
		}
	}
}

// maxWatch limits how long a group is watched to settle a doubt.
const maxWatch = 40 * time.Second

// recheckDoubtful watches a group with doubtful stalls for a whole commit interval from the time
// began, and withdraws the verdicts on the partitions that commit in that time.
func (c *Client) recheckDoubtful(
	ctx context.Context, group string, all []standstill, verdicts map[model.TopicPartition]verdict, began time.Time,
) {
	var watch time.Duration
	for _, v := range verdicts {
		if v.progress == stalled && v.doubtful {
			watch = max(watch, min(v.usual+v.usual/5+time.Second, maxWatch))
		}
	}
	if watch == 0 {
		return
	}
	wait := time.Until(began.Add(watch))
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	if retry.Sleep(ctx, wait) != nil {
		return
	}
	ctx, cancel := c.step(ctx)
	defer cancel()
	committed, _ := committedOffsets(ctx, c.adm, group) // after an error the verdicts stand
	for _, s := range all {
		if o, ok := committed.Lookup(
			s.partition.Topic, s.partition.Partition,
		); ok && o.Err == nil && o.At != s.committed {
			v := verdicts[s.partition]
			v.progress = notDue
			v.waited = 0
			verdicts[s.partition] = v
		}
	}
}

// shareStall is Group.stuck for a share group, which has no commits to judge by. A worker may take
// its time over a record, so finishing none counts only once the oldest has waited defaultStallTimeout.
func (c *Client) shareStall(ctx context.Context, was, now *Group) string {
	why := now.stuck(was)
	if why == "" || now.State != "Stable" {
		return why
	}
	_, positions := now.standstills(was, 0)
	at := c.clusterTime(ctx)
	times := c.RecordTimes(ctx, positions)
	overdue := slices.ContainsFunc(positions, func(p Position) bool {
		written, known := times[p]
		return !known || !written.IsZero() && at.Sub(written) >= defaultStallTimeout
	})
	if !overdue {
		return ""
	}
	return why
}

// clusterTime returns the time of the active controller, because the local clock may be off. It
// falls back to the local time.
func (c *Client) clusterTime(ctx context.Context) time.Time {
	ctx, cancel := context.WithTimeout(ctx, c.timeout/probeShare)
	defer cancel()
	local := time.Now()
	var s Cluster
	s.readVoters(ctx, c.cl)
	if s.controllerTime == 0 {
		return local
	}
	return time.UnixMilli(s.controllerTime)
}

// readHistory reads ever longer tails of the group's partition of __consumer_offsets, until one
// covers the recent commits of the given partitions.
func (c *Client) readHistory(ctx context.Context, group string, of []model.TopicPartition) (*commitHistory, error) {
	const (
		firstTail = 4096 // records
		growth    = 16
	)
	ctx, cancel := c.step(ctx)
	defer cancel()
	for tail := int64(firstTail); ; tail *= growth {
		l := newGroupLog(group)
		whole, err := l.read(ctx, c.cl, tail)
		if err != nil {
			return nil, c.annotate(err)
		}
		if whole || !slices.ContainsFunc(of, func(tp model.TopicPartition) bool { return !l.history.covers(tp) }) {
			return &l.history, nil
		}
	}
}

// fixUndecided is the fix for a standstill that cannot be judged.
const fixUndecided = "run this with --for 90s, or as a user who may read the topic and " + model.OffsetsTopic

// problems returns doctor's summary of the verdicts. Of the partitions without a committed offset it
// considers only the neglected ones.
func (r stallReport) problems(g *Group, neglected []GroupPartition) []Problem {
	neglected = slices.DeleteFunc(neglected, func(p GroupPartition) bool {
		return r.verdicts[p.id()].progress != stalled
	})
	var stalls []*GroupPartition
	unknown := false
	for i := range g.Partitions {
		p := &g.Partitions[i]
		v, ok := r.verdicts[p.id()]
		switch {
		case !ok || p.Committed == nil:
		case v.progress == stalled:
			stalls = append(stalls, p)
		case v.progress == undecided:
			unknown = true
		}
	}
	switch {
	case len(stalls) > 0:
		what := fmt.Sprintf("group %s is stalled on %s (first: %s): it has members and lag, but %s", g.Group,
			human.Count(len(stalls), "partition", "partitions"), stalls[0].name(), r.verdicts[stalls[0].id()].overdue())
		return []Problem{{Warn, what, fixExplain(g.Group)}}
	case len(neglected) > 0:
		what := fmt.Sprintf("group %s may not be reading all its partitions: %s",
			g.Group, describeUncommitted(neglected))
		return []Problem{{Warn, what, fixExplain(g.Group)}}
	case unknown:
		what := fmt.Sprintf("group %s could not be checked: it has lag and did not commit between the samples, and %v",
			g.Group, r.missing)
		return []Problem{{Warn, what, fixUndecided}}
	}
	return nil
}

// overdue describes a stall.
func (v verdict) overdue() string {
	text := fmt.Sprintf("has committed no new offset for %v", v.waited.Round(time.Second))
	if v.usual > 0 {
		text += fmt.Sprintf(", although it usually commits every %v", roundInterval(v.usual))
	}
	return text
}

func roundInterval(d time.Duration) time.Duration {
	if d < time.Second {
		return d.Round(time.Millisecond)
	}
	return d.Round(time.Second)
}

// lateFindings returns one warning for each member that may be stalled, with the figures of the partition that
// has waited longest.
func (r stallReport) lateFindings(g *Group) (found []Finding) {
	for _, m := range g.Members {
		late := make(PartitionSet)
		var longest verdict
		for _, p := range g.Partitions {
			v := r.verdicts[p.id()]
			if p.Member != m.ID || !v.mayBeStalled() {
				continue
			}
			late[p.Topic] = append(late[p.Topic], p.Partition)
			if v.waited > longest.waited {
				longest = v
			}
		}
		if len(late) > 0 {
			found = append(found, Finding{
				fmt.Sprintf("Member %s is behind on %s. It may be stalled: it %s.", m.name(), late, longest.overdue()),
				fmt.Sprintf("check again in %v; until then it may only be a pause",
					max(time.Second, (longest.timeout-longest.waited).Round(time.Second))),
			})
		}
	}
	return found
}

// finding explains the standstill of a partition that a member owns, unless lateFindings does. begin is its
// first unconsumed offset.
func (r stallReport) finding(p *GroupPartition, owner *Member, begin int64) Finding {
	v := r.verdicts[p.id()]
	records := human.Count(p.recordsFrom(begin), "record", "records")
	state := fmt.Sprintf("%s: member %s owns it and is %s behind the end, at the committed offset %d",
		p.name(), owner.name(), records, begin)
	if p.Committed == nil {
		state = fmt.Sprintf("%s: member %s owns it but has never committed an offset; the partition has %s",
			p.name(), owner.name(), records)
	}
	switch {
	case v.progress == undecided:
		return Finding{
			fmt.Sprintf("%s. Whether a commit is overdue is unknown, because %v.", state, r.missing), fixUndecided,
		}
	case v.progress == notDue && v.usual > 0:
		return Finding{
			fmt.Sprintf("%s. It commits about every %v, and the next commit is not overdue.",
				state, roundInterval(v.usual)),
			"",
		}
	case v.progress == notDue:
		return Finding{fmt.Sprintf("%s. A commit is not overdue yet; check again in %v.", state, minStallTimeout), ""}
	case p.Committed == nil:
		return Finding{
			state + ".",
			"with auto.offset.reset=latest it reads only new records; " +
				"otherwise it is stuck on the first records, or does not commit (enable.auto.commit=false)",
		}
	}
	return Finding{
		fmt.Sprintf("%s. It is stalled: it %s.", state, v.overdue()),
		fmt.Sprintf("check this client: its process is frozen or hung, or it is still processing the record at "+
			"offset %d, cannot deserialize it, or does not commit; "+
			"`ottla consume %s -p %d --from %[1]d -n 1` shows the record", begin, p.Topic, p.Partition),
	}
}
