package explain

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/ptr"
)

// Two samples a few seconds apart cannot tell a stalled consumer from a consumer that commits rarely. This file
// derives from __consumer_offsets how a member usually commits; group_verdict.go compares its silence with that.

const (
	// A member's usual behaviour is taken from its last keptCommits commits, or from its last keptTime if that has
	// more. A consumer that commits a batch record by record would otherwise show no pause between batches.
	keptCommits    = 32
	keptTime       = 2 * time.Minute
	maxKeptCommits = 4096
	// minStallTimeout is three times the default of auto.commit.interval.ms.
	minStallTimeout = 15 * time.Second
	// defaultStallTimeout applies without a history. It exceeds the longest common default, the minute of
	// Connect's offset.flush.interval.ms.
	defaultStallTimeout = 75 * time.Second
	// maxPause is the default of max.poll.interval.ms, and so the longest that a batch usually takes. It also limits
	// the effect of one long pause between commits, which may only be a time without records.
	maxPause = 5 * time.Minute
	// keptRecent is the least number of a group's latest commits that a history keeps for group_pace.go.
	keptRecent = 1 << 16
)

// commitHistory is what a stretch of __consumer_offsets that reaches its end shows about one group.
type commitHistory struct {
	partitions map[model.TopicPartition]*partitionCommits
	rebalances []time.Time    // times of the records about the group's members, in log order
	recent     []offsetCommit // in log order
}

// offsetCommit is one commit of one partition.
type offsetCommit struct {
	partition model.TopicPartition
	offset    int64
	at        time.Time
}

// partitionCommits holds the recent commits of one partition.
type partitionCommits struct {
	offset  int64
	commits commitSeries
	// advances has only the commits that changed the offset. Java's auto commit also repeats an offset.
	advances commitSeries
}

// A commitSeries is a list of commits in the order of their times.
type commitSeries []commitStep

type commitStep struct {
	at      time.Time
	records int64 // by how much it moved the offsets; 0 for the first known commit
}

// with appends a commit, and drops the commits that no longer count as recent.
func (s commitSeries) with(next commitStep) commitSeries {
	if len(s) > 0 && s.last().Equal(next.at) { // another partition of the same request
		s[len(s)-1].records += next.records
		return s
	}
	for len(s) >= maxKeptCommits || len(s) >= keptCommits && next.at.Sub(s[1].at) > keptTime {
		s = s[1:]
	}
	return append(s, next)
}

// last returns the time of the last commit, or the zero time.
func (s commitSeries) last() time.Time {
	if len(s) == 0 {
		return time.Time{}
	}
	return s[len(s)-1].at
}

// after returns the commits that are later than t.
func (s commitSeries) after(t time.Time) commitSeries {
	for len(s) > 0 && !s[0].at.After(t) {
		s = s[1:]
	}
	return s
}

// mergeCommits makes one series of the commits of several partitions.
func mergeCommits(steps []commitStep) (merged commitSeries) {
	slices.SortFunc(steps, func(a, b commitStep) int { return a.at.Compare(b.at) })
	for _, step := range steps {
		merged = merged.with(step)
	}
	return merged
}

func (h *commitHistory) addCommit(tp model.TopicPartition, offset int64, at time.Time) {
	if len(h.recent) == 2*keptRecent {
		h.recent = slices.Delete(h.recent, 0, keptRecent)
	}
	h.recent = append(h.recent, offsetCommit{tp, offset, at})
	c, known := h.partitions[tp]
	if !known {
		if h.partitions == nil {
			h.partitions = make(map[model.TopicPartition]*partitionCommits)
		}
		c = &partitionCommits{offset: offset}
		h.partitions[tp] = c
	}
	step := commitStep{at: at, records: offset - c.offset}
	c.offset = offset
	c.commits = c.commits.with(step)
	if !known || step.records != 0 {
		c.advances = c.advances.with(step)
	}
}

// of returns the commits of a partition, which may be none.
func (h *commitHistory) of(tp model.TopicPartition) partitionCommits {
	return ptr.Deref(h.partitions[tp])
}

// offsetAt returns the offset that was committed at a time, if the recent advances reach back that far.
func (c partitionCommits) offsetAt(t time.Time) (offset int64, known bool) {
	later := c.advances.after(t)
	offset = c.offset
	for _, step := range later {
		offset -= step.records
	}
	return offset, len(later) < len(c.advances)
}

// covers reports whether earlier records of the log would add little to the verdict on a partition.
func (h *commitHistory) covers(tp model.TopicPartition) bool {
	c := h.of(tp)
	if len(c.commits) < keptCommits {
		return false
	}
	longEnough := len(c.commits) == maxKeptCommits || c.commits.last().Sub(c.commits[0].at) >= paceWindow
	showsLastAdvance := len(c.advances) > 1 || c.commits.last().Sub(c.advances.last()) > 3*maxPause
	return longEnough && showsLastAdvance
}

// A cadence is how often a consumer commits.
type cadence struct {
	usual   time.Duration // the median time between commits; 0 if too few are known
	longest time.Duration
}

func (h *commitHistory) cadenceOf(s commitSeries) cadence {
	var gaps []time.Duration
	for i := 1; i < len(s); i++ {
		// A gap with a rebalance in it may be the time for which the consumers were stopped.
		during := func(t time.Time) bool { return t.After(s[i-1].at) && t.Before(s[i].at) }
		if !slices.ContainsFunc(h.rebalances, during) {
			gaps = append(gaps, s[i].at.Sub(s[i-1].at))
		}
	}
	slices.Sort(gaps)
	switch len(gaps) {
	case 0:
		return cadence{}
	case 1:
		return cadence{longest: gaps[0]}
	}
	return cadence{usual: gaps[len(gaps)/2], longest: gaps[len(gaps)-1]}
}

// timeout returns how long records may wait for a commit.
func (c cadence) timeout() time.Duration {
	if c.usual == 0 {
		return max(defaultStallTimeout, 3*c.longest)
	}
	return max(minStallTimeout, 3*c.usual, min(2*c.longest, maxPause))
}

// isLate reports whether a wait has outlasted two usual intervals, and clearly the longest recent one. That may be
// long before the timeout ends, but the earlier pace may no longer describe the consumer.
func (c cadence) isLate(waited time.Duration) bool {
	unusual := c.usual > 0 && waited > max(2*minDelay, 2*c.usual, c.longest*5/4)
	return unusual || waited >= c.timeout()
}

// A commitPattern is how the owner of some partitions has recently committed in all of them together.
type commitPattern struct {
	cadence
	commits, advances commitSeries
	// repeating means that the member still commits, but only the offsets that it has already committed.
	repeating bool
}

func (h *commitHistory) patternOf(owned []*admin.GroupPartition, now time.Time) commitPattern {
	var commits, advances []commitStep
	for _, p := range owned {
		commits = append(commits, h.of(partitionID(p)).commits...)
		advances = append(advances, h.of(partitionID(p)).advances...)
	}
	m := commitPattern{commits: mergeCommits(commits), advances: mergeCommits(advances)}
	m.cadence = h.cadenceOf(m.commits)
	m.repeating = m.usual > 0 && m.commits.last().After(m.advances.last()) && !m.isLate(now.Sub(m.commits.last()))
	if m.repeating { // it may poll with its partitions paused, while other threads work on a batch
		m.longest = max(m.longest, h.cadenceOf(m.advances).longest)
	}
	return m
}

// largestStep returns the most records that one recent commit has covered.
func (m commitPattern) largestStep() (records int64) {
	for _, step := range m.advances {
		records = max(records, step.records)
	}
	return records
}

// fixedStep returns the number of records that each of the last commits has covered, or 0 if they differ.
func (m commitPattern) fixedStep() int64 {
	const compared = 3
	if len(m.advances) < compared {
		return 0
	}
	last := m.advances[len(m.advances)-compared:]
	if slices.ContainsFunc(last, func(s commitStep) bool { return s.records != last[0].records }) {
		return 0
	}
	return last[0].records
}

// membersSince returns when the current members got their chance to consume: the last rebalance or,
// for consumers that keep crashing, the first of a series with less than pause between them.
func (h *commitHistory) membersSince(pause time.Duration) (since time.Time) {
	for _, t := range slices.Backward(h.rebalances) {
		if !since.IsZero() && since.Sub(t) > pause {
			break
		}
		since = t
	}
	return since
}
