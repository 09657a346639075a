package checkpoint

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// A source can lose the records of a checkpoint before they are copied, and write others at their offsets. Those have a
// later leader epoch than the partition had when the checkpoint was read.

// ErrOtherHistory means that the source may have replaced records of a checkpoint since it was read.
var ErrOtherHistory = errors.New("the source may have lost records of the checkpoint")

func (r *readRun) readEpochs(ctx context.Context) (map[model.TopicIDPartition]int32, error) {
	r.logs.follow(r.topics)
	if err := repeat(ctx, r.logs.refresh); err != nil {
		return nil, err
	}
	epochs := map[model.TopicIDPartition]int32{}
	for _, tp := range r.topics.partitions() {
		id, _ := r.topics.find(tp.Topic, tp.Partition)
		epochs[id] = r.logs.metadata.Topic(tp.Topic).Leader(tp.Partition).Epoch
	}
	return epochs, nil
}

// Confirm returns an error unless the copy has the records that the source had at the last Read, which has returned c.
// The caller has set the positions. It contacts the source only about partitions whose positions do not show that.
func (r *Reader) Confirm(ctx context.Context, c *Checkpoint) error {
	if err := r.lock(ctx); err != nil {
		return err
	}
	defer r.unlock()
	unconfirmed := map[model.TopicPartition]fetch.Position{}
	for _, tp := range r.logs.topics.partitions() {
		id, _ := r.logs.topics.find(tp.Topic, tp.Partition)
		p := c.Partitions[id]
		epoch := c.epochs[id]
		mayBeLater := p.Position.Epoch == fetch.NoEpoch || p.Position.Epoch > epoch
		if epoch != fetch.NoEpoch && p.End > p.Start && mayBeLater {
			unconfirmed[tp] = fetch.Position{Offset: int64(p.End), Epoch: epoch}
		}
	}
	if len(unconfirmed) == 0 {
		return nil
	}
	return repeat(ctx, func(ctx context.Context) error { return r.logs.validate(ctx, unconfirmed) })
}

// validate checks that the source's epochs reach some positions (KIP-320).
func (l *sourceLogs) validate(ctx context.Context, positions map[model.TopicPartition]fetch.Position) error {
	if err := l.refresh(ctx); err != nil {
		return err
	}
	byLeader := map[int32][]fetch.Request{}
	for tp, at := range positions {
		topic := l.metadata.Topic(tp.Topic)
		leader := topic.Leader(tp.Partition)
		if leader.ID < 0 {
			return listingError(tp, kerr.LeaderNotAvailable)
		}
		cursor := fetch.NewCursor(tp.Topic, topic.ID, tp.Partition, at)
		byLeader[leader.ID] = append(byLeader[leader.ID], fetch.Request{Cursor: cursor, LeaderEpoch: leader.Epoch})
	}
	for leader, requests := range byLeader {
		for _, r := range l.cluster.ValidateAll(ctx, leader, requests) {
			tp := model.TopicPartition{Topic: r.Cursor.Topic, Partition: r.Cursor.Partition}
			if errors.As(r.Err, new(*fetch.TruncationError)) {
				return fmt.Errorf("%w: the leader of %s has changed", ErrOtherHistory, tp)
			}
			if r.Err != nil {
				return fmt.Errorf("cannot check the leader epochs of %s in the source: %w", tp, r.Err)
			}
		}
	}
	return nil
}
