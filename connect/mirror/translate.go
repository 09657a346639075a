package mirror

import (
	"math"
	"slices"
	"sort"
)

// maxHistory is the number of offset syncs that are kept for a partition.
const maxHistory = 64

// history has offset syncs of a partition, ascending in both offsets. It keeps the first and the
// latest, and between them is densest near the latest, where most groups are.
type history []offsetSync

// add returns the history with a later sync.
func (h history) add(s offsetSync) history {
	if n := len(h); n > 0 && s.downstream <= h[n-1].downstream && !slices.Contains(h, s) {
		h = h[:0] // the remote topic was recreated or truncated, so earlier syncs point at other records
	}
	// After a restart, records are copied again; after a topic was recreated, offsets are reused.
	h = append(h[:sort.Search(len(h), func(i int) bool { return h[i].upstream >= s.upstream })], s)
	if len(h) <= maxHistory {
		return h
	}
	// Drop the sync whose loss leaves the smallest gap in relation to its distance from the latest.
	drop := 1
	smallest := math.Inf(1)
	for i := 1; i < len(h)-1; i++ {
		if cost := float64(h[i+1].upstream-h[i-1].upstream) / float64(s.upstream-h[i+1].upstream+1); cost < smallest {
			drop = i
			smallest = cost
		}
	}
	return slices.Delete(h, drop, drop+1)
}

// translate returns the offset in the remote partition from which a consumer receives every record
// from the upstream offset on. It does not interpolate: compaction, transaction markers and
// filtered records make the distances differ, and too high a result would skip records.
func (h history) translate(upstream int64) (downstream int64, ok bool) {
	i := sort.Search(len(h), func(i int) bool { return h[i].upstream > upstream }) - 1
	switch {
	case i < 0:
		return 0, false
	case h[i].upstream == upstream:
		return h[i].downstream, true
	}
	return h[i].downstream + 1, true
}

// holds reports whether an earlier checkpoint is still safe for a group at the upstream offset. It
// is not if the group has been rewound, or if the remote partition has become shorter.
func (h history) holds(c checkpoint, upstream int64) bool {
	return c.upstream <= upstream && (len(h) == 0 || c.downstream <= h[len(h)-1].downstream+1)
}

// next returns the checkpoint of a group at the upstream offset, or nil if there is no safe one. It
// returns last unless it can improve on it, so checkpoints do not move back when syncs have been
// dropped or compacted.
func (h history) next(last *checkpoint, upstream int64, metadata string) *checkpoint {
	if last != nil && !h.holds(*last, upstream) {
		last = nil
	}
	downstream, ok := h.translate(upstream)
	if !ok || last != nil && downstream <= last.downstream {
		return last
	}
	return &checkpoint{offsetSync{upstream, downstream}, metadata}
}
