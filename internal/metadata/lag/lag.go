// Package lag defines the lag of a consumer group, for the commands, the console and the metrics. It is pure.
//
// The lag in a partition is the number of records from the group's committed offset to the high watermark.
// Without a committed offset it is all the records of the partition: the client's auto.offset.reset decides
// whether the group will read them, and no broker knows that setting. A group's lag covers every partition
// of the topics that it has committed offsets for or that its members subscribe to.
package lag

import "ottla.dev/ottla/internal/metadata/gap"

// None stands for an offset that has not been committed, or is unknown.
const None = -1

// Partition holds the offsets that determine a group's lag in one partition. Each may be None.
type Partition struct {
	Committed  int64
	Start, End int64 // the log start offset and the high watermark
	Gaps       gap.List
}

// Offset returns the value of an optional offset, or None.
func Offset(optional *int64) int64 {
	if optional == nil {
		return None
	}
	return *optional
}

// From returns the offset from which the lag counts, or None.
func (p Partition) From() int64 {
	if p.Committed >= 0 {
		return p.Committed
	}
	return p.Start
}

// Records returns the lag. If known is false, the caller must not present a sum that omits this partition as complete.
func (p Partition) Records() (n int64, known bool) {
	if p.End < 0 || p.From() < 0 {
		// A partition that has never had a record has no lag, whichever other offsets are unknown.
		return 0, p.End == 0
	}
	// A restore or failover skips billions of offsets (package gap), which a plain subtraction would count as lag.
	return p.Gaps.Count(p.From(), p.End), true
}
