package broker

import (
	"cmp"
	"errors"
	"sync/atomic"

	"ottla.dev/ottla/internal/broker/schemacheck"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/producer"
)

// This file takes a produced batch from the request to its acknowledgment. No goroutine waits on the way, so one
// connection can have many batches in flight that share a sync. Partition.Write validates the batch and passes it to
// the log. The log calls Write.written once the batch is in the file. A write with acks=0 is then done. With acks=1 it
// waits in a queue for the leader's sync (if flush.messages is 1), and with acks=all for the high watermark, until
// Partition.wakeAndUnlock finishes it.

// AcksAll is the acks value that waits for the high watermark.
const AcksAll = -1

// Write tracks one produced batch from its append to its acknowledgment. The owner sets Acks and
// Finish, passes it to Partition.Write, and may reuse it after Finish is called. Reuse does not
// allocate.
type Write struct {
	// Append is the request to storage. Its result fields are valid once Finish is called.
	storage.Append

	// Acks is 0, 1 or AcksAll.
	Acks int16

	// TxnID is the transactional ID of a transactional batch. It may alias the request buffer.
	// Append.Verify and Append.Bumps determine how the transaction is verified.
	TxnID string

	// Schemas checks the batch if its topic has schema validation, and may block Partition.Write for a lookup. It is
	// nil for the broker's own records, such as the dead letters of share groups.
	Schemas *schemacheck.Request

	// Finish is called exactly once per Partition.Write, from any goroutine, and must not block.
	// Append.Err holds the result.
	Finish func(*Write)

	// Written, if set, is called before Finish, when the batch has been written to the segment
	// file.
	Written func(*Write)

	// Detached, if set, is called after Written, when the write no longer refers to the caller's records and TxnID.
	// Batch is then a copy of the header alone. Detached runs under the partition's lock, and must not block.
	Detached func(*Write)
	header   [batch.HeaderSize]byte

	p    *Partition
	next *Write // link in one of the partition's lists; guarded by Partition.mu
	late error  // the error from a call to Abandon before the write started waiting; guarded by the partition's mu

	// returned is set, for a write with More, once Partition.Write has returned. If the batch is
	// appended after that, the caller's FlushJournals may have missed it.
	returned atomic.Bool

	// counted is set while Partition.outcomes counts the write as started, but not as finished.
	counted bool

	verification *verification // the verification that released this write, until the log has processed it
}

// NewWrite returns a Write with the given Finish callback.
func NewWrite(finish func(*Write)) *Write {
	w := &Write{Finish: finish}
	w.Append.Done = w.written
	return w
}

// Write validates one produced batch and appends it. It modifies records in place, and the caller
// must keep them valid until Finish or Detached is called. now is in Unix milliseconds. All results, including
// errors, are delivered through Finish.
//
// Writes from one caller are appended in the order of the calls. A caller that sets w.More must call
// Broker.FlushJournals soon afterwards, and must not reuse w before Write has returned.
func (p *Partition) Write(w *Write, records []byte, now int64) {
	if w.More {
		w.returned.Store(false)
		defer w.returned.Store(true)
		p.batching.Add(1)
		defer p.batching.Add(-1)
	}
	// A Write is reused, so reset the state of its last batch.
	w.p = p
	p.outcomes.start(w)
	w.late = nil
	w.Append.Err = nil
	w.Append.Rejection = nil
	w.Guard = 0
	role, err := p.Lead(model.NoEpoch)
	if err == nil {
		err = p.writable()
	}
	if err != nil {
		w.finish(err)
		return
	}
	// Load the settings only after the write is counted. When a topic becomes read-only, awaitQuiet then either waits
	// for this write, or the write sees the new state.
	s := p.Topic.Settings()
	if s.readOnly != nil {
		w.finish(s.readOnly)
		return
	}
	if w.Acks == AcksAll && !p.enoughISR() {
		// The partition also has no ISR if its leadership or its disk was lost since the check above.
		_, lost := p.Lead(model.NoEpoch)
		w.finish(cmp.Or(lost, ErrNotEnoughReplicas))
		return
	}
	if err := w.admit(p, s, records, now); err != nil {
		w.finish(err)
		return
	}

	// A record must not get an offset that a restore or a failover has skipped (gaps.go).
	p.passGaps(s.gaps[p.Index], role.Epoch)
	w.Append.Epoch = role.Epoch
	// If an earlier batch of the producer waits for its transaction to be verified, this batch must not overtake it.
	if w.Verify && w.Batch.Transactional() && p.hold(w) {
		return
	}
	p.Log().Append(&w.Append)
}

// FlushJournals starts the syncs and the replication of the appends that were made with More. It does not wait.
func (b *Broker) FlushJournals() {
	for _, logDir := range b.cfg.LogDirs {
		logDir.FlushJournal()
	}
	b.deferredWatchers.hurry()
}

// admit validates the records against the topic's settings, and stores the resulting batch in w.
func (w *Write) admit(p *Partition, s *Settings, records []byte, now int64) error {
	size, err := batch.Peek(records)
	if err != nil {
		return err
	}
	if size != len(records) {
		return errors.Join(batch.ErrInvalid, errors.New("a produce request must have exactly one batch per partition"))
	}
	b := batch.Batch(records)
	if b.BaseOffset() == 0 && size > int(s.MaxMessageBytes) {
		return ErrTooLarge
	}
	rules := s.rules
	rules.Now = now
	if s.ValidateKeys || s.ValidateValues {
		return w.admitWithSchemas(p, s, b, rules)
	}
	return w.validate(p, b, rules)
}

// validate checks the records of a batch, and stores the resulting batch in w.
func (w *Write) validate(p *Partition, b batch.Batch, rules batch.Rules) error {
	res, err := p.Topic.codecs.Validate(b, rules)
	if err != nil {
		return err
	}
	w.Append.Batch = res.Batch
	w.Append.MaxTimestamp = res.MaxTimestamp
	w.Append.MaxTimestampOffset = res.OffsetOfMaxTimestamp
	return nil
}

func (p *Partition) enoughISR() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lead != nil && p.lead.EnoughISR()
}

// written is storage's callback for a batch that has been written to the file or rejected.
func (w *Write) written(*storage.Append) {
	// The append was completed late, and the caller's FlushJournals may already have run.
	if w.More && w.returned.Load() {
		w.p.isrs.b.FlushJournals()
	}
	// The first batch of a transaction comes here twice: the log rejects it as unverified, and gets it again after the
	// coordinator's confirmation (txn_verify_write.go).
	if w.verification != nil && w.p.resent(w) {
		return
	}
	if w.Err == producer.ErrUnverified {
		w.p.unverified(w)
		return
	}
	if w.Err != nil {
		w.finish(w.Err)
		return
	}
	if w.Acks == 0 {
		w.p.mu.Lock()
		w.p.wroteLocked(w)
		w.p.mu.Unlock()
		w.finish(nil)
		return
	}
	if w.Written != nil {
		w.Written(w)
	}
	p := w.p
	p.mu.Lock()
	p.wroteLocked(w)
	if w.Detached != nil { // under the lock, because Abandon reads Batch
		copy(w.header[:], w.Batch)
		w.Batch = w.header[:]
		w.Detached(w)
	}

	// Queue the write, unless its offset has already been reached or it was abandoned during the append.
	var err error
	switch {
	case p.lead == nil:
		err = p.notLeaderErrLocked()
	case w.Acks == AcksAll && p.lead.High() < w.End:
		if err = w.late; err == nil {
			p.onHigh.push(w)
			p.mu.Unlock()
			return
		}
	case w.Acks != AcksAll && p.acknowledgedLocked() < w.End:
		if err = w.late; err == nil {
			p.onFlush.push(w)
			p.mu.Unlock()
			return
		}
	}
	p.mu.Unlock()
	w.finish(err)
}

func (w *Write) finish(err error) {
	if w.counted {
		w.counted = false
		w.p.outcomes.finish(err)
	}
	w.Append.Err = err
	w.Finish(w)
}

// Abandon fails a waiting write with err, for example ErrTimeout. A write whose append is still in
// flight fails after the append, if it would then have to wait. Abandon has no effect on a finished
// write, which must not be reused concurrently.
func (w *Write) Abandon(err error) {
	p := w.p
	p.mu.Lock()
	waits := p.onHigh.remove(w) || p.onFlush.remove(w) || p.unholdLocked(w)
	w.late = err
	p.mu.Unlock()
	if waits {
		w.finish(err)
	}
}

// takeWritesLocked removes and returns all waiting writes, for the end of a leadership.
func (p *Partition) takeWritesLocked() writes {
	all := p.onHigh
	all.append(&p.onFlush)
	p.onHigh = writes{}
	p.onFlush = writes{}
	held := p.takeHeldLocked()
	all.append(&held)
	return all
}

// writes is an intrusive queue of parked writes.
type writes struct{ head, tail *Write }

// push inserts w in order of End. Appends finish in order, so w goes to the tail unless it is a
// duplicate, which waits for an older offset.
func (q *writes) push(w *Write) {
	if q.tail == nil || q.tail.End <= w.End {
		w.next = nil
		if q.tail == nil {
			q.head = w
		} else {
			q.tail.next = w
		}
		q.tail = w
		return
	}
	at := &q.head
	for *at != nil && (*at).End <= w.End {
		at = &(*at).next
	}
	w.next = *at
	*at = w
}

func (q *writes) pop() *Write {
	w := q.head
	if w == nil {
		return nil
	}
	q.head = w.next
	w.next = nil
	if q.head == nil {
		q.tail = nil
	}
	return w
}

// popTo moves the writes that wait for offset or less to the end of done.
func (q *writes) popTo(offset model.Offset, done *writes) {
	for q.head != nil && q.head.End <= offset {
		w := q.pop()
		if done.tail == nil {
			done.head = w
		} else {
			done.tail.next = w
		}
		done.tail = w
	}
}

func (q *writes) append(other *writes) {
	if other.head == nil {
		return
	}
	if q.tail == nil {
		*q = *other
		return
	}
	q.tail.next = other.head
	q.tail = other.tail
}

func (q *writes) remove(w *Write) bool {
	var before *Write
	for at := q.head; at != nil; before, at = at, at.next {
		if at != w {
			continue
		}
		if before == nil {
			q.head = w.next
		} else {
			before.next = w.next
		}
		if q.tail == w {
			q.tail = before
		}
		w.next = nil
		return true
	}
	return false
}

func (q *writes) finish(err error) {
	for w := q.pop(); w != nil; w = q.pop() {
		w.finish(err)
	}
}
