package broker

import (
	"context"
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// ErrMisplaced means that imported batches did not get the offsets that they carry.
var ErrMisplaced = errors.New("the partition does not end where the restored records continue")

// Import appends valid batches of a restored topic, which have no producer and continue the log without
// a gap, and waits until they are committed. With retry, it skips the batches that the log already has.
func (p *Partition) Import(ctx context.Context, batches []batch.Batch, retry bool) error {
	role, err := p.Lead(model.NoEpoch)
	if err == nil {
		err = p.writable()
	}
	if err == nil {
		err = p.Topic.Settings().readOnly
	}
	if err == nil && !p.enoughISR() {
		err = ErrNotEnoughReplicas
	}
	if err != nil || len(batches) == 0 {
		return err
	}
	end := p.Log().EndOffset()
	if retry && batches[len(batches)-1].NextOffset() == end {
		if p.High() < end {
			return ErrTimeout
		}
		return nil
	}
	for retry && len(batches) > 1 && batches[0].NextOffset() <= end {
		batches = batches[1:]
	}
	if !storage.Continues(end, batches[0]) {
		return fmt.Errorf("%w: it ends at offset %d instead of %d", ErrMisplaced, end, batches[0].BaseOffset())
	}
	return p.appendImported(ctx, batches, role.Epoch)
}

// appendImported appends the batches like produced ones, so the log assigns their offsets. They are the
// intended ones unless a batch is rejected or a producer writes at the same time.
func (p *Partition) appendImported(ctx context.Context, batches []batch.Batch, epoch model.Epoch) error {
	finished := make(chan error, 1)
	last := NewWrite(func(w *Write) { finished <- w.Err })
	last.p = p
	last.Acks = AcksAll
	p.outcomes.start(last)
	if err := p.Topic.Settings().readOnly; err != nil { // again, now that the write is counted; see awaitQuiet
		last.finish(err)
		return err
	}
	appends := make([]*storage.Append, len(batches))
	intended := make([]model.Offset, len(batches))
	end := p.Log().EndOffset()
	for i, b := range batches {
		appends[i] = &last.Append
		if i < len(batches)-1 {
			appends[i] = &storage.Append{}
		}
		appends[i].Batch = b
		appends[i].Epoch = epoch
		appends[i].Leap = storage.IsLeap(end, b.BaseOffset())
		intended[i] = b.BaseOffset()
		end = b.NextOffset()
	}
	p.Log().AppendAll(appends...)
	var err error
	select {
	case err = <-finished:
	case <-ctx.Done():
		last.Abandon(ErrTimeout)
		err = <-finished
	}
	for i, a := range appends {
		if a.Base != model.NoOffset && a.Base != intended[i] && a.Err == nil {
			return fmt.Errorf("%w: the batch of offset %d was written at %d", ErrMisplaced, intended[i], a.Base)
		}
		if a.Err != nil {
			return a.Err
		}
	}
	return err
}

// ImportEnd returns the offset at which an interrupted import continues, and the header of the batch before it, or nil
// if the local log has none. The error is ErrTimeout while the log has uncommitted records.
func (p *Partition) ImportEnd() (end model.Offset, last batch.Batch, _ error) {
	if _, err := p.Lead(model.NoEpoch); err != nil {
		return 0, nil, err
	}
	log := p.Log()
	end = log.EndOffset()
	if p.High() < end {
		return 0, nil, ErrTimeout
	}
	if end == log.StartOffset() {
		return end, nil, nil
	}
	chunk, err := log.Read(end-1, end, 1, true)
	if err != nil {
		return 0, nil, err
	}
	defer chunk.Close()
	if chunk.Len() == 0 { // compaction has removed it
		return end, nil, nil
	}
	last = make(batch.Batch, batch.HeaderSize)
	if n, err := chunk.ReadAt(last, 0); n < len(last) {
		return 0, nil, err
	}
	return end, last, nil
}
