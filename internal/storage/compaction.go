package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/clock"
	"ottla.dev/ottla/internal/sys/metric"
)

// This file decides which logs of a log directory are compacted, and when. The broker calls Cleaner.Round periodically.
//
// Compaction keeps the newest record of each key: of a=1, b=2, a=3 it removes a=1. It goes through the log from its
// start, which would be wasteful for a few new records. A log is therefore due only when its dirty section, the part
// that has not been compacted yet, exceeds min.cleanable.dirty.ratio or is older than max.compaction.lag.ms, or when
// the topic's deadline for deletions calls for it (deadline.go). Compaction works on segments that are inactive, below
// the last stable offset and old enough:
//
//	start ──── clean ────┬──── dirty ────┬── not yet ──┬─ active ─▶
//	                 firstDirty      uncleanable
//
// The first pass reads the dirty section into a keyMap until the map is full. The second pass
// rewrites the segments up to that offset (see compaction_rule.go for the rules), merging adjacent
// segments (compaction_swap.go). Then firstDirty advances in the log directory's cleaner checkpoint.
//
// Crash safety (invariant D9): before the second pass, the recovery point is made durable above the whole range, so
// recovery never mistakes the gaps for data loss. An interrupted pass has compacted older groups of segments but not
// newer groups, never the reverse, so a tombstone is never removed before the records it deletes. The pass is then
// repeated, because firstDirty has not moved.

// CleanerConfig sets the resource limits of a Cleaner. The zero value uses Kafka's defaults.
type CleanerConfig struct {
	Memory   int64            // size of the key map in bytes; 0 = 128 MiB
	Load     float64          // maximum load factor of the key map; 0 = 0.9
	IOBuffer int              // total size of the read and write buffers; 0 = 512 KiB
	Throttle *Throttle        // nil = unthrottled
	Metrics  *metric.Registry // may be nil
	Clock    *clock.Clock     // nil = the log directory's time, without protection from jumps
}

// Cleaner compacts the logs of a log directory, one at a time. It is not safe for concurrent use.
type Cleaner struct {
	f   *LogDir
	cfg CleanerConfig
	bad map[*Log]error // uncleanable logs, skipped until the next restart

	late       map[lateWork]int64      // see review.late
	tombstones map[*Log]tombstoneTimes // of the logs that have been compacted

	runs                    *prometheus.CounterVec
	readBytes, writtenBytes prometheus.Counter
	seconds                 prometheus.Observer
	uncleanable, dirtiest   prometheus.Gauge
}

// NewCleaner creates a cleaner for the log directory.
func (f *LogDir) NewCleaner(c CleanerConfig) *Cleaner {
	r := c.Metrics
	runs := r.Counter("ottla_log_compactions_total",
		"Number of log compactions, by result: done, put_off (postponed) or failed.", "log_dir", "result")
	for _, result := range []string{"done", "put_off", "failed"} {
		runs.WithLabelValues(f.path, result) // export the series even while it is 0
	}
	cleaner := &Cleaner{
		f: f, bad: make(map[*Log]error), tombstones: make(map[*Log]tombstoneTimes),
		runs: runs,
		readBytes: r.Counter("ottla_log_compaction_read_bytes_total",
			"Segment bytes read by compaction.", "log_dir").WithLabelValues(f.path),
		writtenBytes: r.Counter("ottla_log_compaction_written_bytes_total",
			"Segment bytes written by compaction.", "log_dir").WithLabelValues(f.path),
		seconds: r.Histogram("ottla_log_compaction_seconds", "Duration of one log compaction, in seconds.",
			[]float64{.01, .1, 1, 10, 60, 600, 3600}, "log_dir").WithLabelValues(f.path),
		uncleanable: r.Gauge("ottla_log_uncleanable_partitions",
			"Number of partitions that cannot be compacted. The node's log reports the cause.",
			"log_dir").WithLabelValues(f.path),
		dirtiest: r.Gauge("ottla_log_max_dirty_ratio",
			"Highest dirty ratio of any log: uncompacted bytes divided by cleanable bytes.",
			"log_dir").WithLabelValues(f.path),
	}
	cleaner.Set(c)
	return cleaner
}

// Set changes the configuration for the next round. Metrics is ignored.
func (c *Cleaner) Set(cfg CleanerConfig) {
	if cfg.Memory <= 0 {
		cfg.Memory = 128 << 20
	}
	if cfg.IOBuffer <= 0 {
		cfg.IOBuffer = 512 << 10
	}
	c.cfg = cfg
}

// Candidate is a log that may be compacted, or may have removed records in its first segment.
type Candidate struct {
	Log     *Log
	Cleanup Cleanup
	Stable  model.Offset // the last stable offset
	// Unstable says why Stable may be below the log end offset. Paused, unless it is empty, says why the log must not
	// be rewritten now. Both appear in Overdue.Why.
	Unstable, Paused string
	// Erased has the records to remove whatever the topic's policy is (erasure.go).
	Erased erased.Set
	// CompactBelow is the offset below which an erasure needs the log to be compacted, whatever its dirty ratio is.
	CompactBelow model.Offset
	// Replicas reports how far the other replicas have compacted, which delays the removal of tombstones and
	// transaction markers (compaction_limit.go). If Replicas is nil, both are removed as soon as they expire.
	Replicas Replicas
	// Awaited, if not nil, is called for each batch whose tombstones could be removed, with the batch's last offset and
	// its delete horizon. It reports whether they must stay for a reader.
	Awaited func(last model.Offset, horizon time.Time) bool
}

// now returns the time against which expiry is checked. After a jump of the wall clock, it is the earlier of the times
// with and without the jump, so that a wrong clock does not expire tombstones.
func (c *Cleaner) now() time.Time {
	if c.cfg.Clock == nil {
		return c.f.disk.now()
	}
	return c.cfg.Clock.Earliest()
}

// Round inspects the given logs, and rewrites each log that is due: first those with erased or removed records, and then
// those to compact, dirtiest first. It reports whether any rewrite made progress, in which case another round may find
// more work.
func (c *Cleaner) Round(ctx context.Context, logs iter.Seq[Candidate]) (more bool, err error) {
	var due []cleanerJob
	dirtiest := 0.0
	r := review{c: c, now: c.f.disk.now().UnixMilli(), late: make(map[lateWork]int64)}
	for x := range logs {
		j, err2 := r.inspect(ctx, x)
		// A log that has changed, is closed or cannot roll on a full disk is inspected again in the next round.
		if !errors.Is(err2, errMoved) && !errors.Is(err2, ErrClosed) && !errors.Is(err2, ErrFull) {
			err = errors.Join(err, err2)
		}
		if ctx.Err() != nil {
			return false, nil
		}
		dirtiest = max(dirtiest, j.dirt.Ratio)
		if j.erases || j.omits || j.dirt.Due {
			due = append(due, j)
		}
	}
	r.finish()
	c.dirtiest.Set(dirtiest)
	slices.SortStableFunc(due, func(a, b cleanerJob) int { return cmp.Compare(b.urgency(), a.urgency()) })
	for _, j := range due {
		done, err2 := c.carryOut(ctx, j)
		more = more || done
		err = errors.Join(err, err2)
		if ctx.Err() != nil {
			return false, nil
		}
	}
	return more, err
}

// cleanerJob is what a round has to do with one log.
type cleanerJob struct {
	Candidate
	dirt  Dirtiness
	omits bool // the segment first is to be rewritten without its removed records; a compaction waits for the next round
	first view

	erases bool // segments may have erased records; other work waits for the next round
}

func (j *cleanerJob) urgency() float64 {
	if j.erases || j.omits {
		return math.Inf(1)
	}
	return j.dirt.Ratio
}

// inspect decides what a round has to do with a log.
func (r *review) inspect(ctx context.Context, x Candidate) (j cleanerJob, err error) {
	l := x.Log
	if l.logDir != r.c.f || l.usable() != nil {
		return j, nil
	}
	if x.Cleanup.DeadlineMs <= 0 {
		x.Cleanup.DeadlineMs = longestWait
	}
	j.Candidate = x
	j.erases = r.erasedRecords(x)
	if x.Cleanup.Compact {
		j.dirt, err = r.replacedValues(ctx, x)
		j.dirt.replicas = x.Replicas
		j.dirt.awaited = x.Awaited
	}
	if err == nil {
		j.first, j.omits, err = r.removedRecords(x)
	}
	return j, err
}

func (c *Cleaner) carryOut(ctx context.Context, j cleanerJob) (done bool, err error) {
	if j.erases {
		return c.eraseRecords(ctx, j.Log, j.Erased)
	}
	if j.omits {
		return c.omitRemoved(ctx, j.Log, j.first)
	}
	return c.Clean(ctx, j.Log, j.Cleanup, j.dirt, c.now())
}

// Dirtiness describes how much a log needs compaction.
type Dirtiness struct {
	Ratio float64 // dirty bytes divided by clean plus dirty bytes
	Due   bool    // the log should be compacted now

	// The offsets in [first, uncleanable) are dirty and may be compacted.
	first, uncleanable model.Offset
	gen                uint32 // Log.gen at the time of inspection
	replicas           Replicas
	awaited            func(model.Offset, time.Time) bool
}

// Inspect returns how much the log needs compaction. stable is its last stable offset. A log whose
// compaction failed earlier is never due. Neither is a log in another log directory: it may have
// moved since it was listed, and that directory's cleaner handles it.
func (c *Cleaner) Inspect(l *Log, p Cleanup, stable model.Offset, now time.Time) (Dirtiness, error) {
	// Compaction also waits while the log is being copied to another log directory (future.go), and while it has lost
	// records that a repair may restore (lost_offsets.go).
	if !p.Compact || l.logDir != c.f || l.usable() != nil || l.obstacle("") != "" {
		return Dirtiness{}, nil
	}
	d := Dirtiness{first: c.f.firstDirty(l)}
	gen, clean, dirty := l.parts(d.first)
	d.gen = gen
	if len(dirty) == 0 {
		return Dirtiness{}, nil
	}
	late, dirty, err := c.lags(l, dirty, p, now)
	// A read that raced with the removal of segments, or with closing the log, is no sign of corruption.
	if err != nil && (l.changedSince(gen) || !l.alive.Load()) {
		return Dirtiness{}, nil
	}
	if err != nil {
		return Dirtiness{}, l.readError(nil, fmt.Errorf("inspecting %s for compaction: %w", l.dir, err))
	}

	// Stop before the last stable offset, because the records above it may still be aborted or truncated.
	bytes := int64(0)
	for _, v := range dirty {
		if v.next > stable { // whole segments only
			break
		}
		bytes += v.size
		d.uncleanable = v.next
	}
	if bytes == 0 || d.first >= d.uncleanable {
		return Dirtiness{}, nil
	}
	d.Ratio = float64(bytes) / float64(clean+bytes)
	d.Due = late || d.Ratio > p.MinDirtyRatio
	return d, nil
}

// parts divides the inactive segments at first, the first dirty offset. clean is the total size of the segments that
// start below it. dirty lists the segment that contains first and all later inactive segments. gen is the log's
// generation, which changes when segments are removed or truncated.
func (l *Log) parts(first model.Offset) (gen uint32, clean int64, dirty []view) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := l.findLocked(first)
	for i, s := range l.segments[:len(l.segments)-1] {
		if s.base < first {
			clean += s.size
		}
		if next := l.segments[i+1].base; i >= at && next > first {
			dirty = append(dirty, view{s: s, size: s.size, next: next})
		}
	}
	return l.gen, clean, dirty
}

// lags applies min.compaction.lag.ms and max.compaction.lag.ms. Records newer than the minimum lag
// are not compacted, and a record older than the maximum lag makes the log due regardless of its
// dirty ratio. It returns the segments that may be compacted.
func (c *Cleaner) lags(l *Log, dirty []view, p Cleanup, now time.Time) (late bool, old []view, err error) {
	limited := p.MaxLagMs > 0 && p.MaxLagMs < math.MaxInt64
	if p.MinLagMs <= 0 && !limited {
		return false, dirty, nil
	}
	for i, v := range dirty {
		if p.MinLagMs > 0 {
			newest, err := l.newest(v.s)
			if err != nil {
				return false, nil, err
			}
			if newest > now.UnixMilli()-p.MinLagMs {
				return late, dirty[:i], nil
			}
		}
		if limited && v.size > 0 && !late {
			oldest, err := l.firstTimeOf(v.s)
			if err != nil {
				return false, nil, err
			}
			late = oldest > 0 && oldest < now.UnixMilli()-p.MaxLagMs
		}
	}
	return late, dirty, nil
}

// firstTimeOf is the largest timestamp of a segment's first batch.
func (l *Log) firstTimeOf(s *segment) (ts int64, err error) {
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return noTime, err
	}
	defer h.unpin()
	ts = noTime
	err = l.scan(h, 0, s.size, func(b batch.Batch, _ int64) bool {
		ts = b.MaxTimestamp()
		return false
	})
	return ts, err
}

// Clean compacts a log that Inspect found due, and reports whether it made progress. It is not an error if the log is
// closed or changes during compaction; a changed log becomes due again. A full disk returns ErrFull, and compaction is
// retried later. A corrupt log is not retried until the next restart, or until a repair has replaced the Log.
func (c *Cleaner) Clean(ctx context.Context, l *Log, p Cleanup, d Dirtiness, now time.Time) (more bool, err error) {
	run := &cleaning{c: c, l: l, p: p, now: now, gen: d.gen, from: d.first, to: d.uncleanable, replicas: d.replicas}
	run.awaited = d.awaited
	size := l.sizeBelow(run.to)
	done, err := c.run(ctx, run, func() error { return run.do(ctx) })
	// A compaction that has failed may have replaced its first segments.
	if freed := size - l.sizeBelow(run.to); run.dropped > 0 && (done || freed > 0) {
		l.Record(destructive.Cause{Kind: destructive.Compaction}, l.StartOffset(), run.to, max(freed, 0))
	}
	if done {
		c.tombstones[l] = tombstoneTimes{known: true, horizon: run.nextHorizon, cleanedAt: l.disk.now().UnixMilli()}
	}
	if done && d.replicas != nil {
		d.replicas.Held(run.held)
	}
	return done, err
}

// run calls work, which rewrites segments of a log, and handles its result as Clean describes.
func (c *Cleaner) run(ctx context.Context, run *cleaning, work func() error) (done bool, err error) {
	began := time.Now()
	l := run.l
	l.compacting.Store(true)
	err = work()
	l.compacting.Store(false)
	c.readBytes.Add(float64(run.read))
	c.writtenBytes.Add(float64(run.written))
	c.seconds.Observe(time.Since(began).Seconds())
	log := l.disk.log.With("log", l.dir)
	if run.keyless > 0 {
		log.Warn("compaction dropped records without a key", "records", run.keyless)
	}
	result := "done"
	switch {
	case err == nil:
		log.Debug("log compacted", "to", int64(run.to), "read", run.read, "written", run.written,
			"dropped", run.dropped, "took", time.Since(began))
	case errors.Is(err, errMoved), errors.Is(err, ErrClosed), ctx.Err() != nil:
		result = "put_off"
		err = nil
	case errors.Is(err, ErrFull), errors.Is(err, ErrFailed):
		result = "put_off"
	default:
		result = "failed"
		c.bad[l] = err
		l.mu.Lock()
		l.uncleanable = true
		l.mu.Unlock()
		err = fmt.Errorf("compaction of %s failed and will not be retried until the node restarts: %w", l.dir, err)
	}
	// Closed logs no longer count as uncleanable.
	for x := range c.bad {
		if !x.alive.Load() {
			delete(c.bad, x)
		}
	}
	c.uncleanable.Set(float64(len(c.bad)))
	c.runs.WithLabelValues(c.f.path, result).Inc()
	return result == "done", err
}

// cleanedPoint returns a partition's entry in the cleaner checkpoint, or 0 if it has none.
func (f *LogDir) cleanedPoint(tp model.TopicPartition) model.Offset {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.points.cleaned[tp]
}

// firstDirty returns the offset at which compaction of the log resumes.
func (f *LogDir) firstDirty(l *Log) model.Offset {
	at := f.cleanedPoint(l.tp)
	// The checkpoint can lie outside the log, for example after retention has deleted the compacted part.
	if start := l.StartOffset(); at < start || at > l.EndOffset() {
		return start
	}
	return at
}

// setCleaned records that the log is compacted up to an offset, unless the log has been replaced or
// its segments have changed since generation gen. A truncation changes the generation before
// lowering the compacted offset, so the truncation is ordered entirely before or after setCleaned.
func (f *LogDir) setCleaned(l *Log, to model.Offset, gen uint32) error {
	f.mu.Lock()
	if f.logs[l.tp] != l || l.changedSince(gen) {
		f.mu.Unlock()
		return errMoved
	}
	f.points.cleaned[l.tp] = to
	f.compacted = true
	f.mu.Unlock()
	return f.write(format.CleanerName)
}
