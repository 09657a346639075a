package producer

import (
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file converts a State to and from the entries of a producer snapshot, from which a log restores it after a
// restart.
//
// A State knows the last five batches of each producer, but Kafka's snapshot format stores only the last. If a producer
// has five written but unacknowledged batches and retries them after the restart, the first would be rejected as out of
// order. There are two remedies. Backfill reads the earlier batches from the log. FullSnapshot stores them as
// additional entries, for tiered and compacted logs, which may no longer have the batches.

// Entry returns a producer's state as a snapshot stores it, and whether the producer is known.
func (ps *State) Entry(id int64) (format.ProducerEntry, bool) {
	p := ps.byID[id]
	if p == nil {
		return format.ProducerEntry{}, false
	}
	s := span{last: model.NoOffset, lastSeq: -1}
	if last := p.lastSpan(); last != nil {
		s = *last
	}
	return format.ProducerEntry{
		Producer:         model.Producer{ID: id, Epoch: p.epoch},
		LastSequence:     s.lastSeq,
		LastOffset:       s.last,
		OffsetDelta:      s.delta,
		Timestamp:        p.timestamp,
		CoordinatorEpoch: p.coordinator,
		TxnStart:         p.txn,
	}, true
}

// Snapshot returns the entries of all producers, ordered by ID.
func (ps *State) Snapshot() []format.ProducerEntry {
	entries := make([]format.ProducerEntry, 0, len(ps.byID))
	for _, id := range slices.Sorted(maps.Keys(ps.byID)) {
		e, _ := ps.Entry(id)
		entries = append(entries, e)
	}
	return entries
}

// FullSnapshot is like Snapshot, but has an entry for each recent batch of a producer, oldest first. A reader that
// keeps only the last entry of each producer gets the same state as from Snapshot.
func (ps *State) FullSnapshot() []format.ProducerEntry {
	var entries []format.ProducerEntry
	for _, last := range ps.Snapshot() {
		p := ps.byID[last.Producer.ID]
		for age := p.count; age > 1; age-- {
			s := p.batches[(p.next+window-age)%window]
			entries = append(entries, format.ProducerEntry{
				Producer:         last.Producer,
				LastSequence:     s.lastSeq,
				LastOffset:       s.last,
				OffsetDelta:      s.delta,
				Timestamp:        s.timestamp,
				CoordinatorEpoch: last.CoordinatorEpoch,
				TxnStart:         model.NoOffset,
			})
		}
		entries = append(entries, last)
	}
	return entries
}

// Restore replaces the state with the entries of Snapshot or FullSnapshot.
func (ps *State) Restore(entries []format.ProducerEntry) {
	ps.Clear()
	if len(entries) == 0 {
		return
	}
	ps.byID = make(map[int64]*producer, len(entries))
	for _, e := range entries {
		p := ps.byID[e.Producer.ID]
		if p == nil {
			p = newProducer()
		}
		p.setEpoch(e.Producer.Epoch)
		p.timestamp = e.Timestamp
		p.coordinator = e.CoordinatorEpoch
		p.txn = max(e.TxnStart, model.NoOffset)
		if e.LastOffset >= 0 {
			p.push(span{last: e.LastOffset, timestamp: e.Timestamp, lastSeq: e.LastSequence, delta: e.OffsetDelta})
		}
		ps.byID[e.Producer.ID] = p
	}
	ps.reopen()
}

// Backfill restores each producer's recent batches, of which a snapshot has only the last. scan must call add with the
// headers of the log's latest batches, in offset order. If scan fails, the state is unchanged.
func (ps *State) Backfill(scan func(add func(batch.Batch)) error) error {
	found := make(map[int64]*producer)
	err := scan(func(b batch.Batch) {
		by := b.Producer()
		if p := ps.byID[by.ID]; p == nil || p.epoch != by.Epoch || b.Control() {
			return
		}
		if found[by.ID] == nil {
			found[by.ID] = newProducer()
		}
		found[by.ID].push(spanOf(b))
	})
	if err != nil {
		return err
	}
	for id, f := range found {
		// Use the scanned batches only if they end with the producer's last batch. Compaction may have removed that
		// batch, and the producer's sequence number must not go back.
		p := ps.byID[id]
		if p.count > 0 && f.count > p.count && f.lastSpan().last == p.lastSpan().last {
			p.batches = f.batches
			p.count = f.count
			p.next = f.next
		}
	}
	return nil
}
