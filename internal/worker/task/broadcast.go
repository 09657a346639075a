package task

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
)

// broadcast produces a record to every partition of its topic. done receives the outcome of the
// last copy. The caller holds s.mu.
func (s *source) broadcast(ctx context.Context, o *outgoing, done func(connect.Origin, error)) error {
	count, err := s.partitionCount(ctx, o.Topic)
	if err != nil {
		return fmt.Errorf("cannot list the partitions of topic %s: %w", o.Topic, err)
	}
	if count > 1 {
		header := kgo.RecordHeader{Key: connect.PartitionsHeader, Value: []byte(strconv.Itoa(int(count)))}
		o.Headers = append(o.Headers, header)
	}
	last := count - 1
	for partition := range last {
		// The original's buffers are reused once it is acknowledged, so a copy needs its own.
		copied := s.newOutgoing()
		copied.Topic = o.Topic
		copied.Partition = partition
		copied.Timestamp = o.Timestamp
		copied.Key = slices.Clone(o.Key)
		copied.Value = slices.Clone(o.Value)
		for _, h := range o.Headers {
			copied.Headers = append(copied.Headers, kgo.RecordHeader{Key: h.Key, Value: slices.Clone(h.Value)})
		}
		if err := s.produce(copied, nil); err != nil {
			return err
		}
	}
	o.Partition = last
	return s.produce(o, done)
}

// partitionCount returns the current number of a topic's partitions. A topic that does not exist
// has no earlier records, and counts as having one.
func (s *source) partitionCount(ctx context.Context, topic string) (int32, error) {
	requested := kmsg.NewMetadataRequestTopic()
	requested.Topic = &topic
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = append(request.Topics, requested)
	response, err := request.RequestWith(ctx, s.producer)
	if err != nil {
		return 0, err
	}
	count := int32(1)
	for _, t := range response.Topics {
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return 0, err
		}
		for _, p := range t.Partitions {
			count = max(count, p.Partition+1)
		}
	}
	return count, nil
}

// explainMissingKey adds the remedy to the error with which a compacted topic rejects a record
// without a key.
func explainMissingKey(err error, r *kgo.Record) error {
	if r.Key != nil || !errors.Is(err, kerr.InvalidRecord) {
		return err
	}
	return fmt.Errorf("%w (the record has no key, which a topic with cleanup.policy=compact needs; "+
		"change the policy, or if it is a truncate event of change capture, set skipped.operations=t)", err)
}
