package admin

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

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
// Aborted records do not count, and the time is zero if no other record follows. A position is missing from the result
// if it could not be read before ctx ended, for example without the right to read the topic.
func (c *Client) RecordTimes(ctx context.Context, positions []Position) map[Position]time.Time {
	times := make(map[Position]time.Time)
	found, _ := c.FirstRecords(ctx, positions, RecordQuery{Count: 1, pastStable: true})
	for p, records := range found {
		if len(records) == 0 {
			times[p] = time.Time{}
		} else if records[0].At.UnixMilli() >= 0 {
			times[p] = records[0].At
		}
	}
	return times
}

// A RecordStamp is where and when a record was written.
type RecordStamp struct {
	Offset        int64
	At            time.Time
	Transactional bool
}

// A RecordQuery selects the first records that are not aborted.
type RecordQuery struct {
	Count int
	// pastStable includes the records from an open transaction on, which only read_uncommitted consumers see.
	pastStable bool
}

// FirstRecords returns the first records at or after each position. It omits the positions that it cannot read, and
// returns the first error.
func (c *Client) FirstRecords(
	ctx context.Context, positions []Position, query RecordQuery,
) (map[Position][]RecordStamp, error) {
	found := make(map[Position][]RecordStamp)
	topics := make(kadm.TopicsSet)
	for _, p := range positions {
		topics.Add(p.Topic)
	}
	if len(topics) == 0 {
		return found, nil
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	details, failed := c.adm.ListTopicsWithInternal(ctx, topics.Topics()...)
	if failed != nil {
		return found, failed
	}
	codecs := batch.NewCodecs()
	for _, p := range positions {
		if _, ok := details[p.Topic].Partitions[p.Partition]; !ok || ctx.Err() != nil {
			failed = cmp.Or(failed, ctx.Err(), details[p.Topic].Err, ErrNoResult)
			continue
		}
		records, err := c.recordsAt(ctx, codecs, details[p.Topic], p, query)
		if err == nil {
			found[p] = records
		}
		failed = cmp.Or(failed, err)
	}
	return found, failed
}

// recordsAt is FirstRecords for one position.
func (c *Client) recordsAt(
	ctx context.Context, codecs *batch.Codecs, topic kadm.TopicDetail, p Position, query RecordQuery,
) (found []RecordStamp, _ error) {
	// The first batch usually suffices, but an aborted transaction can be long, so the fetches grow.
	const (
		maxFetches    = 16
		firstBytes    = 1 << 10
		growth        = 8
		maxFetchBytes = 8 << 20
	)
	cluster := fetch.Via(c.cl)
	leader := topic.Partitions[p.Partition].Leader
	request := fetch.Request{
		Cursor:      fetch.NewCursor(p.Topic, topic.ID, p.Partition, fetch.At(p.Offset)),
		LeaderEpoch: fetch.NoEpoch,
	}
	opts := fetch.Options{Isolation: fetch.ReadCommitted, MaxBytes: firstBytes}
	for range maxFetches {
		// There are no retries, so that an offline partition does not use up the time of the others.
		result := cluster.Fetch(ctx, leader, []fetch.Request{request}, opts)[0]
		if result.Err != nil {
			return nil, result.Err
		}
		for _, b := range result.Batches {
			for r, err := range b.Records(codecs, maxSampledBody) {
				if err != nil {
					return nil, err
				}
				if int64(r.Offset) >= p.Offset {
					stamp := RecordStamp{int64(r.Offset), time.UnixMilli(r.Timestamp), b.Kind != fetch.Plain}
					found = append(found, stamp)
				}
				if len(found) == query.Count {
					return found, nil
				}
			}
		}
		request.Cursor = result.Cursor
		opts.MaxBytes = min(opts.MaxBytes*growth, maxFetchBytes)
		reached := result.Cursor.Position().Offset
		atEnd := reached >= result.End(opts.Isolation)
		switch {
		case atEnd && query.pastStable && reached < result.HighWatermark:
			opts.Isolation = fetch.ReadUncommitted
		case atEnd:
			return found, nil
		case !result.Advanced(): // the broker is throttling, or still reading remote storage
			return nil, kerr.OffsetNotAvailable
		}
	}
	return nil, errors.New("too many aborted records precede it")
}

// maxSampledBody limits the decompressed size of a batch that is read only for a timestamp.
const maxSampledBody = 64 << 20
