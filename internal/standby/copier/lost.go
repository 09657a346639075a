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

// The source of an adopted log has been promoted, and can lose the end of its own copy after a failback has compared the
// two. It fills those offsets, which the check of a compacted log would accept. No leader epoch of the source is known
// yet that would show the loss, but its metadata has it (mirror.Handover.Lost).

// rejectLost gives an error to the results whose lack of a log's last records is such a loss. It must follow the fetch,
// because a leader records a loss only just before it serves.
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
	if r.Err != nil || p.phase != comparing || isEmpty || !p.topic.Adopted || !mayCompact(p.local) {
		return false
	}
	last := p.progress.last
	if last == (span{}) { // the log ends with offsets that have no records
		return true
	}
	coversLast := r.From < int64(last.next) && r.Next() > int64(last.base)
	overlapsLast := func(b fetch.Batch) bool { return b.Next > int64(last.base) && b.Data.BaseOffset() < last.next }
	return coversLast && !slices.ContainsFunc(r.Batches, overlapsLast)
}

// askLost returns a range for each partition of a request.
func (f *fetcher) askLost(ctx context.Context, req standbyop.LostRequest) ([]mirror.Range, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := operation.Call[standbyop.LostResponse](ctx, f.source.Broker(f.broker), standbyop.Lost, req)
	if err == nil && len(resp.Ranges) != len(req.Partitions) {
		return nil, errors.New("the response lacks some partitions")
	}
	return resp.Ranges, err
}

// checkLost returns a verdict if the log's last records are at offsets that the source has lost.
func (p *partition) checkLost(ctx context.Context, lost mirror.Range) error {
	if p.progress.last.next > lost.End { // the log has passed this check before, and has copied more since
		return nil
	}
	end := min(lost.End, p.end)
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
