package broker

import (
	"context"
	"errors"
	"time"

	"ottla.dev/ottla/internal/config"
	"ottla.dev/ottla/internal/storage"
)

// Housekeep does for one folder what time brings, until ctx ends or the folder
// fails: it removes expired records, forgets silent producers and writes the
// checkpoints. One goroutine per folder, however many partitions that has.
func (b *Broker) Housekeep(ctx context.Context, f *storage.Folder) error {
	s := b.cfg.Settings
	ms := func(n int64) time.Duration { return config.Span(n, time.Millisecond) }
	chores := []*chore{
		{every: ms(s.Long(config.LogRetentionCheckIntervalMs)), do: func(now time.Time) error { return b.retain(f, now) }},
		{every: ms(int64(s.Int(config.LogFlushOffsetCheckpointIntervalMs))), do: func(time.Time) error { return f.Checkpoint() }},
		{every: ms(int64(s.Int(config.LogFlushStartOffsetCheckpointIntervalMs))), do: func(time.Time) error { return f.SaveStarts() }},
		{every: ms(s.Long(config.ReplicaHighWatermarkCheckpointIntervalMs)), do: func(time.Time) error { return f.CheckpointHighWatermarks(b.highs(f)) }},
		{every: ms(int64(s.Int(config.ProducerIDExpirationCheckIntervalMs))), do: func(now time.Time) error { b.expireProducers(f, now); return nil }},
	}
	start := time.Now().Add(ms(s.Long(config.LogInitialTaskDelayMs)))
	for _, c := range chores {
		c.next = start
	}
	for {
		next := chores[0]
		for _, c := range chores[1:] {
			if c.next.Before(next.next) {
				next = c
			}
		}
		if !sleepUntil(ctx, next.next) || f.Failed() != nil {
			return nil
		}
		now := time.Now()
		if err := next.do(now); err != nil && f.Failed() == nil {
			b.cfg.Log.Warn("housekeeping of a log folder", "folder", f.Path(), "error", err)
		}
		next.next = now.Add(max(next.every, minChore))
	}
}

// minChore is how often a chore is done at most, whatever the configuration says.
const minChore = 10 * time.Millisecond

// chore is something to do again and again.
type chore struct {
	every time.Duration
	next  time.Time
	do    func(now time.Time) error
}

// sleepUntil is false if ctx ended first.
func sleepUntil(ctx context.Context, at time.Time) bool {
	t := time.NewTimer(time.Until(at))
	defer t.Stop()
	select {
	case <-t.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// retain is one look at all logs of a folder for what has expired.
func (b *Broker) retain(f *storage.Folder, now time.Time) error {
	var errs error
	for p := range b.hosted(f) {
		err := p.Log().Expire(p.Topic.Settings().cleanup, now, p.High())
		if err != nil && !errors.Is(err, storage.ErrClosed) {
			errs = errors.Join(errs, err)
		}
	}
	return errors.Join(errs, f.Trim())
}

func (b *Broker) expireProducers(f *storage.Folder, now time.Time) {
	for p := range b.hosted(f) {
		p.Log().ExpireProducers(now)
	}
}

// CleanLogs compacts the logs of one folder, until ctx ends or the folder fails. It
// has a goroutine of its own, so that a long compaction does not keep what has expired.
func (b *Broker) CleanLogs(ctx context.Context, f *storage.Folder) error {
	if s := b.Settings(); !s.Bool(config.LogCleanerEnable) || s.Int(config.LogCleanerThreads) <= 0 {
		return nil
	}
	c := f.NewCleaner(b.cleanerConfig())
	for b.restCleaner(ctx) && f.Failed() == nil {
		for more := true; more; {
			c.Set(b.cleanerConfig())
			var err error
			if more, err = b.cleanRound(ctx, f, c); err != nil && f.Failed() == nil {
				b.cfg.Log.Error("compaction", "folder", f.Path(), "error", err)
			}
		}
	}
	return nil
}

// restCleaner waits between two looks at what may be compacted, anew when it is changed how
// long: an hour must not pass before the hour is none. It is false if ctx ended first.
func (b *Broker) restCleaner(ctx context.Context) bool {
	for {
		changed := *b.rested.Load() // first: a change after it closes it
		t := time.NewTimer(b.cleanerPause())
		select {
		case <-t.C:
			return ctx.Err() == nil
		case <-ctx.Done():
			t.Stop()
			return false
		case <-changed:
			t.Stop()
		}
	}
}

// cleanerPause is the time between two looks at what may be compacted.
func (b *Broker) cleanerPause() time.Duration {
	return max(config.Span(b.Settings().Long(config.LogCleanerBackoffMs), time.Millisecond), minChore)
}

// cleanerConfig is what a folder's cleaner works with now: its share of the memory of
// all.
func (b *Broker) cleanerConfig() storage.CleanerConfig {
	s := b.Settings()
	threads := int64(max(1, s.Int(config.LogCleanerThreads)))
	return storage.CleanerConfig{
		Memory:   max(b.cfg.Memory.Keys(s)/threads, 1),
		Load:     s.Float(config.LogCleanerIOBufferLoadFactor),
		IOBuffer: int(int64(s.Int(config.LogCleanerIOBufferSize)) / threads),
		Pace:     b.pace,
		Metrics:  b.cfg.Metrics,
	}
}

// cleanRound is one round of the folder's cleaner, in its turn: log.cleaner.threads
// bounds how many folders are at it.
func (b *Broker) cleanRound(ctx context.Context, f *storage.Folder, c *storage.Cleaner) (more bool, err error) {
	places := *b.cleaning.Load()
	select {
	case places <- struct{}{}:
	case <-ctx.Done():
		return false, nil
	}
	defer func() { <-places }()
	return c.Round(ctx, func(yield func(storage.Candidate) bool) {
		for p := range b.hosted(f) {
			if s := p.Topic.Settings(); s.Compact && !yield(storage.Candidate{Log: p.Log(), Cleanup: s.cleanup, Stable: p.Stable()}) {
				return
			}
		}
	})
}
