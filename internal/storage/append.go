package storage

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/producer"
)

const (
	// maxWrite and maxVec bound one combined write; a single larger batch is
	// written whole.
	maxWrite = 8 << 20
	maxVec   = 512

	// maxRounds is how many times a caller of Append drains the append queue before a new goroutine
	// takes over, so that no caller is kept writing the batches of other callers indefinitely.
	maxRounds = 16

	// maxUnsynced is the number of unsynced bytes that triggers a sync, regardless of the flush
	// policy. A segment is synced when it is rolled. If the whole segment were still dirty at that
	// point, all writes would stall until the segment reached the disk, especially when many
	// partitions roll at once.
	maxUnsynced = 4 << 20
)

// Append is a request to append one batch to a log. The caller sets the input fields and owns the
// value again once Done has been called. Reusing it avoids an allocation.
type Append struct {
	// Batch is exactly one batch. On a leader, the base offset and leader epoch are written into
	// its bytes. The caller must not modify them until Done is called.
	Batch batch.Batch

	// Epoch is the leader epoch of the append: the one passed to SetLeaderEpoch on a leader, or to
	// SetFollowerEpoch on a follower.
	Epoch model.Epoch

	// MaxTimestamp and MaxTimestampOffset (the offset delta of the first record with that
	// timestamp) are results of batch validation. Storage uses only the batch header.
	MaxTimestamp       int64
	MaxTimestampOffset model.Offset

	// Replica means that the batch already has its offset and epoch (follower and Raft appends).
	// The caller has verified its CRC. Offsets may have gaps.
	Replica bool

	// Leap means that a leader keeps the batch's base offset, if that is beyond the log end offset (leap.go).
	Leap bool

	// Copied means that a leader appends a batch which another log has accepted, so neither its size nor its
	// producer is checked. It must continue the log at its own base offset (see Continues), and needs Leap.
	Copied bool

	// FetchOffset is the offset at which a follower fetched the batch. If the log has since been
	// truncated below that offset, the append fails with ErrFenced, because the batch would leave a
	// gap.
	FetchOffset model.Offset

	// TxnVersion is the transaction.version of the coordinator that wrote a marker. From version 2,
	// the marker's epoch must be greater than the producer's.
	TxnVersion int16

	// Coordinated means that a coordinator appends the batch. Its records have no sequence numbers,
	// and the caller has already called AdmitTxn or AdmitMarker.
	Coordinated bool

	// Verify means that a transactional batch requires an open transaction or a valid Guard; see
	// guard.go. After ErrUnverified, Guard holds the value to pass in the retry. Bumps means that
	// the producer uses transaction.version 2.
	Verify, Bumps bool
	Guard         producer.Guard

	// AfterGap means that an earlier batch of the producer was rejected and may be missing. The batch is
	// then not accepted as the first of a producer that the log does not know.
	AfterGap bool

	// More means that the caller is appending to several logs, and calls LogDir.FlushJournal when all
	// appends are done. They then share one sync of the journal.
	More bool

	// Done is called once, in append order, when the batch has been written (not necessarily
	// flushed) or rejected. It must not block or call methods of the log other than Append and
	// accessors.
	Done func(*Append)

	// The following fields hold the result of the append.
	Base       model.Offset // base offset of the batch, or of the original if Duplicate
	End        model.Offset // the batch is durable once the flushed offset reaches End
	Start      model.Offset // log start offset
	Duplicate  bool         // an idempotent producer had already appended this batch
	AppendTime int64        // in milliseconds with LogAppendTime, otherwise -1
	Err        error

	next *Append
	op   func(*Log) // if set, the entry is an operation to run on the log instead of an append

	// prev is the preceding append of the same AppendAll call. It is cleared once this append is
	// accepted or rejected.
	prev *Append
}

// writer holds the pending write of a log and its buffers. It is released when the log becomes
// idle.
type writer struct {
	staged []*Append // in order, including rejected appends and duplicates
	vecs   [][]byte  // batches to write, in order
	bytes  int64     // total size of vecs
	next   model.Offset
	txns   []format.AbortedTxn     // added to the transaction index by this write
	done   []producer.CompletedTxn // transactions to publish after this write

	unsynced      int64 // records written since the last sync request
	unsyncedBytes int64 // bytes written since the last sync request
	typical       int64 // moving average of the sizes of the writes, each counted as at most usualLimit
	allocated     int64 // end of the file's preallocated blocks; 0 = none
	step          int64 // size of the last preallocation
	warm          bool  // the log has had more than one write since it was last idle
	written       bool  // the active segment has been written since its spare blocks were last released
	flushing      bool  // a sync for flush.ms is scheduled
}

// Append appends a batch to the log. Appends from one goroutine keep their order. The calling
// goroutine may also write batches that other callers have queued.
func (l *Log) Append(a *Append) { l.push(a, a) }

// AppendAll appends several batches so that they can share one write. Replicated and copied batches
// are consecutive: if one is rejected, so are the rest, because the log would otherwise have an
// undetected gap. The caller owns all of them again when the last one is done.
func (l *Log) AppendAll(as ...*Append) {
	if len(as) == 0 {
		return
	}
	for i, a := range as[1:] {
		as[i].next = a
		a.prev = as[i]
	}
	l.push(as[0], as[len(as)-1])
}

func (l *Log) push(first, last *Append) {
	switch drain, next := l.queue.push(first, last); {
	case next != nil: // the log has moved to another log directory
		next.push(first, last)
	case drain:
		l.drain()
	}
}

// drain processes the queue until it is empty.
func (l *Log) drain() {
	for range maxRounds {
		list := l.queue.take()
		if list == nil {
			return
		}
		l.serve(list)
	}
	go l.drain()
}

// serve runs a list of appends and operations in order, with as few writes as possible.
func (l *Log) serve(list *Append) {
	for list != nil {
		a := list
		list = a.next
		a.next = nil
		if a.op != nil {
			l.commit()
			a.op(l)
			if l.passed != nil { // another log has replaced this one
				l.passOn(list)
				return
			}
			continue
		}
		l.stage(a)
	}
	l.commit()
}

// passOn forwards the appends in list, and all appends queued after them, to the log that replaces
// this one.
func (l *Log) passOn(list *Append) {
	l.queue.pass(list, l.next.Load())
	passed := l.passed
	l.passed = nil
	passed()
}

// stage validates one append and adds it to the pending write.
func (l *Log) stage(a *Append) {
	a.Base = model.NoOffset
	a.End = model.NoOffset
	a.Start = l.StartOffset()
	a.Duplicate = false
	a.AppendTime = -1
	w := l.writer
	if w == nil {
		w = &writer{}
		l.writer = w
		l.disk.activate(l)
		l.countIndexes()
	}
	if len(w.staged) == 0 {
		l.begin()
	}
	if a.Err = l.accept(a); a.Err == nil && !a.Duplicate {
		l.place(a)
	}
	a.prev = nil
	w.staged = append(w.staged, a)
	if w.bytes >= maxWrite || len(w.vecs) >= maxVec || len(w.staged) >= maxVec {
		l.commit()
	}
}

// accept returns an error if the batch may not be appended. If the batch does not fit, it rolls the
// segment before checking the producer: rolling writes the staged batches, and a failure of that
// write changes the producer state.
func (l *Log) accept(a *Append) error {
	if err := l.check(a); err != nil {
		return err
	}
	b := a.Batch
	a.Base = l.writer.next
	if a.Replica || a.Leap && b.BaseOffset() > a.Base {
		a.Base = b.BaseOffset()
	}
	last := a.Base + model.Offset(b.LastOffsetDelta())
	if last < a.Base || last == math.MaxInt64 {
		return fmt.Errorf("%w: offsets %d to %d", ErrOffset, a.Base, last)
	}
	if l.mustRoll(b, last) {
		if len(l.writer.staged) > 0 {
			l.commit()
			l.begin()
			return l.accept(a) // check again: the preceding batch may have failed
		}
		if err := l.startSegment(a.Base, last); errors.Is(err, ErrOffset) {
			return err
		} else if err != nil {
			return l.writeError(err)
		}
	}
	err := l.checkProducer(a)
	if l.brief && errors.Is(err, producer.ErrSequence) {
		if len(l.writer.staged) > 0 { // the scan for a producer's earlier batches reads the segment file, so write the staged batches first
			l.commit()
			l.begin()
		}
		l.backfillProducers()
		return l.accept(a)
	}
	return err
}

// begin starts a new pending write, which collects batches for one system call.
func (l *Log) begin() {
	l.writer.next = l.EndOffset()
	l.producers.Begin()
}

// check validates everything about an append except the producer state.
func (l *Log) check(a *Append) error {
	if err := l.usable(); err != nil {
		return err
	}
	b := a.Batch
	if len(b) < batch.HeaderSize || int64(b.Length())+batch.LengthEnd != int64(len(b)) || b.Magic() != 2 ||
		b.LastOffsetDelta() < 0 {
		return fmt.Errorf("%w: %d bytes", ErrInvalid, len(b))
	}
	switch size := int64(len(b)); {
	case a.Replica:
		if a.prev != nil && a.prev.Err != nil {
			return a.prev.Err
		}
		if a.Epoch < l.term {
			return fmt.Errorf("%w: replicated in epoch %d, current epoch is %d", ErrFenced, a.Epoch, l.term)
		}
		if a.FetchOffset > l.writer.next {
			return fmt.Errorf("%w: fetched at offset %d, but the log was truncated to %d",
				ErrFenced, a.FetchOffset, l.writer.next)
		}
		if base := b.BaseOffset(); base < l.writer.next {
			return fmt.Errorf("%w: batch base offset is %d, log end offset is %d", ErrOffset, base, l.writer.next)
		}
		return nil // a follower accepts any batch size from its leader, regardless of segment.bytes
	case a.Copied:
		return l.checkCopied(a)
	case size > int64(l.cfg.SegmentBytes):
		return fmt.Errorf("%w: %d bytes, segment.bytes is %d", ErrTooLarge, size, l.cfg.SegmentBytes)
	case a.Epoch != l.leader:
		return fmt.Errorf("%w: append in epoch %d, current leader epoch is %d", ErrFenced, a.Epoch, l.leader)
	case l.cfg.MaxMessageBytes > 0 && size > int64(l.cfg.MaxMessageBytes) && !b.Control():
		return fmt.Errorf("%w: %d bytes, the limit is %d", ErrMessageTooLarge, size, l.cfg.MaxMessageBytes)
	}
	return nil
}

// checkCopied is the part of check for a copied batch.
func (l *Log) checkCopied(a *Append) error {
	switch {
	case a.prev != nil && a.prev.Err != nil:
		return a.prev.Err
	case a.Epoch != l.leader:
		return fmt.Errorf("%w: copied in epoch %d, current leader epoch is %d", ErrFenced, a.Epoch, l.leader)
	case !Continues(l.writer.next, a.Batch):
		return fmt.Errorf("%w: batch base offset is %d, log end offset is %d",
			ErrOffset, a.Batch.BaseOffset(), l.writer.next)
	}
	return nil
}

// checkProducer validates an append against the producer state. The check does not need offsets,
// which a leader assigns later.
func (l *Log) checkProducer(a *Append) error {
	b := a.Batch
	if l.noProducers || b.Producer().ID < 0 || a.Replica || a.Copied {
		return nil
	}
	if !b.Control() {
		if a.Coordinated {
			return l.producers.CheckEpoch(b.Producer())
		}
		if dup, ok := l.producers.Duplicate(b); ok {
			a.Duplicate = true
			a.Base = dup.Base
			a.End = dup.End
			a.AppendTime = dup.Timestamp
			return nil
		}
		if a.Verify && b.Transactional() {
			if err := l.producers.CheckGuard(b, &a.Guard, a.Bumps, l.disk.now().UnixMilli()); err != nil {
				return err
			}
		}
		if a.AfterGap && !l.producers.Knows(b.Producer().ID) {
			return fmt.Errorf("%w: an earlier batch of producer %d is missing", producer.ErrSequence, b.Producer().ID)
		}
		return l.producers.Check(b)
	}
	if kind, epoch, ok := l.marker(b); ok && kind <= batch.Commit {
		return l.producers.CheckMarker(b.Producer(), epoch, a.TxnVersion)
	}
	return nil
}

// place assigns offsets to an accepted batch and adds it to the pending write.
func (l *Log) place(a *Append) {
	w := l.writer
	b := a.Batch
	if !a.Replica {
		b.SetBaseOffset(a.Base)
		b.SetLeaderEpoch(a.Epoch)
	}
	if b.LogAppendTime() {
		a.AppendTime = b.MaxTimestamp()
	}
	if t, kind, ended := l.applyProducer(b); ended {
		w.done = append(w.done, t)
		if kind == batch.Abort {
			w.txns = append(w.txns, l.producers.Aborted(b.Producer().ID, t))
		}
	}
	a.End = b.NextOffset()
	w.next = a.End
	w.vecs = append(w.vecs, b)
	w.bytes += int64(len(b))
}

// applyProducer updates the producer state with a batch whose offsets are assigned. If the batch
// ends a transaction that was open in this log, kind is commit or abort.
func (l *Log) applyProducer(b batch.Batch) (t producer.CompletedTxn, kind batch.ControlType, ended bool) {
	by := b.Producer()
	if l.noProducers || by.ID < 0 {
		return t, 0, false
	}
	if !b.Control() {
		l.producers.Apply(b)
		return t, 0, false
	}
	kind, epoch, ok := l.marker(b)
	if !ok || kind > batch.Commit {
		return t, 0, false
	}
	t, ended = l.producers.ApplyMarker(b, epoch)
	return t, kind, ended
}

// commit writes the staged batches with one system call, publishes them and runs their callbacks.
func (l *Log) commit() {
	w := l.writer
	if w == nil || len(w.staged) == 0 {
		return
	}
	end := model.NoOffset
	var flushed, sync bool
	if len(w.vecs) > 0 {
		if err := l.write(); err != nil {
			l.producers.Rollback()
			l.failStaged(err)
		} else {
			end = w.next
			flushed, sync = l.publish()
		}
	}
	if l.syncRolled() {
		sync = false
	}
	l.report()
	if end == model.NoOffset {
		return
	}
	if l.notify != nil {
		l.notify.Appended(l, end)
		if flushed {
			l.notify.Flushed(l, end)
		}
	}
	if sync {
		l.syncWrite()
	}
}

// write writes the staged batches to the segment file. After an error, the file contains none of
// them.
func (l *Log) write() error {
	w := l.writer
	s := l.active()
	if err := l.disk.admit(w.bytes, l.vital()); err != nil {
		return err
	}
	if s.file.Load() == nil {
		l.disk.files.await()
	}
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return l.writeError(err)
	}
	defer h.unpin()
	if _, err = h.f.WriteVec(w.vecs, s.size); err == nil && len(w.txns) > 0 {
		err = l.writeTxns(s, w.txns)
	}
	if err == nil {
		l.markDirty(s, h)
		return nil
	}
	err = l.writeError(err)
	if l.disk.Failed() != nil {
		return err
	}
	// Truncate durably, so that the next write cannot mix with remnants of this one (invariant D6).
	if cut := h.f.Truncate(s.size); cut != nil {
		return l.disk.fail(cut)
	}
	w.allocated = 0
	if cut := h.f.Sync(); cut != nil {
		return l.disk.fail(cut)
	}
	return err
}

// vital reports whether the pending write may use the disk reserve because consumers depend on it:
// it holds coordinator state (group membership and offset commits), transaction markers, or batches
// that the leader has already accepted. Writes to a future replica, which has no Notify, are not
// vital, and neither are copied batches, which their source keeps.
func (l *Log) vital() bool {
	if l.writer.staged[0].Copied {
		return false
	}
	return model.InternalTopic(l.tp.Topic) || l.notify != nil && l.writer.staged[0].Replica ||
		!slices.ContainsFunc(l.writer.vecs, func(b []byte) bool { return !batch.Batch(b).Control() })
}

// markDirty pins the active segment's file until it is synced (invariant D5).
func (l *Log) markDirty(s *segment, h *handle) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.writing = true
	if s.dirty == nil {
		s.dirty = h.share()
	}
}

// publish makes the written batches visible to readers. It reports whether the flushed offset
// advanced too, and whether a sync is due.
func (l *Log) publish() (flushed, sync bool) {
	w := l.writer
	s := l.active()
	from := l.EndOffset()
	end := w.next
	l.mu.Lock()
	s.writing = false
	records := int64(0)
	for _, v := range w.vecs {
		b := batch.Batch(v)
		size := int64(len(b))
		last := b.LastOffset()
		s.noteTime(b.MaxTimestamp(), last)
		s.addIndexLocked(last, s.size, size, int64(l.cfg.IndexInterval))
		s.size += size
		if l.epochs.assign(b.LeaderEpoch(), b.BaseOffset()) || l.epochs.beginsAt(b.BaseOffset()) {
			l.sync.epochs = true
		}
		records += int64(b.LastOffsetDelta()) + 1
	}
	if len(w.txns) > 0 {
		s.txns.count += int32(len(w.txns))
		l.hasTxns = true
	}
	l.done = append(l.done, w.done...)
	l.publishOpenTxns()
	l.hintLocked(hint{offset: end, pos: s.size, s: s})
	l.end.Store(int64(end))
	strict := l.cfg.FlushMessages == 1
	if !strict {
		flushed = l.raiseLocked(end)
	}
	w.unsynced += records
	w.unsyncedBytes += w.bytes
	w.written = true
	sync = w.unsynced >= l.cfg.FlushMessages || w.unsyncedBytes >= maxUnsynced || l.disk.files.scarce()
	spill := len(s.index.tail) >= spillBytes || len(s.times.tail) >= spillBytes
	l.mu.Unlock()

	l.touched.Store(true)
	l.disk.bytesOut.Add(float64(w.bytes))
	journaled := l.journalWrite(from)
	switch {
	case journaled:
		if sync = w.unsyncedBytes >= maxUnsynced; sync {
			w.unsynced = 0
			w.unsyncedBytes = 0
		}
	case sync || l.cfg.FlushMs == 0:
		sync = true
		w.unsynced = 0
		w.unsyncedBytes = 0
	case l.cfg.FlushMs != Never && !w.flushing:
		l.flushLater(w)
	}
	if spill {
		l.spillActive()
	}
	if !journaled { // no producer waits for a checkpoint's sync, so it may allocate the blocks
		l.reserveAhead(s)
	}
	return flushed, sync
}

// spillActive writes the active segment's buffered index entries to disk. An error loses no records
// but breaks lookups, so it is handled as a write error of the log directory.
func (l *Log) spillActive() {
	s := l.active()
	err := l.spill(s, &s.index, format.IndexSuffix, format.IndexEntrySize)
	if err == nil {
		err = l.spill(s, &s.times, format.TimeSuffix, format.TimeEntrySize)
	}
	if err != nil {
		// If the disk is full, the entries stay in memory and the write is retried later.
		_ = l.writeError(err)
	}
}

// failStaged sets err on every staged append that depends on the failed write.
func (l *Log) failStaged(err error) {
	end := l.EndOffset()
	for _, a := range l.writer.staged {
		if a.Err == nil && a.End > end { // includes duplicates of staged batches
			a.Base = model.NoOffset
			a.End = model.NoOffset
			a.AppendTime = -1
			a.Duplicate = false
			a.Err = err
		}
	}
}

// report resets the pending write and calls Done for each staged append.
func (l *Log) report() {
	w := l.writer
	clear(w.vecs)
	w.vecs = w.vecs[:0]
	w.bytes = 0
	w.txns = w.txns[:0]
	w.done = w.done[:0]
	for i, a := range w.staged {
		w.staged[i] = nil
		if a.Done != nil {
			a.Done(a)
		}
	}
	w.staged = w.staged[:0]
}

// marker parses the control record of a batch. coordinatorEpoch is set for a transaction marker. ok
// is false if the batch has no valid control record.
func (l *Log) marker(b batch.Batch) (kind batch.ControlType, coordinatorEpoch int32, ok bool) {
	return format.ParseMarker(l.disk.codecs, b)
}
