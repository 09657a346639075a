package restore

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/segment"
)

// A remoteLog is the part of a tiered partition that a restore leaves in the object store. The new cluster gets only
// the chain, the list of the remote segments, as a record in __ottla_tier.
//
// A consumer cannot pass a damaged remote segment: if the third of ten segments is corrupt, it never reaches the other
// seven. So the restore checks the segments, and truncates the chain before the first damaged segment. All later
// records are copied to the disks, where lost offsets are only a gap. The transactions that are open at the end of the
// chain are copied to the disks too.
type remoteLog struct {
	Partition
	shard int32        // the partition of __ottla_tier that gets the chain
	end   model.Offset // of the intact segments, once they are checked
}

func (r *remoteLog) checkpoint(j *journal) checkpoint {
	return j.get("check "+r.Name().String(), r.Start)
}

// remoteLogs returns the remote logs on which this node's replicas depend, by topic name and index.
func (p *Plan) remoteLogs() (all []*remoteLog, _ error) {
	catalog, hasCatalog := p.New.Topic(model.TierTopic)
	for _, part := range p.Partitions {
		if part.Chain == nil || p.Download {
			continue
		}
		if !hasCatalog {
			return nil, fmt.Errorf("%w: %s is tiered, but there is no %s",
				point.ErrCorrupt, part.Name(), model.TierTopic)
		}
		shard := chain.ShardOf(part.ID(), catalog.NumPartitions())
		placed, _ := catalog.Partition(shard)
		// The replicas of __ottla_tier store the truncated chain, so they must find the same end as the partition's
		// replicas.
		if slices.Contains(part.Replicas, p.Node) || slices.Contains(placed.Replicas, p.Node) {
			all = append(all, &remoteLog{Partition: part, shard: shard})
		}
	}
	return all, nil
}

// checkRemote finds the end of each remote log, and with it the content of __ottla_tier.
func (w *writer) checkRemote(ctx context.Context, logs []*remoteLog) error {
	depth := point.Content
	if w.req.TrustTiered {
		depth = point.Sizes
	}
	scanner := w.source.NewScanner(w.meter.total, depth)
	err := inParallel(ctx, logs, func(ctx context.Context, r *remoteLog) error {
		if err := w.findEnd(ctx, scanner, r); err != nil {
			return err
		}
		return w.excludeOpenTransactions(ctx, r)
	})
	if err != nil {
		return err
	}
	for _, r := range logs {
		w.remoteEnds[r.Name()] = r.end
		c := r.Chain.Advance(r.Start, 0).Cut(r.end, 0)
		c.Dropped = nil // the objects belong to the old cluster
		w.chains[r.shard] = append(w.chains[r.shard], change{key: chain.EncodeKey(r.ID()), value: c.Encode()})
	}
	return nil
}

// findEnd sets r.end to the start of the first damaged object, or to the end of the chain. It records its progress in
// the journal.
func (w *writer) findEnd(ctx context.Context, scanner *point.Scanner, r *remoteLog) error {
	remote := r.Partition.Partition
	remote.Pieces = nil
	r.end = r.CopyStart()
	at := r.checkpoint(w.journal)
	for chunk, err := range scanner.Chunks(ctx, remote, at.Next) {
		if err != nil {
			return fmt.Errorf("checking the remote segments of %s: %w", r.Name(), err)
		}
		if chunk.Damage != nil {
			r.end = chunk.ObjectStart
			// Move the checkpoint back, so that a later run finds this damage again, even if it lies after the
			// segment's last offset.
			at.Next = r.end
			return w.journal.put(at)
		}
		if w.req.TrustTiered {
			continue // a later run without that option has to read the segment
		}
		at.Next = chunk.End
		if err := w.journal.put(at); err != nil {
			return err
		}
		w.meter.add(chunk.Size())
	}
	return nil
}

// excludeOpenTransactions moves the end of a remote log before the transactions that are open there. Their markers may
// be lost, which only the copy to the disks can handle. Records without a marker would seem committed while they are
// read from the store, and a later restore that downloads them would drop them or add them to the producer's next
// transaction.
func (w *writer) excludeOpenTransactions(ctx context.Context, r *remoteLog) error {
	for end := r.end; end > r.Start; {
		last, err := w.segmentAt(ctx, r.Chain.Entries, end-1)
		if err != nil {
			return fmt.Errorf("checking the remote segments of %s: %w", r.Name(), err)
		}
		meta, err := segment.ReadMeta(ctx, w.source.store, last)
		if err != nil {
			return fmt.Errorf("checking the remote segments of %s: %w", r.Name(), err)
		}
		// A segment stores the producer state only for its own end. If the chain ends elsewhere, the open transactions
		// are unknown, so the whole segment is copied and the previous segment is examined.
		if meta.End != end {
			end = max(last.Start, r.Start)
			r.end = end
			continue
		}
		for _, producer := range meta.Producers {
			if producer.TxnStart != model.NoOffset {
				r.end = max(min(r.end, producer.TxnStart), r.Start)
			}
		}
		break
	}
	return nil
}

// segmentAt returns the entry of the segment that has an offset.
func (w *writer) segmentAt(ctx context.Context, entries []chain.Entry, offset model.Offset) (chain.Entry, error) {
	e, found := chain.Find(entries, offset)
	if !found {
		return e, fmt.Errorf("%w: no remote segment has offset %d", point.ErrCorrupt, offset)
	}
	if e.Level == 0 {
		return e, nil
	}
	listed, err := segment.Resolve(ctx, w.source.store, e)
	if err != nil {
		return e, err
	}
	return w.segmentAt(ctx, listed, offset)
}
