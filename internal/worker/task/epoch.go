package task

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
)

// A sink that keeps offsets in its destination needs to know whether they still mean the same records. Say it has
// written up to offset 100 in leader epoch 3, and an unclean election truncates the log to 90. Offsets 90 to 99 are
// then reused. This file lets the sink ask the leader where epoch 3 ends, which reveals the truncation.

// unknownEnd is the result of EndOfEpoch for a broker without leader epochs.
const unknownEnd = -1

// EndOfEpoch implements connect.EpochReader.
func (s *sink) EndOfEpoch(ctx context.Context, tp connect.TopicPartition, leaderEpoch int32) (int64, error) {
	var req kadm.OffsetForLeaderEpochRequest
	req.Add(tp.Topic, tp.Partition, leaderEpoch)
	ends, err := kadm.NewClient(s.client()).OffsetForLeaderEpoch(ctx, req)
	// A broker without the request must not fail the task, so find out whether that is the cause.
	if err != nil && s.lacksEpochs(ctx) {
		return unknownEnd, nil
	}
	if err != nil {
		return 0, err
	}

	end, listed := ends[tp.Topic][tp.Partition]
	if !listed || errors.Is(end.Err, kerr.UnsupportedForMessageFormat) {
		return unknownEnd, nil
	}
	return end.EndOffset, end.Err
}

// lacksEpochs reports whether the broker says that it has no OffsetForLeaderEpoch, as some Kafka-compatible
// services do.
func (s *sink) lacksEpochs(ctx context.Context) bool {
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, s.client())
	if err != nil || resp.ErrorCode != 0 {
		return false
	}
	return !slices.ContainsFunc(resp.ApiKeys, func(api kmsg.ApiVersionsResponseApiKey) bool {
		return api.ApiKey == kmsg.OffsetForLeaderEpoch.Int16()
	})
}
