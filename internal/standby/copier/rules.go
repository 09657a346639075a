package copier

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file has the pure rules that tell a loss at the source from a passing state.

// confirmTime is how long a sign of a loss must last if a broker with stale metadata can also show it. Nothing is
// copied meanwhile.
const confirmTime = 30 * time.Second

// A suspicion is a sign of a loss that every response has shown since some time.
type lossTimer struct {
	cause mirror.Cause
	since time.Time
}

// confirms notes a sign, and reports whether it has lasted long enough.
func (s *lossTimer) confirms(cause mirror.Cause, now time.Time) bool {
	if s.cause != cause {
		*s = lossTimer{cause: cause, since: now}
	}
	return now.Sub(s.since) >= confirmTime
}

// A route leads to a partition of the source.
type route struct {
	// wantedID is the ID that the topic must have. It is zero if the mirror has its own.
	wantedID model.UUID
	// topicID identifies the topic in a fetch. It is zero to fetch by name.
	topicID model.UUID
	leader  fetch.Leader
	missing lossTimer
	// olderSince is when the responses began to name a leader before the known one, or zero.
	olderSince time.Time
}

func newRoute(id model.UUID, topic mirror.Topic) route {
	r := route{wantedID: id, leader: fetch.Leader{ID: fetch.NoLeader, Epoch: fetch.NoEpoch}}
	if topic.OwnID {
		r.wantedID = model.ZeroUUID
	}
	return r
}

// update applies a sighting. The error says why the partition cannot be fetched now, and a cause that this is final.
func (r *route) update(s partitionMetadata, now time.Time) (mirror.Cause, error) {
	hasIDs := r.wantedID != model.ZeroUUID && s.topicID != model.ZeroUUID
	switch {
	case errors.Is(s.err, kerr.UnknownTopicOrPartition):
		return r.suspect(mirror.Deleted, now), errors.New("the source does not have the topic")
	case s.err == nil && hasIDs && s.topicID != r.wantedID:
		return r.suspect(mirror.Recreated, now), fmt.Errorf(
			"the source has another topic of that name, with the ID %s", s.topicID,
		)
	}
	r.missing = lossTimer{}
	if s.err != nil {
		return "", s.err
	}
	r.topicID = model.ZeroUUID
	if hasIDs {
		r.topicID = s.topicID
	}
	r.follow(s.leader, now)
	if r.leader.ID < 0 {
		return "", kerr.LeaderNotAvailable
	}
	return "", nil
}

func (r *route) suspect(cause mirror.Cause, now time.Time) mirror.Cause {
	if r.missing.confirms(cause, now) {
		return cause
	}
	return ""
}

// follow changes the leader. A stale broker must not lead back to a former one, whose log may end too early. But a
// source that has lost its metadata counts the epochs again.
func (r *route) follow(leader fetch.Leader, now time.Time) {
	if leader.Epoch < r.leader.Epoch {
		if r.olderSince.IsZero() {
			r.olderSince = now
		}
		if now.Sub(r.olderSince) < confirmTime {
			return
		}
	}
	r.leader = leader
	r.olderSince = time.Time{}
}

// A freshness tells whether the source can have removed a tombstone or a marker that a log needs. The source keeps each
// for delete.retention.ms after its compaction, which cannot precede the read of a record that it removes.
type tombstoneClock struct {
	// since is when the log was last at the source's end, or else when it got its first record. It is zero until then.
	since time.Time
	// isFirstCopy means that no checkpoint depends on the log yet, so it can be compared with the source afterwards.
	isFirstCopy bool
}

// mayMiss reports whether offsets without records at the end of the log may have had something that it needs.
func (f tombstoneClock) mayMiss(deleteRetention time.Duration, now time.Time) bool {
	return !f.since.IsZero() && now.Sub(f.since) >= deleteRetention
}

// hasEnded reports whether a response shows that the source has ended a transaction, whose marker a log that has caught
// up must then have. The source's stable offset is never below its log start, even if a transaction is open there.
func hasEnded(txnStart model.Offset, r *fetch.Result) bool {
	return r.Next() >= r.HighWatermark && int64(txnStart) < r.LastStable && r.LastStable > r.LogStart
}

// missedRange returns what to report when the source has deleted offsets from a log's end on. If the log is empty
// since the last such deletion, the range includes that.
func missedRange(earlier *mirror.Range, end, sourceStart model.Offset) *mirror.Range {
	if earlier != nil && earlier.End == end {
		return &mirror.Range{First: earlier.First, End: sourceStart}
	}
	return &mirror.Range{First: end, End: sourceStart}
}
