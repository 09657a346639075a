package task

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/worker/spec"
)

// This file applies spec.StartsProperty. Say a sink is added to a topic whose first 500 records have a column that was
// dropped since, and the source writes all rows again from offset 500 on. The task then drops the first 500 records, as
// a filter would. Setting the group's offset to 500 would not be enough: a reset of the offsets, or a sink that loads a
// lost table again, would still write the dropped column.

// precedesStart reports whether the sink leaves out a record because of its start.
func (s *sink) precedesStart(ctx context.Context, r *kgo.Record, topicID [16]byte) bool {
	start, mode := s.Spec.StartOf(r.Topic, topicID, r.Partition)
	if r.Offset >= start {
		return false
	}
	if mode != spec.StartDeletes {
		return true
	}
	if r.Value == nil {
		return false
	}
	// A record that cannot be recognized is passed on, so that a failing converter loses no delete.
	code, isEvent := s.pipeline.recognize(ctx, r)
	return isEvent && code != change.Deleted && code != change.Truncated
}

// withoutDropped removes the topics of dropped tables that have had no record since the sink's start.
func (v *verifier) withoutDropped(ctx context.Context, topics []string) ([]string, error) {
	dropped := slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		_, mode := v.Spec.StartOf(topic, [16]byte{}, 0)
		return mode != spec.StartDropped
	})
	ranges, err := v.partitions(ctx, dropped...)
	return slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		hasRecords := func(r connect.PartitionRange) bool { return r.Topic == topic && v.firstToVerify(r) < r.End }
		return slices.Contains(dropped, topic) && !slices.ContainsFunc(ranges, hasRecords)
	}), err
}

// firstToVerify returns the first offset of a range that a verification reads; see spec.StartDropped.
func (v *verifier) firstToVerify(r connect.PartitionRange) int64 {
	if start, mode := v.Spec.StartOf(r.Topic, r.TopicID, r.Partition); mode == spec.StartDropped {
		return min(max(start, r.Start), r.End)
	}
	return r.Start
}

// pendingStarts returns a result for each topic that the sink is meant to copy, but still excludes.
func (v *verifier) pendingStarts() (results []connect.Comparison) {
	for _, topic := range spec.PendingStarts(v.Spec.Common.Original()) {
		limits := []string{spec.DescribePending(topic)}
		results = append(results, connect.Comparison{Topics: []string{topic}, Limits: limits})
	}
	return results
}
