package share

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/gap"
)

// A client gets a group's Outcomes with DescribeShareGroupOffsets. It adds ottlatag.ShareOutcomes to the group in the
// request, and each partition of the response then has the same tag if its totals are known. Apache Kafka ignores the
// tag, so a client does not take its silence for totals of 0.

// outcomesWanted is the value of the tag in a request.
const outcomesWanted = "outcomes"

// RequestOutcomes adds the tagged field with which a group's partitions report their totals.
func RequestOutcomes(tags *kmsg.Tags) { tags.Set(ottlatag.ShareOutcomes, []byte(outcomesWanted)) }

// WantsOutcomes reports whether RequestOutcomes was applied to the tagged fields.
func WantsOutcomes(tags kmsg.Tags) bool {
	return string(tagValue(tags, ottlatag.ShareOutcomes)) == outcomesWanted
}

// Report adds the totals to the tagged fields of a partition, even if all are 0.
func (o Outcomes) Report(tags *kmsg.Tags) {
	value := o.encode()
	if value == nil {
		value = []byte{0, 0, 0, 0}
	}
	tags.Set(ottlatag.ShareOutcomes, value)
}

// ReportedOutcomes returns the totals that Report has added to tagged fields, or nil.
func ReportedOutcomes(tags kmsg.Tags) *Outcomes {
	if len(tagValue(tags, ottlatag.ShareOutcomes)) == 0 {
		return nil
	}
	return new(outcomesOf(tags))
}

// Plus returns the sum of two totals.
func (o Outcomes) Plus(other Outcomes) Outcomes {
	return Outcomes{
		Accepted:  o.Accepted + other.Accepted,
		Rejected:  o.Rejected + other.Rejected,
		Exhausted: o.Exhausted + other.Exhausted,
		Deleted:   o.Deleted + other.Deleted,
	}
}

// Uncounted returns the number of records below the log start offset that have no outcome in the state. The leader
// counts them as deleted only when a member fetches. The offsets in gaps are no records.
func (s State) Uncounted(logStart model.Offset, gaps gap.List) int64 {
	n := gaps.Count(int64(s.Start), int64(logStart))
	for _, r := range s.Ranges {
		// A record that waits for its dead letter is not complete, but it has been counted as rejected or exhausted.
		if r.Status != Available {
			n -= gaps.Count(int64(max(r.First, s.Start)), int64(min(r.Last+1, logStart)))
		}
	}
	return n
}
