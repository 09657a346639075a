package standbyctl

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// copyEnd returns where the copied part of a promoted log ends. That is the end of its handover, unless a replica that
// lacked records has been elected since. Such a leader fills their offsets, which then look like the work of
// compaction. But a promotion starts a leader epoch at the handover, and that leader has started its own before it.
func (c *Cluster) copyEnd(ctx context.Context, of model.TopicPartition, handover int64) (int64, error) {
	return request(ctx, c, 0, func(ctx context.Context) (int64, error) {
		current, err := c.leaderEpoch(ctx, of)
		if err != nil {
			return 0, err
		}
		for epoch := current - 1; epoch >= 0; {
			found, err := c.epochEnd(ctx, of, current, epoch)
			switch {
			case err != nil:
				return 0, err
			case found.EndOffset < 0: // the log knows no such epoch
				return handover, nil
			case found.EndOffset <= handover:
				return found.EndOffset, nil
			}
			epoch = min(epoch, found.LeaderEpoch) - 1
		}
		return handover, nil
	})
}

func (c *Cluster) leaderEpoch(ctx context.Context, of model.TopicPartition) (int32, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &of.Topic}}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return 0, err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.Partition == of.Partition {
				return p.LeaderEpoch, kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	return 0, kerr.UnknownTopicOrPartition
}

// epochEnd asks the leader of the current epoch where an earlier one ends.
func (c *Cluster) epochEnd(
	ctx context.Context, of model.TopicPartition, current, epoch int32,
) (found kmsg.OffsetForLeaderEpochResponseTopicPartition, _ error) {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1 // a consumer
	req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{
		Topic: of.Topic,
		Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{
			{Partition: of.Partition, CurrentLeaderEpoch: current, LeaderEpoch: epoch},
		},
	}}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return found, err
	}
	if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
		return found, errors.New("the response to OffsetForLeaderEpoch lacks the partition")
	}
	found = resp.Topics[0].Partitions[0]
	return found, kerr.ErrorForCode(found.ErrorCode)
}
