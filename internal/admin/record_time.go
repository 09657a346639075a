package admin

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/batch"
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
	for range maxBatches {
		data, err := fetchRaw(ctx, c.cl, topic, p.Partition, p.Offset, firstBatch)
		if err != nil || len(data) == 0 {
			return time.Time{}, err == nil
		}
		size, err := batch.Peek(data)
		if err != nil || size > len(data) {
			break
		}
		b := batch.Batch(data[:size])
		for r, err := range codecs.Records(b, maxSampledBody) {
			if err != nil {
				return time.Time{}, false
			}
			if !b.Control() && int64(r.Offset) >= p.Offset {
				return time.UnixMilli(r.Timestamp), r.Timestamp >= 0
			}
		}
		p.Offset = int64(b.NextOffset())
	}
	return time.Time{}, false
}

// maxSampledBody limits the decompressed size of a batch that is read only for a timestamp.
const maxSampledBody = 64 << 20
