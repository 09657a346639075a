package share

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/gap"
)

// Kafka's admin requests know a share group's progress only as a start offset. But while one job waits for a retry, the
// group can finish millions of later jobs. A standby that copied only the start offset would run them all again, and a
// command would count them as unread. So these requests can also carry the rest of the state, in a tagged field.

// Detail is the progress of a share-partition besides its start offset: its ranges and its outcomes. It is kept
// encoded (docs/formats/ottla.md), so that it is small and comparable. The zero value has neither, which is also all
// that is known of a group in Apache Kafka.
type Detail string

// maxDetailRanges is about the number of ranges that fit into one record of the state topic.
const maxDetailRanges = 50_000

var errDetail = errors.New("the ranges of the share-partition are malformed")

// DetailOf returns the ranges and outcomes of a stored state.
func DetailOf(s State) Detail {
	if len(s.Ranges) == 0 && s.Outcomes == (Outcomes{}) {
		return ""
	}
	b := binary.AppendUvarint(make([]byte, 0, 16+4*len(s.Ranges)), uint64(len(s.Ranges)))
	var end model.Offset
	for _, r := range s.Ranges {
		for _, n := range [...]int64{int64(r.First - end), r.Len() - 1, int64(r.Status), int64(max(r.Count, 0))} {
			b = binary.AppendUvarint(b, uint64(n))
		}
		end = r.Last + 1
	}
	return Detail(append(b, s.Outcomes.encode()...))
}

// State returns the state that has the detail and a start offset. It has no epochs, and no count of complete records.
// After an error, it has only the start offset, with which a group repeats records but skips none.
func (d Detail) State(start model.Offset) (State, error) {
	s := State{Start: start}
	if d == "" {
		return s, nil
	}
	b := []byte(d)
	valid := true
	next := func(limit int64) int64 {
		n, size := binary.Uvarint(b)
		if size <= 0 || limit < 0 || n > uint64(limit) {
			valid = false
			return 0
		}
		b = b[size:]
		return int64(n)
	}
	count := next(math.MaxInt64)
	if count > maxDetailRanges {
		return s, fmt.Errorf("the share-partition has %d ranges, but the limit is %d", count, maxDetailRanges)
	}
	var ranges []Range
	var end int64
	for range count {
		first := end + next(math.MaxInt64-1-end)
		last := first + next(math.MaxInt64-1-first)
		r := Range{First: model.Offset(first), Last: model.Offset(last)}
		r.Status = Status(next(int64(Archived)))
		r.Count = int16(next(math.MaxInt16))
		if !valid || r.Status == Acquired {
			return s, errDetail
		}
		end = last + 1
		if r.Last >= start {
			r.First = max(r.First, start)
			ranges = Append(ranges, r)
		}
	}
	if !valid {
		return s, errDetail
	}
	s.Ranges = ranges
	s.Outcomes = decodeOutcomes(b)
	return s, nil
}

// AddTo adds the detail to the tagged fields of a partition, unless it is empty.
func (d Detail) AddTo(tags *kmsg.Tags) {
	if d != "" {
		tags.Set(ottlatag.ShareDetail, []byte(d))
	}
}

// DetailIn returns the detail in the tagged fields of a partition.
func DetailIn(tags kmsg.Tags) Detail { return Detail(tagValue(tags, ottlatag.ShareDetail)) }

// wantedValue is the value of ottlatag.ShareDetail in a request that reads. A value is required as well as the tag,
// which another client might use for its own purpose.
const wantedValue = "detail"

// RequestDetail adds the tagged field with which a read also gets the Detail of its partitions.
func RequestDetail(tags *kmsg.Tags) { tags.Set(ottlatag.ShareDetail, []byte(wantedValue)) }

// WantsDetail reports whether RequestDetail was applied to the tagged fields.
func WantsDetail(tags kmsg.Tags) bool {
	return string(tagValue(tags, ottlatag.ShareDetail)) == wantedValue
}

// Finished returns how many records in [from, to) the group has finished with. The offsets in gaps are no records.
func (s State) Finished(from, to model.Offset, gaps gap.List) int64 {
	n := gaps.Count(int64(from), int64(min(to, s.Start)))
	for _, r := range s.Ranges {
		if r.Status.Complete() {
			n += gaps.Count(int64(max(from, r.First)), int64(min(to, r.Last+1)))
		}
	}
	return n
}
