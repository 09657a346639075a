package runner

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sys/retry"
)

// A new view is filled once it has the results of all records that its inputs had when it was created. Its lag cannot
// show that: it may never be 0, and it is 0 while records are on their way to a repartition topic. So a runner follows
// those records from topic to topic through the offsets of the query's group, which cover the tasks of all runners.

const (
	minFillPoll = 20 * time.Millisecond
	maxFillPoll = time.Second
)

var errBehind = errors.New("the query has not reached the offsets")

// topicsInOrder returns the topics that the query reads, each after those from which its records come.
func (q *query) topicsInOrder(t *topology.Topology) []string {
	topics := slices.Clone(q.Inputs)
	for _, r := range slices.Backward(t.Repartitions) { // they are listed from the result towards the inputs
		topics = append(topics, topology.RepartitionTopic(q.Application(), r.Name))
	}
	return topics
}

// awaitFill returns when the view is filled, or ctx is done. It retries all errors, which the query itself reports.
func (q *query) awaitFill(ctx context.Context, client *kgo.Client, topics []string) {
	admin := kadm.NewClient(client)
	poll(ctx, func(context.Context) error { return q.checkInputViews() })
	for _, topic := range topics {
		// An open transaction of another client may last, but those that write a repartition topic are the query's own.
		list := admin.ListEndOffsets
		if slices.Contains(q.Inputs, topic) {
			list = admin.ListCommittedOffsets
		}
		awaitEnds(ctx, topic, list, func(ctx context.Context) (kadm.Offsets, error) {
			committed, err := admin.FetchOffsets(ctx, q.Application())
			return committed.Offsets(), err
		})
	}
	// The offsets of a transaction can be visible before its records are.
	awaitEnds(ctx, q.Name, admin.ListEndOffsets, func(ctx context.Context) (kadm.Offsets, error) {
		stable, err := admin.ListCommittedOffsets(ctx, q.Name)
		return stable.Offsets(), err
	})
	if ctx.Err() == nil {
		q.mu.Lock()
		q.caughtUp = true
		q.mu.Unlock()
		q.runner.requestReport()
	}
}

// checkInputViews returns an error unless the views that the query reads are filled.
func (q *query) checkInputViews() error {
	others, _, _ := q.runner.snapshot()
	for _, other := range others {
		if other.Kind == catalog.View && slices.Contains(q.Inputs, other.Name) && !other.isFilled() {
			return errBehind
		}
	}
	return nil
}

func (q *query) isFilled() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.filled
}

// awaitEnds waits until each partition has reached the end that it has now.
func awaitEnds(
	ctx context.Context, topic string,
	list func(context.Context, ...string) (kadm.ListedOffsets, error),
	reached func(context.Context) (kadm.Offsets, error),
) {
	var ends kadm.ListedOffsets
	poll(ctx, func(ctx context.Context) (err error) {
		ends, err = list(ctx, topic)
		if err == nil && len(ends[topic]) == 0 {
			return errBehind
		}
		return cmp.Or(err, ends.Error())
	})
	poll(ctx, func(ctx context.Context) error {
		offsets, err := reached(ctx)
		for partition, end := range ends[topic] {
			if o, found := offsets.Lookup(topic, partition); !found || o.At < end.Offset {
				return errBehind
			}
		}
		return err
	})
}

// poll calls check until it succeeds, or ctx is done. Its pauses are a tenth of the time so far.
func poll(ctx context.Context, check func(context.Context) error) {
	const share = 10
	for start := time.Now(); ctx.Err() == nil; {
		limited, cancel := context.WithTimeout(ctx, requestTimeout)
		err := check(limited)
		cancel()
		if err == nil {
			return
		}
		_ = retry.Sleep(ctx, min(max(time.Since(start)/share, minFillPoll), maxFillPoll))
	}
}
