package fetch

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Stored names a position in the log of one replica.
type Stored struct {
	Topic     string
	TopicID   [16]byte
	Partition int32
	Offset    int64
}

// ErrBeforeStart means that the offset of a Stored position has been deleted.
var ErrBeforeStart = errors.New("the records have been deleted, for example by retention")

// ReadStored returns about maxBytes of batches as one broker stores them, be it the leader or a follower
// (KIP-392). The last batch may be incomplete, and there is none if the replica does not serve the offset
// yet. It is for comparing replicas: unlike a Reader, it neither follows the leader nor detects truncation.
func ReadStored(ctx context.Context, broker kmsg.Requestor, at Stored, maxBytes int32) ([]byte, error) {
	part := kmsg.NewFetchRequestTopicPartition()
	part.Partition = at.Partition
	part.FetchOffset = at.Offset
	part.PartitionMaxBytes = maxBytes
	req := kmsg.NewPtrFetchRequest()
	req.MaxBytes = maxBytes
	req.Topics = []kmsg.FetchRequestTopic{
		{Topic: at.Topic, TopicID: at.TopicID, Partitions: []kmsg.FetchRequestTopicPartition{part}},
	}
	resp, err := req.RequestWith(ctx, broker)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, nil // a throttled response is empty
	}
	got := resp.Topics[0].Partitions[0]
	switch err := kerr.ErrorForCode(got.ErrorCode); {
	case errors.Is(err, kerr.OffsetOutOfRange) && got.LogStartOffset > at.Offset:
		return nil, ErrBeforeStart
	case errors.Is(err, kerr.OffsetNotAvailable):
		return nil, nil
	default:
		return got.RecordBatches, err
	}
}
