package broker

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/storage"
)

// Gaps returns the offsets of the partition that restores and failovers have skipped.
func (p *Partition) Gaps() gap.List { return p.Topic.Settings().gaps[p.Index] }

// recordsIn returns the number of offsets in [from, to) that are in no gap.
func (p *Partition) recordsIn(from, to model.Offset) model.Offset {
	return model.Offset(p.Gaps().Count(int64(from), int64(to)))
}

// hideGaps moves a consumer's read out of a gap, and returns a limit that ends it before the next one. Some clients
// fail on the empty batches there: kafkajs stops, kafka-python 2.0 raises an error, and kafka-go reads records again.
//
// Until a record follows the gap, only those batches take a consumer to the end offset, which many wait for. So they
// are sent then, except to the old versions of Fetch that kafka-python 2.0 and kafka-go use.
func (p *Partition) hideGaps(r *Read, limit model.Offset) model.Offset {
	gaps := p.Gaps()
	if len(gaps) == 0 || r.Replica >= 0 {
		return limit
	}
	beyond := model.Offset(gaps.Skip(int64(r.Offset)))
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

// passGaps moves the end of a leader's log beyond the last gap, because readers would skip a record inside one. The
// log ends earlier only after it has lost records, as in an unclean election.
//
// It does not wait: the log keeps the order of appends, and what fails these also fails the next one. Writes that
// call it at the same time only add more placeholders.
func (p *Partition) passGaps(gaps gap.List, epoch model.Epoch) {
	if len(gaps) == 0 {
		return
	}
	end := p.Log().EndOffset()
	beyond := model.Offset(gaps[len(gaps)-1].End)
	if end >= beyond {
		return
	}
	// The extra offset keeps an interrupted restore of the topic from taking these placeholders for its own last ones.
	placeholders := storage.AppendPlaceholders(nil, end, beyond+1, epoch)
	for b := range slices.Chunk(placeholders, batch.HeaderSize) {
		p.Log().Append(&storage.Append{Batch: b, Epoch: epoch, Leap: true})
	}
}
