package explain

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/human"
)

// This file decides why a partition with lag has not advanced. It does no I/O: group_stall.go collects the evidence,
// and group_stall_text.go words the verdicts for `group explain`, `doctor` and the console.
//
// Say a member replays four partitions. It works through what it has fetched of one before it turns to the next, so
// three offsets stand still for minutes. A member is therefore stalled only if none of its offsets advances, while
// records that it can see have waited much longer than it usually takes to commit.

// progress is the verdict on a partition that has lag, and whose committed offset is the same in two samples.
type progress int

const (
	undecided     progress = iota // the records or the commit history cannot be read
	notDue                        // the next commit is not overdue
	nothingToRead                 // the lag is only transaction markers, aborted records and compacted offsets
	lastRecord                    // the only record left is at the committed offset, and may have been processed
	busyElsewhere                 // the member works on its other partitions
	setAside                      // the member runs, but has paused the partition or is stuck on its record
	late                          // the member's commit is late, but not yet overdue
	suspected                     // the commit is overdue, but a healthy member could look the same
	stalled
)

// maxTurn is how long a partition may wait for its turn, however busy the member is with other partitions.
const maxTurn = time.Hour

// verdict is the judgment of a partition, with the figures behind it.
type verdict struct {
	progress progress
	waited   time.Duration // a lower bound for how long records have waited
	timeout  time.Duration
	usual    time.Duration // the usual time between the member's commits; 0 if unknown
	// doubt is what keeps the verdict suspected from being stalled.
	doubt string
	// repeating means that the member commits the same offsets again, so its process runs.
	repeating bool
	// silent means that the verdict rests on the member advancing none of its partitions.
	silent bool
	// watch is for how long the partition, or the silent member, must be seen to stand still before the verdict holds.
	watch time.Duration
}

func (v verdict) mayBeStalled() bool { return v.progress == late || v.progress == suspected }

// isOverdue reports whether the verdict is worth a warning from doctor. Applications often pause a partition briefly.
func (v verdict) isOverdue() bool {
	return v.progress >= suspected || v.progress == setAside && v.waited >= defaultStallTimeout
}

// groupEvidence is all that is known about a group's progress.
type groupEvidence struct {
	group    *admin.Group
	before   map[model.TopicPartition]*admin.GroupPartition // the earlier sample
	interval time.Duration                                  // between the samples
	now      time.Time

	history    commitHistory
	hasHistory bool
	// records has the first two committed records at or after a position, unless they could not be read.
	records map[admin.Position][]admin.RecordStamp
}

// advanced reports whether the committed offset has changed between the samples.
func (e *groupEvidence) advanced(p *admin.GroupPartition) bool {
	was := e.before[partitionID(p)]
	return was != nil && committedOrNone(was) != committedOrNone(p)
}

// standsStill reports whether a partition needs a verdict.
func (e *groupEvidence) standsStill(p *admin.GroupPartition) bool {
	_, behind := nextOffset(p)
	return behind && !e.advanced(p)
}

// memberActivity is what a member has done in all its partitions.
type memberActivity struct {
	commitPattern
	owned    []*admin.GroupPartition
	joined   time.Time
	advanced time.Time // when it last advanced an offset
	moving   bool      // it has done so between the samples
	lag      int64
}

func (e *groupEvidence) activityOf(owned []*admin.GroupPartition) memberActivity {
	m := memberActivity{commitPattern: e.history.patternOf(owned, e.now), owned: owned}
	m.joined = e.history.membersSince(m.timeout())
	m.advanced = m.advances.last()
	m.moving = slices.ContainsFunc(owned, e.advanced)
	if m.moving && !e.hasHistory {
		m.advanced = e.now
	}
	for _, p := range owned {
		m.lag += ptr.Deref(p.Lag)
	}
	return m
}

// judge returns the verdicts on all partitions that stand still.
func (e *groupEvidence) judge() map[model.TopicPartition]verdict {
	verdicts := make(map[model.TopicPartition]verdict)
	for _, owned := range byMember(e.group) {
		m := e.activityOf(owned)
		var worst verdict
		for _, p := range owned {
			if !e.standsStill(p) {
				continue
			}
			v := e.judgePartition(p, &m)
			verdicts[partitionID(p)] = v
			if p.Committed != nil && v.progress > worst.progress { // without an offset it may have started at the end
				worst = v
			}
		}
		// The partitions of a frozen member get their next records at different times, but share one cause.
		for _, p := range owned {
			if v := verdicts[partitionID(p)]; v.mayBeStalled() && worst.progress > v.progress {
				v.progress = worst.progress
				v.doubt = worst.doubt
				verdicts[partitionID(p)] = v
			}
		}
	}
	return verdicts
}

func (e *groupEvidence) judgePartition(p *admin.GroupPartition, m *memberActivity) verdict {
	own := e.history.of(partitionID(p))
	v := verdict{progress: notDue, usual: m.usual, timeout: m.timeout(), repeating: m.repeating}
	records, readable := e.records[nextPosition(p)]
	mayBeProcessed := len(records) > 0 && own.mayInclude(records[0], m.joined)
	switch {
	case readable && len(records) == 0:
		v.progress = nothingToRead
		return v
	case len(own.commits) > 0 && own.offset != committedOrNone(p): // it has committed since the second sample
		return v
	case mayBeProcessed && len(records) == 1:
		v.progress = lastRecord
		return v
	case mayBeProcessed:
		records = records[1:]
	case !readable:
		records = []admin.RecordStamp{{Offset: nextPosition(p).Offset}}
	}
	next := records[0]
	if was := e.before[partitionID(p)]; was == nil || next.Offset >= ptr.Deref(cmp.Or(was.Stable, was.End)) {
		return v // the record has arrived since the first sample, whatever its timestamp
	}

	// The record has waited since the latest of three events: it was written, the offset before it was committed, and
	// the member joined. None suffices alone: the record may be part of an old backlog, or the topic may have been idle.
	since := latest(writtenBy(next, e.now), own.advances.last(), m.joined)
	complete := e.hasHistory && readable
	v.waited = min(e.interval, e.now.Sub(m.joined))
	if complete {
		v.waited = max(v.waited, e.now.Sub(since))
	}
	silence := min(v.waited, e.now.Sub(m.advanced))
	switch {
	case v.waited < 2*e.history.cadenceOf(own.commits).usual && complete:
		// A sink that commits each partition when its file is full has a cadence for each.
	case m.isLate(silence):
		v.waited = silence
		v.silent = true
		e.judgeSilence(&v, m, next)
	case !complete && e.now.Sub(latest(since, m.advanced)) >= v.timeout:
		v.progress = undecided
	case v.waited >= maxTurn && m.isLate(v.waited), m.isLate(v.waited) && e.keepsUp(m):
		v.progress = setAside
		v.watch = minWatch // as in judgeSilence
	case m.isLate(v.waited), m.moving && e.now.Sub(since) >= minStallTimeout:
		v.progress = busyElsewhere
	}
	return v
}

// mayInclude reports whether the last commit may stand for a record as processed. Kafka expects the offset of the next
// record, but many applications commit the offset of the last one. Their lag never falls below 1.
func (c partitionCommits) mayInclude(r admin.RecordStamp, joined time.Time) bool {
	byConsumer := len(c.advances) > 1 || c.commits.last().After(joined) // and not only by a reset of the offsets
	return byConsumer && r.Offset == c.offset && !r.At.After(c.advances.last())
}

const (
	// minWatch outlasts the default of auto.commit.interval.ms.
	minWatch = 6 * time.Second
	maxWatch = 40 * time.Second
)

// judgeSilence completes the verdict on a partition whose member has advanced no offset for unusually long.
func (e *groupEvidence) judgeSilence(v *verdict, m *memberActivity, next admin.RecordStamp) {
	// A timestamp is the producer's choice, and a transaction shows its records only when it commits. So a record may
	// have reached an idle consumer a moment ago, and only watching for the next commit can tell.
	written := writtenBy(next, e.now)
	hadBacklog := written.Before(m.advanced) && m.lag > 2*m.largestStep()
	v.watch = minWatch
	if next.Transactional || written.Before(m.advanced.Add(-v.timeout)) {
		v.watch = min(max(minWatch, m.usual*6/5+time.Second), maxWatch)
	}
	v.doubt = m.doubtOfStall(v.waited, written)
	if v.doubt == "" && v.watch == maxWatch && m.usual > max(maxWatch, e.interval) && !hadBacklog {
		v.doubt = "its next record may have arrived much later than its timestamp says"
	}
	switch {
	case m.repeating && v.waited < v.timeout:
		v.watch = 0
	case m.repeating && v.waited < maxPause:
		v.progress = setAside
	case v.waited < v.timeout:
		v.progress = late
		if hadBacklog { // the verdict is tentative, and not worth the user's wait
			v.watch = 0
		}
	case v.doubt != "":
		v.progress = suspected
	default:
		v.progress = stalled
	}
}

// doubtOfStall returns why a healthy member could have been silent for so long, or "". written is the time of the
// record that has waited.
func (m *memberActivity) doubtOfStall(waited time.Duration, written time.Time) string {
	switch {
	case m.lag < m.fixedStep():
		return fmt.Sprintf("it commits %s at a time, and fewer are waiting",
			human.Count(m.fixedStep(), "record", "records"))
	case waited >= maxPause:
		return ""
	case m.usual == 0:
		return "too few of its commits are known to tell how often it commits"
	case len(m.commits.after(m.joined)) < 2: // the earlier members may have had smaller batches
		return "it may still be processing its first batches since the last rebalance"
	case written.After(m.advanced) && m.hasBurst(waited):
		return "far more records have arrived than it usually handles at once, so it may be in a long batch"
	}
	return ""
}

// hasBurst reports whether the member's lag is far more than its usual traffic would have brought while it waited.
func (m *memberActivity) hasBurst(waited time.Duration) bool {
	const burstSteps = 10
	missedCommits := float64(waited) / float64(m.usual)
	return float64(m.lag) > float64(max(1, m.largestStep()))*(burstSteps+2*missedCommits)
}

// recentWork returns the positions from which a member has consumed during its last two commit intervals, and when
// those began. There are none if the history does not reach back so far.
func (e *groupEvidence) recentWork(m *memberActivity) (from []admin.Position, since time.Time) {
	since = m.advanced.Add(-max(minDelay, 2*m.usual))
	for _, p := range m.owned {
		own := e.history.of(partitionID(p))
		if !own.advances.last().After(since) {
			continue
		}
		offset, known := own.offsetAt(since)
		if !known {
			return nil, since
		}
		from = append(from, admin.Position{Topic: p.Topic, Partition: p.Partition, Offset: p.Gaps().Skip(offset)})
	}
	return from, since
}

// keepsUp reports whether a member has lately consumed only new records. It then has time to spare, so a partition
// with old records is not waiting for its turn.
func (e *groupEvidence) keepsUp(m *memberActivity) bool {
	from, since := e.recentWork(m)
	oldest := since.Add(-max(minPaceStep, 2*m.usual)) // a commit can be an interval behind the member's position
	isBacklog := func(p admin.Position) bool { return len(e.records[p]) == 0 || e.records[p][0].At.Before(oldest) }
	return len(from) > 0 && !slices.ContainsFunc(from, isBacklog)
}

// commitsWithoutMembers reports whether consumers that assign partitions themselves use a group without members.
// A reset of the offsets is such a commit too, so one or two prove nothing unless the samples saw them happen.
func (e *groupEvidence) commitsWithoutMembers() bool {
	const enough = 3
	m := e.activityOf(byMember(e.group)[""])
	commits := m.commits.after(e.history.membersSince(0))
	if len(commits) < enough {
		return m.moving && (len(commits) > 0 || !e.hasHistory)
	}
	rewinds := func(s commitStep) bool { return s.records < 0 }
	regular := commits.last().Sub(commits[0].at) >= minPaceStep
	return m.moving || regular && !slices.ContainsFunc(commits[len(commits)-enough+1:], rewinds)
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
