package instant

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// fetchBytes limits the response of each broker.
const fetchBytes = 2 << 20

// logs reads all partitions of the source's __consumer_offsets and __transaction_state up to a cut, which has their
// high watermarks at one instant. Each partition's content is kept in a shard, so a later cut needs only the new
// records.
//
// For each cut, the Follower calls findLeaders, takes the cut, and calls setEnds and read. The order matters. Say the
// cut ends a partition at offset 100, and an unclean election then replaces offsets 90 to 99. A fetch with the leader
// epoch from before the cut fails, whereas a fetch from the new leader would return records that were never part of the
// instant.
type logs struct {
	cluster  fetch.Cluster
	codecs   *batch.Codecs
	metadata *fetch.Metadata
	// outdated means that the leaders must be looked up again. That happens only before the next cut, never during a
	// read.
	outdated bool
	shards   map[model.TopicPartition]*shard
}

func newLogs(cluster fetch.Cluster, codecs *batch.Codecs) *logs {
	return &logs{
		cluster:  cluster,
		codecs:   codecs,
		metadata: fetch.NewMetadata(cluster, model.OffsetsTopic, model.TxnTopic),
	}
}

// findLeaders looks up the leaders if they are outdated. It must precede a cut.
func (l *logs) findLeaders(ctx context.Context) error {
	if !l.outdated {
		return nil
	}
	err := l.metadata.Refresh(ctx)
	l.outdated = err != nil
	return err
}

// setEnds gives each shard its end in a cut. It replaces a shard that cannot continue to that end with an empty shard.
func (l *logs) setEnds(cut standbyop.CutResponse) error {
	shards := map[model.TopicPartition]*shard{}
	for _, name := range []string{model.OffsetsTopic, model.TxnTopic} {
		topic := cut.Topics[name]
		known := l.metadata.Topic(name)
		// This is the first cut, or the topic has changed. Leaders that are looked up now are valid only for the next
		// cut.
		if known.ID != topic.ID || len(known.Leaders) != len(topic.Partitions) {
			l.outdated = true
			return fmt.Errorf("%w: the leaders of %s are not known yet", errUnusableCut, name)
		}
		for index, p := range topic.Partitions {
			tp := model.TopicPartition{Topic: name, Partition: int32(index)}
			s := l.shards[tp]
			// A shard cannot continue if it is marked as broken, if the topic has another ID, or if its position is
			// outside the log, as after a truncation.
			if s == nil || !s.canReach(topic.ID, p) {
				s = newShard(tp, topic.ID, p.Start)
			}
			s.end = int64(p.End)
			shards[tp] = s
		}
	}
	l.shards = shards
	return nil
}

// caughtUp reports whether no partition is being read from its start.
func (l *logs) caughtUp() bool {
	for _, s := range l.shards {
		if !s.caughtUp {
			return false
		}
	}
	return true
}

// read reads all partitions up to the cut, from all leaders in parallel. After an error, the shards keep their progress
// for the next cut.
func (l *logs) read(ctx context.Context) error {
	byLeader := map[int32][]*shard{}
	for tp, s := range l.shards {
		leader := l.metadata.Topic(tp.Topic).Leader(tp.Partition).ID
		byLeader[leader] = append(byLeader[leader], s)
	}
	var g errgroup.Group
	for leader, shards := range byLeader {
		g.Go(func() error { return l.readFrom(ctx, leader, shards) })
	}
	if err := g.Wait(); err != nil {
		l.outdated = true
		return err
	}
	for tp, s := range l.shards {
		// The shard has met compacted offsets, and the records that replaced them may lie between the cut and
		// validFrom. The replay would then lack their keys, so a later cut is needed.
		if s.end < s.validFrom {
			return fmt.Errorf("%w: compaction may have removed records of %s that it needs", errUnusableCut, tp)
		}
	}
	return nil
}

// readFrom fetches from one leader until its shards have reached the cut. Even a shard that is already there is fetched
// once, because only a fetch reveals a truncation.
func (l *logs) readFrom(ctx context.Context, leader int32, shards []*shard) error {
	// The shards apply the transaction markers themselves. With read_committed, a fetch would stop at the first open
	// transaction, before the cut.
	opts := fetch.Options{Isolation: fetch.ReadUncommitted, KeepControl: true, MaxBytes: fetchBytes}
	for len(shards) > 0 {
		requests := make([]fetch.Request, len(shards))
		for i, s := range shards {
			epoch := l.metadata.Topic(s.name.Topic).Leader(s.name.Partition).Epoch
			requests[i] = fetch.Request{Cursor: s.cursor, LeaderEpoch: epoch}
		}
		var behind []*shard
		var failure error
		progress := false
		for i, result := range l.cluster.Fetch(ctx, leader, requests, opts) {
			s := shards[i]
			throttled := errors.Is(result.Err, fetch.ErrThrottled) // the client delays the next request
			progress = progress || throttled || result.Advanced()
			if !throttled {
				failure = cmp.Or(failure, s.receive(&result, l.codecs))
			}
			if throttled || s.position() < s.end {
				behind = append(behind, s)
			}
		}
		if failure != nil {
			return failure
		}
		// The leader's high watermark may be below the cut. Give up instead of spinning.
		if len(behind) > 0 && !progress {
			return fmt.Errorf("%w: the leader of %s returns no records below it", errUnusableCut, behind[0].name)
		}
		shards = behind
	}
	return nil
}
