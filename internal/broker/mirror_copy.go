package broker

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// A standby cluster keeps mirror topics, whose records have the same offsets as in the source cluster, so that a
// consumer at offset 500 can continue at 500 after a failover. Partition.Write cannot do that: it assigns new offsets,
// and rejects writes to a mirror. The standby's copier therefore appends with Partition.Copy on the mirror's leader,
// and the followers replicate the batches like any others.

// Copied is the result of a copy whose batches have been written to the leader's log, but may not be replicated yet.
type Copied struct {
	// Committed receives nil once the batches are below the high watermark. After an error, it is unknown whether they
	// will be committed.
	Committed <-chan error

	last *Write
}

// CanCopy returns the error with which Copy would reject any batches now.
func (p *Partition) CanCopy(epoch model.Epoch) error {
	// A promotion may end the mirror right after this check. That is safe, because a promotion raises the leader epoch,
	// and the log then rejects the append.
	_, err := p.leadForCopy(epoch)
	switch {
	case err != nil:
		return err
	case !p.Topic.isMirror():
		return errNoMirror
	case p.Log().LogDir().Full():
		return storage.ErrFull
	}
	return nil
}

// Copy appends batches from a standby's source cluster at the offsets that they carry, which must continue the log. The
// list must not be empty, and the caller must have verified the CRCs. Copy overwrites the batches' leader epoch, and
// returns when they are written. After an error, the log may have some of the first batches.
//
// The caller must call Broker.FlushJournals soon afterwards, so that the copies to many partitions share one sync.
func (p *Partition) Copy(epoch model.Epoch, batches []batch.Batch) (Copied, error) {
	return p.appendCopied(epoch, batches, false, func() error { return p.CanCopy(epoch) })
}

// leadForCopy is Lead with the checks of a write with acks=all.
func (p *Partition) leadForCopy(epoch model.Epoch) (*replica.Role, error) {
	role, err := p.Lead(epoch)
	if err == nil {
		err = p.writable()
	}
	if err == nil && !p.enoughISR() {
		err = ErrNotEnoughReplicas
	}
	return role, err
}

// appendCopied writes batches at the offsets that they carry, unless admit returns an error. If restored is set, their
// retention counts from this call.
func (p *Partition) appendCopied(
	epoch model.Epoch, batches []batch.Batch, restored bool, admit func() error,
) (Copied, error) {
	// Only the last batch gets a Write that waits for replication. If an earlier batch fails, the last one fails too.
	committed := make(chan error, 1)
	last := NewWrite(func(w *Write) { committed <- w.Err })
	last.p = p
	last.Acks = AcksAll
	p.outcomes.start(last)
	// Check only after the write is counted, so that awaitQuiet cannot miss a write that is admitted.
	if err := admit(); err != nil {
		last.finish(err)
		return Copied{}, err
	}
	written := make(chan error, 1)
	last.Done = func(a *storage.Append) {
		err := a.Err
		a.Batch = nil // a write that waits for the followers must not keep the caller's buffer alive
		last.written(a)
		written <- err
	}
	earlier := make([]storage.Append, len(batches)-1)
	appends := make([]*storage.Append, len(batches))
	for i, b := range batches {
		a := &last.Append
		if i < len(earlier) {
			a = &earlier[i]
		}
		a.Batch = b
		a.Epoch = epoch
		a.Copied = true
		a.Restored = restored
		a.SkipOffsets = true
		a.More = true
		appends[i] = a
	}
	// While batching is raised, the followers are not woken until the caller's FlushJournals (read_pipeline.go).
	p.batching.Add(1)
	p.Log().AppendAll(appends...)
	err := <-written
	p.batching.Add(-1)
	if errors.Is(err, storage.ErrOffset) {
		return Copied{}, fmt.Errorf("%w: %s", ErrMisplaced, err.Error())
	}
	if err != nil {
		return Copied{}, err
	}
	p.countCopied(batches)
	return Copied{Committed: committed, last: last}, nil
}

func (p *Partition) countCopied(batches []batch.Batch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.traffic.writes++
	for _, b := range batches {
		p.traffic.records += int64(b.Count())
		p.traffic.bytesIn += int64(len(b))
	}
}
