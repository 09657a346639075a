package copier

import (
	"context"

	"ottla.dev/ottla/internal/client/fetch"
)

// This file uses the source's leader epochs to show that a new leader has the records that holes wait for (doubt.go).
// It does if it has the last of them in the same epoch. A cursor's validation is too lenient for that: it accepts a
// leader that lacks the epoch, since the position may be that of an epoch without records.

// An epochStart describes where a leader of the source has begun to write.
type epochStart struct {
	epoch int32
	// earlier has the end of the records before that, and their last epoch. Its offset is not positive if that is unknown.
	earlier fetch.Position
}

// awaitedEpoch returns the epoch of the last record that the holes wait for. If that is unknown, it returns a later one.
func (p *partition) awaitedEpoch() int32 {
	start := p.epochStart
	if start.epoch == p.holes.epoch && int64(p.holes.until) <= start.earlier.Offset {
		return start.earlier.Epoch
	}
	return p.holes.epoch
}

// findEpochStarts asks a leader once where its epoch starts, for the partitions whose holes may wait for earlier records.
// Without that, the next leader of an idle partition would need a proof.
func (f *fetcher) findEpochStarts(ctx context.Context, parts []*partition) {
	var queries []epochQuery
	for _, p := range parts {
		epoch := p.holes.epoch
		isServing := p.holes.canValidate && epoch == p.via.leader.Epoch
		if isServing && p.epochStart.epoch != epoch && p.cursor.Position().Epoch < epoch {
			queries = append(queries, epochQuery{p: p, epoch: epoch - 1})
		}
	}
	f.findEpochEnds(ctx, queries)
	for _, q := range queries {
		q.p.epochStart = epochStart{epoch: q.p.holes.epoch}
		if q.Err == nil {
			q.p.epochStart.earlier = q.End
		}
	}
}

// confirmReplacements finds out whether the leader has the records that the holes of newly assigned partitions wait for, and
// requires a proof where it cannot show that. It adds the errors of partitions to failed.
func (f *fetcher) confirmReplacements(ctx context.Context, parts []*partition, failed map[*partition]error) {
	var queries []epochQuery
	for _, p := range parts {
		d := &p.holes
		switch {
		case !d.exist() || d.isConfirmed || failed[p] != nil:
		case p.via.leader.Epoch == fetch.NoEpoch:
			p.requireHoleCheck()
		case d.canValidate:
			queries = append(queries, epochQuery{p: p, epoch: p.awaitedEpoch()})
		case d.epoch == p.via.leader.Epoch:
			d.isConfirmed = true
		default:
			p.requireHoleCheck()
		}
	}
	f.findEpochEnds(ctx, queries)
	for _, q := range queries {
		switch {
		case q.Err != nil:
			failed[q.p] = q.Err
		case q.End.Epoch == q.epoch && q.End.Offset >= int64(q.p.holes.until):
			q.p.holes.isConfirmed = true
		default:
			q.p.requireHoleCheck()
		}
	}
}

// An epochQuery is a fetch.EpochQuery for a partition, with its result.
type epochQuery struct {
	fetch.EpochResult

	p     *partition
	epoch int32
}

// findEpochEnds sets the results of queries, with one request.
func (f *fetcher) findEpochEnds(ctx context.Context, queries []epochQuery) {
	if len(queries) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	asked := make([]fetch.EpochQuery, len(queries))
	for i, q := range queries {
		asked[i] = fetch.EpochQuery{Name: q.p.local.Name(), LeaderEpoch: q.p.via.leader.Epoch, Epoch: q.epoch}
	}
	for i, result := range fetch.FindEpochEnds(ctx, f.source.Broker(f.broker), asked) {
		queries[i].EpochResult = result
	}
}
