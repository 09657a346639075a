package admin

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// Say a node has returned from an older snapshot of its disk, and has taken writes as the leader. A replica that was
// down meanwhile has other acknowledged records at the same offsets, and keeps them. This file lists such conflicts, and
// lets an operator choose the side with which a partition continues.

// A Conflict is a partition whose replicas have different committed records.
type Conflict struct {
	Leader  Replica
	ISR     []int32
	Holders []Replica // the replicas that keep records which the leader lacks
}

// conflictOf returns the conflict among the replicas of a partition, or nil.
func conflictOf(leader Replica, isr []int32, replicas []Replica) *Conflict {
	holders := slices.DeleteFunc(slices.Clone(replicas), func(r Replica) bool { return r.ConflictFrom == nil })
	if len(holders) == 0 {
		return nil
	}
	return &Conflict{Leader: leader, ISR: isr, Holders: holders}
}

// Side returns the replica that leads if the records of a broker are kept. It returns false if that broker has neither
// side's records.
func (c *Conflict) Side(broker int32) (Replica, bool) {
	if i := slices.IndexFunc(c.Holders, func(r Replica) bool { return r.Broker == broker }); i >= 0 {
		return c.Holders[i], true
	}
	return c.Leader, slices.Contains(c.ISR, broker)
}

// Conflicts returns the partitions that have a conflict, sorted by name.
func (c *Client) Conflicts(ctx context.Context) (found []model.TopicPartition, _ error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	meta, err := ReadMetadata(ctx, c.cl)
	if err != nil {
		return nil, err
	}
	for _, id := range meta.Brokers.NodeIDs() {
		replicas, err := ReadIntegrity(ctx, c.cl, id, nil)
		if err != nil {
			return nil, err
		}
		for _, r := range replicas {
			if r.ConflictFrom != nil {
				found = append(found, r.TopicPartition)
			}
		}
	}
	slices.SortFunc(found, model.TopicPartition.Compare)
	return slices.Compact(found), nil
}

// Keep ends a conflict by an unclean election of a replica that Conflict.Side has returned. The other replicas set their
// differing records aside, and follow it.
func (c *Client) Keep(ctx context.Context, side Replica) error {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	if err := electUnclean(ctx, c.cl, side, true); err != nil {
		return fmt.Errorf("%s: electing broker %d: %w", side.TopicPartition, side.Broker, err)
	}
	return nil
}
