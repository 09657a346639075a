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

// This file keeps the records of a recreated topic out of the old topic's mirror. Before Kafka 3.1, a fetch has only
// the topic's name. Say the mirror ends at offset 10, and between two fetches the source's topic is deleted, created
// again and given 15 records. The next fetch returns offsets 10 to 14 of the new topic without any error.
//
// So after a fetch by name, and before it appends, the fetcher confirms that the source still has the original topic:
// by its ID in the metadata, or before Kafka 2.8 by fetching the mirror's last batch again. A deleted topic never comes
// back in such a source, so if the topic is the original after the fetch, it was the original during the fetch.

const (
	// maxOffsetsPerSecond is far more than a broker appends to one partition.
	maxOffsetsPerSecond = 50e6
	// maxUnwatched is more than the time between two fetches of a fetcher that is not stalled.
	maxUnwatched = slowFetch + 2*tailWait
)

var errReplaced = errors.New("it may have been deleted and created again")

// mayBeReplaced reports whether a topic that is at most age old can have reached the offset end. If it cannot, a fetch
// that succeeds at that offset needs no confirmation. The added second allows for metadata that was stale at the last
// confirmation.
func mayBeReplaced(end model.Offset, age time.Duration) bool {
	return float64(end) <= maxOffsetsPerSecond*(age.Seconds()+1)
}

// rejectReplaced sets an error in each result whose new records may be from a recreated topic.
func (f *fetcher) rejectReplaced(ctx context.Context, results []fetch.Result) {
	if !f.source.fetchesByName.Load() {
		return
	}
	now := time.Now()
	var withID, withoutID []*fetch.Result
	for i := range results {
		r := &results[i]
		p := f.partitionOf(r)
		switch {
		// Nothing would be appended, or the log is too long for a topic that was created since the last confirmation.
		case p == nil || r.Err != nil || r.Next() <= int64(p.end) || !mayBeReplaced(p.end, now.Sub(p.identified)):
		case p.fetchRoute.topicID != model.ZeroUUID:
			withID = append(withID, r)
		case r.From >= int64(p.end) && int64(p.progress.last.next) > max(r.LogStart, 0):
			// The condition leaves out two cases. A result that starts below the log's end needs no second fetch,
			// because it is itself compared with the log. And if the source has deleted the log's last batch, there is
			// nothing to fetch again.
			withoutID = append(withoutID, r)
		}
	}
	f.checkIDs(ctx, withID)
	for pending := f.checkLastBatches(ctx, withoutID, 1); len(pending) > 0; {
		pending = f.checkLastBatches(ctx, pending, 2) // a batch can be larger in the source's old message format
	}
	for _, r := range slices.Concat(withID, withoutID) {
		if r.Err == nil {
			f.partitionOf(r).identified = now
		}
	}
}

// reject gives a result a retriable error. It does not wrap the cause: an offset error of the second fetch would be
// mistaken for an error at the result's own offset.
func reject(r *fetch.Result, cause error) {
	r.Err = fmt.Errorf("cannot confirm that the source still has the same topic: %s: %w",
		cause.Error(), kerr.UnknownTopicOrPartition)
}

// checkIDs rejects the results whose topics have another ID in the leader's metadata, which has IDs from Kafka 2.8 on.
func (f *fetcher) checkIDs(ctx context.Context, results []*fetch.Result) {
	if len(results) == 0 {
		return
	}
	topics := map[string]bool{}
	for _, r := range results {
		topics[r.Cursor.Topic] = true
	}
	resp, err := f.source.describe(ctx, f.source.Broker(f.broker), slices.Sorted(maps.Keys(topics))...)
	if err != nil {
		for _, r := range results {
			reject(r, err)
		}
		return
	}
	found := indexMetadata(resp)
	for _, r := range results {
		if p := f.partitionOf(r); found.of(p.local.Name()).topicID != p.fetchRoute.topicID {
			reject(r, errReplaced)
		}
	}
}

// checkLastBatches fetches the last batch of each log again, with n times its size as the limit, and rejects the result
// if the batch differs. It returns the results whose batches did not fit into the response.
func (f *fetcher) checkLastBatches(ctx context.Context, results []*fetch.Result, n int32) (pending []*fetch.Result) {
	requests := make([]fetch.Request, len(results))
	for i, r := range results {
		p := f.partitionOf(r)
		requests[i] = p.requestAt(fetch.At(max(int64(p.progress.last.base), r.LogStart)))
		requests[i].MaxBytes = n * min(p.progress.last.bytes, maxFetchBytes)
	}
	opts := fetch.Options{Isolation: fetch.ReadUncommitted, KeepControl: true, MaxBytes: f.fetchBytes}
	for i, again := range f.source.Fetch(ctx, f.broker, requests, opts) {
		r := results[i]
		// The first partition gets a batch whatever the limits are, so each call settles at least one result.
		if again.Err == nil && !again.Advanced() && i > 0 {
			pending = append(pending, r)
		} else if err := f.compareAgain(ctx, f.partitionOf(r), &again); err != nil {
			reject(r, err)
		}
	}
	return pending
}

// compareAgain returns an error unless the second fetch has returned batches, and they match the log.
func (f *fetcher) compareAgain(ctx context.Context, p *partition, again *fetch.Result) error {
	if again.Err != nil {
		return again.Err
	}
	batches, err := batchesOf(f.link.cfg.Codecs, f.source.Cluster, again)
	if err != nil {
		return err
	}
	found := f.link.newComparison(p.local)
	err = found.compareWithLog(ctx, p.local, batches, model.Offset(again.From), min(model.Offset(again.Next()), p.end))
	// An empty response confirms nothing. A recreated topic may simply have no records at that offset.
	if err == nil && (found.Different > 0 || !again.Advanced()) {
		return errReplaced
	}
	return err
}

// parkUnwatched makes the partitions that had caught up compare their logs again if the fetcher has stalled. A topic
// that was recreated meanwhile with the same length causes neither an error nor a result with records, so
// rejectReplaced would not see it.
func (f *fetcher) parkUnwatched() {
	if !f.source.fetchesByName.Load() || time.Since(f.lastResponse()) < maxUnwatched {
		return
	}
	for _, p := range f.parts {
		seen := p.readStatus()
		if p.phase == copying && p.progress.isAtEnd && time.Since(seen.lastSeen()) >= maxUnwatched {
			p.requireCheck()
			f.park(p, nil)
		}
	}
}
