package migrate

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// The baseline that was saved before a migration says that a partition started at offset 0, and `ottla migrate verify`
// now finds that it starts at 500. Either retention has deleted the records in the meantime, or the migration has lost
// them. This file tells the cases apart from the topic's limits and the timestamps in the baseline: with a retention of
// seven days, a missing batch from yesterday is a loss.

// Age is the first offset of a batch, and its newest timestamp in Unix milliseconds.
type Age struct {
	Offset    int64 `json:"offset"`
	Timestamp int64 `json:"timestamp"`
}

// Retention holds the values that decide whether a broker may delete a partition's oldest records.
type Retention struct {
	Millis, Bytes int64 // the limits; negative for none
	Size          int64 // of the partition now, in bytes
}

// Shortened reports whether the partition, whose log start offset is now start, lacks records that it had in the
// baseline.
func (p PartitionState) Shortened(start int64) bool { return p.Start < min(start, p.End) }

// CompareStart returns a finding if the partition, whose log start offset is now start, lacks records of the baseline
// that its retention should have kept.
func (p PartitionState) CompareStart(start int64, r Retention, now time.Time) []Finding {
	// A broker deletes a segment for its size only if the rest still reaches the limit.
	full := r.Bytes >= 0 && r.Size >= r.Bytes
	if !p.Shortened(start) || full || IsPurged(p.Topic) {
		return nil
	}
	missing := fmt.Sprintf("offsets %d to %d of %s are missing", p.Start, min(start, p.End)-1, p.Name())
	deletedEarly := func(a Age) bool { return a.Offset < start && now.UnixMilli()-a.Timestamp < r.Millis }
	switch {
	case r.Millis < 0 || slices.ContainsFunc(p.Ages, deletedEarly):
		return []Finding{Findingf(Differs, "%s, and the topic's retention does not explain that", missing)}
	case len(p.Ages) == 0:
		return []Finding{Findingf(NotCompared, "%s, and the baseline does not have their age", missing)}
	}
	return nil
}

// IsPurged reports whether the share coordinator or Kafka Streams deletes a topic's records once it has used them.
func IsPurged(topic string) bool {
	// The subscription topics are the repartition topics of a foreign-key join.
	suffixes := []string{"-repartition", "-subscription-registration-topic", "-subscription-response-topic"}
	// Streams numbers the topics of a join that has no name, as in APP-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic.
	isOfUnnamedJoin := strings.Contains(topic, "-KTABLE-FK-JOIN-SUBSCRIPTION-") && strings.HasSuffix(topic, "-topic")
	return topic == "__share_group_state" || isOfUnnamedJoin ||
		slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(topic, suffix) })
}
