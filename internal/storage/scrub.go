package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file finds corruption in an open log. Recovery scans only the newest segments, and fetches send files without
// looking at them. A bit that flips in a month-old segment could thus go unnoticed until the other replicas have failed
// too. There are three checks:
//
//   - Repair.Scrub reads every batch and index in the background, at a limited rate.
//   - Log.VerifyChunk checks the batches of one read, such as a fetch of old records.
//   - inspector.confirmAge checks a segment's newest timestamp before retention deletes it.
//
// None of them changes a file. A finding is reported to the log's Repair, and the broker then calls Repair.Recover.

const (
	// scrubWindow is the number of bytes that Scrub reads at a time.
	scrubWindow = 256 << 10

	// scrubSegmentCost is the number of bytes charged to the scrub's throttle for opening a
	// segment.
	scrubSegmentCost = 32 << 10
)

// Scrub verifies all segments of the log and their indexes, at the given pace. On finding
// corruption, Scrub records it so that Recover can repair the log, and returns ErrCorrupt. An I/O
// error is returned too, but does not fail the log directory: see FailUnreadable.
func (r *Repair) Scrub(ctx context.Context, pace *Throttle) error {
	l := r.log
	var found error
	// Advance by offset instead of by index, because retention and compaction change the segments during a pass.
	for at := l.StartOffset(); l.usable() == nil; {
		l.mu.Lock()
		gen := l.gen
		i := l.findLocked(at)
		l.mu.Unlock()
		v, ok := l.viewAt(gen, i)
		if !ok {
			continue
		}
		// Go on after corruption, so that the log's other corrupt segments are found too.
		if err := (segmentScrub{log: l, view: v, pace: pace}).run(ctx); errors.Is(err, ErrCorrupt) {
			found = err
		} else if err != nil && !errors.Is(err, errMoved) {
			return err
		}
		if v.next <= at || v.next >= l.EndOffset() {
			break
		}
		at = v.next
	}
	return found
}

// FailUnreadable takes an error returned by Scrub, and fails the log directory if the same error in
// a client's read would have failed it.
func (r *Repair) FailUnreadable(err error) { _ = r.log.disk.readError(err) }

// expectLocked returns the offsets and leader epochs against which the batches of an open log are
// verified. The result shares its epochs slice with the log.
func (l *Log) expectLocked() scan.Evidence {
	x := scan.Evidence{Durable: l.EndOffset(), Epochs: l.epochs, Dense: !l.cfg.Compact}
	x.Epoch, _ = l.epochs.at(x.Durable - 1)
	return x
}

// segmentScrub verifies one segment of an open log. It changes nothing, and only reports to the log's Repair.
// It takes Log.mu to copy what it expects of the segment, and holds no lock while it reads.
type segmentScrub struct {
	log  *Log
	view view
	pace *Throttle // nil = unthrottled
}

// run verifies the segment, and reports it to the log's Repair if it is corrupt.
func (s segmentScrub) run(ctx context.Context) error {
	l := s.log
	v := s.view
	var err error
	for range 2 {
		if err = s.verify(ctx); !corruptOrMissing(err) && !errors.Is(err, errEpochs) {
			return err
		}
		// A truncation or a segment swap in progress can make an intact segment look corrupt. Wait for the writer's
		// current operation. Report the segment only if the log is unchanged and a second verification fails too.
		if err := l.doHere(l.usable); err != nil {
			return err
		}
		if l.changedSince(v.gen) {
			return errMoved
		}
	}
	return l.repair.suspect(v.s, fmt.Errorf("segment %d: %w", v.s.base, err))
}

// confirm is for a caller whose own read of the segment has failed with cause. It verifies the segment again, which
// records any corruption for repair, and returns the error to report.
func (s segmentScrub) confirm(ctx context.Context, cause error) error {
	if err := s.run(ctx); err != nil {
		return err
	}
	return fmt.Errorf("reading segment %d of %s: %w", s.view.s.base, s.log.dir, cause)
}

// verify opens a segment's files by name and verifies them. It does not use the log's
// descriptors, so that it detects a file that was removed or replaced while open.
func (s segmentScrub) verify(ctx context.Context) error {
	if err := s.pace.take(ctx, scrubSegmentCost); err != nil {
		return err
	}
	if err := s.view.s.writeTail(s.log.disk); err != nil {
		return err
	}
	f, err := s.log.disk.fs.Open(s.log.name(s.view.s.base, format.LogSuffix))
	if err != nil {
		return err
	}
	defer f.Close()
	// A pass over all logs would otherwise displace the records that consumers are about to read.
	return s.verifyFile(ctx, vfs.ReadOnce(f), func(batch.Batch) {})
}

// verifyFile verifies a segment's open file and its indexes, and calls visit with each valid batch,
// whose memory is reused afterwards.
func (s segmentScrub) verifyFile(ctx context.Context, f vfs.File, visit func(batch.Batch)) error {
	l := s.log
	v := s.view
	l.mu.Lock()
	want := l.expectLocked()
	closed := v.s != l.active() && v.size == v.s.size
	want.Epochs = slices.Clone(want.Epochs)
	c := &indexCheck{
		base:    v.s.base,
		maxTime: noTime,
		counts:  [...]int32{v.s.index.count, v.s.times.count, v.s.txns.count},
	}
	l.mu.Unlock()
	// The active segment may have grown since the view was taken, but a closed segment has an exact size.
	if size, err := f.Size(); err != nil {
		return err
	} else if size < v.size || closed && size > v.size {
		return fmt.Errorf("%w: the file has %d bytes, expected %d", format.ErrCorrupt, size, v.size)
	}
	// The transaction index can be compared with the batches only if none were compacted away or lost.
	if err := c.load(l, want.Dense && l.loss.Load() == nil); err != nil {
		return err
	}
	r := l.disk.newReadCheck()
	defer l.disk.readChecks.Put(r)
	r.want = want
	r.start(f, v, 0, scrubWindow)
	epochs := epochCheck{epochs: want.Epochs, from: l.StartOffset(), to: v.next}
	// paid is the position up to which the throttle has been charged.
	for paid := int64(0); r.Pos() < v.size; {
		pos := r.Pos()
		b, err := r.Next()
		if err != nil {
			return fmt.Errorf("at byte %d: %w", pos, err)
		}
		if epochs.contradicted(b) {
			return errEpochs
		}
		if err := c.take(l, b, pos); err != nil {
			return err
		}
		visit(b)
		if r.Pos()-paid >= scrubWindow || r.Pos() == v.size {
			l.disk.scrubbed.Add(float64(r.Pos() - paid))
			if err := s.pace.take(ctx, r.Pos()-paid); err != nil {
				return err
			}
			paid = r.Pos()
		}
	}
	return c.end(closed)
}

// indexCheck compares a segment's indexes, which have no checksums, with its batches.
type indexCheck struct {
	base              model.Offset
	counts            [3]int32 // entries that the files should have; -1 if unknown
	index, times      []byte   // entries not yet compared
	txns              []format.AbortedTxn
	maxTime, lastTime int64

	// open maps the producer ID of each open transaction to its first offset in this segment. It is
	// nil if aborted transactions cannot be derived from the batches.
	open map[int64]model.Offset
}

// load reads the segment's index files. txns enables the check of the transaction index against the batches.
func (c *indexCheck) load(l *Log, txns bool) error {
	var files [3][]byte
	for i, x := range [...]struct {
		suffix string
		size   int
	}{
		{format.IndexSuffix, format.IndexEntrySize},
		{format.TimeSuffix, format.TimeEntrySize},
		{format.TxnSuffix, format.TxnEntrySize},
	} {
		if c.counts[i] == 0 {
			continue
		}
		text, err := vfs.ReadFile(l.disk.fs, l.name(c.base, x.suffix), math.MaxInt32)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		n := len(text) / x.size
		if int(c.counts[i]) > n {
			return fmt.Errorf("%w: %s has %d entries, expected %d", format.ErrCorrupt, x.suffix, n, c.counts[i])
		} else if c.counts[i] > 0 {
			n = int(c.counts[i]) // ignore the entries that were appended since the counts were taken
		}
		files[i] = text[:n*x.size]
	}
	c.index = files[0]
	c.times = files[1]
	c.lastTime = noTime
	if txns {
		c.open = make(map[int64]model.Offset)
	}
	var err error
	c.txns, err = format.ParseTxns(files[2])
	return err
}

// take verifies the index entries that refer to the batch at pos.
func (c *indexCheck) take(l *Log, b batch.Batch, pos int64) error {
	c.maxTime = max(c.maxTime, b.MaxTimestamp())
	// An offset index entry must point to the start of a batch, and that batch must not start after its offset.
	for ; len(c.index) > 0 && format.IndexPos(c.index) <= pos; c.index = c.index[format.IndexEntrySize:] {
		at := c.base + model.Offset(format.IndexOffset(c.index))
		if format.IndexPos(c.index) != pos || at < b.BaseOffset() {
			return fmt.Errorf("%w: offset index entry for offset %d at byte %d",
				format.ErrCorrupt, at, format.IndexPos(c.index))
		}
	}
	// A time index entry must have the largest timestamp so far.
	for ; len(c.times) > 0 &&
		c.base+model.Offset(format.TimeOffset(c.times)) <= b.LastOffset(); c.times = c.times[format.TimeEntrySize:] {
		if c.lastTime = format.TimeOf(c.times); c.lastTime != c.maxTime {
			return fmt.Errorf("%w: time index entry with timestamp %d, expected %d",
				format.ErrCorrupt, c.lastTime, c.maxTime)
		}
	}
	if c.open == nil || !b.Transactional() {
		return nil
	}
	id := b.Producer().ID
	first, open := c.open[id]
	if !b.Control() {
		if !open {
			c.open[id] = b.BaseOffset()
		}
		return nil
	}

	// This batch is a marker. An index entry must match an abort marker, and an aborted transaction with data in this
	// segment must have an entry. The entry's first offset may be in an earlier segment.
	delete(c.open, id)
	kind, _, ok := l.marker(b)
	aborts := ok && kind == batch.Abort
	listed := len(c.txns) > 0 && c.txns[0].Last <= b.LastOffset()
	if listed {
		t := c.txns[0]
		c.txns = c.txns[1:]
		if aborts && t.Last == b.LastOffset() && t.Producer == id && (!open || t.First <= first) {
			return nil
		}
	}
	if listed || aborts && open {
		return fmt.Errorf("%w: transaction index entry for the marker at offset %d", format.ErrCorrupt, b.LastOffset())
	}
	return nil
}

// end checks that no index entries remain after the last batch of a closed segment.
func (c *indexCheck) end(closed bool) error {
	switch {
	case !closed:
	case len(c.index) > 0, len(c.times) > 0, c.open != nil && len(c.txns) > 0:
		return fmt.Errorf("%w: an index has entries beyond the end of the segment", format.ErrCorrupt)
	case c.lastTime != c.maxTime:
		return fmt.Errorf("%w: the time index ends with timestamp %d, expected %d",
			format.ErrCorrupt, c.lastTime, c.maxTime)
	}
	return nil
}

// readCheck is the reusable state of a verification.
type readCheck struct {
	scan.Scanner
	want scan.Evidence
}

// newReadCheck returns a readCheck, which the caller puts into s.readChecks after use.
func (s *Syncer) newReadCheck() *readCheck {
	if r, ok := s.readChecks.Get().(*readCheck); ok {
		return r
	}
	return new(readCheck)
}

// start prepares r to verify a segment from pos on, reading window bytes at a time.
func (r *readCheck) start(f io.ReaderAt, v view, pos int64, window int) {
	r.Reset(scan.File{
		Reader:   f,
		Size:     v.size,
		Start:    pos,
		Window:   window,
		Base:     v.s.base,
		Limit:    v.next,
		Evidence: &r.want,
	})
}

// verifySkipped verifies the batches around an offset for which a read found no batch. The
// cause is either compaction or a corrupt base offset, possibly in the previous segment.
func (l *Log) verifySkipped(r *readCheck, gen uint32, offset model.Offset) error {
	l.mu.Lock()
	i := l.findLocked(offset)
	l.mu.Unlock()
	v, ok := l.viewAt(gen, i)
	if !ok {
		return nil
	}
	h, err := l.acquire(&v.s.file, v.s.base, format.LogSuffix, 0)
	if err == nil {
		_, _, err = l.boundary(r, h, v, offset+1)
		h.unpin()
	}
	if err == nil {
		return nil
	}
	l.waitTruncation()
	if l.changedSince(gen) {
		return nil
	}
	return l.readError(v.s, err)
}

// VerifyChunk verifies the batches of a chunk that Read returned for the given offset. If a batch
// is corrupt, VerifyChunk records the corruption so that Recover can repair the log, and returns
// ErrCorrupt. It allocates only for a chunk that Preloads.
func (l *Log) VerifyChunk(c *Chunk, from model.Offset) error {
	if c.n == 0 {
		return nil
	}
	r := l.disk.newReadCheck()
	defer l.disk.readChecks.Put(r)
	l.mu.Lock()
	// Copy the epochs into the pooled slice, so that they can be used without the lock and without an allocation.
	own := r.want.Epochs[:0]
	r.want = l.expectLocked()
	r.want.Epochs = append(own, r.want.Epochs...)
	gen := l.gen
	i := l.findLocked(c.s.base)
	gaps := c.s.gaps
	l.mu.Unlock()
	v, ok := l.viewAt(c.gen, i)
	if !ok || v.s != c.s || gen != c.gen {
		return l.usable() // the segments have changed since the read, perhaps to repair these batches
	}
	c.preloadStart()
	r.start(c.h.f, v, c.off, int(min(c.n+batch.HeaderSize, scrubWindow)))
	// The read has skipped offsets, so the batch that should have been returned may be the corrupt batch.
	if first := r.Header(); first != nil && first.BaseOffset() > from {
		if err := l.verifySkipped(r, c.gen, from); err != nil {
			return err
		}
		r.start(c.h.f, v, c.off, int(min(c.n+batch.HeaderSize, scrubWindow)))
	}
	gap := false
	for r.Pos() < c.off+c.n {
		b, err := r.Next()
		if err != nil {
			l.waitTruncation()
			if l.changedSince(c.gen) {
				return l.usable()
			}
			return l.readError(v.s, fmt.Errorf("segment %d at byte %d: %w", v.s.base, r.Pos(), err))
		}
		gap = gap || b.BaseOffset() > from || b.NextOffset() <= from
		from = b.NextOffset()
	}
	if !gap || gaps || !r.want.Dense {
		return nil
	}
	// The chunk has an offset gap. Verify the whole segment to distinguish earlier compaction from
	// a corrupt base offset.
	err := segmentScrub{log: l, view: v}.run(context.Background())
	l.mu.Lock()
	// Remember a good result, or every fetch with a gap would scan the whole segment again.
	v.s.gaps = err == nil
	l.mu.Unlock()
	if errors.Is(err, ErrCorrupt) {
		return err
	}
	return nil
}

// confirmAge returns an error if a segment has a batch newer than the last entry of its time
// index. Retention on a leader removes records from all replicas, so it must not rely on a
// file without a checksum.
func (l inspector) confirmAge(v view) error {
	if v.size == 0 {
		return nil
	}
	newest, at, err := l.times(v.s)
	if err != nil {
		return err
	}
	h, err := l.acquire(&v.s.file, v.s.base, format.LogSuffix, 0)
	if err != nil {
		return err
	}
	defer h.unpin()
	pos, err := l.indexed(v, at)
	if err != nil {
		return err
	}
	found := int64(noTime)
	err = l.scan(h, pos, v.size, func(b batch.Batch, _ int64) bool {
		found = max(found, b.MaxTimestamp())
		return true
	})
	// Get the timestamp again, because the active segment's largest timestamp can change during the scan.
	if now, _, _ := l.times(v.s); err == nil && found > max(newest, now) {
		err = fmt.Errorf("%w: the time index ends with timestamp %d, the segment has %d",
			format.ErrCorrupt, newest, found)
	}
	return err
}
