package admin

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// Two samples a few seconds apart cannot tell a stalled consumer from one that commits rarely. A
// partition is therefore stalled only if its records have waited much longer than the group has
// recently taken between commits. This file holds that rule; group_stall.go collects its inputs.

const (
	// keptCommits is the number of recent commits from which a partition's usual interval is taken.
	keptCommits = 32
	// minStallTimeout is three times the default of auto.commit.interval.ms.
	minStallTimeout = 15 * time.Second
	// defaultStallTimeout applies without a history. It exceeds the longest common default, the minute of
	// Connect's offset.flush.interval.ms.
	defaultStallTimeout = 75 * time.Second
	// maxPause limits the effect of one long pause, which may only be a time without records.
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
	times  []time.Time // at most keptCommits, including those that repeat an offset
	offset int64
	// advanced is the time of the first commit of offset, and changed reports whether the history has
	// another offset before it.
	advanced time.Time
	changed  bool
}

func (h *commitHistory) addCommit(tp model.TopicPartition, offset int64, at time.Time) {
	if len(h.recent) == 2*keptRecent {
		h.recent = slices.Delete(h.recent, 0, keptRecent)
	}
	h.recent = append(h.recent, offsetCommit{tp, offset, at})
	c := h.partitions[tp]
	switch {
	case c == nil:
		if h.partitions == nil {
			h.partitions = make(map[model.TopicPartition]*partitionCommits)
		}
		c = &partitionCommits{offset: offset, advanced: at}
		h.partitions[tp] = c
	case c.offset != offset:
		c.offset = offset
		c.advanced = at
		c.changed = true
	}
	c.times = append(c.times[max(0, len(c.times)-keptCommits+1):], at)
}

// covers reports whether earlier records of the log would add nothing to the verdict on a partition.
func (h *commitHistory) covers(tp model.TopicPartition) bool {
	c := h.partitions[tp]
	return c != nil && len(c.times) == keptCommits && (c.changed || c.times[keptCommits-1].Sub(c.advanced) > 3*maxPause)
}

// stallTimeout returns how long records may wait for a commit, and the usual time between commits, which
// is 0 if it is unknown.
func (h *commitHistory) stallTimeout(c *partitionCommits) (timeout, usual time.Duration) {
	var gaps []time.Duration
	for i := 1; i < len(c.times); i++ {
		// A gap with a rebalance in it may be the time for which the consumers were stopped.
		during := func(t time.Time) bool { return t.After(c.times[i-1]) && t.Before(c.times[i]) }
		if !slices.ContainsFunc(h.rebalances, during) {
			gaps = append(gaps, c.times[i].Sub(c.times[i-1]))
		}
	}
	if len(gaps) == 0 {
		return defaultStallTimeout, 0
	}
	slices.Sort(gaps)
	usual = gaps[len(gaps)/2]
	timeout = max(minStallTimeout, 3*usual, min(2*gaps[len(gaps)-1], maxPause))
	if len(gaps) == 1 {
		timeout = max(timeout, defaultStallTimeout)
	}
	return timeout, usual
}

// isLate reports whether a wait has outlasted two of a group's usual commit intervals. That may be long before
// its timeout ends, but the group's earlier pace may no longer describe it.
func isLate(waited, usual time.Duration) bool { return usual > 0 && waited > max(minDelay, 2*usual) }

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

// standstill is the evidence about a partition that has lag and whose committed offset is the same
// in two samples.
type standstill struct {
	partition model.TopicPartition
	committed int64 // -1 if the group has never committed an offset
	now       time.Time
	observed  time.Duration // for how long the samples show unconsumed records

	history *commitHistory // nil if it could not be read
	// next is the timestamp of the first unconsumed record, if nextKnown. It is zero if only
	// transaction markers follow.
	next      time.Time
	nextKnown bool
}

// progress is the verdict on a standstill.
type progress int

const (
	undecided progress = iota // the evidence is missing, and the samples are too close together
	notDue                    // the next commit is not overdue
	stalled
)

// verdict is the judgment of a standstill, with the figures behind it.
type verdict struct {
	progress progress
	waited   time.Duration // a lower bound for how long records have waited
	timeout  time.Duration
	usual    time.Duration // the usual time between commits; 0 if unknown
	// doubtful is set for a stall that rests on a record timestamp from long before the last commit.
	// The record may be part of a backlog, or may have just arrived with the time of an old event.
	doubtful bool
}

// mayBeStalled reports whether a commit is late, but not yet overdue.
func (v verdict) mayBeStalled() bool { return v.progress == notDue && isLate(v.waited, v.usual) }

func (s standstill) judge() verdict {
	v := verdict{progress: notDue, waited: s.observed, timeout: defaultStallTimeout}
	if s.observed == 0 || s.nextKnown && s.next.IsZero() { // the record has just arrived, or is only a marker
		return v
	}
	// Records have waited since the latest of three events: the record was written, the offset before
	// it was committed, and the members joined. None suffices alone: the record may be part of an old
	// backlog, and the topic may have been idle.
	since := s.next
	if s.history != nil {
		commits := deref(s.history.partitions[s.partition])
		v.timeout, v.usual = s.history.stallTimeout(&commits)
		if !commits.advanced.IsZero() && commits.offset != s.committed { // it has committed since the second sample
			return v
		}
		v.doubtful = s.observed < v.timeout && s.next.Before(commits.advanced.Add(-v.timeout))
		since = slices.MaxFunc(
			[]time.Time{since, commits.advanced, s.history.membersSince(v.timeout)}, time.Time.Compare,
		)
	}
	complete := s.history != nil && s.nextKnown
	if complete {
		v.waited = max(v.waited, s.now.Sub(since))
	}
	switch {
	case v.waited >= v.timeout:
		v.progress = stalled
	case !complete && s.now.Sub(since) >= v.timeout:
		v.progress = undecided
	}
	return v
}
