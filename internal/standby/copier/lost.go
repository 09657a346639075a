package copier

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// This file detects a loss of records that looks like compaction, right after a failback.
//
// Say west has copied east up to offset 100 and has been promoted. A failback finds both logs equal below 100, and
// makes east's log a mirror of west's (it adopts the log). Then west loses offsets 90 to 99 in an unclean election, and
// its new leader fills them with empty batches. In a compacted topic, east's check (check.go) would accept that the
// source lacks these records. East also knows no leader epoch of west yet that would show the loss.
//
// But west records the loss in its metadata (mirror.Handover.Lost). So when a fetch lacks the last batch of an adopted
// log, the fetcher asks the source for that range, and stops the copy if the mirror has records in it.

// rejectLost sets an error in each result that lacks the log's last records because the source has lost them. It must
// run after the fetch, because the source's leader records a loss only just before it starts to serve.
func (f *fetcher) rejectLost(ctx context.Context, results []fetch.Result) {
	var req standbyop.LostRequest
	var suspects []*fetch.Result
	for i := range results {
		r := &results[i]
		if p := f.partitionOf(r); p != nil && p.mayBeLost(r) {
			req.Partitions = append(req.Partitions, p.local.ID())
			suspects = append(suspects, r)
		}
	}
	if len(suspects) == 0 {
		return
	}
	lost, err := f.askLost(ctx, req)
	for i, r := range suspects {
		if err != nil {
			r.Err = fmt.Errorf("cannot confirm that the source has compacted the log's last records: %w", err)
		} else {
			r.Err = f.partitionOf(r).checkLost(ctx, lost[i])
		}
	}
}

// mayBeLost reports whether a result lacks the last batch of an adopted log that is being checked, or may lack it.
func (p *partition) mayBeLost(r *fetch.Result) bool {
	isEmpty := p.end <= p.local.StartOffset()
	// In a topic that is not compacted, the ordinary comparison already treats a missing record as a difference.
	if r.Err != nil || p.phase != comparing || isEmpty || !p.topic.Adopted || !mayCompact(p.local) {
		return false
	}
	last := p.progress.last
	if last == (span{}) { // the log ends with offsets that have no records
		return true
	}
	// The fetch has covered offsets of the log's last batch, and yet has returned no batch there.
	coversLast := r.From < int64(last.next) && r.Next() > int64(last.base)
	overlapsLast := func(b fetch.Batch) bool { return b.Next > int64(last.base) && b.Data.BaseOffset() < last.next }
	return coversLast && !slices.ContainsFunc(r.Batches, overlapsLast)
}

// askLost returns the offsets that the source has lost, for each partition of a request. A range is empty if no loss is
// known.
func (f *fetcher) askLost(ctx context.Context, req standbyop.LostRequest) ([]mirror.Range, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := operation.Call[standbyop.LostResponse](ctx, f.source.Broker(f.broker), standbyop.Lost, req)
	if err == nil && len(resp.Ranges) != len(req.Partitions) {
		return nil, errors.New("the response lacks some partitions")
	}
	return resp.Ranges, err
}

// checkLost returns a lossError if the mirror has records at offsets that the source has lost.
func (p *partition) checkLost(ctx context.Context, lost mirror.Range) error {
	if p.progress.last.next > lost.End { // the log has passed this check before, and has copied more since
		return nil
	}
	end := min(lost.End, p.end)
	// An empty batch is only a placeholder, so the mirror has nothing there that the source lacks.
	isLost := func(b batch.Batch) bool { return b.Count() > 0 && b.BaseOffset() < end }
	for from := max(lost.First, p.local.StartOffset()); from < end; {
		batches, next, err := readLocal(ctx, p.local, from, readBytes)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(batches, isLost) {
			return truncated(lost.First, "the source has lost offsets %d to %d since its promotion",
				lost.First, lost.End-1)
		}
		from = next
	}
	return nil
}
