package badrecord

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
)

// IsUnordered reports whether the topic of a truncate event has several partitions. The target may then have rows of
// the others that are later than the event, and may get earlier ones after it.
func IsUnordered(ctx context.Context, task connect.SinkTask, event *connect.SinkRecord) (bool, error) {
	if slices.ContainsFunc(event.Headers, func(h connect.Header) bool { return h.Name == connect.PartitionsHeader }) {
		return true, nil
	}
	// Debezium writes the event to one partition, without a mark.
	counter, canCount := task.(connect.PartitionCounter)
	if !canCount {
		return false, nil
	}
	count, err := counter.CountPartitions(ctx, event.Origin.Topic)
	if err != nil {
		return false, fmt.Errorf("cannot check the truncate event in %v: %w", event.Origin, err)
	}
	return count > 1, nil
}
