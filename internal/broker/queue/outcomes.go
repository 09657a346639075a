package queue

import (
	"context"

	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/defaults"
)

// Say retention deletes 90 jobs while a group's workers are down. The leader counts them as deleted only when a worker
// fetches again, but the alert is needed before that. This file therefore adds the unfinished records below the log
// start offset to the stored totals. The leader later stores their count together with the start offset that passes
// them, so no record is counted twice.

// started returns the partitions in which a group has a start offset.
func started(positions []Position) (list []model.TopicPartition) {
	for _, p := range positions {
		if p.Start >= 0 {
			list = append(list, p.TopicPartition)
		}
	}
	return list
}

// countOutcomes sets the Outcomes of a group's positions, except where they are unknown. logStarts must have been read
// after the positions.
func (s *Service) countOutcomes(
	ctx context.Context, id string, positions []Position, logStarts map[model.TopicPartition]model.Offset,
) {
	// Leaders and share coordinators of Apache Kafka keep no totals.
	counted := defaults.Adopted(s.cfg.Broker.Image())
	var behind []*Position
	var list []model.TopicPartition
	for i := range positions {
		p := &positions[i]
		switch logStart, known := logStarts[p.TopicPartition]; {
		case p.Err != nil, p.Start >= 0 && !known:
		case p.Start >= 0 && p.Start < logStart:
			behind = append(behind, p)
			list = append(list, p.TopicPartition)
		case counted:
			p.Outcomes = new(p.stored)
		}
	}
	if len(behind) == 0 {
		return
	}

	// Read the state again, with its ranges. The group may also have finished the records just before their deletion.
	for i, now := range s.starts(ctx, id, list, true) {
		state, err := now.Detail.State(now.Start)
		if now.Start < 0 || err != nil {
			continue
		}
		p := behind[i]
		if !p.detailed {
			now.Detail = ""
		}
		*p = now
		p.deleted = state.Uncounted(logStarts[p.TopicPartition], p.gaps)
		if counted {
			p.Outcomes = new(p.stored.Plus(share.Outcomes{Deleted: p.deleted}))
		}
	}
}

// ended returns the number of records from the start offset on that no longer count as lag.
func (p *Position) ended() int64 { return int64(max(0, p.complete)) + p.deleted }

// outcomesByTopic sums the totals of each topic. It omits a topic if those of one of its partitions are unknown.
func outcomesByTopic(positions []Position) map[string]share.Outcomes {
	sums := map[string]share.Outcomes{}
	for _, p := range positions {
		if p.Outcomes != nil {
			sums[p.Topic] = sums[p.Topic].Plus(*p.Outcomes)
		}
	}
	for _, p := range positions {
		if p.Outcomes == nil {
			delete(sums, p.Topic)
		}
	}
	return sums
}
