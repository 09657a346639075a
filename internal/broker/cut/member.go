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

// A standby cluster needs the offsets of many partitions as of one instant, which is called a cut. This file is the
// side of each broker that takes part, and standby.go is the side of the coordinating broker.
//
// The coordinator sends three requests. On prepare, the broker checks that its partitions are ready. On freeze, it
// stops their acknowledgements and high watermarks, and notes their offsets. On thaw, which comes when all brokers have
// frozen, it resumes them and returns the offsets.

// The names of the three requests (see package operation). Each takes a step and returns a part, which is empty before
// the thaw.
const (
	// prepareStep changes nothing. It detects a cut that is bound to fail before any producer has to wait for that cut.
	prepareStep = "cut.prepare"
	freezeStep  = "cut.freeze"
	thawStep    = "cut.thaw"
)

// step is the body of a request from the coordinator.
type step struct {
	Cut    cutID    `json:"cut"`
	Topics []string `json:"topics,omitempty"` // not for thawStep
}

// cutID distinguishes overlapping cuts. It includes the coordinator's broker epoch, because Number starts again after a
// restart.
type cutID struct {
	Coordinator model.NodeID      `json:"coordinator"`
	Epoch       model.BrokerEpoch `json:"epoch"`
	Number      int64             `json:"number"`
}

// part is one broker's contribution to a cut: the offsets of the partitions that it has frozen.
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

// session is the state that a broker keeps for a cut between the freeze and the thaw.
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

// unsettled returns the error for a new leader whose high watermark may still be lower than its predecessor's. A cut at
// that offset would omit records that clients have already seen.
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
	// If the thaw never comes, the freeze expires and removes the session.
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

// add freezes a partition, and appends its offsets to the session's part.
func (s *session) add(p *broker.Partition) error {
	at, err := s.freeze.Add(p)
	if err != nil {
		return err
	}
	if !at.Settled {
		return unsettled(p)
	}
	// led yields the partitions of a topic together, so only the last entry can be for this topic.
	if n := len(s.part.Topics); n == 0 || s.part.Topics[n-1].ID != p.Topic.ID {
		s.part.Topics = append(s.part.Topics, partTopic{ID: p.Topic.ID})
	}
	topic := &s.part.Topics[len(s.part.Topics)-1]
	stable := p.Log().LastStable(at.High)
	// The log start offset is not frozen. Clamp the offsets so that Start <= Stable <= End.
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
	// Read after the thaw, so that the coordinator checks metadata with every leader change during the freeze.
	current.part.MetadataOffset = s.broker.Image().Offset()
	return current.part, err
}
