package broker

import (
	"context"
	"errors"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// `ottla restore --topic` copies a topic from a backup into a running cluster. The records must keep their offsets,
// which a Produce request cannot do, so the command sends them to each leader's Import. The batches have no producer ID
// by which a repeated request could be recognized. Their offsets serve that purpose.

// ErrMisplaced means that imported or copied batches cannot get the offsets that they carry.
var ErrMisplaced = errors.New("the partition does not end where the copied records continue")

// Import appends batches of a restored topic at the offsets that they carry, and waits until they are committed. The
// batches must be valid, have no producer, and continue the log. retry means that an earlier attempt may have appended
// some of them, which are then skipped.
func (p *Partition) Import(ctx context.Context, batches []batch.Batch, retry bool) error {
	role, err := p.leadForCopy(model.NoEpoch)
	if err == nil {
		err = p.Topic.Settings().readOnly
	}
	if err != nil || len(batches) == 0 {
		return err
	}
	defer p.sendArrivals(ctx, role)
	end := p.Log().EndOffset()
	// The earlier attempt has appended everything. Report success only once that is replicated.
	if retry && batches[len(batches)-1].NextOffset() == end {
		if p.High() < end {
			return ErrTimeout
		}
		return nil
	}
	// Always keep the last batch, so that a log which ends beyond the request fails with ErrMisplaced.
	for retry && len(batches) > 1 && batches[0].NextOffset() <= end {
		batches = batches[1:]
	}
	settings := p.Topic.Settings()
	expires := settings.Delete && settings.RetentionMs >= 0
	copied, err := p.appendCopied(role.Epoch, batches, expires, func() error { return p.Topic.Settings().readOnly })
	p.isrs.b.FlushJournals()
	if err != nil {
		return err
	}
	select {
	case err = <-copied.Committed:
		return err
	case <-ctx.Done():
		copied.last.Abandon(ErrTimeout)
		return <-copied.Committed
	}
}

// ImportEnd returns the offset at which an interrupted import continues. last is the header of the batch before that
// offset, or nil if the local log has no such batch. The error is ErrTimeout while the log has uncommitted records.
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
	if chunk.Len() == 0 { // compaction has removed the batch
		return end, nil, nil
	}
	last = make(batch.Batch, batch.HeaderSize)
	if n, err := chunk.ReadAt(last, 0); n < len(last) {
		return 0, nil, err
	}
	return end, last, nil
}
