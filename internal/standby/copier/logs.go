package copier

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file reads the two logs of a partition at any offset, which the copy itself never needs.

const (
	readBytes    = 1 << 20
	oneBatch     = 1
	readPause    = 50 * time.Millisecond
	readAttempts = 20
)

// readLocal returns batches of a mirror from an offset below its end on, and the offset up to which there are no
// others. That is beyond from. It also reads uncommitted and tiered records, and does not verify CRCs.
func readLocal(
	ctx context.Context, p *broker.Partition, from model.Offset, maxBytes int64,
) (batches []batch.Batch, next model.Offset, _ error) {
	end := p.Log().EndOffset()
	chunk, err := readChunk(ctx, p, from, end, maxBytes)
	if err != nil {
		return nil, 0, fmt.Errorf("reading the mirror at offset %d: %w", from, err)
	}
	defer chunk.Close()
	if chunk.Len() == 0 {
		return nil, max(end, from+1), nil
	}
	batches, err = batchesIn(chunk)
	if err == nil && (len(batches) == 0 || batches[len(batches)-1].NextOffset() <= from) {
		err = batch.ErrCorrupt
	}
	if err != nil {
		return nil, 0, fmt.Errorf("reading the mirror at offset %d: %w", from, err)
	}
	return batches, batches[len(batches)-1].NextOffset(), nil
}

// batchesIn returns the whole batches at the start of a chunk.
func batchesIn(chunk storage.Chunk) (batches []batch.Batch, _ error) {
	data := make([]byte, chunk.Len())
	if n, err := chunk.ReadAt(data, 0); n < len(data) {
		return nil, err
	}
	for b, err := range batch.All(data) {
		if err != nil {
			break
		}
		batches = append(batches, b)
	}
	return batches, nil
}

func readChunk(
	ctx context.Context, p *broker.Partition, from, end model.Offset, maxBytes int64,
) (storage.Chunk, error) {
	if from >= p.Log().StartOffset() {
		return p.Log().Read(from, end, maxBytes, true)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for {
		s := p.Read(broker.Read{
			Offset: from, MaxBytes: maxBytes, MinOne: true, Anywhere: true,
			Replica: model.NoNode, Epoch: model.NoEpoch, LastEpoch: model.NoEpoch,
		})
		if s.Err != nil || s.Chunk.Len() > 0 {
			return s.Chunk, s.Err
		}
		s.Chunk.Close()
		if retry.Sleep(ctx, readPause) != nil {
			return storage.Chunk{}, errors.Join(broker.ErrRemote, s.Pending.Failure(true))
		}
	}
}

// mayCompact reports whether the source may compact a topic.
func mayCompact(p *broker.Partition) bool {
	return p.Topic.Settings().Compact || p.Topic.Mirror().OwnPolicy
}

func (c *Copier) gapsOf(p *broker.Partition) gap.List {
	return gap.OfPartition(c.cfg.Broker.Image(), p.Name())
}

func (c *Copier) newComparison(p *broker.Partition) *comparison {
	return &comparison{
		codecs:    c.cfg.Codecs,
		gaps:      c.gapsOf(p),
		inStandby: absences{what: "the standby lacks the record", mayCompact: p.Topic.Settings().Compact},
		inSource:  absences{what: "the source lacks the record", mayCompact: mayCompact(p)},
	}
}

// compareWithLog compares the source's batches of the offsets in [from, to) with those that the mirror still has.
func (c *comparison) compareWithLog(
	ctx context.Context, p *broker.Partition, theirs []batch.Batch, from, to model.Offset,
) error {
	for from = max(from, p.StartOffset()); from < to; from = max(from, p.StartOffset()) {
		ours, next, err := readLocal(ctx, p, from, readBytes)
		if err != nil && from < p.StartOffset() {
			continue
		}
		if err != nil {
			return err
		}
		next = min(next, to)
		if err := c.compareIntact(ours, theirs, from, next); err != nil {
			return err
		}
		from = next
	}
	return nil
}

// compareIntact is compare for batches of the mirror whose CRCs have not been verified. A corrupt one is one
// difference.
func (c *comparison) compareIntact(ours, theirs []batch.Batch, from, to model.Offset) error {
	first := 0
	for i, b := range ours {
		if b.BaseOffset() >= to || !isCorrupt(b) {
			continue
		}
		if err := c.compare(ours[first:i], theirs, from, b.BaseOffset()); err != nil {
			return err
		}
		c.differ(standbyop.Difference{Offset: b.BaseOffset(), What: "the standby's batch is corrupt"})
		c.hasCorrupt = true
		first = i + 1
		from = max(from, b.NextOffset())
	}
	return c.compare(ours[first:], theirs, from, to)
}

func isCorrupt(b batch.Batch) bool { return b.Check() != nil }

// A remoteLog reads one partition of a source, with retries.
type remoteLog struct {
	source *source
	codecs *batch.Codecs
	name   model.TopicPartition
	route  route
}

// A reading has all batches of the offsets in [from, next), and the end of the log at its isolation level.
type readResult struct {
	batches         []batch.Batch
	kinds           []fetch.Batch
	from, next, end model.Offset
}

// read reads from an offset on, or from the log start if that is higher. It covers no offset only at or beyond the end.
func (l *remoteLog) read(ctx context.Context, from model.Offset, opts fetch.Options) (readResult, error) {
	opts.KeepControl = true
	opts.MaxWait = backlogWait
	var err error
	for range readAttempts {
		if err != nil || l.route.leader.ID < 0 {
			if err = l.locate(ctx); err != nil {
				continue
			}
		}
		cursor := fetch.NewCursor(l.name.Topic, l.route.topicID, l.name.Partition, fetch.At(int64(from)))
		requests := []fetch.Request{{Cursor: cursor, LeaderEpoch: l.route.leader.Epoch}}
		r := &l.source.Fetch(ctx, l.route.leader.ID, requests, opts)[0]
		if beyond, ok := errors.AsType[*fetch.BeyondEndError](r.Err); ok {
			return readResult{from: from, next: from, end: model.Offset(beyond.HighWatermark)}, nil
		}
		from = max(from, model.Offset(r.From))
		end := model.Offset(r.End(opts.Isolation))
		switch {
		case errors.As(r.Err, new(*fetch.DeletedError)):
			from = model.Offset(r.Next())
			err = r.Err
		case r.Err == nil && (r.Advanced() || from >= end):
			batches, err := batchesOf(l.codecs, l.source.Cluster, r)
			return readResult{batches, r.Batches, from, model.Offset(r.Next()), end}, err
		case r.Err == nil:
			err = errors.New("it sends no records")
		case fetch.Retriable(r.Err):
			err = r.Err
		default:
			return readResult{}, fmt.Errorf("reading the source at offset %d: %w", from, r.Err)
		}
	}
	return readResult{}, fmt.Errorf("reading the source at offset %d: %w", from, err)
}

// checkHighWatermark returns an error while a new leader hides records that the last one had committed, and may have
// compacted with. Only a request for the latest offset shows that (KIP-207).
func (l *remoteLog) checkHighWatermark(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := l.source.ListOffset(ctx, l.route.leader, fetch.OffsetQuery{
		Topic:     l.name.Topic,
		Partition: l.name.Partition,
		Timestamp: fetch.Latest,
		Isolation: fetch.ReadUncommitted,
	})
	return err
}

// locate looks up the leader, after a pause if one was known.
func (l *remoteLog) locate(ctx context.Context) error {
	if l.route.leader.Epoch >= 0 {
		if err := retry.Sleep(ctx, readPause); err != nil {
			return err
		}
	}
	resp, err := l.source.describe(ctx, l.source.Any, l.name.Topic)
	if err != nil {
		return err
	}
	_, err = l.route.update(indexMetadata(resp).of(l.name), time.Now())
	return err
}

// A probe is the result of comparing a few records from some offset on.
type probe struct {
	agreed model.Offset // as in a comparison
	// differsAt is the offset of the first difference, or model.NoOffset.
	differsAt model.Offset
}

// bisect returns the highest offset in (low, high] below which two logs are found to be equal, or model.NoOffset. Logs
// that have the same record at an offset have the same history before it. It ends early at an error.
func bisect(low, high model.Offset, look func(from, to model.Offset) (probe, error)) model.Offset {
	agreed := model.NoOffset
	for low < high {
		middle := low + (high-low)/2
		found, err := look(middle, high)
		switch {
		case err != nil:
			return agreed
		case found.agreed <= middle:
			high = middle
		case found.differsAt != model.NoOffset:
			return found.agreed
		default:
			agreed = found.agreed
			low = agreed
		}
	}
	return agreed
}

// findAgreed returns the offset below which the records of both logs are equal, which is at most limit.
func (c *Copier) findAgreed(
	ctx context.Context, p *broker.Partition, remote *remoteLog, limit model.Offset,
) model.Offset {
	return bisect(p.StartOffset(), limit, func(from, to model.Offset) (probe, error) {
		got, err := remote.read(ctx, from, fetch.Options{Isolation: fetch.ReadUncommitted, MaxBytes: oneBatch})
		if err != nil {
			return probe{}, err
		}
		found := c.newComparison(p)
		err = found.compareWithLog(ctx, p, got.batches, got.from, min(got.next, to))
		if found.Different > 0 {
			return probe{agreed: found.agreed, differsAt: found.Differences[0].Offset}, err
		}
		return probe{agreed: found.agreed, differsAt: model.NoOffset}, err
	})
}

// stableAt returns the stable offset that a log had when it ended at an offset, or model.NoOffset if that is unknown.
// Two logs that are equal up to there can end the open transactions differently, and compaction and uploads rely on
// the outcome.
func stableAt(log *storage.Log, end model.Offset) model.Offset {
	if end < log.StartOffset() { // a rewind to there copies the partition again
		return end
	}
	producers, err := log.ProducersAt(end)
	if err != nil {
		return model.NoOffset
	}
	for _, p := range producers {
		if p.TxnStart != model.NoOffset {
			end = min(end, p.TxnStart)
		}
	}
	return end
}
