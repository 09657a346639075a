package checkpoint

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file checks that the records that were copied for a checkpoint are the records that the source had when it was
// read.
//
// Say a checkpoint ends at offset 100, and the copy is at 80. The source loses offsets 90 to 99 in an unclean election,
// and writes other records there. The copy reaches 100 without any error, but a group offset of 100 in the checkpoint
// would skip ten records that the group has never seen. The new records have a later leader epoch. So Read notes each
// partition's epoch first, and Confirm checks that no later epoch starts below the checkpoint's end.

// ErrOtherHistory means that the source may have replaced records of a checkpoint since it was read.
var ErrOtherHistory = errors.New("the source may have lost records of the checkpoint")

// readEpochs returns the source's current leader epochs. It must precede the reads of the offsets.
func (r *readRun) readEpochs(ctx context.Context) (map[model.TopicIDPartition]int32, error) {
	r.logs.follow(r.topics)
	// Do not use cached leaders. With an outdated epoch, records from before this read would look like replacements.
	if err := retryStep(ctx, r.logs.refresh); err != nil {
		return nil, err
	}
	epochs := map[model.TopicIDPartition]int32{}
	for _, tp := range r.topics.partitions() {
		id, _ := r.topics.find(tp.Topic, tp.Partition)
		epochs[id] = r.logs.metadata.Topic(tp.Topic).Leader(tp.Partition).Epoch
	}
	return epochs, nil
}

// Confirm returns an error unless the copy has the records that the source had when c was read. c must be the result of
// the last Read, with each Partition.Position set by the caller.
//
// Position has the offset that the copy has reached, and the source's leader epoch of the last copied record.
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
		// Usually the copy has seen no later epoch, and the source need not be asked. An empty partition has nothing to
		// confirm, and a source without epochs cannot confirm anything.
		mayBeLater := p.Position.Epoch == fetch.NoEpoch || p.Position.Epoch > epoch
		if epoch != fetch.NoEpoch && p.End > p.Start && mayBeLater {
			unconfirmed[tp] = fetch.Position{Offset: int64(p.End), Epoch: epoch}
		}
	}
	if len(unconfirmed) == 0 {
		return nil
	}
	return retryStep(ctx, func(ctx context.Context) error { return r.logs.validate(ctx, unconfirmed) })
}

// validate checks that, in the source's logs, each position's epoch ends at or after its offset (KIP-320).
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
			// The epoch from before the read ends below the checkpoint's end, so a later leader has written the rest.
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
