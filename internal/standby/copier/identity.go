package copier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// Before Kafka 3.1, a fetch names its topic without the ID. It fails only while a deleted topic is missing, and then
// returns the records of the next topic with that name. This file keeps those out of the copy. A topic never comes
// back, so a response is from the copied one if the source still has that afterwards.

const (
	// maxOffsetsPerSecond is far more than a broker appends to one partition.
	maxOffsetsPerSecond = 50e6
	// maxUnwatched is more than the time between two fetches of a lane that is not stalled.
	maxUnwatched = slowFetch + 2*tailWait
)

var errReplaced = errors.New("it may have been deleted and created again")

// mayBeReplaced reports whether a topic that was created at most some time ago can have reached the end of a log. The
// added second allows for metadata that was stale then.
func mayBeReplaced(end model.Offset, age time.Duration) bool {
	return float64(end) <= maxOffsetsPerSecond*(age.Seconds()+1)
}

// rejectReplaced gives an error to the results that would continue a log with records that may be another topic's.
func (n *lane) rejectReplaced(ctx context.Context, results []fetch.Result) {
	if !n.source.fetchesByName.Load() {
		return
	}
	now := time.Now()
	var withID, withoutID []*fetch.Result
	for i := range results {
		r := &results[i]
		p := n.partitionOf(r)
		switch {
		case p == nil || r.Err != nil || r.Next() <= int64(p.end) || !mayBeReplaced(p.end, now.Sub(p.identified)):
		case p.via.topicID != model.ZeroUUID:
			withID = append(withID, r)
		case r.From >= int64(p.end) && int64(p.progress.last.next) > max(r.LogStart, 0):
			// Otherwise the result itself is compared with the log, or the two have no record in common.
			withoutID = append(withoutID, r)
		}
	}
	n.checkIDs(ctx, withID)
	for pending := n.checkLastBatches(ctx, withoutID, 1); len(pending) > 0; {
		pending = n.checkLastBatches(ctx, pending, 2) // a batch that was rebuilt can be larger at the source
	}
	for _, r := range slices.Concat(withID, withoutID) {
		if r.Err == nil {
			n.partitionOf(r).identified = now
		}
	}
}

// reject hides the type of the cause, which is not about the offsets of the result.
func reject(r *fetch.Result, cause error) {
	r.Err = fmt.Errorf("cannot confirm that the source still has the same topic: %s: %w",
		cause.Error(), kerr.UnknownTopicOrPartition)
}

// checkIDs asks the leader for the IDs of the topics, which it has from Kafka 2.8 on.
func (n *lane) checkIDs(ctx context.Context, results []*fetch.Result) {
	if len(results) == 0 {
		return
	}
	topics := map[string]bool{}
	for _, r := range results {
		topics[r.Cursor.Topic] = true
	}
	resp, err := n.source.describe(ctx, n.source.Broker(n.broker), slices.Sorted(maps.Keys(topics))...)
	if err != nil {
		for _, r := range results {
			reject(r, err)
		}
		return
	}
	found := newSightings(resp)
	for _, r := range results {
		if p := n.partitionOf(r); found.of(p.local.Name()).topicID != p.via.topicID {
			reject(r, errReplaced)
		}
	}
}

// checkLastBatches fetches the last batch of each log again, with a multiple of its size as the limit, and compares it.
// It returns the results for whose batches the response had no space.
func (n *lane) checkLastBatches(ctx context.Context, results []*fetch.Result, times int32) (pending []*fetch.Result) {
	requests := make([]fetch.Request, len(results))
	for i, r := range results {
		p := n.partitionOf(r)
		requests[i] = p.requestAt(fetch.At(max(int64(p.progress.last.base), r.LogStart)))
		requests[i].MaxBytes = times * min(p.progress.last.bytes, maxFetchBytes)
	}
	opts := fetch.Options{Isolation: fetch.ReadUncommitted, KeepControl: true, MaxBytes: n.fetchBytes}
	for i, again := range n.source.Fetch(ctx, n.broker, requests, opts) {
		r := results[i]
		if again.Err == nil && !again.Advanced() && i > 0 { // the first partition always gets a batch
			pending = append(pending, r)
		} else if err := n.compareAgain(ctx, n.partitionOf(r), &again); err != nil {
			reject(r, err)
		}
	}
	return pending
}

func (n *lane) compareAgain(ctx context.Context, p *partition, again *fetch.Result) error {
	if again.Err != nil {
		return again.Err
	}
	batches, err := batchesOf(n.link.cfg.Codecs, n.source.Cluster, again)
	if err != nil {
		return err
	}
	found := n.link.newComparison(p.local)
	err = found.compareWithLog(ctx, p.local, batches, model.Offset(again.From), min(model.Offset(again.Next()), p.end))
	if err == nil && (found.Different > 0 || !again.Advanced()) {
		return errReplaced
	}
	return err
}

// parkUnwatched has the logs that were at the source's end compared again after a stall. A new topic of the same length
// causes neither an error nor a result with records.
func (n *lane) parkUnwatched() {
	if !n.source.fetchesByName.Load() || time.Since(n.lastResponse()) < maxUnwatched {
		return
	}
	for _, p := range n.parts {
		seen := p.read()
		if p.phase == copying && p.progress.isAtEnd && time.Since(seen.lastSeen()) >= maxUnwatched {
			p.uncheck()
			n.park(p, nil)
		}
	}
}
