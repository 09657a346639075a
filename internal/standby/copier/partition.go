package copier

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A phase is what the next fetch of a partition is for.
type phase int8

const (
	unchecked phase = iota // the position has yet to be chosen
	comparing              // the position is before the log end, and what arrives is compared with the log
	probing                // the position is the log end, to see whether the source's log is shorter
	copying                // the position is the log end
)

// A partition is the copy of a mirror partition in one leader epoch.
type partition struct {
	ledPartition

	// isRetired means that the copy has ended, and isRecalled that a fetcher must park the partition.
	isRetired, isRecalled atomic.Bool
	// route belongs to the link.
	route route

	// These fields belong to the link while the partition is parked, and otherwise to its fetcher.
	via       route // as of when it was last parked
	phase     phase
	cursor    fetch.Cursor
	end       model.Offset // of the log
	check     check
	short     lossTimer // that the source's log ends before this one
	progress  progress
	holes     unresolvedHoles
	holeCheck holeCheck
	failures  int // consecutive ones
	retryAt   time.Time
	loss      *lossError
	// epochStart is that of the last leader that has been asked for it.
	epochStart epochStart
	// identified is when a check last found that the source had not replaced the topic, or zero.
	identified time.Time

	mu     sync.Mutex
	status status
}

// progress is what a partition remembers between the fetches of its copying phase.
type progress struct {
	clock tombstoneClock
	// isAtEnd means that the last response had all records. behind counts the consecutive ones that had not.
	isAtEnd bool
	behind  int
	// last is the log's last batch with records, or zero.
	last span
	// isNew means that the log has never had a record, so it has not missed those that the source has deleted.
	isNew bool
	// start is the source's log start, if this log has yet to be raised to it, and otherwise 0.
	start model.Offset
	// endedTxn is the start of a transaction that is open here, although the last response shows that it has ended.
	endedTxn model.Offset
	// hasOwnTxns means that the log may have transactions open under the IDs of this cluster's producers.
	hasOwnTxns bool
	// gaps are those in the metadata. sourceGaps are all that the source has below sourceGapsEnd.
	gaps, sourceGaps gap.List
	sourceGapsEnd    int64
	// committed is the outcome of the last write, or nil.
	committed <-chan error
}

// A span describes a batch.
type span struct {
	base, next model.Offset
	bytes      int32
}

func spanOf(b batch.Batch) span {
	return span{base: b.BaseOffset(), next: b.NextOffset(), bytes: int32(len(b))}
}

// A verdict is an error that ends the copy in this leader epoch, once the controller has stored it.
type lossError struct {
	stop   *mirror.Stop
	missed *mirror.Range // if stop is nil: the log must restart after these offsets
	// searchBelow, if positive, is the offset below which the stop's Agreed has yet to be searched.
	searchBelow model.Offset
	// isIncomplete means that the stop's Agreed is not final yet.
	isIncomplete bool
}

func (v *lossError) Error() string {
	if v.stop != nil {
		return "the copy has stopped: " + v.stop.Detail
	}
	return fmt.Sprintf("the source deleted offsets %d to %d before they were copied", v.missed.First, v.missed.End-1)
}

func newStop(cause mirror.Cause, format string, args ...any) *lossError {
	detail := fmt.Sprintf(format, args...)
	stop := &mirror.Stop{Cause: cause, Detail: detail, Time: time.Now(), Agreed: model.NoOffset}
	if cause == mirror.Recreated {
		stop.KeepMs = mirror.KeepReplaced.Milliseconds()
	}
	return &lossError{stop: stop}
}

// truncated returns the stop of a log that differs from the source's at an offset, and possibly before it.
func truncated(at model.Offset, format string, args ...any) *lossError {
	v := newStop(mirror.Truncated, format, args...)
	v.searchBelow = at
	v.isIncomplete = true
	return v
}

// truncatedByEpoch returns the stop for a truncation that the source's leader epochs show.
func truncatedByEpoch(found *fetch.TruncationError) *lossError {
	v := truncated(model.Offset(found.Divergence), "the source has truncated its log at offset %d", found.Divergence)
	if found.Exact {
		v.stop.Agreed = v.searchBelow
		v.searchBelow = 0
	}
	return v
}

func newPartition(l ledPartition) *partition {
	p := &partition{ledPartition: l, route: newRoute(l.local.Topic.ID, l.topic)}
	p.status.sourceEnd = model.NoOffset
	p.status.unstable = Unknown
	p.status.holes = HolesKnown
	return p
}

// interruption returns an error if nothing waits for work on the partition any more.
func (p *partition) interruption(ctx context.Context) error {
	if p.isRetired.Load() {
		return context.Canceled
	}
	return ctx.Err()
}

func (p *partition) read() status {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.status
}

func (p *partition) publish(change func(*status)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.status)
}

func (p *partition) request() fetch.Request {
	p.cursor.TopicID = p.via.topicID
	return fetch.Request{Cursor: p.cursor, LeaderEpoch: p.via.leader.Epoch}
}

// requestAt returns a request for another position than that of the cursor.
func (p *partition) requestAt(at fetch.Position) fetch.Request {
	cursor := fetch.NewCursor(p.local.Topic.Name, p.via.topicID, p.local.Index, at)
	return fetch.Request{Cursor: cursor, LeaderEpoch: p.via.leader.Epoch}
}

func (p *partition) seek(offset model.Offset) { p.cursor = p.requestAt(fetch.At(int64(offset))).Cursor }

// uncheck makes the partition compare its log with the source before it copies more.
func (p *partition) uncheck() {
	p.phase = unchecked
	p.publish(func(s *status) { s.validated = false })
}

// Pauses before a parked partition is tried again.
const (
	minPause = 50 * time.Millisecond
	maxPause = 2 * time.Second
	// quietTime is how long after a response retriable errors are no problem yet. A leader change causes a few.
	quietTime = 3 * time.Second
)

// fail notes why the partition cannot be copied now.
func (p *partition) fail(err error, now time.Time) {
	pause := minPause
	for i := 0; i < p.failures && pause < maxPause; i++ {
		pause *= 2
	}
	p.failures++
	p.retryAt = now.Add(min(pause, maxPause))
	p.progress.endedTxn = model.NoOffset
	v, isLoss := errors.AsType[*lossError](err)
	if isLoss {
		p.loss = v
		p.retryAt = now
	}
	// Without a topic ID, only the records show that it is still the same topic.
	mayBeRecreated := p.via.topicID == model.ZeroUUID
	if isLoss || mayBeRecreated || errors.Is(err, broker.ErrMisplaced) || errors.Is(err, errOtherCluster) {
		p.uncheck()
	}
	p.publish(func(s *status) {
		s.sourceEnd = model.NoOffset
		if now.Sub(s.lastSeen()) > quietTime || !fetch.Retriable(err) {
			s.problem = err.Error()
		}
	})
}

// succeed notes a response that has been dealt with. The source had its state at the given time or later.
func (p *partition) succeed(r *fetch.Result, asked time.Time) {
	p.failures = 0
	p.short = lossTimer{}
	p.publish(func(s *status) {
		s.problem = ""
		s.sourceEnd = model.Offset(r.HighWatermark)
		s.seen = asked
	})
}
