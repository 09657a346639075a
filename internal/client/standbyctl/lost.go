package standbyctl

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// copyEnd returns where the copied part of a promoted log ends. That is the end of its handover, unless a replica that
// lacked records has been elected since. Such a leader fills their offsets, which then look like the work of compaction.
func (c *Cluster) copyEnd(ctx context.Context, of model.TopicPartition, handover mirror.Handover) (int64, error) {
	if handover.Lost > 0 {
		return int64(handover.LostRange().First), nil
	}
	// The election may have followed the survey.
	return request(ctx, c, 0, func(ctx context.Context) (int64, error) {
		return c.lastEpochStart(ctx, of, int64(handover.End))
	})
}

// lastEpochStart returns the start of the last leader epoch that begins by the end of a handover. A promotion starts an
// epoch there, and a leader that lacks records starts its own before that. So this shows a loss, unless yet another
// leader has followed before the first write.
func (c *Cluster) lastEpochStart(ctx context.Context, of model.TopicPartition, handover int64) (int64, error) {
	current, err := c.leaderEpoch(ctx, of)
	if err != nil {
		return 0, err
	}
	for epoch := current - 1; epoch >= 0; {
		var req kadm.OffsetForLeaderEpochRequest
		req.Add(of.Topic, of.Partition, epoch)
		ends, err := c.admin.Kadm().OffsetForLeaderEpoch(ctx, req)
		found, err := epochEnd(ends, err, of)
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
}

func (c *Cluster) leaderEpoch(ctx context.Context, of model.TopicPartition) (int32, error) {
	meta, err := c.metadata(ctx, of.Topic)
	if err != nil {
		return 0, err
	}
	for _, t := range meta.Topics {
		for _, p := range t.Partitions {
			if p.Partition == of.Partition {
				return p.LeaderEpoch, kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	return 0, kerr.UnknownTopicOrPartition
}

// epochEnd returns one partition of the results of kadm's OffsetForLeaderEpoch.
func epochEnd(
	ends kadm.OffsetsForLeaderEpochs, requestErr error, of model.TopicPartition,
) (kadm.OffsetForLeaderEpoch, error) {
	end, found := ends[of.Topic][of.Partition]
	if !found {
		return end, cmp.Or(requestErr, admin.ErrNoResult)
	}
	return end, end.Err
}
