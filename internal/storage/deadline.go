package storage

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// Say a topic gets a tombstone, and then no record for a year. Its active segment never rolls and its dirty ratio never
// grows, so the deleted value would stay. Records that DeleteRecords has removed stay likewise, for as long as their
// segment has one other record. This file makes the Cleaner remove both within ottla.delete.deadline.ms:
//
//	removed records    below the log start offset: their segment is rewritten without them (compaction_omit.go)
//	replaced values    the log is compacted, whatever its dirty ratio is
//	expired tombstones the log is compacted again, even if it has no new record
//
// Each is due after half of the deadline, and the active segment is rolled if it is in the way. Waiting that long lets
// one rewrite serve many deletions. Of the other half, an eighth of the deadline each goes to retention within a
// segment (retention_prefix.go) and to file.delete.delay.ms, and the rest to the work itself.

const (
	// Work is due after 1/workShare of the deadline. Each of the other waits takes at most 1/WaitShare of it.
	workShare = 2
	// WaitShare divides a deadline into the longest time for which a deleted file may wait to be unlinked.
	WaitShare = 8

	// longestWait, a thousand years in milliseconds, replaces longer times so that their sums cannot overflow.
	longestWait = 1000 * 365 * 24 * 3600 * 1000

	// cheapRewrite is the number of bytes that a rewrite may always copy before it is due.
	cheapRewrite = 1 << 20

	// startGrace limits two waits after a start: before late work counts as overdue, and before the search for
	// tombstones. A node that was down needs some time to catch up.
	startGrace = time.Hour
)

// deadline returns ottla.delete.deadline.ms.
func (c Cleanup) deadline() int64 { return min(c.DeadlineMs, longestWait) }

// Overdue describes a log whose segments have kept deleted or replaced records for longer than its deadline.
type Overdue struct {
	Partition model.TopicPartition
	Replaced  bool   // compaction is overdue; otherwise the records are below the log start offset
	Why       string // what keeps the cleaner from removing them
}

// Overdue returns what the log directory's cleaner has found overdue in its latest round. It does no I/O.
func (f *LogDir) Overdue() []Overdue {
	if list := f.overdue.Load(); list != nil {
		return *list
	}
	return nil
}

// lateWork identifies work that is due because of a deadline.
type lateWork struct {
	log      *Log
	replaced bool
}

// tombstoneTimes tells when a compacted log has tombstones to remove. Times are in Unix milliseconds.
type tombstoneTimes struct {
	known     bool  // a compaction or a search has set horizon
	horizon   int64 // the earliest delete horizon, or math.MaxInt64
	cleanedAt int64 // the last compaction was at this time or later
	seenAt    int64 // when the cleaner first saw the log, unless known is set
}

// review is one round's check of the deadlines of all logs.
type review struct {
	c *Cleaner
	// now is the wall clock in Unix milliseconds, even after a jump, because a rewrite that comes early loses nothing.
	// What has expired is decided by Cleaner.now.
	now     int64
	late    map[lateWork]int64 // since when the cleaner has known that the work is due
	overdue []Overdue
}

// finish publishes the result, and forgets the logs that are closed.
func (r *review) finish() {
	r.c.late = r.late
	r.c.f.overdue.Store(new(r.overdue))
	for l := range r.c.tombstones {
		if !l.alive.Load() {
			delete(r.c.tombstones, l)
		}
	}
}

// obstacle returns why the cleaner cannot rewrite a log now, or "". paused is Candidate.Paused.
func (l *Log) obstacle(paused string) string {
	l.mu.Lock()
	uncleanable := l.uncleanable
	l.mu.Unlock()
	switch {
	case paused != "":
		return paused
	case l.Loss() != nil:
		return "the replica has lost records, and waits for a repair"
	case l.copying.Load() > 0:
		return "the log is moving to another log directory"
	case uncleanable:
		return "a rewrite has failed; the node's log has the error"
	}
	return ""
}

// erasedRecords reports whether a log's erased records are to be removed now. They are due at once. The time of their
// erasure is unknown here, so their deadline counts from when the cleaner first saw them.
func (r *review) erasedRecords(x Candidate) bool {
	if len(x.Log.unerased(x.Erased)) == 0 {
		return false
	}
	r.noteLate(x, false, cmp.Or(r.c.late[lateWork{x.Log, false}], r.now), "")
	return x.Log.obstacle(x.Paused) == ""
}

// noteLate records that work is due whose deadline counts from the time since, and reports it if it is overdue.
func (r *review) noteLate(x Candidate, replaced bool, since int64, why string) {
	key := lateWork{x.Log, replaced}
	noticed, known := r.c.late[key]
	if !known {
		noticed = r.now
	}
	r.late[key] = noticed
	deadline := x.Cleanup.deadline()
	if r.now <= since+deadline || r.now-noticed < min(deadline/workShare, startGrace.Milliseconds()) {
		return
	}
	if why == "" && r.c.f.Full() {
		why = "the disk is full"
	}
	why = cmp.Or(x.Log.obstacle(x.Paused), why, "the cleaner is behind")
	r.overdue = append(r.overdue, Overdue{Partition: x.Log.tp, Replaced: replaced, Why: why})
}

// removedRecords returns the segment that must now be rewritten without its records below the log start offset. due is
// false if there is none.
func (r *review) removedRecords(x Candidate) (v view, due bool, err error) {
	l := x.Log
	start := l.StartOffset()
	if v = l.viewFor(start); start <= v.s.base {
		return v, false, nil
	}
	a, err := l.agesOf(v)
	if err != nil || !a.found || a.first >= start {
		return v, false, err
	}
	since, byRetention := r.removal(x, a)
	if r.now >= since+x.Cleanup.deadline()/workShare {
		r.noteLate(x, false, since, "")
		if x.Log.obstacle(x.Paused) != "" {
			return v, false, nil
		}
		err = l.Roll(v.s.base)
		v = l.viewFor(v.s.base) // the segment may have grown until the roll
		return v, err == nil && v.s.base < start && !l.isActive(v.s), err
	}

	// Earlier than that, a rewrite must not be wasted. Retention is about to delete the whole segment, and so is a
	// client that keeps moving the start offset, such as Kafka Streams.
	l.mu.Lock()
	moving := r.now < a.raisedAt+l.cfg.DeleteDelayMs
	l.mu.Unlock()
	if byRetention || moving || l.isActive(v.s) || x.Log.obstacle(x.Paused) != "" {
		return v, false, nil
	}
	due, err = l.isCheapToRewrite(v, a, start)
	return v, due, err
}

// removal returns when the first record of a log's first segment was removed, and whether retention has reached it. For
// a removal before the log was opened, it returns the earliest plausible time.
func (r *review) removal(x Candidate, a segmentAges) (since int64, byRetention bool) {
	l := x.Log
	p := x.Cleanup
	earliest := a.arrived
	switch {
	case !p.Delete:
	// A follower's segments can have other boundaries than the leader's, so that retention always leaves it a first
	// segment with removed records. Their arrival would make each such segment due at every start of the node.
	case p.RetentionMs >= 0 && r.now-a.arrived > p.RetentionMs:
		earliest += p.RetentionMs
		byRetention = true
	case p.RetentionBytes >= 0 && l.Size() >= p.RetentionBytes: // retention deletes a segment for each one that rolls
		if active, err := l.agesOf(l.viewFor(noLimit)); err == nil {
			earliest = max(earliest, active.arrived)
		}
		byRetention = true
	}
	return cmp.Or(a.removedAt, earliest), byRetention
}

// isCheapToRewrite reports whether rewriting a segment would copy little, or less than it removes.
func (l *Log) isCheapToRewrite(v view, a segmentAges, start model.Offset) (bool, error) {
	if v.size <= cheapRewrite {
		return true, nil
	}
	pos, err := l.indexed(v, start)
	if err != nil {
		return false, l.viewError(v, err)
	}
	removed := pos - a.pos
	return v.size-removed <= max(removed, cheapRewrite), nil
}

// replacedValues returns the Dirtiness of a compacted log, which is also due if a deadline or max.compaction.lag.ms
// calls for a compaction.
func (r *review) replacedValues(ctx context.Context, x Candidate) (Dirtiness, error) {
	l := x.Log
	p := x.Cleanup
	free := x.Log.obstacle(x.Paused) == ""
	wait := int64(longestWait)
	if p.MaxLagMs > 0 {
		wait = min(wait, p.MaxLagMs)
	}
	if free {
		if err := r.rollIfOlder(l, min(wait, p.deadline()/workShare)); err != nil {
			return Dirtiness{}, err
		}
		if err := x.rollForErasure(); err != nil {
			return Dirtiness{}, err
		}
	}
	first := r.c.f.firstDirty(l)
	v, oldest, err := l.firstRecordFrom(first)
	if err != nil {
		return Dirtiness{}, err
	}
	var d Dirtiness
	if free {
		d, err = r.c.Inspect(l, p, x.Stable, r.c.now())
	}
	cleanable := d.first < d.uncleanable
	d.Due = d.Due || cleanable && first < x.CompactBelow

	// The deadline counts from the end of the minimum lag. Otherwise a longer lag would make every segment late, and
	// cause a compaction of the whole log for each.
	minLag := min(max(p.MinLagMs, 0), longestWait)
	if oldest.found && r.now >= oldest.arrived+min(wait, minLag+p.deadline()/workShare) {
		d.Due = cleanable
		r.noteLate(x, true, oldest.arrived+minLag, whyUncleanable(x, v, d))
	}
	if err != nil || d.Due || !free || x.Stable < first {
		return d, err
	}

	expired, err := r.hasExpiredTombstones(ctx, x, first)
	if at := l.viewFor(first); expired && !cleanable && at.s.base == first {
		return Dirtiness{Due: true, first: first, uncleanable: first, gen: at.gen}, nil
	}
	d.Due = expired && cleanable
	return d, err
}

// whyUncleanable returns why a compaction would not reach the dirty segment v, or "" if it would.
func whyUncleanable(x Candidate, v view, d Dirtiness) string {
	switch {
	case v.next > x.Stable:
		return x.Unstable
	case v.next > d.uncleanable && x.Cleanup.MinLagMs > 0:
		return "the records' timestamps are within min.compaction.lag.ms"
	}
	return ""
}

// rollIfOlder rolls the active segment if its first record arrived at least the given milliseconds ago.
func (r *review) rollIfOlder(l *Log, age int64) error {
	v := l.viewFor(noLimit)
	a, err := l.agesOf(v)
	if err != nil || !a.found || r.now < a.arrived+age {
		return err
	}
	if err := l.Roll(v.s.base); !errors.Is(err, ErrFull) { // a full disk is reported once the work is overdue
		return err
	}
	return nil
}

// firstRecordFrom returns the first segment that has a record, starting with the one that contains an offset.
func (l *Log) firstRecordFrom(offset model.Offset) (v view, a segmentAges, err error) {
	for ; offset < l.EndOffset() && !a.found && err == nil; offset = v.next {
		v = l.viewFor(offset)
		a, err = l.agesOf(v)
	}
	return v, a, err
}

// hasExpiredTombstones reports whether a log that is compacted below an offset must be compacted again to remove
// tombstones, whose keys are deleted data too. A tombstone may have to stay for a replica or a reader, so the attempts
// are half a deadline apart. With max.compaction.lag.ms, the pause starts at that lag and doubles while a tombstone
// stays.
func (r *review) hasExpiredTombstones(ctx context.Context, x Candidate, cleaned model.Offset) (bool, error) {
	l := x.Log
	if cleaned <= l.StartOffset() {
		return false, nil
	}
	t, seen := r.c.tombstones[l]
	if !seen {
		last := l.viewFor(cleaned - 1)
		modified, err := l.SegmentModified(last.s.base)
		if err != nil {
			return false, l.viewError(last, err)
		}
		t = tombstoneTimes{cleanedAt: min(modified.UnixMilli(), r.now), seenAt: r.now}
		r.c.tombstones[l] = t
	}
	deadline := x.Cleanup.deadline()
	pause := deadline / workShare
	if t.known && x.Cleanup.MaxLagMs > 0 {
		pause = min(pause, max(x.Cleanup.MaxLagMs, t.cleanedAt-t.horizon))
	}
	if r.now < t.cleanedAt+pause || r.now < t.seenAt+min(deadline/WaitShare, startGrace.Milliseconds()) {
		return false, nil
	}
	if !t.known {
		horizon, err := l.earliestHorizon(ctx, cleaned)
		if err != nil {
			return false, err
		}
		t = tombstoneTimes{known: true, horizon: horizon, cleanedAt: t.cleanedAt}
		r.c.tombstones[l] = t
	}
	return t.horizon <= r.c.now().UnixMilli(), nil
}

// earliestHorizon searches the headers of the segments below an offset for the earliest delete horizon of a batch with
// records. It returns math.MaxInt64 if there is none.
func (l *Log) earliestHorizon(ctx context.Context, end model.Offset) (int64, error) {
	horizon := int64(math.MaxInt64)
	for offset := l.StartOffset(); offset < min(end, l.EndOffset()) && ctx.Err() == nil; {
		v := l.viewFor(offset)
		h, err := l.acquire(&v.s.file, v.s.base, format.LogSuffix, 0)
		if err == nil {
			err = l.scan(h, 0, v.size, func(b batch.Batch, _ int64) bool {
				if b.HasHorizon() && !b.Control() && b.Count() > 0 {
					horizon = min(horizon, b.BaseTimestamp())
				}
				return ctx.Err() == nil
			})
			h.unpin()
		}
		if err != nil {
			return 0, l.viewError(v, err)
		}
		offset = v.next
	}
	return horizon, ctx.Err()
}
