package controller

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// Say broker 3 leads "orders" and loses contact with the controllers. An operator deletes the topic and creates it
// again. Producers address a topic by name, so broker 3 would go on acknowledging their writes into the deleted topic,
// and the records would be lost. A broker without contact stops accepting writes only when its lease expires
// (link.Lease).
//
// The controller therefore holds the name back until every replica of the deleted topic has applied the deletion, has
// stopped, or can no longer have a lease. That normally takes one heartbeat.

// LeaseFeature is registered by the brokers that have a lease, and that repeat the creation of a topic while its name
// is held back. It is never finalized, because Apache Kafka does not have it.
const LeaseFeature = "ottla.lease"

const (
	// leaseMargin covers a former active controller that accepts heartbeats until it notices its successor.
	leaseMargin = time.Second
	// inheritedDeletions is the age up to which a new active controller considers earlier deletions. It is much longer
	// than a lease, because the time of a deletion comes from another controller's clock.
	inheritedDeletions = 10 * time.Minute
)

// staleReplicas is the soft state that shows which brokers may still serve a deleted topic.
type staleReplicas struct {
	deleted map[string][]deletedTopic // by name
	// leaseEnds holds, for each broker that may not know that it was fenced, the latest time at which its lease ends.
	leaseEnds map[model.NodeID]time.Time
}

type deletedTopic struct {
	id       model.UUID
	offset   model.Offset // a broker that has applied this offset knows of the deletion
	replicas []model.NodeID
}

// inheritDeletions starts the state of a new active controller, which must assume that every broker has a lease.
func (c *Controller) inheritDeletions(env Env) {
	c.stale = newStaleReplicas()
	for b := range env.Image.Brokers() {
		c.lostContact(env, b.ID)
	}
	// The entries that allow an undelete are the only trace of earlier deletions in the image. They lack the deletion's
	// offset, so require the current offset.
	for e := range trash.All(env.Image) {
		if env.Now.Sub(e.Deleted) > inheritedDeletions {
			continue
		}
		topic := deletedTopic{id: e.ID, offset: env.Image.Offset()}
		partitions, _ := e.Partitions() // an entry that cannot be decoded names no replicas
		for _, p := range partitions {
			topic.addReplicas(p.Replicas)
		}
		c.stale.deleted[e.Name] = append(c.stale.deleted[e.Name], topic)
	}
}

func newStaleReplicas() staleReplicas {
	return staleReplicas{deleted: map[string][]deletedTopic{}, leaseEnds: map[model.NodeID]time.Time{}}
}

func (t *deletedTopic) addReplicas(replicas []model.NodeID) {
	t.replicas = append(t.replicas, without(replicas, t.replicas...)...)
}

// lostContact notes that a broker may be running, but gets no further lease.
func (c *Controller) lostContact(env Env, id model.NodeID) {
	c.stale.leaseEnds[id] = env.Now.Add(c.cfg.Lease + leaseMargin)
}

// noteDeletions remembers the topics that a Result deletes. recs are all its records. A broker must confirm the end of
// the Result, because a metadata transaction hides a RemoveTopicRecord until the EndTransactionRecord.
func (c *Controller) noteDeletions(env Env, topics []*image.Topic, recs []record.Metadata) {
	last := env.Next + model.Offset(len(recs)) - 1
	if len(recs) > maxRecords {
		last += 2 // the records that begin and end the transaction
	}
	for _, t := range topics {
		topic := deletedTopic{id: t.ID, offset: last}
		for _, p := range t.Partitions() {
			topic.addReplicas(p.Replicas)
		}
		c.stale.deleted[t.Name] = append(c.stale.deleted[t.Name], topic)
	}
}

// forgetDeletions drops the deleted topics that no broker serves any more.
func (c *Controller) forgetDeletions(env Env) {
	for name, topics := range c.stale.deleted {
		topics = slices.DeleteFunc(topics, func(t deletedTopic) bool { return len(c.stillServing(env, t)) == 0 })
		if len(topics) == 0 {
			delete(c.stale.deleted, name)
		} else {
			c.stale.deleted[name] = topics
		}
	}
}

// stillServing returns the brokers that may accept writes to a deleted topic.
func (c *Controller) stillServing(env Env, topic deletedTopic) []model.NodeID {
	if c.cfg.Lease == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(topic.replicas), func(id model.NodeID) bool {
		b, registered := env.Image.Broker(id)
		session := c.sessions[id]
		knows := session != nil && session.offset >= topic.offset
		hasLease := registered && !b.Fenced || env.Now.Before(c.stale.leaseEnds[id])
		// A single node applies the deletion before it can show the new topic to any client.
		alone := registered && id == c.cfg.NodeID && env.Image.NumBrokers() == 1
		return knows || !hasLease || alone
	})
}

// checkRecreation returns a retriable error while a topic must wait for its name. Brokers retry the request for their
// clients. undeleted is the ID of the topic if it is being undeleted, and otherwise zero.
func (c *Controller) checkRecreation(env Env, name string, undeleted model.UUID) *apiError {
	var serving []model.NodeID
	for _, topic := range c.stale.deleted[name] {
		// An undeleted topic need not wait for its own deletion. As in a clean election, its new leader is from the old
		// ISR and stops following the old leader.
		if topic.id != undeleted {
			serving = append(serving, without(c.stillServing(env, topic), serving...)...)
		}
	}
	if len(serving) == 0 {
		return nil
	}
	return reject(kerr.LeaderNotAvailable,
		"Brokers %s have not confirmed the deletion of the previous topic '%s', and may still accept its writes. "+
			"Try again: a broker that is cut off stops within %v.", listed(serving), name, c.cfg.Lease)
}

// AllBrokersAwaitNames reports whether all running brokers have LeaseFeature.
func AllBrokersAwaitNames(img *image.Image) bool {
	return len(img.UnfencedBrokersWithout(LeaseFeature)) == 0
}
