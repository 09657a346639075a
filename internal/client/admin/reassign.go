package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/text/human"
)

// ReassignSpec describes a reassignment of one topic. Cancel takes precedence over To, and To
// over ReplicationFactor.
type ReassignSpec struct {
	Topic      string
	Partitions []int32 // nil selects all

	Cancel            bool    // revert the running reassignments
	To                []int32 // the new replicas, with the preferred leader first
	ReplicationFactor int     // add or remove replicas until there are this many
}

// Reassignment is the plan for a ReassignSpec.
type Reassignment struct {
	Moves   []Move
	Running int // selected partitions that are already being reassigned

	cancel bool
	want   map[model.TopicPartition][]int32 // the replicas to wait for
}

// PlanReassignment returns the moves that spec requires.
func (s *Cluster) PlanReassignment(spec ReassignSpec) (*Reassignment, error) {
	if s.ReassignmentsErr != nil {
		return nil, s.ReassignmentsErr
	}
	var parts []*Partition
	for i := range s.Partitions {
		p := &s.Partitions[i]
		if p.Topic == spec.Topic && (spec.Partitions == nil || slices.Contains(spec.Partitions, p.Partition)) {
			parts = append(parts, p)
		}
	}
	if len(parts) == 0 && spec.Partitions == nil {
		return nil, fmt.Errorf("topic %s does not exist; list topics with `ottla topic list`", spec.Topic)
	}
	if len(parts) < len(spec.Partitions) {
		return nil, fmt.Errorf("topic %s does not have all of the partitions %s",
			spec.Topic, human.IDs(spec.Partitions))
	}
	if err := s.checkBrokers(spec.To); err != nil {
		return nil, err
	}
	loads := make(map[int32]int)
	for _, b := range s.Brokers {
		loads[b.ID] = b.Replicas
	}
	plan := &Reassignment{cancel: spec.Cancel, want: make(map[model.TopicPartition][]int32)}
	for _, p := range parts {
		to := spec.To
		switch {
		case spec.Cancel:
			to = p.Replicas
		case to == nil:
			var err error
			if to, err = s.withReplicationFactor(p, spec.ReplicationFactor, loads); err != nil {
				return nil, err
			}
		}
		plan.add(p, to)
	}
	return plan, nil
}

// add plans the target replicas of a partition.
func (plan *Reassignment) add(p *Partition, to []int32) {
	if p.Reassigning() {
		plan.Running++
		plan.want[p.TopicPartition] = to
	}
	if from := p.target(); !slices.Equal(from, to) {
		plan.Moves = append(plan.Moves, Move{Topic: p.Topic, Partition: p.Partition, From: from, To: to})
		plan.want[p.TopicPartition] = to
	}
}

// StartReassignment submits the moves of a plan, or cancels the running ones if it is a cancellation.
func (c *Client) StartReassignment(ctx context.Context, plan *Reassignment) error {
	moves := plan.Moves
	var req kadm.AlterPartitionAssignmentsReq
	for _, m := range moves {
		if plan.cancel {
			req.CancelAssign(m.Topic, m.Partition)
		} else {
			req.Assign(m.Topic, m.Partition, m.To)
		}
	}
	resp, err := c.adm.AlterPartitionAssignments(ctx, req)
	if err != nil {
		return err
	}
	var errs []error
	for _, m := range moves {
		if r, ok := resp[m.Topic][m.Partition]; !ok {
			errs = append(errs, fmt.Errorf("%s-%d: %w", m.Topic, m.Partition, ErrNoResult))
		} else if r.Err != nil {
			errs = append(errs, fmt.Errorf("%s-%d: %w", r.Topic, r.Partition, WithMessage(r.Err, r.ErrMessage)))
		}
	}
	if n := len(moves) - len(errs); len(errs) > 0 && n > 0 {
		errs = append(errs, fmt.Errorf("the change was accepted for %s",
			human.Count(n, "other partition", "other partitions")))
	}
	return c.repeats.Explain(kmsg.AlterPartitionAssignments, errors.Join(errs...), "ottla topic describe")
}

// AwaitReassignment waits until the partitions have the planned replicas. It fails if a
// reassignment ends with other replicas, because it was cancelled or its topic was deleted. A
// broker's metadata may lag behind the controller, so a mismatch counts as a failure only after the
// client's timeout.
func (c *Client) AwaitReassignment(ctx context.Context, plan *Reassignment, progress func(Progress)) error {
	if len(plan.want) == 0 {
		return nil
	}
	lastRunning := time.Now()
	missing := 0
	_, err := c.poll(ctx, len(plan.want), progress, func(s *Cluster) (int, bool) {
		missing = len(plan.want)
		for i := range s.Partitions {
			switch to, planned := plan.want[s.Partitions[i].TopicPartition]; {
			case planned && s.Partitions[i].Reassigning():
				lastRunning = time.Now()
			case planned && slices.Equal(s.Partitions[i].Replicas, to):
				missing--
			}
		}
		return missing, missing == 0 || time.Since(lastRunning) > c.timeout
	})
	if err == nil && missing > 0 {
		return fmt.Errorf(
			"the reassignment of %s ended without the requested replicas: it was cancelled or replaced, or the topic was deleted",
			human.Count(missing, "partition", "partitions"),
		)
	}
	return err
}

// withReplicationFactor returns the partition's replica list, extended or shortened to factor
// replicas. It adds replicas on the least used rack, and within it on the least loaded broker. It
// removes out-of-sync replicas first, then those that share a rack, then the last in the list.
func (s *Cluster) withReplicationFactor(p *Partition, factor int, loads map[int32]int) ([]int32, error) {
	to := slices.Clone(p.target())
	racks := func() map[string]int {
		m := make(map[string]int)
		for _, id := range to {
			m[s.rack(id)]++
		}
		return m
	}
	if factor < 1 {
		return nil, ArgumentError{fmt.Errorf("invalid replication factor %d: must be at least 1", factor)}
	}
	for len(to) < factor {
		have := racks()
		var best *Broker
		for i := range s.Brokers {
			b := &s.Brokers[i]
			if b.State != "live" || b.Task == balance.TaskDrain || slices.Contains(to, b.ID) {
				continue
			}
			if best == nil ||
				cmp.Or(cmp.Compare(have[b.Rack], have[best.Rack]), cmp.Compare(loads[b.ID], loads[best.ID])) < 0 {
				best = b
			}
		}
		if best == nil {
			return nil, fmt.Errorf("%s cannot have %d replicas: the number of available brokers is %d",
				p, factor, len(to))
		}
		to = append(to, best.ID)
		loads[best.ID]++
	}
	for len(to) > factor {
		have := racks()
		worst := len(to) - 1
		cost := func(i int) int { // the replica with the highest cost is removed; the leader is always kept
			n := have[s.rack(to[i])] * 2
			if !slices.Contains(p.ISR, to[i]) {
				n += 1000
			}
			if to[i] == p.Leader {
				n = -1
			}
			return n
		}
		for i := range slices.Backward(to) {
			if cost(i) > cost(worst) {
				worst = i
			}
		}
		loads[to[worst]]--
		to = slices.Delete(to, worst, worst+1)
	}
	return to, nil
}

func (s *Cluster) rack(id int32) string {
	if b := s.Broker(id); b != nil {
		return b.Rack
	}
	return ""
}
