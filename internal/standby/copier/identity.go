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
	// maxUnwatched is more than the time between two fetches of a fetcher that is not stalled.
	maxUnwatched = slowFetch + 2*tailWait
)

var errReplaced = errors.New("it may have been deleted and created again")

// mayBeReplaced reports whether a topic that was created at most some time ago can have reached the end of a log. The
// added second allows for metadata that was stale then.
func mayBeReplaced(end model.Offset, age time.Duration) bool {
	return float64(end) <= maxOffsetsPerSecond*(age.Seconds()+1)
}

// rejectReplaced gives an error to the results that would continue a log with records that may be another topic's.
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
		case p == nil || r.Err != nil || r.Next() <= int64(p.end) || !mayBeReplaced(p.end, now.Sub(p.identified)):
		case p.via.topicID != model.ZeroUUID:
			withID = append(withID, r)
		case r.From >= int64(p.end) && int64(p.progress.last.next) > max(r.LogStart, 0):
			// Otherwise the result itself is compared with the log, or the two have no record in common.
			withoutID = append(withoutID, r)
		}
	}
	f.checkIDs(ctx, withID)
	for pending := f.checkLastBatches(ctx, withoutID, 1); len(pending) > 0; {
		pending = f.checkLastBatches(ctx, pending, 2) // a batch that was rebuilt can be larger at the source
	}
	for _, r := range slices.Concat(withID, withoutID) {
		if r.Err == nil {
			f.partitionOf(r).identified = now
		}
	}
}

// reject hides the type of the cause, which is not about the offsets of the result.
func reject(r *fetch.Result, cause error) {
	r.Err = fmt.Errorf("cannot confirm that the source still has the same topic: %s: %w",
		cause.Error(), kerr.UnknownTopicOrPartition)
}

// checkIDs asks the leader for the IDs of the topics, which it has from Kafka 2.8 on.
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
		if p := f.partitionOf(r); found.of(p.local.Name()).topicID != p.via.topicID {
			reject(r, errReplaced)
		}
	}
}

// checkLastBatches fetches the last batch of each log again, with a multiple of its size as the limit, and compares it.
// It returns the results for whose batches the response had no space.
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
		if again.Err == nil && !again.Advanced() && i > 0 { // the first partition always gets a batch
			pending = append(pending, r)
		} else if err := f.compareAgain(ctx, f.partitionOf(r), &again); err != nil {
			reject(r, err)
		}
	}
	return pending
}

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
	if err == nil && (found.Different > 0 || !again.Advanced()) {
		return errReplaced
	}
	return err
}

// parkUnwatched has the logs that were at the source's end compared again after a stall. A new topic of the same length
// causes neither an error nor a result with records.
func (f *fetcher) parkUnwatched() {
	if !f.source.fetchesByName.Load() || time.Since(f.lastResponse()) < maxUnwatched {
		return
	}
	for _, p := range f.parts {
		seen := p.read()
		if p.phase == copying && p.progress.isAtEnd && time.Since(seen.lastSeen()) >= maxUnwatched {
			p.uncheck()
			f.park(p, nil)
		}
	}
}
