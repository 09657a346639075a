package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// When a read, the scrub, retention or compaction finds corruption in an open log, it only records
// the finding. The log's owner then calls Recover, which runs startup recovery on the affected
// segments and replaces the Log with a new one, as a move to another log directory does
// (futureswap.go).

// CorruptionNotify is an optional extension of Notify. It is notified when corruption is found in
// the log, after which the owner must call Recover.
type CorruptionNotify interface {
	// Corrupt reports that corruption was found in the log. It must not block.
	Corrupt(l *Log)
}

// suspicion lists the parts of an open log that Recover must verify.
type suspicion struct {
	segments []model.Offset // by base offset
	all      bool           // verify all segments, and do not trust the in-memory state
	epochs   bool           // rebuild the leader epoch checkpoint
}

// Suspect reports whether corruption was found in the log since it was opened.
func (l *Log) Suspect() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.suspicion != nil
}

// suspect records corruption in segment s, or in an unknown segment if s is nil. It returns the
// error that the calling operation should return.
func (l *Log) suspect(s *segment, cause error) error {
	if !l.alive.Load() {
		return ErrClosed
	}
	l.mu.Lock()
	first := l.suspicion == nil
	if first {
		l.suspicion = new(suspicion)
	}
	x := l.suspicion
	x.all = x.all || s == nil
	x.epochs = x.epochs || errors.Is(cause, errEpochs)
	if s != nil && !slices.Contains(x.segments, s.base) {
		x.segments = append(x.segments, s.base)
	}
	l.mu.Unlock()
	if first {
		l.disk.log.Error("corruption detected in an open log", "log", l.dir, "error", cause)
	}
	if n, ok := l.notify.(CorruptionNotify); ok {
		n.Corrupt(l)
	}
	return fmt.Errorf("%w: %s: %v", ErrCorrupt, l.dir, cause) //nolint:errorlint // a missing file must not pass for a removed segment
}

// readError handles an error from reading a segment or its indexes. It is like Syncer.readError,
// but also recognizes corruption.
func (l *Log) readError(s *segment, err error) error {
	if l.logDir != nil && corruptOrMissing(err) {
		return l.suspect(s, err)
	}
	return l.disk.readError(err)
}

// writeError is like Syncer.writeError, except that vanished files affect only this log.
func (l *Log) writeError(err error) error { return l.contain(err, l.disk.writeError) }

// fail handles an error after which the log's files may not match its state in memory. It is like Syncer.fail,
// except that vanished files affect only this log, whose recovery reconciles the two.
func (l *Log) fail(err error) error { return l.contain(err, l.disk.fail) }

// contain keeps an error that concerns only this log from its log directory, and passes any other to otherwise.
func (l *Log) contain(err error, otherwise func(error) error) error {
	switch {
	case errors.Is(err, ErrCorrupt): // an inner step, such as a sync job, has reported it
		return err
	case !l.vanished(err):
		return otherwise(err)
	case !l.alive.Load():
		return fmt.Errorf("%w: %w", ErrClosed, err)
	}
	l.mu.Lock() // not every caller runs on the writer
	active := l.active()
	l.mu.Unlock()
	return l.suspect(active, err)
}

// vanished reports whether err means that the partition's files were removed from a log
// directory that still exists.
func (l *Log) vanished(err error) bool {
	if l.logDir == nil || !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	_, err = l.disk.fs.Stat(filepath.Join(l.logDir.path, format.MetaName))
	return err == nil
}

// Recover verifies and salvages the segments in which corruption was found. It closes the log and
// opens a replacement with the options o and the same offsets, producers and leader epoch, which it
// passes to taken. During recovery, appends wait and reads fail with ErrClosed.
//
// If the disk is full (ErrFull), or files vanish during recovery, Recover can be retried, but the log may
// remain closed until then. If the log cannot be opened for another reason, the log directory fails.
func (l *Log) Recover(o LogOptions, taken func(*Log)) error { return l.reopen(o, nil, taken) }

// reopen implements Recover. If p is not nil, it also merges the batches staged in p into the log.
func (l *Log) reopen(o LogOptions, p *Patch, taken func(*Log)) error {
	done := make(chan struct{})
	err := l.doHere(func() error {
		// A stalled log was closed by an earlier attempt, of which this is the retry.
		if err := l.usable(); err != nil && !(l.stalled && errors.Is(err, ErrClosed)) {
			return err
		}
		if err := l.checkRewriteSpace(p); err != nil {
			return err
		}
		if p != nil {
			if err := l.checkSegmentSizes(); err != nil {
				return err
			}
		}

		n, err := l.successor(o, p)
		if err != nil {
			if !errors.Is(err, ErrFull) {
				err = l.writeError(fmt.Errorf("recovering %s: %w", l.dir, err))
			}
			l.stalled = !errors.Is(err, ErrFailed)
			l.mu.Lock()
			// A failed patch may have rewritten any segment, and only a suspect log is recovered again.
			if p != nil || l.suspicion == nil {
				l.suspicion = &suspicion{all: true}
			}
			l.mu.Unlock()
			return err
		}

		l.stalled = false
		l.next.Store(n)
		l.passed = func() {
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

// checkSegmentSizes reports corruption if a segment file is missing or shorter than the log knows it
// to be. A patch discards the recorded sizes, after which recovery could not tell such a loss from a
// gap left by compaction.
func (l *Log) checkSegmentSizes() error {
	l.mu.Lock()
	views := make([]view, len(l.segments))
	for i, s := range l.segments {
		views[i] = view{s: s, size: s.size}
	}
	gen := l.gen
	l.mu.Unlock()
	for _, v := range views {
		info, err := l.disk.fs.Stat(l.name(v.s.base, format.LogSuffix))
		if err == nil && info.Size() < v.size {
			err = fmt.Errorf("%w: segment %d has %d bytes, expected %d",
				format.ErrCorrupt, v.s.base, info.Size(), v.size)
		}
		switch {
		case err == nil || v.size == 0:
		case l.moved(gen): // retention or compaction has removed segments meanwhile
			return l.checkSegmentSizes()
		default:
			return l.readError(v.s, err)
		}
	}
	return nil
}

// checkRewriteSpace returns ErrFull unless the disk has enough free space for the segments that may
// be rewritten.
func (l *Log) checkRewriteSpace(p *Patch) error {
	l.mu.Lock()
	need := int64(16 << 10)
	for _, s := range l.segments {
		suspect := l.suspicion != nil && slices.Contains(l.suspicion.segments, s.base)
		if suspect || (p != nil && p.touches(s)) {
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
func (l *Log) successor(o LogOptions, p *Patch) (*Log, error) {
	f := l.logDir
	// If this sync fails, recovery syncs the data.
	if !l.stalled {
		err := l.await(context.Background(), l.wantSync(false))
		if err != nil && !errors.Is(err, ErrFull) && !errors.Is(err, ErrCorrupt) {
			return nil, err
		}
	}
	if err := l.leaveJournal(true); err != nil {
		return nil, err
	}

	f.mu.Lock()
	o.Cleaned = f.points.cleaned[l.tp]
	f.mu.Unlock()
	o.TopicID = l.id
	o.Clean = false
	o.RecoveryPoint = l.RecoveryPoint()
	o.Start = l.StartOffset()
	o.partition = true
	o.recorded = l.extent()

	l.quit()
	l.retire()
	l.mu.Lock()
	l.gen++
	x := l.suspicion
	if o.recorded.written > 0 { // a compaction withholds the size, but cannot swap segments while this runs
		o.recorded.bytes = l.bytesWithin(o.recorded.start, o.recorded.sealed)
	}
	l.mu.Unlock()

	q := newRecoveryCheck(&o)
	q.Exact = true // unlike after a crash, the end offset is known
	q.skips = l.Skips()
	if x != nil {
		q.all = x.all
		q.rebuild = x.epochs
		for _, base := range x.segments {
			q.walk[base] = true
		}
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
		// The old producer state may lack the batches that a patch has restored, and x.all distrusts it.
		keepProducers := p == nil && (x == nil || !x.all)
		n.inherit(l, keepProducers)
		return nil
	})

	f.mu.Lock()
	f.logs[l.tp] = n
	f.mu.Unlock()
	f.disk.changed.Store(true)
	_ = n.retract() // on error, either the log directory has failed or SaveExtents retries
	return n, nil
}

// inherit copies the leader epoch and term from the log that l replaces. If producers is true it
// also copies the producer state, which covers the lost batches.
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
		l.brief = old.brief
		l.publishOpenTxns()
	}
}
