package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/broker/repair"
	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/retry"
)

// Fetches send segment files to the socket without looking at them. A flipped bit in an old segment could therefore
// stay unnoticed until the other replicas are lost too.
//
// This file finds corruption in an open log in two ways: by a background scan (the scrub), and by verifying a limited
// share of the older data that fetches read. Recently written records are not verified again when they are fetched. A
// log that is found corrupt starts its repair (package repair).

const (
	// minExtentPause is the minimum time between two updates of a log directory's .ottla_durable
	// file. The pause grows if the updates would take more than 1/extentPauseFactor of the time.
	minExtentPause    = 500 * time.Millisecond
	maxExtentPause    = 5 * time.Second
	extentPauseFactor = 50

	// Between two passes, the background verification of logs pauses for scrubPauseFactor times the
	// duration of the last pass, within these bounds.
	minScrubPause    = time.Minute
	maxScrubPause    = 24 * time.Hour
	scrubPauseFactor = 10

	// verifyRate limits how many bytes per second a broker verifies when fetches read older data.
	// Repeated reads of the same offset have a separate budget of the same size.
	verifyRate = 32 << 20
)

// RecordExtents periodically records the offset range and size of each log of a log directory in .ottla_durable, until
// ctx ends or the directory fails. The next start compares the logs with that file to detect deleted or truncated
// segments.
func (b *Broker) RecordExtents(ctx context.Context, f *storage.LogDir) error {
	for pause := minExtentPause; retry.Sleep(ctx, pause) == nil && f.Failed() == nil; {
		started := time.Now()
		if err := f.SaveExtents(); err != nil && f.Failed() == nil {
			b.cfg.Log.Warn("cannot record the durable offsets of a log directory", "log_dir", f.Path(), "error", err)
		}
		pause = min(max(minExtentPause, extentPauseFactor*time.Since(started)), maxExtentPause)
	}
	return nil
}

// Scrub repeatedly verifies the logs of one log directory, limited by ottla.log.scrub.rate, until
// ctx ends or the directory fails.
func (b *Broker) Scrub(ctx context.Context, f *storage.LogDir) error {
	pace := storage.NewThrottle(0)
	pause := config.Span(b.cfg.Settings.Long(config.LogInitialTaskDelayMs), time.Millisecond)
	for retry.Sleep(ctx, pause) == nil && f.Failed() == nil {
		started := time.Now()
		if b.scrubPass(ctx, f, pace) {
			b.scrubbed.Store(f, time.Now())
		}
		pause = min(max(minScrubPause, scrubPauseFactor*time.Since(started)), maxScrubPause)
	}
	return nil
}

// scrubPass verifies each log once and reports whether it completed the pass.
func (b *Broker) scrubPass(ctx context.Context, f *storage.LogDir, pace *storage.Throttle) bool {
	rate := func() int64 { return b.Settings().Long(config.OttlaLogScrubRate) }
	if rate() == 0 {
		return false
	}
	// Each broker epoch starts at a different log, so that restarts do not starve the last logs.
	parts := slices.Collect(b.hosted(f))
	for i := range parts {
		p := parts[(i+int(max(0, b.Epoch()))%len(parts))%len(parts)]
		if rate() == 0 || ctx.Err() != nil || f.Failed() != nil {
			return false
		}
		pace.Set(float64(rate()))
		log := p.Log()
		err := log.Repair().Scrub(ctx, pace)
		// The log reports corruption itself, through Partition.Corrupt. Only I/O errors are handled here.
		if err != nil && ctx.Err() == nil && !errors.Is(err, storage.ErrCorrupt) && !errors.Is(err, storage.ErrClosed) {
			b.events.unreadable.Add(1)
			b.cfg.Log.Error("scrub cannot read a log; check the disk",
				"partition", p.Name().String(), "log_dir", f.Path(), "error", err)
			// An unreadable replica must not lead or count as in sync. If the error is EIO, FailUnreadable therefore
			// fails the whole log directory, with all its other replicas. Any other error is only counted and logged.
			// The partition's only replica causes no such failure, and keeps serving the records that are still
			// readable.
			if part, ok := b.current(p); ok && !replica.Sole(asReplica{p}, part) {
				log.Repair().FailUnreadable(err)
			}
		}
	}
	return ctx.Err() == nil && f.Failed() == nil
}

// budget is a non-blocking rate limiter that allows a burst of one second.
type budget struct {
	mu        sync.Mutex
	usedUntil time.Time // until which the budget is used up
}

// take charges n bytes to the budget. It returns false, and charges nothing, if the next second is already used up.
func (x *budget) take(n int64) bool {
	now := time.Now()
	x.mu.Lock()
	defer x.mu.Unlock()
	from := now
	if x.usedUntil.After(now) {
		from = x.usedUntil
	}
	if from.Sub(now) >= time.Second {
		return false
	}
	x.usedUntil = from.Add(time.Duration(n) * time.Second / verifyRate)
	return true
}

// readChecks decides which fetch reads are verified for corruption.
type readChecks struct {
	sampled, repeated budget

	// recent has hashes of the partitions and offsets of recent reads that were not verified.
	recent [256]atomic.Uint64
}

// selects reports whether a read of n bytes of older data is to be verified.
func (c *readChecks) selects(p *Partition, r *Read, n int64) bool {
	if c.sampled.take(n) {
		return true
	}
	// A consumer that cannot decode a batch fetches the same offset again. So a repeated read is verified even when the
	// first budget is used up. The top byte of the hash selects the entry of recent.
	key := (uint64(r.Offset) ^ uint64(p.Index)<<40 ^ uint64(p.Topic.ID[15])<<56) * 0x9e3779b97f4a7c15
	return !r.Again && c.recent[key>>56].Swap(key) == key && c.repeated.take(n)
}

// checkRead verifies the batches that a fetch has read, if the read is selected for verification. It is called only for
// older data and for repairs. Such reads by a follower outside the ISR or by a repair are always selected.
func (p *Partition) checkRead(log *storage.Log, r *Read, s *Slice) {
	copies := r.Replica >= 0 && (r.Broker == repair.RestoreEpoch || !contains(s.Role.ISR, r.Replica))
	if !copies && !p.isrs.b.checks.selects(p, r, s.Chunk.Len()) {
		return
	}
	if s.Err = log.VerifyChunk(&s.Chunk, r.Offset); s.Err != nil {
		s.Chunk.Close()
	}
}

// ReadError wraps err in ErrLost if only an operator can resolve the loss. Corruption that is being
// repaired is returned unchanged, since a retry will succeed.
func (p *Partition) ReadError(role *replica.Role, err error) error {
	if !errors.Is(err, storage.ErrCorrupt) || len(role.Replicas) != 1 || p.Log().Repair().Suspect() {
		return err
	}
	loss := p.Log().Loss()
	if loss == nil || len(loss.Holes) == 0 {
		return err
	}
	// The object store may have the records. After a start, that is unknown until the list of its segments is loaded.
	if c := p.exactChain(); p.Tiered() && (c == nil || loss.Holes[0].From < c.End) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrLost, err)
}
