package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// idleTimeout ends a read that receives nothing. The last offsets of a compacted topic may hold no
// record, and a consumer does not report that.
const idleTimeout = 10 * time.Second

// readTopic passes the committed records in partition 0 of one of MirrorMaker's own topics to
// apply, from a position up to the current end, and returns the next position. Records that apply
// rejects are skipped with a warning.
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
	from.next, _, _ = from.resume(s, "earliest")
	from.topicID = s.id
	if from.next >= s.readable {
		return from, nil
	}
	memory := newBudget(1<<20, 1<<20)
	cl, err := f.open(
		side,
		"consumer",
		append(memory.options(), kgo.KeepControlRecords(), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.FetchMaxWait(minInterval),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(from.next)}}))...,
	)
	if err != nil {
		return from, err
	}
	defer cl.Close()
	for warned := false; from.next < s.readable; {
		limited, cancel := context.WithTimeout(ctx, idleTimeout)
		fetches := cl.PollFetches(limited)
		cancel()
		memory.polled(cl)
		for r := range fetches.RecordsAll() {
			from.next = r.Offset + 1
			if r.Attrs.IsControl() {
				continue
			}
			if err := apply(r); err != nil && !warned {
				warned = true
				f.warn(
					"invalid "+topic,
					fmt.Sprintf(
						"skipping the record at offset %d of topic %s: it is %v; only MirrorMaker may write to this topic",
						r.Offset,
						topic,
						err,
					),
				)
			}
		}
		switch err := fetches.Err(); {
		case ctx.Err() != nil:
			return from, ctx.Err()
		case errors.Is(err, context.DeadlineExceeded):
			return from, nil
		case err != nil && !errors.Is(err, errBudget):
			return from, fail(err)
		}
	}
	return from, nil
}
