package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/errclass"
)

// displayTimeout limits the retries for an offset that a command can also show as unknown.
const displayTimeout = 2 * time.Second

// awaitOffsets is ListEach for a caller that needs the offsets of the partitions in scope. It retries
// until all of them are known or have a permanent error. A topic without partitions in scope stands
// for all of its partitions.
func awaitOffsets(ctx context.Context, list ListFunc, scope kadm.TopicsSet) (kadm.ListedOffsets, error) {
	needed := func(o kadm.ListedOffset) bool {
		_, ok := scope[o.Topic][o.Partition]
		return ok || o.Partition < 0 || len(scope[o.Topic]) == 0
	}
	return retryWhile(ctx,
		func() (kadm.ListedOffsets, error) { return listOnce(ctx, list, scope.Topics()) },
		func(l kadm.ListedOffsets, err error) bool { return isTransient(err) || anyPending(l, needed) })
}

// ListEach calls list and adds an entry with the error for each partition whose request failed. It
// returns an error only if a failure cannot be attributed to specific partitions.
//
// It is for callers that can do without some offsets. It retries briefly for a partition whose leader
// has just changed, and not at all for one without a leader.
func ListEach(ctx context.Context, list ListFunc, topics []string) (kadm.ListedOffsets, error) {
	timeout := displayTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/ProbeShare) // the caller has further requests to make
	}
	retries, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	hasLeader := func(o kadm.ListedOffset) bool { return !errors.Is(o.Err, kerr.LeaderNotAvailable) }
	return retryWhile(retries,
		func() (kadm.ListedOffsets, error) { return listOnce(ctx, list, topics) },
		func(l kadm.ListedOffsets, _ error) bool { return anyPending(l, hasLeader) })
}

// anyPending reports whether an offset that counts has an error that is likely to pass.
func anyPending(listed kadm.ListedOffsets, counts func(kadm.ListedOffset) bool) (pending bool) {
	listed.Each(func(o kadm.ListedOffset) {
		// If the metadata lists a partition that its leader does not know, the topic is new.
		opening := o.Partition >= 0 && errors.Is(o.Err, kerr.UnknownTopicOrPartition)
		pending = pending || counts(o) && (opening || errclass.Unreachable(o.Err) || isTransient(o.Err))
	})
	return pending
}

// ListOffsets returns one offset for each partition of a topic, and retries transient errors until
// the deadline of ctx. If wanted is not empty, only those partitions are required; others may be
// missing, for example because their leaders are down.
func ListOffsets(ctx context.Context, list ListFunc, topic string, wanted []int32) (map[int32]int64, error) {
	scope := make(kadm.TopicsSet)
	scope.Add(topic, wanted...)
	listed, err := awaitOffsets(ctx, list, scope)
	if err == nil {
		err = listed.Error()
	}
	out := make(map[int32]int64)
	listed.Each(func(o kadm.ListedOffset) {
		if o.Err == nil && o.Offset >= 0 {
			out[o.Partition] = o.Offset
		}
	})
	missing := func(p int32) bool {
		_, ok := out[p]
		return !ok
	}
	if err != nil && (len(wanted) == 0 || slices.ContainsFunc(wanted, missing)) {
		return nil, TopicError(topic, err)
	}
	return out, nil
}
