package kafka

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
)

// Say a partition has a record of an open transaction, and then three committed records. A read_committed fetch ends at
// the first, the last stable offset, so count(*) would lack all three. A reader therefore has a second phase. When it
// has read up to the last stable offsets, it reads on with read_uncommitted, and keeps the records that fetch.Outcomes
// knows to be committed.
//
// Only the markers before the high watermark at the query's start count. So a transaction that commits during the query
// stays invisible, and the later statements of a snapshot find the same records.

// heldBack is the part of a history after the last stable offset. The zero value means that it has no records.
type heldBack struct {
	end      int64
	outcomes *fetch.Outcomes
}

// readsPastOpen is false for a live query, which returns the records in order, once their transactions have ended.
func (r *reader) readsPastOpen() bool { return !r.Follow && !r.Stable }

// findHeldBack sets the second phase of each partition, given the ends of both phases.
func (r *reader) findHeldBack(ctx context.Context, ends historyEnd) error {
	for id, p := range r.partitions {
		p.held = heldBack{}
		end := ends.highWatermark[id]
		p.isOpen = end > ends.lastStable[id]
		if !r.readsPastOpen() || end <= p.end || r.LastOffset < max(p.end, ends.lastStable[id]) {
			continue
		}
		outcomes, err := r.markers.OutcomesAt(ctx, id, p.end, end)
		if err != nil {
			return explainFailure(p.name, p.end, err)
		}
		if outcomes.HasCommitted() {
			p.held = heldBack{end, outcomes}
		}
	}
	r.total.Add(r.heldOffsets())
	return nil
}

// heldOffsets returns the length of the second phase.
func (r *reader) heldOffsets() (count int64) {
	for id, p := range r.partitions {
		if p.held.outcomes != nil {
			count += r.gaps[id].Count(p.end, p.held.end)
		}
	}
	return count
}

// startPastOpen starts the second phase if there is one, and returns its length.
func (r *reader) startPastOpen() int64 {
	count := r.heldOffsets()
	if r.isPastOpen || count == 0 {
		return 0
	}
	r.isPastOpen = true
	for _, p := range r.partitions {
		p.start = p.end
	}
	r.fetcher.Close()
	r.start(r.topic)
	return count
}

// endOf returns the offset at which the current phase ends in a partition.
func (r *reader) endOf(p *partition) int64 {
	if r.isPastOpen {
		return max(p.end, p.held.end)
	}
	return p.end
}

// keepCommitted removes the records of open and aborted transactions from an update of the second phase.
func (r *reader) keepCommitted(p *partition, u *fetch.Update) error {
	// The open transaction has ended since, and may have replaced the last record that a key has in the history.
	if u.Compacted && r.Latest && (r.fixed == nil || r.fixed.first) {
		return fmt.Errorf("%s was compacted while the query read past an open transaction; run the query again", p.name)
	}
	u.Records = slices.DeleteFunc(u.Records, func(record *kgo.Record) bool {
		return !p.held.outcomes.IsCommitted(record)
	})
	return nil
}
