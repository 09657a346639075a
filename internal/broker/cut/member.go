package cut

import (
	"context"
	"fmt"
	"iter"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// The operations with which the coordinator of a standby's cut leads a broker through it. Each takes a step, and
// returns a part, which is empty before the thaw.
const (
	// prepareStep changes nothing. It finds what would make the cut fail before any producer waits for it.
	prepareStep = "cut.prepare"
	freezeStep  = "cut.freeze"
	thawStep    = "cut.thaw"
)

type step struct {
	Cut    cutID    `json:"cut"`
	Topics []string `json:"topics,omitempty"` // not for thawStep
}

type cutID struct {
	Coordinator model.NodeID      `json:"coordinator"`
	Epoch       model.BrokerEpoch `json:"epoch"`
	Number      int64             `json:"number"`
}

// part has the partitions that a broker has frozen.
type part struct {
	MetadataOffset model.Offset `json:"metadata_offset"`
	Topics         []partTopic  `json:"topics"`
}

type partTopic struct {
	ID         model.UUID      `json:"id"`
	Partitions []partPartition `json:"partitions"`
}

type partPartition struct {
	Index       int32       `json:"index"`
	LeaderEpoch model.Epoch `json:"epoch"`
	standbyop.CutPartition
}

// session is a broker's part of a cut between its freeze and its thaw.
type session struct {
	freeze *Freeze
	topics []string
	part   part
}

// led yields the partitions of some topics that this broker leads, topic by topic.
func (s *service) led(topics []string) iter.Seq[*broker.Partition] {
	return func(yield func(*broker.Partition) bool) {
		wanted := setOf(topics)
		for p := range s.broker.Partitions() {
			if wanted[p.Topic.Name] && p.Role().Leading && !yield(p) {
				return
			}
		}
	}
}

func setOf(topics []string) map[string]bool {
	set := make(map[string]bool, len(topics))
	for _, name := range topics {
		set[name] = true
	}
	return set
}

// unsettled is the error for a high watermark that may be below one that clients have seen.
func unsettled(p *broker.Partition) error {
	return fmt.Errorf("the new leader of %s is waiting for its in-sync replicas", p.Name())
}

func (s *service) prepare(_ context.Context, _ operation.Caller, req step) (part, error) {
	for p := range s.led(req.Topics) {
		if !p.Settled() {
			return part{}, unsettled(p)
		}
	}
	return part{}, nil
}

func (s *service) freeze(_ context.Context, _ operation.Caller, req step) (part, error) {
	current := &session{topics: req.Topics, freeze: Start(func() { s.take(req.Cut) })}
	for p := range s.led(req.Topics) {
		if err := current.add(p); err != nil {
			current.freeze.Cancel()
			return part{}, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sessions[req.Cut] = current
	return part{}, nil
}

func (s *session) add(p *broker.Partition) error {
	at, err := s.freeze.Add(p)
	if err != nil {
		return err
	}
	if !at.Settled {
		return unsettled(p)
	}
	if n := len(s.part.Topics); n == 0 || s.part.Topics[n-1].ID != p.Topic.ID {
		s.part.Topics = append(s.part.Topics, partTopic{ID: p.Topic.ID})
	}
	topic := &s.part.Topics[len(s.part.Topics)-1]
	stable := p.Log().LastStable(at.High)
	start := min(p.StartOffset(), at.High)
	topic.Partitions = append(topic.Partitions, partPartition{
		Index:        p.Index,
		LeaderEpoch:  at.LeaderEpoch,
		CutPartition: standbyop.CutPartition{Start: start, Stable: max(start, stable), End: at.High},
	})
	return nil
}

// take removes a session, and returns it or nil.
func (s *service) take(id cutID) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	current := s.sessions[id]
	delete(s.sessions, id)
	return current
}

func (s *service) thaw(_ context.Context, _ operation.Caller, req step) (part, error) {
	current := s.take(req.Cut)
	if current == nil {
		return part{}, ErrExpired
	}
	err := current.freeze.Thaw(s.led(current.topics))
	current.part.MetadataOffset = s.broker.Image().Offset()
	return current.part, err
}
