package controller

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/deadletter"
	"ottla.dev/ottla/internal/kafka/footprint"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// A loop that creates topics would fill the memory of all brokers, and none of them could open its partitions again
// after a restart. So each broker names its footprint.Limit in its heartbeats, and the controller creates no more
// replicas and delegation tokens than that allows. It does not limit moves and repairs of replicas.
//
// The limits are soft state. A new controller learns them with the next heartbeats, and a broker of Apache Kafka has
// none.

// AddStateLimit adds a broker's limit to a heartbeat, unless it is 0.
func AddStateLimit(req *kmsg.BrokerHeartbeatRequest, limit footprint.Limit) {
	if limit > 0 {
		req.UnknownTags.Set(ottlatag.StateLimit, binary.AppendUvarint(nil, uint64(limit)))
	}
}

func readStateLimit(req *kmsg.BrokerHeartbeatRequest) (limit footprint.Limit) {
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		if tag == ottlatag.StateLimit {
			n, _ := binary.Uvarint(value)
			limit = footprint.Limit(min(n, math.MaxInt64))
		}
	})
	return limit
}

// newReplicas counts the replicas that one request has added to each broker so far.
type newReplicas map[model.NodeID]int

// admit adds the replicas of some partitions, or rejects them all.
func (added newReplicas) admit(c *Controller, img *image.Image, partitions [][]model.NodeID) *apiError {
	wanted := newReplicas{}
	for _, replicas := range partitions {
		for _, id := range replicas {
			wanted[id]++
		}
	}
	for _, id := range slices.Sorted(maps.Keys(wanted)) {
		s := c.sessions[id]
		if s == nil || s.stateLimit == 0 {
			continue
		}
		if have, most := img.NumPartitionsOn(id)+added[id], s.stateLimit.MaxReplicas(); have+wanted[id] > most {
			return reject(kerr.PolicyViolation, "Broker %d has %d replicas, and %d more would exceed the limit of %d "+
				"that its memory allows. Delete unused topics, add brokers, or give the brokers more memory.",
				id, have, wanted[id], most)
		}
	}
	for id, n := range wanted {
		added[id] += n
	}
	return nil
}

// replicasIn returns the replicas of new partitions.
func replicasIn(partitions []record.Metadata) (all [][]model.NodeID) {
	for _, r := range partitions {
		all = append(all, nodes(r.(*record.PartitionRecord).Replicas))
	}
	return all
}

// isNeededTopic reports whether existing groups, transactions or queues would stop without a new topic.
func isNeededTopic(img *image.Image, name string) bool {
	if deadletter.IsDefaultTopic(name) {
		_, hasSource := sourceOfDeadLetters(img, name)
		return hasSource
	}
	return model.InternalTopic(name)
}

// hasRoomForToken reports whether an owner may get another delegation token. The last half of the room is for the
// owners that have few tokens.
func (c *Controller) hasRoomForToken(img *image.Image, owner string) bool {
	most := math.MaxInt
	for _, s := range c.sessions {
		if s.stateLimit > 0 {
			most = min(most, s.stateLimit.MaxTokens())
		}
	}
	room := most - img.NumTokens()
	if room > img.NumTokens() {
		return true
	}
	for t := range img.Tokens() {
		if t.Owner == owner {
			room--
		}
		if room <= 0 {
			return false
		}
	}
	return true
}
