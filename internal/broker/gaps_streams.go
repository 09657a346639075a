package broker

import (
	"slices"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/storage/format"
)

// This file tells Kafka Streams that a state store has updates which a failover or a restore has lost. After either,
// the log skips a large range of offsets, called a gap (gaps.go).
//
// Say a store has applied its changelog up to offset 120, and a failover returns the changelog and the input to 100.
// Streams restarts with its state directory, and fetches from 120. That offset is in the gap, so the fetch would
// succeed, and Streams would apply the repeated input a second time. The store's checkpoint has no leader epoch that
// could reveal the truncation. OFFSET_OUT_OF_RANGE makes Streams restore the store from the start instead. Streams
// empties the store first only with exactly_once_v2, so other applications must delete their state directories.
//
// A store that is being restored must never get that error, or it would start over for ever. So its reader gets no
// batch that ends inside a gap, and any position there must come from the lost cluster.

// isStoreAhead reports whether a store's reader has applied records that the log has lost.
func (p *Partition) isStoreAhead(r *Read, start model.Offset) bool {
	if r.Offset == start { // an empty store starts here, even if DeleteRecords has moved the start into a gap
		return false
	}
	gaps := p.Gaps()
	if _, isInside := gaps.Lost(int64(r.Offset)); isInside {
		return true
	}
	// A reader at the gap's first offset has usually read exactly the surviving records. firstLost has the exception.
	for _, g := range gaps {
		if r.Offset == model.Offset(g.First) {
			return p.firstLost(g, r.Committed) < r.Offset
		}
	}
	return false
}

// firstLost returns the offset from which a store's reader skips to the end of a gap.
//
// That is usually the gap's first offset. But if the log was truncated between a transaction's last record and its
// marker, the transaction is aborted here, while the lost cluster may have committed it. A store with that update is
// exactly at the start of the gap, so the aborted batch counts as a part of the gap.
func (p *Partition) firstLost(g gap.Range, committed bool) model.Offset {
	first := model.Offset(g.First)
	if !committed || first <= p.Log().StartOffset() {
		return first
	}
	// Inspect the last batch before the gap. If it cannot be read, assume the usual case.
	chunk, aborted, err := p.Log().ReadCommitted(first-1, first, 0, true)
	if err != nil {
		return first
	}
	defer chunk.Close()
	if chunk.Len() == 0 { // compaction has removed the batch, as it does if the batch is aborted
		return first - 1
	}
	last := make(batch.Batch, batch.HeaderSize)
	if _, err := chunk.ReadAt(last, 0); err != nil || !last.Transactional() || last.Control() {
		return first
	}
	// The batch is aborted by a marker in or after the gap, which the lost cluster did not write.
	hasBatch := func(txn format.AbortedTxn) bool {
		return txn.Producer == last.Producer().ID && txn.First < first && first <= txn.Last
	}
	if last.Count() == 0 || slices.ContainsFunc(aborted, hasBatch) {
		return last.BaseOffset()
	}
	return first
}

// readForStore serves the reader of a state store with the batches before the next gap. If there are none, it continues
// with the empty batch at the gap's last offset, which takes the reader beyond the gap in one step.
func (p *Partition) readForStore(r *Read, limit model.Offset, s *Slice) {
	for _, g := range p.Gaps() {
		if r.Offset >= model.Offset(g.End) {
			continue
		}
		if first := p.firstLost(g, r.Committed); limit < first || p.mayHaveBatches(*r, first, s.Role) {
			limit = min(limit, first)
			break
		}
		r.Offset = model.Offset(g.End - 1)
	}
	p.readBelow(r, limit, false, s)
}

// mayHaveBatches is false if it is certain that the log has no batch between a read's offset and a limit. The result of
// the read itself would not show that, because it is also empty if other partitions have filled the response.
func (p *Partition) mayHaveBatches(probe Read, limit model.Offset, role *replica.Role) bool {
	probe.MinOne = true
	probe.Committed = false
	found := Slice{Role: role}
	p.readBelow(&probe, limit, false, &found)
	defer found.Chunk.Close()
	return found.Chunk.Len() > 0 || found.Err != nil || found.Pending != nil
}
