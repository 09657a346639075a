package copier

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file compares the end of a log with the source before anything is appended to it.

// maxEmptyBatches is how many batches without records the search for a log's last record passes.
const maxEmptyBatches = 16

// check is the state of that comparison.
type check struct {
	// saved is the source's position in the last checkpoint, if the log reaches it. Otherwise its offset is negative.
	saved fetch.Position
	// truncation is what the source's leader epochs say about saved. It is no proof, because the log may have been
	// copied again since, so the comparison starts there.
	truncation *fetch.TruncationError
	hasMatch   bool // both sides have some record
	// digest is that of the log's last batch, or nil if the source is not asked for its own.
	digest []byte
}

// startChecks chooses the position of unchecked partitions. It returns the errors of those that it cannot place.
func (f *fetcher) startChecks(ctx context.Context, parts []*partition) map[*partition]error {
	failed := map[*partition]error{}
	var validations, starts []fetch.Request
	var validated, started []*partition
	for _, p := range parts {
		if err := f.startCheck(ctx, p); err != nil {
			failed[p] = err
			continue
		}
		if p.check.saved.Epoch >= 0 {
			validations = append(validations, p.requestAt(p.check.saved))
			validated = append(validated, p)
		}
		if p.progress.isNew {
			starts = append(starts, p.request())
			started = append(started, p)
		}
	}
	for i, r := range f.source.ValidateAll(ctx, f.broker, validations) {
		if err := validated[i].noteValidation(r.Err); err != nil {
			failed[validated[i]] = err
		}
	}
	// A fetch would find the start too, but with a request for each partition.
	for i, r := range f.source.ListStarts(ctx, f.broker, starts) {
		if r.Err != nil {
			failed[started[i]] = r.Err
		} else {
			started[i].seek(max(started[i].end, model.Offset(r.LogStart)))
		}
	}
	for p := range failed {
		p.uncheck()
	}
	f.compareDigests(ctx, parts)
	return failed
}

// startCheck puts the cursor at the last batch of the log that has records.
func (f *fetcher) startCheck(ctx context.Context, p *partition) error {
	p.end = p.local.Log().EndOffset()
	p.check = check{saved: fetch.At(-1)}
	saved, found := f.link.cfg.Saved(f.link.standby.Name, p.local.ID())
	if found && saved.Position.Epoch != fetch.NoEpoch && saved.Position.Offset <= int64(p.end) {
		p.check.saved = saved.Position
	}
	gaps := f.link.gapsOf(p.local)
	from := p.end
	var last batch.Batch
	for i := 0; i < maxEmptyBatches && last == nil; i++ {
		before := model.Offset(gaps.Move(int64(from), -1))
		if before < p.local.StartOffset() {
			break
		}
		batches, _, err := readLocal(ctx, p.local, before, oneBatch)
		if err != nil {
			return err
		}
		if len(batches) == 0 || batches[0].BaseOffset() > before { // compaction has removed it
			break
		}
		from = max(batches[0].BaseOffset(), p.local.StartOffset())
		if batches[0].Count() > 0 {
			last = batches[0]
		}
	}
	p.seek(from)
	p.phase = comparing
	p.resetProgress(saved)
	p.progress.gaps = gaps
	if last != nil {
		p.progress.last = spanOf(last)
	}
	if len(last) >= minDigestBytes && p.via.topicID != model.ZeroUUID && !isCorrupt(last) {
		p.check.digest = digestOf(last)
	}
	return nil
}

// resetProgress derives the progress from the log. It keeps what only the earlier responses of the source have shown.
func (p *partition) resetProgress(saved Saved) {
	isEmpty := p.end <= p.local.StartOffset()
	hasMissed := p.stored.Missed != nil && p.stored.Missed.End == p.end
	hasRun := !p.progress.clock.since.IsZero()
	_, hasOpenTxns := p.local.Log().UnstableOffset()
	p.progress = progress{
		clock:      p.progress.clock,
		start:      p.progress.start,
		isNew:      isEmpty && !hasMissed && !hasRun && p.check.saved.Offset != int64(p.end),
		endedTxn:   model.NoOffset,
		hasOwnTxns: hasOpenTxns,
	}
	if !isEmpty && !hasRun {
		p.deriveTombstoneClock(saved, time.Now())
	}
}

// noteValidation applies the result of validating the saved position.
func (p *partition) noteValidation(err error) error {
	found, isTruncated := errors.AsType[*fetch.TruncationError](err)
	if !isTruncated {
		return err
	}
	if p.end > p.local.StartOffset() {
		p.check.truncation = found
		from := min(found.Divergence, p.cursor.Position().Offset)
		p.seek(max(model.Offset(from), p.local.StartOffset()))
	}
	return nil
}

// compare compares the part of a result that the log has. At its end, the partition starts to copy.
func (f *fetcher) compare(ctx context.Context, p *partition, r *fetch.Result, batches []batch.Batch) error {
	next := model.Offset(r.Next())
	found := f.link.newComparison(p.local)
	if err := found.compareWithLog(ctx, p.local, batches, model.Offset(r.From), min(next, p.end)); err != nil {
		return err
	}
	if found.hasCorrupt { // no fault of the source; a replica can repair it
		return fmt.Errorf("the end of the mirror's log cannot be compared with the source: %w", batch.ErrCorrupt)
	}
	if found.Different > 0 {
		d := found.Differences[0]
		return truncated(d.Offset, "the source has lost records: at offset %d, %s", d.Offset, d.What)
	}
	p.check.hasMatch = p.check.hasMatch || found.agreed > 0
	isShort := r.HighWatermark < int64(p.end) && r.Next() >= r.HighWatermark
	switch {
	case isShort:
		// The high watermark of a new leader lags, but it accepts any offset up to the end of its log.
		p.phase = probing
		p.seek(p.end)
	case next < p.end:
		p.cursor = r.Cursor
	case p.check.truncation != nil && !p.check.hasMatch:
		return truncatedByEpoch(p.check.truncation)
	default:
		p.phase = copying
	}
	return nil
}

// errLagging is a state that passes.
var errLagging = fmt.Errorf("the source's leader has not committed all copied records yet: %w", kerr.OffsetNotAvailable)

// explain returns what an error of a fetch means for a partition, or nil if it can go on.
func (p *partition) explain(r *fetch.Result, now time.Time) error {
	if found, ok := errors.AsType[*fetch.TruncationError](r.Err); ok {
		if found.Divergence < int64(p.end) {
			return truncatedByEpoch(found)
		}
		p.uncheck() // the cursor of a new log is beyond its end
		return found
	}
	if beyond, ok := errors.AsType[*fetch.BeyondEndError](r.Err); ok {
		p.uncheck()
		return p.explainShort(model.Offset(beyond.HighWatermark), now)
	}
	deleted, ok := errors.AsType[*fetch.DeletedError](r.Err)
	switch {
	case !ok:
		p.short = lossTimer{}
		return r.Err
	case deleted.LogStart <= int64(p.end) || p.progress.isNew:
		p.cursor = r.Cursor
		return nil
	case p.phase != copying && p.check.truncation != nil && !p.check.hasMatch:
		return truncatedByEpoch(p.check.truncation)
	}
	return &lossError{missed: missedRange(p.stored.Missed, p.end, model.Offset(deleted.LogStart))}
}

// explainShort returns the error for a source whose log ends before this one. Unless its leader epochs explain that,
// the broker may be a former leader that does not know it yet.
func (p *partition) explainShort(sourceEnd model.Offset, now time.Time) error {
	const format = "the source's log ends at offset %d, but the copy at %d"
	if sourceEnd < p.end && (p.check.truncation != nil || p.short.confirms(mirror.Truncated, now)) {
		return truncated(sourceEnd, format, sourceEnd, p.end)
	}
	return fmt.Errorf(format, sourceEnd, p.end)
}
