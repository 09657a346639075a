package controller

import (
	"encoding/json"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/succession"
)

// After all replicas were down, the controller elects the first eligible replica that returns, because it does not know
// their logs and must not wait for the others. That replica's disk may have gone back to an earlier moment. The brokers
// find that out among themselves (package succession), and this file replaces the leader at their request. It also
// stores the orders by which a replica recognizes a loss that was accepted while it was down.

// succeed handles the JSON of ottlatag.Succession. A request for an epoch that is over changes nothing.
func (c *Controller) succeed(env Env, sender model.NodeID, value []byte) Result {
	var req succession.Request
	if json.Unmarshal(value, &req) != nil {
		return malformedTag()
	}
	result := Result{Response: taggedResponse(ottlatag.Succession, struct{}{})}
	t, p, ok := partitionByID(env.Image, req.Partition)
	if !ok || p.Leader != sender || p.LeaderEpoch != req.Epoch {
		return result
	}

	g := c.newChange(env.Image, t, req.Partition.Partition, p)
	g.accept = func(r model.NodeID) bool { return active(env.Image, r) && onlineDir(env.Image, p, r) }
	// A successor with another broker epoch has restarted since it described its log.
	next, registered := env.Image.Broker(req.Successor)
	if registered && next.Epoch == req.SuccessorEpoch && next.ID != sender && g.mayLead(next.ID) {
		result.Records = []record.Metadata{g.handTo(req, c.uncleanAllowed(env.Image, t.Name))}
		return result
	}
	// Each record that names a leader adds one to the epoch. The sender repeats its request if these are too few.
	for range min(max(req.Above-p.LeaderEpoch, 0)+1, maxRecords-1) {
		r := record.NewPartitionChangeRecord()
		r.TopicID = t.ID
		r.PartitionID = req.Partition.Partition
		r.Leader = int32(sender)
		result.Records = append(result.Records, r)
	}
	// Producers may have advanced in the other history, of which the transaction coordinator has no record.
	if t.Name == model.TxnTopic && req.Successor == model.NoNode {
		epoch := p.LeaderEpoch + model.Epoch(len(result.Records))
		result.Records = append(result.Records, succession.Unclean(req.Partition, epoch))
	}
	return result
}

func partitionByID(img *image.Image, tp model.TopicIDPartition) (t *image.Topic, p *image.Partition, ok bool) {
	if t, ok = img.TopicByID(tp.ID); ok {
		p, ok = t.Partition(tp.Partition)
	}
	return t, p, ok
}

// mayLead reports whether a broker has a replica that is alive.
func (g *change) mayLead(r model.NodeID) bool { return slices.Contains(g.replicas, r) && g.accept(r) }

// handTo returns the record that takes the leadership from the sender of a request.
func (g *change) handTo(req succession.Request, uncleanAllowed bool) record.Metadata {
	g.isr = []model.NodeID{req.Successor}
	if !req.LacksCommitted {
		return g.record()
	}
	g.lost = g.p.ISR
	switch {
	case slices.Contains(g.p.ELR, req.Successor):
	// The successor has been out of sync, so it may lack committed records too. An eligible replica has them all.
	case len(g.p.ELR) > 0 && !uncleanAllowed:
		g.isr = nil
	// No replica is known to be complete. If one with still more records returns, it takes over in the same way.
	default:
		g.recovery = recovering
	}
	return g.record()
}

// replaceLeader elects a replica uncleanly, although the partition may have a leader. An operator thereby chooses
// between replicas that have different committed records. The replica may be the current leader.
func (c *Controller) replaceLeader(
	img *image.Image, t *image.Topic, id int32, with model.NodeID,
) (record.Metadata, *apiError) {
	p, ok := t.Partition(id)
	if !ok {
		return nil, reject(kerr.UnknownTopicOrPartition, "No such partition as %s-%d", t.Name, id)
	}
	g := c.newChange(img, t, id, p)
	g.accept = func(r model.NodeID) bool { return active(img, r) && onlineDir(img, p, r) }
	if !g.mayLead(with) {
		return nil, reject(kerr.EligibleLeadersNotAvailable, "Broker %d has no replica that is online.", with)
	}
	g.takeUnclean(with)
	r := g.record()
	if r == nil {
		r = record.NewPartitionChangeRecord()
		r.TopicID = t.ID
		r.PartitionID = id
	}
	r.Leader = int32(with)
	r.LeaderRecoveryState = recovering
	return r, nil
}

// replacesLeader reports whether a request is for replaceLeader.
func replacesLeader(req *kmsg.ElectLeadersRequest) (found bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { found = found || tag == ottlatag.ReplaceLeader })
	return found && req.ElectionType == 1 && req.Topics != nil && len(candidates(req)) == 1
}

// withOrders adds to a result an order for each of its unclean elections that an operator has requested or a topic
// allows, and removes the orders of the topics that it deletes. The election of a last known leader is unclean too, but
// gets no order, because the loss has not been accepted.
func (c *Controller) withOrders(img *image.Image, recs []record.Metadata, requested bool) []record.Metadata {
	for _, r := range recs {
		switch r := r.(type) {
		case *record.RemoveTopicRecord:
			recs = append(recs, succession.Forget(img, r.TopicID)...)
		case *record.PartitionChangeRecord:
			if r.Leader < 0 {
				continue
			}
			tp := model.TopicIDPartition{ID: r.TopicID, Partition: r.PartitionID}
			t, p, ok := partitionByID(img, tp)
			if !ok || !electsUncleanly(r, p) {
				continue
			}
			if requested || c.uncleanAllowed(img, t.Name) {
				recs = append(recs, succession.Order(tp, p.LeaderEpoch+1))
			}
			// Every later transaction coordinator must know of a possible loss, whether or not it was accepted.
			if t.Name == model.TxnTopic {
				recs = append(recs, succession.Unclean(tp, p.LeaderEpoch+1))
			}
		}
	}
	return recs
}

// electsUncleanly reports whether a record that names a leader is an unclean election. The record omits the recovery
// state if the partition has not recovered from an earlier one.
func electsUncleanly(r *record.PartitionChangeRecord, p *image.Partition) bool {
	leader := model.NodeID(r.Leader)
	return r.LeaderRecoveryState == recovering ||
		p.RecoveryState == recovering && !slices.Contains(p.ISR, leader) && !slices.Contains(p.ELR, leader)
}
