package remote

import (
	"context"
	"fmt"

	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/model"
	"ottla.dev/ottla/internal/objstore"
	"ottla.dev/ottla/internal/tier/chain"
	"ottla.dev/ottla/internal/tier/segment"
)

// Batches calls use, in order, for each batch of a chain that has offsets in [from, to). It waits for
// the store, checks all CRCs, and uses no cache and the memory of one block. A batch is valid only during
// the call. An error of use ends the read and is returned.
func Batches(
	ctx context.Context, store objstore.Store, c chain.Chain, from, to model.Offset, use func(batch.Batch) error,
) error {
	var buf []byte
	for from < to {
		e, ok, err := segment.Find(ctx, store, c, from)
		if err != nil {
			return err
		}
		if !ok {
			return fmt.Errorf("offset %d is not in the object store, which has the offsets %d to %d",
				from, c.Start, c.End)
		}
		m, err := segment.ReadMeta(ctx, store, e)
		if err != nil {
			return err
		}
		end := min(to, e.End)
		blocks := span{first: m.BlockOf(from), end: m.BlockOf(end-1) + 1}
		err = readBlocks(ctx, store, e.Key, m, blocks, &buf, func(block []byte) error {
			return eachBatch(block, from, end, use)
		})
		if err != nil {
			return err
		}
		from = e.End
	}
	return nil
}

// eachBatch calls use for the batches of a block that have offsets in [from, to).
func eachBatch(block []byte, from, to model.Offset, use func(batch.Batch) error) error {
	for len(block) > 0 {
		size, err := batch.Peek(block)
		if err != nil || size > len(block) {
			return fmt.Errorf("%w: a block does not consist of whole batches", segment.ErrCorrupt)
		}
		b := batch.Batch(block[:size:size])
		block = block[size:]
		if b.LastOffset() < from || b.BaseOffset() >= to {
			continue
		}
		if err := use(b); err != nil {
			return err
		}
	}
	return nil
}
