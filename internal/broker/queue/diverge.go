package queue

import (
	"context"
	"math"

	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file has the broker's part in detecting that a log has diverged from a share group's state.
// Package share has the rule.

// history returns the leader epoch history of the log. The caller must check afterwards that this
// broker still leads the partition, because a follower truncates its log.
func (p *partition) history() share.History {
	log := p.local.Log()
	if p.epoch == 0 || log == nil {
		return share.History{}
	}
	var epochs []share.EpochStart
	add := func(epoch model.Epoch, start model.Offset) {
		if epoch < p.epoch && (len(epochs) == 0 || epoch > epochs[len(epochs)-1].Epoch) {
			epochs = append(epochs, share.EpochStart{Epoch: epoch, Start: start})
		}
	}
	for _, e := range p.local.RemoteEpochs() {
		add(e.Epoch, e.Start)
	}
	for _, e := range log.EpochStarts(math.MaxInt) {
		add(model.Epoch(e[0]), model.Offset(e[1]))
	}
	// The current epoch is listed even if it has no records yet.
	if _, start := log.EpochEnd(p.epoch - 1); start >= 0 {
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
		if !ok || p.Start <= end && p.complete <= 0 {
			continue
		}
		log := share.History{Epochs: []share.EpochStart{{Epoch: p.LeaderEpoch + 1, Start: end}}, End: model.NoOffset}
		reqs = append(reqs, &share.Request{Op: share.Summarize, Of: p.key, Log: log})
		suspects = append(suspects, p)
	}
	for i, r := range s.callAll(ctx, reqs, nil) {
		suspects[i].take(r)
	}
}
