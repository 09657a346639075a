package kafka

import (
	"maps"
	"slices"
)

// sampledPartitions limits the partitions of a sample. A fetch returns whole batches, so even one record of each of
// 1,000 partitions could cost as much as a million records.
const sampledPartitions = 32

// narrowToSample moves the starts of the partitions so that the history has about Sampling.Records offsets. It
// spreads them over the partitions that have new records.
func (r *reader) narrowToSample() {
	var grown []*partition
	for _, id := range slices.Sorted(maps.Keys(r.partitions)) {
		p := r.partitions[id]
		// An end before the earlier one means that the log was truncated, and its records may be new.
		if seen := r.Sampling.Seen[id]; seen <= p.end {
			p.start = max(p.start, seen)
		}
		if p.start < p.end {
			grown = append(grown, p)
		}
	}
	chosen := min(len(grown), sampledPartitions)
	for i, p := range grown {
		// This selects the first partition of each of the chosen number of equal groups.
		if i*chosen%len(grown) < chosen {
			p.start = max(p.start, r.gaps[p.id].Move(p.end, -r.Sampling.Records/int64(chosen)))
		} else {
			p.start = p.end
		}
	}
}
