package task

import (
	"context"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/worker/spec"
)

// Reread implements connect.Rereader. It lets a sink read an earlier range of a partition again, through the task's
// converters and transforms, without moving the consumer or its offsets. The range is limited to the committed records
// that the log still has, and the returned log start offset tells the sink whether a part of the range has been
// deleted.
func (s *sink) Reread(
	ctx context.Context, tp connect.TopicPartition, from, to int64, each func(*connect.SinkRecord) error,
) (logStart int64, _ error) {
	// Use a separate client. On the consumer's connections, each fetch would queue behind a long poll for new records.
	client, err := s.Consumer.Open(kgo.BrokerMaxReadBytes(maxResponseBytes))
	if err != nil {
		return 0, err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	starts, err := offsetsOf(admin.ListStartOffsets(ctx, tp.Topic))
	if err != nil {
		return 0, err
	}
	logStart, exists := starts[tp]
	if !exists { // the topic was deleted, and with it the whole range
		return to, nil
	}
	ends, err := offsetsOf(admin.ListCommittedOffsets(ctx, tp.Topic))
	if err != nil {
		return 0, err
	}
	var topicID [16]byte
	if p := s.partitions[tp]; p != nil {
		topicID = p.assignment.TopicID
	}
	if start, mode := s.Spec.StartOf(tp.Topic, topicID, tp.Partition); mode != spec.StartDeletes {
		from = max(from, min(start, to)) // this only saves fetching the records that are left out below
	}
	bounds := fetch.Range{From: fetch.At(max(from, logStart)), To: min(to, ends[tp])}
	topic := fetch.NewTopic(fetch.Via(client), tp.Topic)
	return logStart, fetch.ReadRange(ctx, topic, tp.Partition, bounds, fetch.Config{}, func(in *kgo.Record) error {
		if s.precedesStart(ctx, in, topicID) {
			return ctx.Err()
		}
		out, failure := s.decode(ctx, in, connect.Assignment{})
		switch {
		case failure != nil && isRetriable(failure.Err):
			return failure.Err
		// The record is filtered out or cannot be converted. A second reading writes no dead letter for it.
		case out == nil:
			return ctx.Err()
		}
		return each(out)
	})
}
