// Package integrity defines the report in which a replica describes which offsets it has, and compares the reports of a
// partition's replicas. The package is pure.
//
// When no replica is complete, an operator must choose the replica with which the partition continues, and the longest
// log is not always the best. A log that ends at 100 but has lost offsets 10 to 60 has fewer records than an intact log
// that ends at 80. A former leader's log may also end in records that a later leader has overwritten. Brokers write the
// reports, and `ottla topic accept-loss` compares them.
package integrity

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// A Report describes the completeness of a replica's log. The replica sends it in
// DescribeLogDirs (ottlatag.Integrity).
type Report struct {
	Start model.Offset `json:"start"`
	End   model.Offset `json:"end"`

	// Lost lists the offset ranges that the replica lacks, each as [first, last+1). While the
	// replica is refetching its log from the leader, the last range lies above End.
	Lost [][2]model.Offset `json:"lost,omitempty"`

	// Epochs lists the latest leader epochs, each with its first offset.
	Epochs [][2]int64 `json:"epochs,omitempty"`

	// Quarantine is the directory with the reports of past corruption, if there are any.
	Quarantine string `json:"quarantine,omitempty"`

	// ConflictFrom is set if the replica keeps committed records that its leader lacks. It is their first offset.
	ConflictFrom *model.Offset `json:"conflict_from,omitempty"`

	// DirMissing means that the replica has no log, because its log directory is missing.
	DirMissing bool `json:"dir_missing,omitempty"`
}

// OfMissingDir returns the report of a replica whose log directory is missing. The log's end is unknown, so the report
// lists offset 0 as lost, in place of all its records.
func OfMissingDir() Report { return Report{Lost: [][2]model.Offset{{0, 1}}, DirMissing: true} }

// Without returns a copy of the report in which the offsets in [from, to) are lost too. A caller applies it to all
// replicas to keep offsets that never had records, such as the range that a restore has skipped, out of a comparison.
func (in Report) Without(from, to model.Offset) Report {
	lost := [][2]model.Offset{{from, to}}
	// Keep only the parts outside the new range. Overlapping ranges would be subtracted twice.
	for _, r := range in.Lost {
		if r[0] < from {
			lost = append(lost, [2]model.Offset{r[0], min(r[1], from)})
		}
		if r[1] > to {
			lost = append(lost, [2]model.Offset{max(r[0], to), r[1]})
		}
	}
	slices.SortStableFunc(lost, func(a, b [2]model.Offset) int { return cmp.Compare(a[0], b[0]) })
	in.Lost = lost
	return in
}

// MostComplete returns the index of the replica that has the most records of the partition's
// latest history. Records that a later leader has overwritten do not count. Of equally complete replicas,
// the longer one wins, so that its lost offsets are not reused.
func MostComplete(replicas []Report) (best int) {
	latest := latestOf(replicas)
	for i, r := range replicas {
		lead := r.intact(latest) - replicas[best].intact(latest)
		longer := r.lastEpoch() >= replicas[best].lastEpoch() && r.End > replicas[best].End
		if lead > 0 || lead == 0 && longer {
			best = i
		}
	}
	return best
}

func (in Report) lastEpoch() int64 {
	if len(in.Epochs) == 0 {
		return -1
	}
	return in.Epochs[len(in.Epochs)-1][0]
}

// latestOf returns a replica that has the partition's latest leader epoch.
func latestOf(replicas []Report) Report {
	return slices.MaxFunc(replicas, func(a, b Report) int { return int(a.lastEpoch() - b.lastEpoch()) })
}

// commonEnd returns the offset up to which this replica's log matches the log of latest. The logs diverge where latest
// starts an epoch that this replica has not seen.
func (in Report) commonEnd(latest Report) model.Offset {
	// A replica reports only its recent leader epochs, so the first reported epoch cannot show
	// where an older epoch ends.
	if i := slices.IndexFunc(latest.Epochs, func(e [2]int64) bool { return e[0] > in.lastEpoch() }); i > 0 {
		return min(in.End, model.Offset(latest.Epochs[i][1]))
	}
	return in.End
}

// intact returns the number of offsets below commonEnd that are not lost.
func (in Report) intact(latest Report) model.Offset {
	return in.intactWithin(0, in.commonEnd(latest))
}

// intactWithin returns the number of offsets in [from, to) that are not lost.
func (in Report) intactWithin(from, to model.Offset) model.Offset {
	n := max(0, to-from)
	for _, lost := range in.Lost {
		n -= max(0, min(lost[1], to)-max(lost[0], from))
	}
	return n
}

// Surplus returns, for each replica, the number of offsets that it has and replicas[chosen] lacks. Continuing with the
// chosen replica would discard them. Records that a later leader has overwritten do not count.
func Surplus(replicas []Report, chosen int) []model.Offset {
	latest := latestOf(replicas)
	chosenEnd := replicas[chosen].commonEnd(latest)
	surplus := make([]model.Offset, len(replicas))
	for i, r := range replicas {
		end := r.commonEnd(latest)
		// Count the offsets after the chosen log's end, and then the offsets in its holes.
		surplus[i] = r.intactWithin(max(chosenEnd, r.Start), end)
		for _, lost := range replicas[chosen].Lost {
			surplus[i] += r.intactWithin(max(lost[0], r.Start), min(lost[1], chosenEnd, end))
		}
	}
	return surplus
}
