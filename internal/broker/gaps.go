package broker

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/storage"
)

// Say a partition is restored from a backup that ends at offset 1000, although the lost cluster had reached 1200. Other
// systems remember the offsets up to 1200, so new records must not reuse them. A restore, like a standby's failover,
// therefore continues the log at a far higher offset. The skipped range is a gap (package gap). The metadata lists it,
// and the log has no data there: only empty placeholder batches, and the markers with which a restore ends open
// transactions.
//
// This file keeps consumers from stumbling over a gap, and producers from writing into one.

// Gaps returns the offsets of the partition that restores and failovers have skipped.
func (p *Partition) Gaps() gap.List { return p.Topic.Settings().gaps[p.Index] }

// recordsIn returns the number of offsets in [from, to) that are in no gap.
func (p *Partition) recordsIn(from, to model.Offset) model.Offset {
	return model.Offset(p.Gaps().Count(int64(from), int64(to)))
}

// hideGaps moves a consumer's read offset out of a gap, and returns a limit that ends the read before the next gap.
// Some clients fail on the placeholders: kafkajs stops, kafka-python 2.0 raises an error, and kafka-go reads records
// again.
func (p *Partition) hideGaps(r *Read, limit model.Offset) model.Offset {
	gaps := p.Gaps()
	// Followers must copy the placeholders.
	if len(gaps) == 0 || r.Replica >= 0 {
		return limit
	}
	beyond := model.Offset(gaps.Skip(int64(r.Offset)))
	// Until a record follows the gap, only the placeholders can take a consumer to the end offset, which many
	// applications wait for. So they are sent in that case, except to Fetch versions below 11, which kafka-python 2.0
	// and kafka-go use.
	isOldClient := !r.Anywhere
	if beyond < limit || beyond == limit && isOldClient {
		r.Offset = beyond
	}
	for _, g := range gaps {
		if first := model.Offset(g.First); first >= beyond {
			return min(limit, first)
		}
	}
	return limit
}

// passGaps moves the end of a leader's log beyond the last gap before a write, because consumers would skip a record
// inside a gap. The log ends earlier only after it has lost records, as in an unclean election.
//
// passGaps does not wait for its placeholders. The log keeps the order of appends, and a failure of the placeholders
// also fails the caller's append. Concurrent calls only add more placeholders.
func (p *Partition) passGaps(gaps gap.List, epoch model.Epoch) {
	if len(gaps) == 0 {
		return
	}
	end := p.Log().EndOffset()
	beyond := model.Offset(gaps[len(gaps)-1].End)
	if end >= beyond {
		return
	}
	// Go one offset further than a restore would. Otherwise an interrupted restore of the topic could mistake these
	// placeholders for its own final batches.
	placeholders := storage.AppendPlaceholders(nil, end, beyond+1, epoch)
	for b := range slices.Chunk(placeholders, batch.HeaderSize) {
		p.Log().Append(&storage.Append{Batch: b, Epoch: epoch, SkipOffsets: true})
	}
}
