package admin

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
)

// Position is an offset in a partition.
type Position struct {
	Topic     string
	Partition int32
	Offset    int64
}

// RecordTimes returns the timestamp of the first record at or after each position, which should be
// before the end of its partition. For a committed offset, the age of that record is the lag in time.
//
// The time is zero if only transaction markers follow. A position is missing from the result if it
// could not be read before ctx ended, for example without the right to read the topic.
func (c *Client) RecordTimes(ctx context.Context, positions []Position) map[Position]time.Time {
	times := make(map[Position]time.Time)
	topics := make(kadm.TopicsSet)
	for _, p := range positions {
		topics.Add(p.Topic)
	}
	if len(topics) == 0 {
		return times
	}
	ctx, cancel := c.step(ctx)
	defer cancel()
	details, err := c.adm.ListTopicsWithInternal(ctx, topics.Topics()...)
	if err != nil {
		return times
	}
	codecs := batch.NewCodecs()
	for _, p := range positions {
		if _, ok := details[p.Topic].Partitions[p.Partition]; !ok || ctx.Err() != nil {
			continue
		}
		if t, ok := c.recordTime(ctx, codecs, details[p.Topic], p); ok {
			times[p] = t
		}
	}
	return times
}

// recordTime fetches one batch at a time until it finds a record.
func (c *Client) recordTime(
	ctx context.Context, codecs *batch.Codecs, topic kadm.TopicDetail, p Position,
) (time.Time, bool) {
	const maxBatches = 16
	cluster := fetch.Via(c.cl)
	leader := topic.Partitions[p.Partition].Leader
	request := fetch.Request{
		Cursor:      fetch.NewCursor(p.Topic, topic.ID, p.Partition, fetch.At(p.Offset)),
		LeaderEpoch: fetch.NoEpoch,
	}
	oneBatch := fetch.Options{Isolation: fetch.ReadUncommitted, MaxBytes: 1}
	for range maxBatches {
		// There are no retries, so that an offline partition does not use up the time of the others.
		result := cluster.Fetch(ctx, leader, []fetch.Request{request}, oneBatch)[0]
		if result.Err != nil || !result.Advanced() {
			return time.Time{}, result.Err == nil && result.From >= result.HighWatermark
		}
		for _, b := range result.Batches {
			for r, err := range b.Records(codecs, maxSampledBody) {
				if err != nil {
					return time.Time{}, false
				}
				if int64(r.Offset) >= p.Offset {
					return time.UnixMilli(r.Timestamp), r.Timestamp >= 0
				}
			}
		}
		request.Cursor = result.Cursor
	}
	return time.Time{}, false
}

// maxSampledBody limits the decompressed size of a batch that is read only for a timestamp.
const maxSampledBody = 64 << 20
