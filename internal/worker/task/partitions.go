package task

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/worker/store"
)

// providePartition implements SourceRecord.TopicPartitions for a record that goes to the given partition of t. The
// broker would create a missing topic with its default number of partitions, which is 1 unless it is configured.
// The caller holds s.mu.
func (s *source) providePartition(ctx context.Context, t *topic, partition, wanted int32) error {
	if wanted == 0 || partition < t.partitions {
		return nil
	}
	topics, err := s.admin.ListTopics(ctx, t.name)
	if err != nil {
		return fmt.Errorf("cannot list the partitions of topic %s: %w", t.name, err)
	}
	wanted = max(wanted, partition+1)
	switch found := topics[t.name]; {
	case errors.Is(found.Err, kerr.UnknownTopicOrPartition) && s.CreateTopics:
		t.partitions = wanted
		return store.Topic{Name: t.name, Partitions: wanted, ReplicationFactor: -1}.Create(ctx, s.admin)
	case found.Err != nil: // the producer waits for the topic, or reports the cause
		t.partitions = wanted
	case int(partition) >= len(found.Partitions):
		return fmt.Errorf("topic %s has %d partitions, but a record belongs in partition %d; "+
			"give the topic %d partitions", t.name, len(found.Partitions), partition, wanted)
	default:
		t.partitions = int32(len(found.Partitions))
	}
	return nil
}
