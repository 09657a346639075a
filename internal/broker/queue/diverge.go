package queue

import (
	"context"

	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/model"
)

// Say a share group has finished all records below offset 100, and an unclean election then truncates the log to 80.
// Producers write new records at offsets 80 to 99, which the group would skip.
//
// To prevent that, a leader sends its leader epoch history when it reads the group's state. The share coordinator finds
// the offset at which the log has diverged from the state, and rewinds the state to it; package share has that rule.
// This file builds the history, reports the rewinds, and corrects the lag of a group that has not fetched since the
// truncation.

// history returns the leader epoch history of the log. The caller must check afterwards that this
// broker still leads the partition, because a follower truncates its log.
func (p *partition) history() share.History {
	log := p.local.Log()
	// In epoch 0 there has been no election, so the log cannot have diverged.
	if p.epoch == 0 || log == nil {
		return share.History{}
	}

	var epochs []share.EpochStart
	for _, e := range p.local.EpochStarts(log) {
		epochs = append(epochs, share.EpochStart(e))
	}
	// The current epoch is listed even if it has no records yet.
	isListed := len(epochs) > 0 && epochs[len(epochs)-1].Epoch >= p.epoch
	if _, start := log.EpochEnd(p.epoch - 1); start >= 0 && !isListed {
		epochs = append(epochs, share.EpochStart{Epoch: p.epoch, Start: start})
	}
	return share.History{Epochs: epochs, End: log.EndOffset()}
}

// reportRewind logs and counts that a share coordinator has discarded state.
func (s *Service) reportRewind(r share.Rewind) {
	s.counts.rewinds.Add(1)
	tp := model.TopicPartition{Topic: r.Of.Topic.String(), Partition: r.Of.Partition}
	if t, ok := s.cfg.Broker.Image().TopicByID(r.Of.Topic); ok {
		tp.Topic = t.Name
	}
	s.cfg.Log.Warn("share group rewound: the log was truncated, as by an unclean leader election; "+
		"delivering again from the offset where it diverges",
		"group", r.Of.Group,
		"partition", tp.String(),
		"leader_epoch", r.LeaderEpoch,
		"from_offset", r.From,
		"to_offset", r.To)
}

// allowForTruncation corrects the positions that refer to a log that has since been truncated. The
// stored state changes only with the next fetch, but the lag must not hide records until then.
func (s *Service) allowForTruncation(ctx context.Context, positions []*Position) {
	// Only a partition whose leader epoch has changed since the state was written can have been truncated. Ask its
	// leader where the state's epoch ends.
	img := s.cfg.Broker.Image()
	epochs := map[model.TopicPartition]model.Epoch{}
	for _, p := range positions {
		t, ok := img.Topic(p.Topic)
		if !ok || p.Start < 0 {
			continue
		}
		if now, ok := t.Partition(p.Partition); ok && now.LeaderEpoch > p.LeaderEpoch {
			epochs[p.TopicPartition] = p.LeaderEpoch
		}
	}
	ends := s.cfg.Broker.EpochEnds(ctx, epochs)
	var reqs []*share.Request
	var suspects []*Position
	for _, p := range positions {
		end, ok := ends[p.TopicPartition]
		// The position is right if the group has finished nothing beyond the end of that epoch. The summary does not
		// say where the finished records above Start are, so any such record needs a second query.
		if !ok || p.Start <= end && p.complete <= 0 && p.Detail == "" {
			continue
		}
		// Given a history, the coordinator summarizes the state as a rewind would leave it, and stores nothing.
		log := share.History{Epochs: []share.EpochStart{{Epoch: p.LeaderEpoch + 1, Start: end}}, End: model.NoOffset}
		reqs = append(reqs, &share.Request{Op: share.Summarize, Of: p.key, Log: log, WithDetail: p.detailed})
		suspects = append(suspects, p)
	}
	for i, r := range s.callAll(ctx, reqs, nil) {
		suspects[i].take(r)
	}
}
