package controller

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file has the steps of a mirror.Change that make topics read-only and writable. See mirror.Hold.

func (m *mirrorChange) readOnly() *apiError {
	if len(m.ReadOnly) == 0 {
		return nil
	}
	for _, id := range m.ReadOnly {
		t, e := m.topic(id)
		if e != nil {
			return e
		}
		if e := checkNotInternal(t.Name); e != nil {
			return e
		}
		state := m.edit.Topic(id)
		switch {
		case state.State == mirror.Mirroring:
			continue
		case state.Rehearsal:
			return inRehearsal(t, state)
		case m.IfHeld && !state.IsHeldBy(m.Hold.ID):
			return reject(kerr.InvalidRequest, "topic %s has been released or created again since this command made "+
				"it read-only; run the command again", t.Name)
		}
		state.Holds = append(state.HoldsWithout(m.Hold.ID), m.Hold)
		if state.State != mirror.ReadOnly {
			state.PromotedAt = state.Since // zero for an ordinary topic
			state.State = mirror.ReadOnly
			state.Since = m.env.Now.UTC()
		}
		m.edit.SetTopic(id, state)
	}
	return m.checkSupport()
}

func (m *mirrorChange) writable() *apiError {
	for _, id := range m.Writable {
		t, e := m.topic(id)
		if e != nil {
			return e
		}
		state := m.edit.Topic(id)
		switch {
		case state.State != mirror.ReadOnly:
			continue
		case m.Hold.ID != "":
			state.Holds = state.HoldsWithout(m.Hold.ID)
		case state.MayBePromotedElsewhere() && !m.Force:
			return reject(kerr.InvalidRequest, "nothing was changed: the other cluster has promoted topic %s, or was "+
				"about to; if that cluster is lost or takes no writes, add --force", t.Name)
		default:
			state.Holds = nil
		}
		if len(state.Holds) == 0 {
			state = m.beforeReadOnly(id, state)
		}
		m.edit.SetTopic(id, state)
	}
	return nil
}

// beforeReadOnly returns the state that a topic had before it became read-only.
func (m *mirrorChange) beforeReadOnly(id model.UUID, state mirror.Topic) mirror.Topic {
	state.State = ""
	if m.edit.Partition(model.TopicIDPartition{ID: id}).Handover != nil {
		state.State = mirror.Promoted
	}
	state.Since = promotionTime(m.env.Image, state)
	state.PromotedAt = time.Time{}
	return state
}

// promotionTime returns when a read-only topic was promoted. If an earlier release has dropped that, it returns a time
// before the promotion, because one after it could make a stale cluster count as the current one.
func promotionTime(img *image.Image, state mirror.Topic) time.Time {
	if !state.PromotedAt.IsZero() {
		return state.PromotedAt
	}
	s, _ := mirror.Find(img, state.Standby)
	return s.Created
}
