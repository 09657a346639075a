package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
)

// readTimeout ends a read that makes no progress.
const readTimeout = 10 * time.Second

// errReplaced means that a topic no longer continues what was read from it.
var errReplaced = errors.New("it was truncated or recreated, or unread records were deleted")

// readTopic passes the committed records in partition 0 of one of MirrorMaker's own topics to
// apply, from a position up to the current end, and returns the next position. Records that apply
// rejects are skipped with a warning. After errReplaced, the caller must discard what it has applied.
func (f *flow) readTopic(
	ctx context.Context, side, topic string, from position, apply func(*kgo.Record) error,
) (position, error) {
	tp := topicPartition{Topic: topic}
	fail := func(err error) error {
		return fmt.Errorf("cannot read topic %s in %s: %w", topic, f.cluster(side), err)
	}
	spans, err := f.spans(ctx, side, []topicPartition{tp}, true)
	if err != nil {
		return from, err
	}
	s := spans[tp]
	if s.err != nil {
		return from, fail(s.err)
	}
	next, _, gap := from.resume(s, "earliest")
	if gap != "" || next > s.end {
		return from, fail(errReplaced)
	}
	from.next = next
	from.topicID = s.id
	if from.next >= s.readable {
		return from, nil
	}
	cl, err := f.open(side, "consumer")
	if err != nil {
		return from, err
	}
	defer cl.Close()
	bounds := fetch.Range{From: fetch.At(from.next), To: s.readable}
	if from.verifiable() {
		bounds.From.Epoch = *from.epoch
	}
	warned := false
	each := func(r *kgo.Record) error {
		from.next = r.Offset + 1
		from.epoch = new(r.LeaderEpoch)
		if err := apply(r); err != nil && !warned {
			warned = true
			f.warn("invalid "+topic, fmt.Sprintf(
				"skipping the record at offset %d of topic %s: it is %v; only MirrorMaker may write to this topic",
				r.Offset, topic, err))
		}
		return nil
	}
	err = fetch.ReadRange(ctx, fetch.NewTopic(fetch.Via(cl), topic), 0, bounds, fetch.Config{Timeout: readTimeout},
		each)
	switch {
	case err == nil, ctx.Err() != nil:
		return from, ctx.Err()
	case fetch.IsLoss(err):
		return from, fail(fmt.Errorf("%w: %w", errReplaced, err))
	case fetch.Retriable(err), errors.Is(err, context.DeadlineExceeded):
		return from, fail(fmt.Errorf("%w: %w", kerr.RequestTimedOut, err)) // so that the task tolerates it
	}
	return from, fail(err)
}
