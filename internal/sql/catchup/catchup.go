// Package catchup waits until a materialized view has the results of all records that its inputs have now. A runner does
// that to report a new view as filled, and a session for REFRESH MATERIALIZED VIEW.
//
// The view's lag cannot show that moment: the lag may never be 0, and it is 0 while records are on their way to a
// repartition topic. So Await follows the records from topic to topic through the offsets of the view's consumer group,
// which cover the tasks of all runners.
package catchup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	minPause       = 20 * time.Millisecond
	maxPause       = time.Second
	requestTimeout = 15 * time.Second
)

var errBehind = errors.New("the query has not reached the offsets")

// Await returns when the view has caught up, or ctx is done. It retries after every error, and first passes the error to
// onRetry, which can end the wait by canceling ctx.
func Await(ctx context.Context, client *kgo.Client, view catalog.Entry, t *topology.Topology, onRetry func(error)) {
	admin := kadm.NewClient(client)
	committed := func(ctx context.Context) (kadm.Offsets, error) {
		fetched, err := groupoffset.Fetch(ctx, admin, view.Application())
		return fetched.Offsets(), err
	}
	inputEnds := func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
		return committedEnds(ctx, client, topics[0])
	}
	for _, topic := range view.Inputs {
		awaitEnds(ctx, topic, inputEnds, committed, onRetry)
	}
	// The transactions in a repartition topic are the view's own, and are waited for.
	for _, r := range slices.Backward(t.Repartitions) { // they are listed from the result towards the inputs
		awaitEnds(ctx, topology.RepartitionTopic(view.Application(), r.Name), admin.ListEndOffsets, committed, onRetry)
	}
	// The offsets of a transaction can be visible before its records are.
	stable := func(ctx context.Context) (kadm.Offsets, error) {
		listed, err := admin.ListCommittedOffsets(ctx, view.Name)
		return listed.Offsets(), err
	}
	awaitEnds(ctx, view.Name, admin.ListEndOffsets, stable, onRetry)
}

// committedEnds returns offsets before which a topic has all its committed records. A view reads in order, and so must
// wait for the end of an open transaction. That may last, so it counts only if committed records follow it.
func committedEnds(ctx context.Context, client *kgo.Client, topic string) (kadm.ListedOffsets, error) {
	admin := kadm.NewClient(client)
	highWatermarks, err := admin.ListEndOffsets(ctx, topic)
	if err = cmp.Or(err, highWatermarks.Error()); err != nil {
		return nil, err
	}
	ends, err := admin.ListCommittedOffsets(ctx, topic)
	if err = cmp.Or(err, ends.Error()); err != nil {
		return nil, err
	}
	markers := fetch.NewTopic(fetch.Via(client), topic)
	for partition, stable := range ends[topic] {
		end := highWatermarks[topic][partition]
		outcomes, err := markers.OutcomesAt(ctx, partition, stable.Offset, end.Offset)
		if err != nil {
			return nil, err
		}
		if outcomes.HasCommitted() {
			ends[topic][partition] = end
		}
	}
	return ends, nil
}

// awaitEnds waits until each partition has reached the end that it has now.
func awaitEnds(
	ctx context.Context, topic string,
	list func(context.Context, ...string) (kadm.ListedOffsets, error),
	reached func(context.Context) (kadm.Offsets, error), onRetry func(error),
) {
	var ends kadm.ListedOffsets
	succeeded := func(err error) bool {
		if err != nil {
			onRetry(err)
		}
		return err == nil
	}
	Poll(ctx, func(ctx context.Context) bool {
		var err error
		ends, err = list(ctx, topic)
		if err == nil && len(ends[topic]) == 0 {
			err = errBehind
		}
		return succeeded(cmp.Or(err, ends.Error()))
	})
	Poll(ctx, func(ctx context.Context) bool {
		offsets, err := reached(ctx)
		for partition, end := range ends[topic] {
			if o, found := offsets.Lookup(topic, partition); !found || o.At < end.Offset {
				err = cmp.Or(err, errBehind)
			}
		}
		return succeeded(err)
	})
}

// Poll calls done until it returns true, or ctx is done. Its pauses are a tenth of the time so far.
func Poll(ctx context.Context, done func(context.Context) bool) {
	const share = 10
	for attempt := range retry.Every(minPause).Loop(ctx) {
		limited, cancel := context.WithTimeout(ctx, requestTimeout)
		isDone := done(limited)
		cancel()
		if isDone {
			return
		}
		attempt.SetPause(min(max(attempt.Elapsed()/share, minPause), maxPause))
	}
}
