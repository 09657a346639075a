// Package gap describes the offsets and schema IDs that restores and failovers have skipped. It is pure.
//
// Say a partition is restored from a backup that ends at offset 100, but the lost cluster had reached 150, and a
// consumer has stored 150 in its own database. If new records started at 100, that consumer would skip 50 of them. So a
// restored partition continues far beyond its end at the restore point. The offsets in between are a gap: they have no
// records, and never will. Code that counts records by subtracting offsets uses [List.Count], and code that steps over
// a number of records uses [List.Move].
//
// A restored topic is created with its gaps, and they never change. A mirror topic (package mirror) is the exception:
// it gets the gaps of its source, loses gaps when it is truncated, and gets another gap in a failover. Gaps are stored
// in the metadata, because compaction and retention remove their traces from the log. Clients get them with
// [Operation].
//
// To run the main tests of this package:
//
//	go test ./internal/metadata/gap ./internal/tier/restore
package gap

import (
	"math"
	"slices"
)

// MinSize is the least number of offsets in a gap. A partition that ends below it has none.
const MinSize = 1 << 32

// Range is one gap: the offsets from First up to, but without, End.
type Range struct {
	First int64 `json:"first"` // the end of the partition at the restore point
	End   int64 `json:"end"`   // the offset of the first record after the restore
}

// List has the gaps of a partition in ascending order. They may touch, but do not overlap.
type List []Range

// Valid reports whether the gaps are in order and have at least MinSize offsets.
func (l List) Valid() bool {
	var previousEnd int64
	for _, r := range l {
		if r.First < previousEnd || r.End < r.First || r.End-r.First < MinSize {
			return false
		}
		previousEnd = r.End
	}
	return true
}

// Below returns the gaps that remain if the log is truncated to an offset. A gap that is shortened to less than MinSize
// is dropped.
func (l List) Below(offset int64) (below List) {
	for _, r := range l {
		r.End = min(r.End, offset)
		if r.End-r.First >= MinSize {
			below = append(below, r)
		}
	}
	return below
}

// Count returns how many offsets in [from, to) are outside the gaps. It is 0 if to is below from.
func (l List) Count(from, to int64) int64 {
	n := max(0, to-from)
	for _, r := range l {
		n -= max(0, min(to, r.End)-max(from, r.First))
	}
	return n
}

// Skip returns offset, or the first offset after the gaps if offset is inside a gap.
func (l List) Skip(offset int64) int64 { return l.Move(offset, 0) }

// Move returns the offset that is n offsets after the given one, or before it for a negative n, without counting the
// gaps. The result may be outside the log, but does not overflow for an offset of 0 or more.
func (l List) Move(offset, n int64) int64 {
	if n < 0 {
		return l.moveBack(offset, n)
	}
	for _, r := range l {
		// Spend n on the offsets before the gap. If n reaches the gap, jump over it at no cost.
		before := max(0, r.First-offset)
		if r.End > offset && n >= before {
			n -= before
			offset = r.End
		}
	}
	return offset + min(n, math.MaxInt64-max(offset, 0))
}

func (l List) moveBack(offset, n int64) int64 {
	for _, r := range slices.Backward(l) {
		after := max(0, offset-r.End)
		if r.First < offset && n < -after {
			n += after
			offset = r.First
		}
	}
	return offset + n
}

// Lost returns the gap that a reader's position lies inside. position is the offset after the last record that the
// reader has seen, so the reader has then seen records that were lost with the old cluster. The last offset of a gap
// does not count, because the log starts there once the restored records have expired.
func (l List) Lost(position int64) (Range, bool) {
	for _, r := range l {
		if r.First < position && position < r.End-1 {
			return r, true
		}
	}
	return Range{}, false
}

// Topic has the gaps of a topic, by partition.
type Topic map[int32]List

// Topics has the gaps of topics, by name.
type Topics map[string]Topic

// Of returns the gaps of a partition.
func (t Topics) Of(topic string, partition int32) List { return t[topic][partition] }

// Operation is the name under which every broker serves a Request.
const Operation = "restore.gaps"

// Request asks for the gaps of some topics.
type Request struct {
	Topics []string `json:"topics"`
}

// Response has the gaps of the requested topics. It omits a topic that has no gaps or that the client may not describe.
type Response struct {
	Topics Topics `json:"topics,omitempty"`
	// FirstSchemaID is the lowest ID that a schema registry may assign. It is 0 before a restore or a failover.
	FirstSchemaID int `json:"first_schema_id,omitempty"`
}
