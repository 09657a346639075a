package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file repairs a log without a restart of the node. Say that a fetch finds a batch with a wrong CRC. It only
// records the segment and notifies the broker (repair.go), which then calls Repair.Recover.
//
// Removing the batch affects the indexes, the leader epochs and the producer state, all of which startup recovery
// already knows how to rebuild. Recover therefore closes the log and opens its directory again as a new Log, with the
// reported segments marked for a scan. It runs as an operation in the log's append queue, so appends wait and then
// continue in the new Log, as after a move to another log directory (future_swap.go).

// Recover verifies and salvages the segments in which corruption was found. It closes the log and
// opens a replacement with the options o and the same offsets, producers and leader epoch, which it
// passes to taken. During recovery, appends wait and reads fail with ErrClosed.
//
// If the disk is full (ErrFull), or files vanish during recovery, Recover can be retried, but the log may
// remain closed until then. If the log cannot be opened for another reason, the log directory fails.
func (r *Repair) Recover(o LogOptions, taken func(*Log)) error { return r.reopen(o, nil, taken) }

// reopen implements Recover. If p is not nil, it also merges the batches staged in p into the log.
func (r *Repair) reopen(o LogOptions, p *Patch, taken func(*Log)) error {
	l := r.log
	done := make(chan struct{})
	err := l.doHere(func() error {
		// A closed log is acceptable if an earlier attempt closed it and then failed.
		if err := l.usable(); err != nil && !(r.needsRetry && errors.Is(err, ErrClosed)) {
			return err
		}
		// Check the free space while the log is still open, so that it keeps serving if there is too little.
		if err := r.checkRewriteSpace(p); err != nil {
			return err
		}
		if p != nil {
			if err := r.checkSegmentSizes(); err != nil {
				return err
			}
		}

		n, err := r.successor(o, p)
		if err != nil {
			if !errors.Is(err, ErrFull) {
				err = l.writeError(fmt.Errorf("recovering %s: %w", l.dir, err))
			}
			r.needsRetry = !errors.Is(err, ErrFailed)
			// The broker calls Recover again only for a log with findings, so make sure that it has some. A failed
			// patch may have rewritten any segment.
			if p != nil {
				r.findings.Store(&findings{all: true})
			} else {
				r.findings.CompareAndSwap(nil, &findings{all: true})
			}
			return err
		}

		r.needsRetry = false
		l.next.Store(n)
		l.onForwarded = func() {
			taken(n)
			close(done)
		}
		return nil
	})
	if err == nil {
		<-done
	}
	return err
}

// cancelRetry prevents a retry of Recover from opening a log that is being deleted. It runs on the writer.
func (r *Repair) cancelRetry() { r.needsRetry = false }

// checkSegmentSizes reports corruption if a segment file is missing or shorter than the log knows it
// to be. The recovery after a patch ignores the recorded size, and so could not tell such a loss from a
// gap left by compaction.
func (r *Repair) checkSegmentSizes() error {
	l := r.log
	l.mu.Lock()
	views := make([]view, len(l.segments))
	for i, s := range l.segments {
		views[i] = view{s: s, size: s.size}
	}
	gen := l.gen
	l.mu.Unlock()
	for _, v := range views {
		if err := v.s.writeTail(l.disk); err != nil {
			return err
		}
		info, err := l.disk.fs.Stat(l.name(v.s.base, format.LogSuffix))
		if err == nil && info.Size() < v.size {
			err = fmt.Errorf("%w: segment %d has %d bytes, expected %d",
				format.ErrCorrupt, v.s.base, info.Size(), v.size)
		}
		switch {
		case err == nil || v.size == 0:
		case l.changedSince(gen): // retention or compaction has removed segments meanwhile
			return r.checkSegmentSizes()
		default:
			return l.readError(v.s, err)
		}
	}
	return nil
}

// checkRewriteSpace returns ErrFull unless the disk has enough free space for the segments that may
// be rewritten.
func (r *Repair) checkRewriteSpace(p *Patch) error {
	l := r.log
	suspects := r.suspected().segments
	l.mu.Lock()
	need := int64(16 << 10)
	for _, s := range l.segments {
		if slices.Contains(suspects, s.base) || (p != nil && p.touches(s)) {
			need += s.size
		}
	}
	l.mu.Unlock()
	if p != nil {
		need += p.size
	}
	total, usable, err := l.disk.fs.Space(l.disk.path)
	if err == nil && total > 0 && usable < need {
		return fmt.Errorf("%w: recovering %s needs %d bytes, %d are usable", ErrFull, l.dir, need, usable)
	}
	return nil
}

// successor closes the log and opens its directory again. It runs on the writer.
func (r *Repair) successor(o LogOptions, p *Patch) (*Log, error) {
	l := r.log
	f := l.logDir
	// If this sync fails, recovery syncs the data.
	if !r.needsRetry {
		err := l.await(context.Background(), l.wantSync(false))
		if err != nil && !errors.Is(err, ErrFull) && !errors.Is(err, ErrCorrupt) {
			return nil, err
		}
	}
	if err := l.leaveJournal(true); err != nil {
		return nil, err
	}

	// Open the log as after a crash, but compare its files with the current state in memory instead of checkpoints.
	o.Cleaned = f.cleanedPoint(l.tp)
	o.TopicID = l.id
	o.Clean = false
	o.RecoveryPoint = l.RecoveryPoint()
	o.Start = l.StartOffset()
	o.partition = true
	o.recorded = l.extent()

	l.markClosed()
	l.retire()
	l.mu.Lock()
	l.gen++
	// Log.extent leaves out what a pending compaction removes. That compaction will not swap segments any more, because
	// it needs the log's writer.
	if o.recorded.written > 0 {
		o.recorded.bytes = l.bytesWithin(o.recorded.start, o.recorded.sealed)
	}
	l.mu.Unlock()

	q := newRecoveryCheck(&o)
	q.Exact = true // unlike after a crash, the end offset is known
	q.skips = r.Skips()
	x := r.suspected()
	q.all = x.all
	q.rebuild = x.epochs
	for _, base := range x.segments {
		q.walk[base] = true
	}
	if p != nil {
		if err := p.merge(q); err != nil {
			return nil, err
		}
	}

	n, err := openAfter(q, f.disk, f, l.dir, l.tp, o)
	if err != nil {
		return nil, err
	}
	_ = n.do(func(n *Log) error { // the new log is not yet visible to other goroutines
		// The old producer state lacks the batches that a patch has restored. With x.all, the fault may have left the
		// state in memory wrong too.
		keepProducers := p == nil && !x.all
		n.inherit(l, keepProducers)
		return nil
	})

	f.mu.Lock()
	f.logs[l.tp] = n
	f.mu.Unlock()
	n.recordSize()
	return n, nil
}

// inherit copies the current leader epoch and role from the log that l replaces. If producers is true, it also copies
// the producer state. Unlike a state that is rebuilt from the files, the old state still knows the lost batches.
func (l *Log) inherit(old *Log, producers bool) {
	l.leader = old.leader
	l.term = old.term
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gen = old.gen + 2 // invalidates anything cached about the old log
	if l.leader != model.NoEpoch {
		l.epochs.assign(l.leader, l.EndOffset())
	}
	if producers && l.EndOffset() == old.EndOffset() {
		l.producers = old.producers.Clone()
		l.done = slices.Clone(old.done)
		l.needsBackfill = old.needsBackfill
		l.publishOpenTxns()
	}
}
