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

// After an unclean election, a leader may have the records of a transaction without its marker. If the previous leader
// has uploaded these records, consumers may already have seen them as committed or aborted, and the new marker must
// agree. This file gives the broker the outcomes and the open transactions from the .meta objects of the chain, the
// partition's list of remote segments. Unlike Read, its methods wait for the store.

// AbortedAt implements tiered.RemoteLogs. It returns the aborted transactions whose range includes an offset.
func (r *Reader) AbortedAt(ctx context.Context, c *chain.Chain, offset model.Offset) ([]format.AbortedTxn, error) {
	_, meta, err := r.awaitSegment(ctx, c, offset)
	if err != nil {
		return nil, err
	}
	return meta.AbortedIn(offset, offset+1), nil
}

// OpenTxnsAt implements tiered.RemoteLogs. It returns the producers whose transactions are open after the batches below
// end.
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

	// The segment stores the producer state only for its own end, and the chain was truncated before that. So take the
	// state at the start of the segment, and replay the batches up to end.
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

// openAfter updates the list of open transactions for one batch. A marker ends its producer's transaction, and the
// producer's first transactional batch opens one.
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
