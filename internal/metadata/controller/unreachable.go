package controller

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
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
	req.UnknownTags.Set(ottlatag.UnreachableBrokers, value)
}

func readUnreachable(req *kmsg.BrokerHeartbeatRequest) (ids Unreachable) {
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		for ; tag == ottlatag.UnreachableBrokers && len(value) >= nodeIDSize; value = value[nodeIDSize:] {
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

// linkSettleTime is how long the controller waits for further reports before it chooses an end of a broken link. If
// broker 1 reaches neither 2 nor 3, the first report shows only one link, and the controller might blame the wrong end.
const linkSettleTime = 3 * time.Second

// updateCutOff decides whether a broker that has just sent a heartbeat is cut off, and tells the broker in resp.
func (c *Controller) updateCutOff(env Env, id model.NodeID, resp *kmsg.BrokerHeartbeatResponse) {
	s := c.sessions[id]
	peers := c.brokenLinks(env, id)
	if len(peers) == 0 {
		s.brokenSince = time.Time{}
	} else if s.brokenSince.IsZero() {
		s.brokenSince = env.Now
	}
	settled := env.Now.Sub(s.brokenSince) >= linkSettleTime
	// One end of each broken link is enough, so ignore peers that are cut off themselves. A broker that is cut off
	// stays so without a new comparison, which keeps the choice from alternating.
	s.cutOff = slices.ContainsFunc(peers, func(peer model.NodeID) bool {
		return !c.sessions[peer].cutOff && (s.cutOff || settled && c.isEndToCutOff(env, id, peer))
	})
	if s.cutOff {
		resp.UnknownTags.Set(ottlatag.CutOff, nil)
	}
}

// IsCutOff reports whether a heartbeat response tells the broker that it is cut off.
func IsCutOff(resp *kmsg.BrokerHeartbeatResponse) (cutOff bool) {
	resp.UnknownTags.Each(func(tag uint32, _ []byte) { cutOff = cutOff || tag == ottlatag.CutOff })
	return cutOff
}

// brokenLinks returns the working brokers that cannot reach broker id, or that it cannot reach. A broker that is silent
// towards the controller too is left to its session timeout.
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

// isEndToCutOff reports whether broker id, and not peer, should be cut off for their broken link. It chooses the broker
// with more broken links, which is the likelier cause. On a tie it chooses the broker that leads fewer partitions, and
// then the higher ID.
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

// linkImpairment returns the impairment of a replica on a broker that is cut off. If the replica leads and a member of
// the ISR cannot fetch from it, no write completes, so it counts as stalled.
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

// lostMostBrokers reports whether most brokers have gone silent at about the same time. fencing is the number of
// brokers whose sessions have just expired, but that the image still shows as unfenced. If most are silent, the fault
// is more likely in this controller's links, and another controller may still reach the brokers. If they are really
// down, the next controller has had no contact with them, so it does not resign in turn.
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
