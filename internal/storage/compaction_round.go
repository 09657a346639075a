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

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/cleanup"
	"ottla.dev/ottla/internal/storage/format"
)

// This file has one round of a Cleaner: it finds the rewrites that are due, and runs them one after another. Each
// checkpoint file lists all logs of the directory, so a round writes it once, and not once for each rewrite.

// A workKind is a reason to rewrite segments.
type workKind int8

const (
	erasing        workKind = iota // erased records (erasure.go)
	omitting                       // records below the log start offset (compaction_omit.go)
	compactingKeys                 // replaced values and expired tombstones
)

// logWork identifies work on a log across rounds.
type logWork struct {
	log  *Log
	kind workKind
}

// cleanerJob is work that is due in a round.
type cleanerJob struct {
	logWork
	Candidate
	dirt  Dirtiness // for compactingKeys
	first view      // for omitting
}

func (j *cleanerJob) urgency() float64 {
	if j.kind != compactingKeys {
		return math.Inf(1)
	}
	return j.dirt.Ratio
}

// Round inspects the given logs, and rewrites each log that is due: first the logs with erased or removed records, and
// then the logs to compact, dirtiest first. It reports whether another round may find more work.
func (c *Cleaner) Round(ctx context.Context, logs iter.Seq[Candidate]) (more bool, err error) {
	jobs, err := c.dueJobs(ctx, logs)
	if ctx.Err() != nil {
		return false, nil
	}
	// A rewrite outdates what is known about its log, so the log's other work waits for the next round.
	jobs = c.dropWaiting(jobs)
	jobs = slices.CompactFunc(jobs, func(a, b cleanerJob) bool { return a.log == b.log })
	slices.SortStableFunc(jobs, func(a, b cleanerJob) int { return cmp.Compare(b.urgency(), a.urgency()) })
	defer c.publishWaits()
	c.prepare(ctx, jobs)
	compacted := false
	for _, j := range jobs {
		done, failure := c.carryOut(ctx, j)
		more = more || done
		compacted = compacted || done && j.kind == compactingKeys
		err = errors.Join(err, c.noteWait(j, failure))
		if ctx.Err() != nil {
			return false, nil
		}
	}
	if compacted { // until then, a crash only repeats the compactions
		err = errors.Join(err, c.f.write(format.CleanerName))
	}
	return more, err
}

// dueJobs returns the work that is due. The jobs of a log are adjacent, and sorted by their kind.
func (c *Cleaner) dueJobs(ctx context.Context, logs iter.Seq[Candidate]) (jobs []cleanerJob, errs error) {
	dirtiest := 0.0
	r := review{c: c, now: c.f.disk.now().UnixMilli(), late: make(map[logWork]int64)}
	for x := range logs {
		if x.Log.logDir != c.f || x.Log.usable() != nil {
			continue
		}
		var err error
		var dirt Dirtiness
		if r.erasedRecords(x) {
			jobs = append(jobs, cleanerJob{logWork: logWork{x.Log, erasing}, Candidate: x})
		}
		if x.Cleanup.Compact {
			dirt, err = r.replacedValues(ctx, x)
			dirt.replicas = x.Replicas
			dirt.awaited = x.Awaited
			dirtiest = max(dirtiest, dirt.Ratio)
		}
		if err == nil {
			var first view
			var due bool
			if first, due, err = r.removedRecords(x); due {
				jobs = append(jobs, cleanerJob{logWork: logWork{x.Log, omitting}, Candidate: x, first: first})
			}
		}
		if dirt.Due {
			jobs = append(jobs, cleanerJob{logWork: logWork{x.Log, compactingKeys}, Candidate: x, dirt: dirt})
		}
		// A log that has changed, is closed or cannot roll on a full disk is inspected again in the next round.
		if !errors.Is(err, errMoved) && !errors.Is(err, ErrClosed) && !errors.Is(err, ErrFull) {
			errs = errors.Join(errs, err)
		}
		if ctx.Err() != nil {
			return nil, nil
		}
	}
	r.finish()
	c.dirtiest.Set(dirtiest)
	return jobs, errs
}

// prepare rolls and syncs the logs of all jobs, so that the checkpoints that the first job writes serve the others too.
// It ignores errors, because each job repeats these steps (cleaning.settle).
func (c *Cleaner) prepare(ctx context.Context, jobs []cleanerJob) {
	for _, j := range jobs[min(1, len(jobs)):] {
		if j.kind == erasing {
			_ = c.rollErased(ctx, j.log, j.Erased)
		}
		_ = syncForRewrite(ctx, j.log)
	}
}

func (c *Cleaner) carryOut(ctx context.Context, j cleanerJob) (done bool, err error) {
	switch j.kind {
	case erasing:
		return c.eraseRecords(ctx, j.log, j.Erased)
	case omitting:
		return c.omitRemoved(ctx, j.log, j.first)
	default:
		return c.Clean(ctx, j.log, j.Cleanup, j.dirt, c.now())
	}
}

// Dirtiness describes how much a log needs compaction.
type Dirtiness struct {
	cleanup.Dirt

	gen      uint32 // Log.gen at the time of inspection
	replicas Replicas
	awaited  func(model.Offset, time.Time) bool
}

// Inspect returns how much the log needs compaction. stable is its last stable offset. A log whose
// compaction failed earlier is never due. Neither is a log in another log directory: it may have
// moved since it was listed, and that directory's cleaner handles it.
func (c *Cleaner) Inspect(log *Log, p cleanup.Policy, stable model.Offset, now time.Time) (Dirtiness, error) {
	l := inspector{log}
	// Compaction also waits while the log is being copied to another log directory (future.go), and while it has lost
	// records that a repair may restore (lost_offsets.go).
	if !p.Compact || l.logDir != c.f || l.usable() != nil || l.obstacle("") != "" {
		return Dirtiness{}, nil
	}
	dirty := cleanup.Log{Start: c.f.firstDirty(log), Limit: stable}
	views, clean := l.viewsFrom(dirty.Start)
	if views[0].s.base < dirty.Start {
		clean += views[0].size
	}
	var err error
	dirty.Segments = func(yield func(cleanup.Segment) bool) {
		for _, v := range views[:len(views)-1] {
			s := cleanup.Segment{Base: v.s.base, End: v.next, Size: v.size}
			if p.MinLagMs > 0 {
				s.Newest, err = l.newest(v.s, cleanup.IsPlausible)
			}
			if err == nil && p.HasMaxLag() {
				s.Oldest, err = l.oldest(v)
			}
			if err != nil || !yield(s) {
				return
			}
		}
	}
	d := Dirtiness{Dirt: p.Dirt(dirty, clean, now.UnixMilli()), gen: views[0].gen}
	switch {
	case err == nil:
		return d, nil
	// A read that raced with the removal of segments, or with closing the log, is no sign of corruption.
	case l.changedSince(d.gen) || !l.alive.Load():
		return Dirtiness{}, nil
	}
	return Dirtiness{}, l.readError(nil, fmt.Errorf("inspecting %s for compaction: %w", l.dir, err))
}
