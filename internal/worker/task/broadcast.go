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

// This file implements SourceRecord.AllPartitions. A truncate event, for example, concerns every key of a table. Kafka
// orders records only within a partition, so a single copy would not tell the consumers of the other partitions which
// of their rows came before it. Each partition therefore gets a copy, with the number of copies in a header.

// broadcast produces a record to every partition of its topic. r.Done receives the outcome of the
// last copy. The caller holds s.mu.
func (s *source) broadcast(ctx context.Context, o *outgoing, r *connect.SourceRecord) error {
	count, err := partitionCount(ctx, s.producer, o.Topic)
	if err != nil {
		return fmt.Errorf("cannot list the partitions of topic %s: %w", o.Topic, err)
	}
	if count > 1 {
		header := kgo.RecordHeader{Key: connect.PartitionsHeader, Value: []byte(strconv.Itoa(int(count)))}
		o.Headers = append(o.Headers, header)
	}

	mayNeedKey := o.Key == nil && r.NeedsKey != nil
	for partition := range count {
		next := o
		done := r.Done
		// The original goes last, because its buffers may be reused as soon as it has been produced.
		if partition < count-1 {
			next = s.copyOf(o)
			done = nil
		}
		next.Partition = partition
		var rejection error
		// A compacted topic rejects a record without a key. The first copy finds that out for all partitions, without
		// failing the task.
		if partition == 0 && mayNeedKey {
			rejection, err = s.produceAlone(next, done)
		} else {
			err = s.produce(next, done)
		}
		if err != nil {
			return err
		}
		if rejection != nil {
			r.NeedsKey(rejection)
			return nil
		}
	}
	return nil
}

// copyOf returns a copy with buffers of its own, because the original's are reused once it is acknowledged.
func (s *source) copyOf(o *outgoing) *outgoing {
	copied := s.newOutgoing()
	copied.Topic = o.Topic
	copied.Timestamp = o.Timestamp
	copied.Key = slices.Clone(o.Key)
	copied.Value = slices.Clone(o.Value)
	for _, h := range o.Headers {
		copied.Headers = append(copied.Headers, kgo.RecordHeader{Key: h.Key, Value: slices.Clone(h.Value)})
	}
	return copied
}

// partitionCount returns the current number of a topic's partitions. A topic that does not exist
// has no earlier records, and counts as having one.
func partitionCount(ctx context.Context, client *kgo.Client, topic string) (int32, error) {
	requested := kmsg.NewMetadataRequestTopic()
	requested.Topic = &topic
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = append(request.Topics, requested)
	response, err := request.RequestWith(ctx, client)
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
