package remote

import (
	"context"
	"slices"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/tier/segment"
)

// This file finds what a chain shows about transactions, for a leader that has lost their markers.

// AbortedAt implements broker.RemoteLogs.
func (r *Reader) AbortedAt(ctx context.Context, c *chain.Chain, offset model.Offset) ([]format.AbortedTxn, error) {
	_, meta, err := r.awaitSegment(ctx, c, offset)
	if err != nil {
		return nil, err
	}
	return meta.AbortedIn(offset, offset+1), nil
}

// OpenTxnsAt implements broker.RemoteLogs.
func (r *Reader) OpenTxnsAt(ctx context.Context, c *chain.Chain, end model.Offset) ([]format.ProducerEntry, error) {
	if end <= c.Start {
		return nil, nil
	}
	e, meta, err := r.awaitSegment(ctx, c, end-1)
	if err != nil {
		return nil, err
	}
	if meta.End <= end {
		return withOpenTxns(meta.Producers), nil
	}

	// The chain was cut within this segment, so the segment's producer state is that of a later offset.
	open, err := r.OpenTxnsAt(ctx, c, e.Start)
	if err != nil {
		return nil, err
	}
	blocks := span{first: meta.BlockOf(e.Start), end: meta.BlockOf(end-1) + 1}
	err = r.scanBlocks(ctx, e.Key, meta, blocks, func(block []byte) error {
		return eachBatch(block, e.Start, end, func(b batch.Batch) error {
			open = openAfter(open, b)
			return nil
		})
	})
	return open, err
}

// withOpenTxns returns a new list of the producers that have an open transaction.
func withOpenTxns(producers []format.ProducerEntry) (open []format.ProducerEntry) {
	for _, p := range producers {
		if p.TxnStart != model.NoOffset {
			open = append(open, p)
		}
	}
	return open
}

// openAfter returns the transactions that are open after a batch, given those before it.
func openAfter(open []format.ProducerEntry, b batch.Batch) []format.ProducerEntry {
	at := slices.IndexFunc(open, func(p format.ProducerEntry) bool { return p.Producer.ID == b.Producer().ID })
	switch isOpen := at >= 0; {
	case !b.Transactional(), b.Control() && !isOpen:
		return open
	case b.Control():
		return slices.Delete(open, at, at+1)
	case isOpen:
		open[at].Producer = b.Producer()
		return open
	}
	const unknown = -1
	return append(open, format.ProducerEntry{
		Producer:         b.Producer(),
		LastSequence:     unknown,
		LastOffset:       model.NoOffset,
		Timestamp:        b.MaxTimestamp(),
		CoordinatorEpoch: unknown,
		TxnStart:         b.BaseOffset(),
	})
}

// awaitSegment is like locateSegment, but waits for the metadata.
func (r *Reader) awaitSegment(
	ctx context.Context, c *chain.Chain, offset model.Offset,
) (chain.Entry, *segment.Meta, error) {
	e, _ := c.Find(offset)
	for {
		got, err := r.await(ctx, r.metadataRequest(e))
		if err != nil || e.Level == 0 {
			return e, got.meta, err
		}
		below, _ := chain.Find(got.listed, offset)
		e = below.Clamp(e.Start, e.End)
	}
}
