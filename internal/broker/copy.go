package broker

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// Copied stands for batches that are in the leader's log.
type Copied struct {
	// Committed receives nil when they are below the high watermark, or else the reason why that is unknown.
	Committed <-chan error

	last *Write
}

// CanCopy returns the error with which Copy would reject any batches now.
func (p *Partition) CanCopy(epoch model.Epoch) error {
	// A promotion raises the leader epoch, so the log rejects a copy that passes this check just before it.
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

// Copy appends batches of a standby's source at their own offsets, which must continue the log. There must be at least
// one, and their CRCs must have been verified. It sets their leader epoch, and returns when they are written. After an
// error, the log may have the first few.
//
// The caller must call Broker.FlushJournals soon afterwards, so that the copies to many partitions share one sync.
func (p *Partition) Copy(epoch model.Epoch, batches []batch.Batch) (Copied, error) {
	return p.appendCopied(epoch, batches, func() error { return p.CanCopy(epoch) })
}

// leadForCopy is Lead with the checks of a write with acks=all.
func (p *Partition) leadForCopy(epoch model.Epoch) (*Role, error) {
	role, err := p.Lead(epoch)
	if err == nil {
		err = p.writable()
	}
	if err == nil && !p.enoughISR() {
		err = ErrNotEnoughReplicas
	}
	return role, err
}

// appendCopied writes batches at the offsets that they carry, unless admit returns an error. Only the last one has a
// Write, because it fails if any other does.
func (p *Partition) appendCopied(epoch model.Epoch, batches []batch.Batch, admit func() error) (Copied, error) {
	committed := make(chan error, 1)
	last := NewWrite(func(w *Write) { committed <- w.Err })
	last.p = p
	last.Acks = AcksAll
	p.outcomes.start(last)
	if err := admit(); err != nil { // after the write is counted; see awaitQuiet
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
		a.Leap = true
		a.More = true
		appends[i] = a
	}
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
