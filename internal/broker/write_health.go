package broker

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// A partition can have a leader and a full ISR in the metadata, and still complete no write, for example because a
// follower's sync hangs. Health is therefore judged by the outcome of the writes, so that a failure is noticed whatever
// its cause.
//
// The write path only increments counters. A monitor (WatchWrites) samples them together with the partition's offsets.
// This file decides from a series of samples whether writes are failing: they wait without progress, or are all
// rejected.

const (
	// sampleEvery is the interval of the monitor.
	sampleEvery = 5 * time.Second
	// failingAfter is how long writes must stall or be rejected before that is reported. A leader
	// election or a slow fsync is over sooner.
	failingAfter = 15 * time.Second
	// forgetAfter is the time without a write after which rejections are forgotten. It exceeds the
	// default request.timeout.ms, which may lie between two attempts of a producer.
	forgetAfter = 35 * time.Second
)

// outcomes counts the writes of one partition.
type outcomes struct {
	started, succeeded atomic.Int64
	// rejected counts the writes that failed through no fault of the client. invalid counts the other failures, such as
	// an oversized batch, which say nothing about the partition's health.
	rejected, invalid atomic.Int64
	lastRejection     atomic.Pointer[error]
}

// start counts a write, which Write.finish then counts again by its result.
func (o *outcomes) start(w *Write) {
	w.counted = true
	o.started.Add(1)
}

func (o *outcomes) finish(err error) {
	switch {
	case err == nil:
		o.succeeded.Add(1)
	case isUnavailability(err):
		o.lastRejection.Store(new(err))
		o.rejected.Add(1)
	default:
		o.invalid.Add(1)
	}
}

// idle reports whether there was a moment during the call at which no write was in progress.
func (o *outcomes) idle() bool {
	// Load started last. Otherwise a later write that starts and finishes between the loads could hide one that is
	// still running.
	finished := o.succeeded.Load() + o.rejected.Load() + o.invalid.Load()
	return o.started.Load() == finished
}

// isUnavailability reports whether a valid write from a well-behaved client can fail with err.
func isUnavailability(err error) bool {
	for _, cause := range [...]error{
		ErrNotLeader, ErrNotEnoughReplicas, ErrTooFewAfterAppend, ErrTimeout, ErrLogDir, ErrLost,
		storage.ErrFull, storage.ErrFailed, storage.ErrClosed, storage.ErrFenced, storage.ErrCorrupt,

		// The coordinator of the write's transaction is unavailable.
		ErrPeer, coord.ErrLoading, coord.ErrNotCoordinator, coord.ErrFailed,
		kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress, kerr.NotCoordinator,
	} {
		if errors.Is(err, cause) {
			return true
		}
	}
	return false
}

// writeSample is the state of a partition's writes at one moment.
type writeSample struct {
	at time.Time
	// leads is set if the metadata names this node as the leader. blocked is set if it then cannot
	// accept a write, whether or not a client is trying.
	leads, blocked bool
	high, end      model.Offset

	started, finished, succeeded, rejected int64
}

// writeHistory summarizes the samples of a partition. The zero value is an empty history.
type writeHistory struct {
	last writeSample
	// waitingSince is when the leader began to wait without progress; zero if it is not waiting.
	waitingSince time.Time
	// firstRejection and lastRejection span the rejections since the last successful write.
	firstRejection, lastRejection time.Time
	rejectedAsLeader              bool // this node was the leader at lastRejection
}

// add returns the history after another sample.
func (h writeHistory) add(s writeSample) writeHistory {
	// A busy leader has something waiting at every sample, so waiting counts only while nothing advances.
	var waiting, progressed bool
	switch {
	case !s.leads:
	case s.blocked:
		waiting = true
	case s.end > s.high: // writes with acks=1 may succeed, but consumers never get them
		waiting = true
		progressed = s.high != h.last.high
	case s.started > s.finished:
		waiting = true
		progressed = s.finished != h.last.finished
	}
	switch {
	case !waiting:
		h.waitingSince = time.Time{}
	case progressed || h.waitingSince.IsZero():
		h.waitingSince = s.at
	}

	// A follower rejects the writes of clients with stale metadata, which is normal. These rejections still count as
	// long as the high watermark stands still, because the leadership may be moving back and forth.
	written := s.succeeded != h.last.succeeded || !s.leads && s.high != h.last.high
	if written || s.at.Sub(h.lastRejection) > forgetAfter {
		h.firstRejection = time.Time{}
	}
	if s.rejected != h.last.rejected && !written {
		h.lastRejection = s.at
		h.rejectedAsLeader = s.leads
		if h.firstRejection.IsZero() {
			h.firstRejection = s.at
		}
	}
	h.last = s
	return h
}

// stalledFor returns how long the leader has waited without progress, or 0 if that is not long
// enough to report.
func (h writeHistory) stalledFor() time.Duration {
	if d := h.last.at.Sub(h.waitingSince); !h.waitingSince.IsZero() && d >= failingAfter {
		return d
	}
	return 0
}

// rejectedFor returns how long the leader has rejected all writes, or 0 if that is not long enough
// to report.
func (h writeHistory) rejectedFor() time.Duration {
	if !h.last.leads || !h.rejectedAsLeader || h.firstRejection.IsZero() {
		return 0
	}
	if d := h.lastRejection.Sub(h.firstRejection); d >= failingAfter {
		return d
	}
	return 0
}

func (h writeHistory) failing() bool { return h.stalledFor() > 0 || h.rejectedFor() > 0 }
