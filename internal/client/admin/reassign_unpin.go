package admin

import (
	"context"
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/metadata/balance"
)

// PlanUnpin returns the partitions of a topic, or of all topics if it is "", that automatic rebalancing
// leaves alone because an operator has, or may have, assigned them. No Move of the result changes replicas.
func (s *Cluster) PlanUnpin(topic string, partitions []int32) ([]Move, error) {
	if s.BalancerErr != nil {
		return nil, fmt.Errorf("cannot read which partitions are pinned: %w", s.BalancerErr)
	}
	if s.ReassignmentsErr != nil {
		return nil, s.ReassignmentsErr
	}
	var parts []*Partition
	for i := range s.Partitions {
		parts = append(parts, &s.Partitions[i])
	}
	if topic != "" {
		var err error
		if parts, err = s.partitionsOf(topic, partitions); err != nil {
			return nil, err
		}
	}
	pinned := []Move{}
	for _, p := range parts {
		if s.Pin(p.TopicPartition) != balance.Unpinned {
			// The request names the current replicas, so a controller that ignores its intent moves nothing.
			pinned = append(pinned, Move{Topic: p.Topic, Partition: p.Partition, From: p.Target(), To: p.Target()})
		}
	}
	return pinned, nil
}

// Unpin lets automatic rebalancing move the partitions of PlanUnpin.
func (c *Client) Unpin(ctx context.Context, pinned []Move) error {
	plan := &Reassignment{intent: balance.Intent{Unpin: true}}
	err := c.submit(ctx, plan, pinned)
	if err == nil && len(pinned) > 0 && !plan.understood {
		return errors.New("nothing was unpinned: the active controller runs Apache Kafka")
	}
	return err
}
