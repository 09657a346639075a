package copier

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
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
	if start.epoch == p.doubt.epoch && int64(p.doubt.until) <= start.earlier.Offset {
		return start.earlier.Epoch
	}
	return p.doubt.epoch
}

// findEpochStarts asks a leader once where its epoch starts, for the partitions whose holes may wait for earlier records.
// Without that, the next leader of an idle partition would need a proof.
func (n *lane) findEpochStarts(ctx context.Context, parts []*partition) {
	var queries []epochQuery
	for _, p := range parts {
		epoch := p.doubt.epoch
		isServing := p.doubt.canValidate && epoch == p.via.leader.Epoch
		if isServing && p.epochStart.epoch != epoch && p.cursor.Position().Epoch < epoch {
			queries = append(queries, epochQuery{p: p, epoch: epoch - 1})
		}
	}
	n.findEpochEnds(ctx, queries)
	for _, q := range queries {
		q.p.epochStart = epochStart{epoch: q.p.doubt.epoch}
		if q.err == nil {
			q.p.epochStart.earlier = q.end
		}
	}
}

// confirmDoubts finds out whether the leader has the records that the holes of newly assigned partitions wait for, and
// requires a proof where it cannot show that. It adds the errors of partitions to failed.
func (n *lane) confirmDoubts(ctx context.Context, parts []*partition, failed map[*partition]error) {
	var queries []epochQuery
	for _, p := range parts {
		d := &p.doubt
		switch {
		case !d.isOpen() || d.isConfirmed || failed[p] != nil:
		case p.via.leader.Epoch == fetch.NoEpoch:
			p.requireProof()
		case d.canValidate:
			queries = append(queries, epochQuery{p: p, epoch: p.awaitedEpoch()})
		case d.epoch == p.via.leader.Epoch:
			d.isConfirmed = true
		default:
			p.requireProof()
		}
	}
	n.findEpochEnds(ctx, queries)
	for _, q := range queries {
		switch {
		case q.err != nil:
			failed[q.p] = q.err
		case q.end.Epoch == q.epoch && q.end.Offset >= int64(q.p.doubt.until):
			q.p.doubt.isConfirmed = true
		default:
			q.p.requireProof()
		}
	}
}

// An epochQuery asks for a leader's last epoch that is not above one, and where that ends.
type epochQuery struct {
	p     *partition
	epoch int32

	end fetch.Position
	err error
}

var errNotInResponse = errors.New("the response lacks the partition")

// findEpochEnds sets the results of queries, with one request.
func (n *lane) findEpochEnds(ctx context.Context, queries []epochQuery) {
	if len(queries) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := newEpochRequest(queries).RequestWith(ctx, n.source.Broker(n.broker))
	unanswered := &fetch.RequestError{Key: kmsg.OffsetForLeaderEpoch, Err: cmp.Or(err, errNotInResponse)}
	byName := map[model.TopicPartition]*epochQuery{}
	for i := range queries {
		queries[i].err = unanswered
		byName[queries[i].p.local.Name()] = &queries[i]
	}
	if err != nil {
		return
	}
	for _, t := range resp.Topics {
		for _, got := range t.Partitions {
			if q := byName[model.TopicPartition{Topic: t.Topic, Partition: got.Partition}]; q != nil {
				q.end = fetch.Position{Offset: got.EndOffset, Epoch: got.LeaderEpoch}
				q.err = kerr.ErrorForCode(got.ErrorCode)
			}
		}
	}
}

func newEpochRequest(queries []epochQuery) *kmsg.OffsetForLeaderEpochRequest {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = int32(model.NoNode) // a consumer
	indexes := map[string]int{}
	for _, q := range queries {
		name := q.p.local.Name()
		i, isListed := indexes[name.Topic]
		if !isListed {
			i = len(req.Topics)
			indexes[name.Topic] = i
			req.Topics = append(req.Topics, kmsg.OffsetForLeaderEpochRequestTopic{Topic: name.Topic})
		}
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, kmsg.OffsetForLeaderEpochRequestTopicPartition{
			Partition:          name.Partition,
			CurrentLeaderEpoch: q.p.via.leader.Epoch,
			LeaderEpoch:        q.epoch,
		})
	}
	return req
}
