package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/retry"
)

// NoPartition is the partition of an Update whose error concerns the whole topic.
const NoPartition = -1

// Follow reads a topic and calls handle with the result of each fetch, as soon as it arrives: about
// once in MaxWait even for an idle partition. The topic need not exist yet.
//
// It returns when ctx ends, handle returns an error, the client is closed or the topic is deleted
// (ErrTopicDeleted). All other errors go to handle, and if that returns nil, reading continues at the
// update's position. Until the topic has been found, the updates have NoPartition.
func Follow(ctx context.Context, topic *Topic, cfg Config, handle func(Update) error) error {
	r := NewReader(topic, cfg)
	defer r.Close()
	for {
		updates, err := r.poll(ctx, r.awaitAny)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, ErrTopicDeleted) {
			return err
		}
		if err != nil {
			updates = []Update{
				{Partition: NoPartition, Position: At(Earliest), Fetched: true, HighWatermark: -1, Err: err},
			}
		}
		for _, u := range updates {
			if errors.Is(u.Err, kgo.ErrClientClosed) {
				return u.Err
			}
			if !u.Fetched {
				continue
			}
			if err := handle(u); err != nil {
				return err
			}
		}
		if err == nil && len(r.calls) == 0 && r.finished() {
			_ = retry.Sleep(ctx, retryBackoff) // only a new partition can bring more records
		}
	}
}

// finished reports whether every partition has reached the end of its range.
func (r *Reader) finished() bool {
	return !slices.ContainsFunc(r.partitions, func(p *partition) bool { return p.cursor.offset < p.end })
}

// ReadRange calls each for every record in a range of one partition, in order, and ignores
// cfg.Select. It fails with the first error of each, with an error that is not retriable, such as a
// TruncationError or a DeletedError, or when it has made no progress for cfg.Timeout.
func ReadRange(
	ctx context.Context, topic *Topic, partition int32, bounds Range, cfg Config, each func(*kgo.Record) error,
) error {
	return pollRange(ctx, topic, partition, bounds, cfg, func(u *Update) error { return u.eachRecord(each) })
}

func (u *Update) eachRecord(each func(*kgo.Record) error) error {
	for _, record := range u.Records {
		if err := each(record); err != nil {
			return err
		}
	}
	return nil
}

func pollRange(
	ctx context.Context, topic *Topic, partition int32, bounds Range, cfg Config, each func(*Update) error,
) error {
	cfg.Select = func(id int32) (Range, bool) { return bounds, id == partition }
	r := NewReader(topic, cfg)
	defer r.Close()
	progressed := time.Now()
	var cause error // of the lack of progress
	for next := bounds.From.Offset; next < bounds.To; {
		u, err := r.pollOne(ctx)
		if err != nil && !Retriable(err) {
			return err
		}
		if err := each(&u); err != nil {
			return err
		}
		switch {
		case err != nil:
			cause = err
		case u.Fetched:
			next = u.Position.Offset
			cause = fmt.Errorf("the leader returns no records; its high watermark is %d", u.HighWatermark)
		}
		if u.Advanced {
			progressed = time.Now()
			cause = nil
		} else if next < bounds.To && time.Since(progressed) > r.cfg.Timeout {
			return fmt.Errorf("timeout at offset %d of %d: %w",
				max(next, 0), bounds.To, cmp.Or(cause, context.DeadlineExceeded))
		}
	}
	return nil
}

// pollOne polls a reader that selects one partition, and returns the error of either.
func (r *Reader) pollOne(ctx context.Context) (Update, error) {
	updates, err := r.Poll(ctx)
	switch {
	case err != nil:
		return Update{}, err
	case len(updates) > 0:
		return updates[0], updates[0].Err
	case r.known > 0:
		_ = retry.Sleep(ctx, retryBackoff)
		return Update{}, kerr.UnknownTopicOrPartition
	}
	return Update{}, nil
}
