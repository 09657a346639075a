package storage

import (
	"errors"
	"fmt"
	"math"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/cleanup"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/producer"
)

// This file is the first half of the append path. It takes appends from a log's queue, assigns their offsets and stages
// them, which means that it collects them in memory for one write. append_write.go then writes the staged batches.
//
// A log has no goroutine of its own. The caller of Append that finds the queue idle becomes the log's writer, the only
// goroutine that may change the log. Say that batches B and C arrive while the writer is writing batch A. Their callers
// only enqueue them and return, and the writer then writes B and C with a single system call. Under load, the writes
// therefore get larger instead of more numerous. Truncations and other changes go through the same queue (Log.do), so
// they need no lock to exclude appends.

const (
	// maxWrite and maxVec bound one combined write; a single larger batch is
	// written whole.
	maxWrite = 8 << 20
	maxVec   = 512

	// maxRounds is how many times a caller of Append drains the append queue before a new goroutine
	// takes over, so that no caller is kept writing the batches of other callers indefinitely.
	maxRounds = 16
)

// Append is a request to append one batch to a log. The caller sets the input fields and owns the
// value again once Done has been called. Reusing it avoids an allocation.
type Append struct {
	// Batch is exactly one batch. On a leader, the base offset and leader epoch are written into
	// its bytes. The caller must not modify them until Done is called.
	Batch batch.Batch

	// Epoch is the leader epoch in which the caller appends. A leader must have passed it to SetLeaderEpoch, and a
	// follower to SetFollowerEpoch.
	Epoch model.Epoch

	// MaxTimestamp and MaxTimestampOffset (the offset delta of the first record with that
	// timestamp) are results of batch validation. Storage uses only the batch header.
	MaxTimestamp       int64
	MaxTimestampOffset model.Offset

	// Replica means that the batch already has its offset and epoch (follower and Raft appends).
	// The caller has verified its CRC. Offsets may have gaps.
	Replica bool

	// SkipOffsets lets a leader skip offsets: if the batch's base offset is beyond the log end offset, the batch keeps
	// it. A restore from a backup leaves such a gap (offset_gap.go).
	SkipOffsets bool

	// Copied means that a leader appends a batch which another log has already accepted, so neither the batch's size
	// nor its producer is checked. The batch must continue the log at its own base offset (see Continues). SkipOffsets
	// must be set too.
	Copied bool

	// Restored means that the batch comes from a backup, so its retention counts from this append (retention_late.go).
	Restored bool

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

	// Verify means that a transactional batch is accepted only if its transaction is already open on this log, or if
	// Guard shows that the coordinator has verified the transaction (KIP-890, producer/guard.go). After ErrUnverified,
	// Guard holds the value to pass in the retry. Bumps means that the producer uses transaction.version 2, which bumps
	// its epoch for each transaction.
	Verify, Bumps bool
	Guard         producer.Guard

	// AfterGap means that an earlier batch of the producer was rejected and may be missing. The log then rejects this
	// batch if it has no state for the producer. Normally an unknown producer may start at any sequence number, which
	// would let this batch overtake the rejected batch.
	AfterGap bool

	// Rejection, if set, is the result of the append unless the batch is a Duplicate. It applies only to the data
	// batches of idempotent producers.
	Rejection error

	// AdmitProducer, if set, is called on the log's writer before an otherwise valid batch adds a producer to the log's
	// state. Its error rejects the batch. It must not block.
	AdmitProducer func(batch.Batch) error

	// More means that the caller is appending to several logs, and calls LogDir.FlushJournal when all appends are done.
	// The appends then share one sync of the log directory's write-ahead journal.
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

	late bool // the batch's retention counts from this append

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
	late   cleanup.Arrival         // the offsets of the late batches in vecs; To is 0 if there are none

	unsynced      int64 // records written since the last sync request
	unsyncedBytes int64 // bytes written since the last sync request
	typical       int64 // moving average of the sizes of the writes, each counted as at most usualLimit
	allocated     int64 // end of the file's preallocated blocks; 0 = none
	step          int64 // size of the last preallocation
	journaled     bool  // the journal took the previous write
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

// push enqueues the linked appends from first to last, and drains the queue if no other goroutine is draining it.
func (l *Log) push(first, last *Append) {
	switch drain, next := l.queue.push(first, last); {
	case next != nil: // the log was replaced, by a move to another log directory or by a repair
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
			// The operation must see every append that was queued before it.
			l.commit()
			a.op(l)
			if l.onForwarded != nil { // the operation has replaced l with a new Log
				l.forwardQueue(list)
				return
			}
			continue
		}
		l.stage(a)
	}
	l.commit()
}

// forwardQueue hands the appends in list, and all appends queued after them, to the Log that has replaced l.
func (l *Log) forwardQueue(list *Append) {
	l.queue.forward(list, l.next.Load())
	forwarded := l.onForwarded
	l.onForwarded = nil
	forwarded()
}

// stage validates one append and adds it to the pending write.
func (l *Log) stage(a *Append) {
	a.Base = model.NoOffset
	a.End = model.NoOffset
	a.Start = l.StartOffset()
	a.Duplicate = false
	a.AppendTime = -1
	w := l.writer
	// An idle log has no write buffers. The Syncer's sweep frees them again when the appends stop.
	if w == nil {
		w = &writer{}
		l.writer = w
		l.disk.activate(l, l.hasProducers())
		l.countIndexes()
	}
	if len(w.staged) == 0 {
		l.begin()
	}
	if a.Err = l.accept(a); a.Err == nil && !a.Duplicate {
		l.place(a)
	}
	a.prev = nil
	// Rejected appends and duplicates are staged too, so that the Done callbacks run in append order.
	w.staged = append(w.staged, a)
	if w.bytes >= maxWrite || len(w.vecs) >= maxVec || len(w.staged) >= maxVec {
		l.commit()
	}
}

// accept chooses the batch's base offset, and returns an error if the batch may not be appended. It rolls the segment
// if the batch does not fit.
func (l *Log) accept(a *Append) error {
	if err := l.check(a); err != nil {
		return err
	}
	b := a.Batch
	a.Base = l.writer.next
	if a.Replica || a.SkipOffsets && b.BaseOffset() > a.Base {
		a.Base = b.BaseOffset()
	}
	last := a.Base + model.Offset(b.LastOffsetDelta())
	// Neither the batch's last offset nor the new log end offset may overflow.
	if last < a.Base || last == math.MaxInt64 {
		return fmt.Errorf("%w: offsets %d to %d", ErrOffset, a.Base, last)
	}

	// Roll before checking the producer. Rolling writes the staged batches, and a failure of that write rolls back the
	// producer state on which the check would have relied.
	a.late = a.Restored || l.Late().includes(b)
	if l.mustRoll(b, last, a.late) {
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
	// State that was loaded from a snapshot has only the last batch of each producer, so the retry of an earlier batch
	// looks out of sequence. Load the earlier batches from the log and check again.
	if l.needsBackfill && err != nil && (a.Rejection != nil || errors.Is(err, producer.ErrSequence)) {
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

// place assigns offsets to an accepted batch and adds it to the pending write.
func (l *Log) place(a *Append) {
	w := l.writer
	b := a.Batch
	// The CRC covers neither of these fields, so it stays valid.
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
	if a.late {
		l.Late().stage(a)
	}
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
	// Control types above Commit, such as a leader change, do not end a transaction.
	if !ok || kind > batch.Commit {
		return t, 0, false
	}
	t, ended = l.producers.ApplyMarker(b, epoch)
	return t, kind, ended
}
