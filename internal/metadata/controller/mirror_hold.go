package controller

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// Before clients switch over to a standby cluster, the topics in the source cluster become read-only, so that the copy
// can catch up and the two clusters never both accept writes. This file has the steps of a mirror.Change (mirror.go)
// that set and clear that state.
//
// Say two operators start the switch-over, and the first cancels. That must not make the topic writable while the
// second command goes on. Each command therefore adds its own mirror.Hold to the topic, and the topic stays read-only
// until the last hold is removed.

// readOnly adds the request's hold to each topic in m.ReadOnly, and makes the topic read-only.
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
			// A mirror topic rejects writes already.
			continue
		case state.Rehearsal:
			return inRehearsal(t, state)
		case m.IfHeld && !state.IsHeldBy(m.Hold.ID):
			// The command's hold is missing, so the topic may have taken writes that the command does not know of.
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

// writable removes the request's hold from each topic in m.Writable. A request without a hold ID, as from `ottla
// standby release`, removes all holds.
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
	// A promotion leaves a Handover on every partition, so partition 0 shows whether the topic was once a mirror.
	if m.edit.Partition(model.TopicIDPartition{ID: id}).Handover != nil {
		state.State = mirror.Promoted
	}
	state.Since = promotionTime(m.env.Image, state)
	state.PromotedAt = time.Time{}
	return state
}

// promotionTime returns when a read-only topic was promoted. Of two clusters that have promoted a topic, the cluster
// with the later time counts as current.
func promotionTime(img *image.Image, state mirror.Topic) time.Time {
	if !state.PromotedAt.IsZero() {
		return state.PromotedAt
	}
	// The stored state lacks the time. Use the standby's creation, which precedes the promotion, because too late a
	// time could make a stale cluster count as current.
	s, _ := mirror.Find(img, state.Standby)
	return s.Created
}
