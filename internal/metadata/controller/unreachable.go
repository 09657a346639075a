package controller

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// Two brokers may both reach the controller but not each other. Neither session expires, yet writes
// wait for the follower at one end, and a coordinator at one end cannot write transaction markers or
// share state to the other. Brokers therefore list the brokers that they cannot reach in every
// heartbeat. The controller chooses one end of each broken link, and treats that broker as cut off:
// its replicas count as impaired (impaired.go) until the link works again.

// Unreachable lists the brokers that do not respond to a broker.
type Unreachable []model.NodeID

const nodeIDSize = 4

// AddTo adds the list, unless it is empty, to a heartbeat.
func (ids Unreachable) AddTo(req *kmsg.BrokerHeartbeatRequest) {
	if len(ids) == 0 {
		return
	}
	var value []byte
	for _, id := range ids {
		value = binary.BigEndian.AppendUint32(value, uint32(id))
	}
	req.UnknownTags.Set(feature.UnreachableBrokersTag, value)
}

func readUnreachable(req *kmsg.BrokerHeartbeatRequest) (ids Unreachable) {
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		for ; tag == feature.UnreachableBrokersTag && len(value) >= nodeIDSize; value = value[nodeIDSize:] {
			ids = append(ids, model.NodeID(binary.BigEndian.Uint32(value)))
		}
	})
	return ids
}

// links is the part of a session that describes the broker's links to other brokers.
type links struct {
	unreachable Unreachable // as of the last heartbeat
	brokenSince time.Time   // when the broker was first seen with a broken link; zero if it has none
	cutOff      bool
}

// linkSettleTime is how long the controller waits for further reports before it chooses an end of a
// broken link. If a broker has lost several links, those reports identify it.
const linkSettleTime = 3 * time.Second

// judgeLinks decides whether a broker that has just sent a heartbeat is cut off, and tells it in
// resp. A broker stays cut off while it has a broken link to one that is not, so the choice does not
// alternate.
func (c *Controller) updateCutOff(env Env, id model.NodeID, resp *kmsg.BrokerHeartbeatResponse) {
	s := c.sessions[id]
	peers := c.brokenLinks(env, id)
	if len(peers) == 0 {
		s.brokenSince = time.Time{}
	} else if s.brokenSince.IsZero() {
		s.brokenSince = env.Now
	}
	settled := env.Now.Sub(s.brokenSince) >= linkSettleTime
	s.cutOff = slices.ContainsFunc(peers, func(peer model.NodeID) bool {
		return !c.sessions[peer].cutOff && (s.cutOff || settled && c.isEndToCutOff(env, id, peer))
	})
	if s.cutOff {
		resp.UnknownTags.Set(feature.CutOffTag, nil)
	}
}

// IsCutOff reports whether a heartbeat response tells the broker that it is cut off.
func IsCutOff(resp *kmsg.BrokerHeartbeatResponse) (cutOff bool) {
	resp.UnknownTags.Each(func(tag uint32, _ []byte) { cutOff = cutOff || tag == feature.CutOffTag })
	return cutOff
}

// brokenLinks returns the working brokers that cannot reach the given one, or that it cannot reach.
// A broker that is silent towards the controller too is left to its session timeout.
func (c *Controller) brokenLinks(env Env, id model.NodeID) (peers []model.NodeID) {
	own := c.sessions[id].unreachable
	for peer, s := range c.sessions {
		if !slices.Contains(own, peer) && !slices.Contains(s.unreachable, id) {
			continue
		}
		heard := !s.inherited && env.Now.Sub(s.lastContact) < FastSessionTimeout
		if heard && peer != id && active(env.Image, peer) {
			peers = append(peers, peer)
		}
	}
	return peers
}

// yields reports whether a broker is the end of its broken link to peer that is cut off: the one
// with more broken links, or else the one that leads fewer partitions.
func (c *Controller) isEndToCutOff(env Env, id, peer model.NodeID) bool {
	return cmp.Or(
		cmp.Compare(len(c.brokenLinks(env, id)), len(c.brokenLinks(env, peer))),
		cmp.Compare(partitionsLedBy(env.Image, peer), partitionsLedBy(env.Image, id)),
		cmp.Compare(id, peer),
	) > 0
}

func partitionsLedBy(img *image.Image, id model.NodeID) (n int) {
	for _, p := range img.PartitionsOn(id) {
		if p.Leader == id {
			n++
		}
	}
	return n
}

// linkImpairment returns the impairment of a replica on a broker that is cut off. A leader that a
// member of its ISR cannot fetch from completes no write, as if it were stalled.
func (c *Controller) linkImpairment(p *image.Partition, id model.NodeID) Impairment {
	cannotFetch := func(follower model.NodeID) bool {
		s := c.sessions[follower]
		return s != nil && slices.Contains(s.unreachable, id)
	}
	if p.Leader == id && slices.ContainsFunc(p.ISR, cannotFetch) {
		return Stalled
	}
	return Unreliable
}

// lostMostBrokers reports whether most brokers have gone silent at about the same time, counting the
// given number that are about to be fenced. The fault is then more likely in this controller's
// links, and another controller may still reach the brokers. If they are really down, that
// controller has had no contact with them, so it does not resign in turn.
func (c *Controller) lostMostBrokers(env Env, fencing int) bool {
	c.silent = slices.DeleteFunc(c.silent, func(at time.Time) bool { return env.Now.Sub(at) >= c.cfg.SessionTimeout })
	serving := -fencing
	for b := range env.Image.Brokers() {
		if !b.Fenced {
			serving++
		}
	}
	return len(c.silent) > serving
}
