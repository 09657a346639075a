package copier

import (
	"context"

	"ottla.dev/ottla/internal/client/fetch"
)

// This file avoids comparing whole logs after a clean leader election in the source.
//
// Say a mirror has copied offsets that the source had compacted away (holes, see holes.go), and still needs the records
// up to offset 900 that replaced them. The source wrote offset 899 in leader epoch 4, and now has a new leader. If that
// leader reports, in OffsetForLeaderEpoch, that epoch 4 ends at 900 or later, it has all these records. Otherwise they
// may be lost, and a hole check must compare the logs (holecheck.go).
//
// The usual validation of a fetch.Cursor is too lenient for this. It accepts a leader that lacks the epoch altogether,
// because a cursor's position may be in an epoch without records.

// An epochStart describes where a leader of the source has begun to write.
type epochStart struct {
	epoch int32
	// earlier has the end offset and the last epoch of the records before that leader's. Its offset is not positive if
	// they are unknown.
	earlier fetch.Position
}

// awaitedEpoch returns the source's epoch of the last record that the holes wait for. If that is unknown, it returns a
// later epoch, which at worst causes a needless hole check.
func (p *partition) awaitedEpoch() int32 {
	start := p.epochStart
	// The replacing records are below holes.until, and holes.epoch is the epoch of the leader that reported them. If
	// they all precede that leader's first record, use the epoch before it.
	if start.epoch == p.holes.epoch && int64(p.holes.until) <= start.earlier.Offset {
		return start.earlier.Epoch
	}
	return p.holes.epoch
}

// findEpochStarts asks the source's leader where its epoch starts, for the partitions whose replacing records may all
// be from earlier epochs. The leader of an idle partition writes nothing, so its successor does not know its epoch, and
// could confirm the records only by the epoch in which they were written.
func (f *fetcher) findEpochStarts(ctx context.Context, parts []*partition) {
	var queries []epochQuery
	for _, p := range parts {
		epoch := p.holes.epoch
		// The source's log has epochs (canValidate), and the leader that reported the replacing records still leads.
		isServing := p.holes.canValidate && epoch == p.fetchRoute.leader.Epoch
		// Ask once for each epoch, and only while the copy has seen no record of it. An epoch starts where the previous
		// epoch ends.
		if isServing && p.epochStart.epoch != epoch && p.cursor.Position().Epoch < epoch {
			queries = append(queries, epochQuery{p: p, epoch: epoch - 1})
		}
	}
	f.findEpochEnds(ctx, queries)
	for _, q := range queries {
		// A failed query is not repeated: awaitedEpoch has a safe fallback.
		q.p.epochStart = epochStart{epoch: q.p.holes.epoch}
		if q.Err == nil {
			q.p.epochStart.earlier = q.End
		}
	}
}

// confirmReplacements checks, for newly assigned partitions with unresolved holes, that the source's leader has the
// replacing records. It requires a hole check where the leader cannot show that. It adds the errors of partitions to
// failed.
func (f *fetcher) confirmReplacements(ctx context.Context, parts []*partition, failed map[*partition]error) {
	var queries []epochQuery
	for _, p := range parts {
		d := &p.holes
		switch {
		case !d.exist() || d.isConfirmed || failed[p] != nil:
		case p.fetchRoute.leader.Epoch == fetch.NoEpoch:
			// Without leader epochs, an election would go unnoticed.
			p.requireHoleCheck()
		case d.canValidate:
			queries = append(queries, epochQuery{p: p, epoch: p.awaitedEpoch()})
		case d.epoch == p.fetchRoute.leader.Epoch:
			// There has been no election, so nothing can have been lost.
			d.isConfirmed = true
		// There has been an election, and no epoch of the replacing records is known, as with the old message formats.
		default:
			p.requireHoleCheck()
		}
	}
	f.findEpochEnds(ctx, queries)
	for _, q := range queries {
		switch {
		case q.Err != nil:
			failed[q.p] = q.Err
		// A leader that lacks the epoch responds with an earlier epoch, whose records may be other records.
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

// findEpochEnds fills in the results of the queries, with one request.
func (f *fetcher) findEpochEnds(ctx context.Context, queries []epochQuery) {
	if len(queries) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	asked := make([]fetch.EpochQuery, len(queries))
	for i, q := range queries {
		asked[i] = fetch.EpochQuery{Name: q.p.local.Name(), LeaderEpoch: q.p.fetchRoute.leader.Epoch, Epoch: q.epoch}
	}
	for i, result := range fetch.FindEpochEnds(ctx, f.source.Broker(f.broker), asked) {
		queries[i].EpochResult = result
	}
}
