package api

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// These helpers resolve the topics and partitions that a request names. They look at this broker's replicas first, and
// consult the cluster's metadata to choose the error if there is no replica. A partition that has moved to another
// broker gets NOT_LEADER_OR_FOLLOWER, and a topic that does not exist gets UNKNOWN_TOPIC_OR_PARTITION or
// UNKNOWN_TOPIC_ID.

// topic looks up a hosted topic by ID or name. It returns nil and no error if the topic exists but
// this broker hosts none of its partitions.
func (s *Server) topic(img *image.Image, byID bool, name string, id model.UUID) (*broker.Topic, error) {
	if byID {
		topic := s.cfg.Broker.TopicByID(id)
		if topic == nil {
			if _, ok := img.TopicByID(id); !ok {
				return nil, kerr.UnknownTopicID
			}
		}
		return topic, nil
	}
	topic := s.cfg.Broker.Topic(name)
	if topic == nil {
		if _, ok := img.Topic(name); !ok {
			return nil, kerr.UnknownTopicOrPartition
		}
	}
	return topic, nil
}

// partition looks up a hosted partition by topic name and index.
func (s *Server) partition(img *image.Image, name string, index int32) (*broker.Partition, error) {
	topic, err := s.topic(img, false, name, model.ZeroUUID)
	if err != nil {
		return nil, err
	}
	if topic != nil {
		if p := topic.Partition(index); p != nil {
			return p, nil
		}
	}
	return nil, missing(img, topic, index)
}

// missing returns the error for a partition that is not hosted here, depending on whether it exists
// on another broker.
func missing(img *image.Image, topic *broker.Topic, index int32) error {
	if topic == nil {
		return kerr.NotLeaderForPartition
	}
	if t, ok := img.TopicByID(topic.ID); ok {
		if _, ok := t.Partition(index); ok {
			return kerr.NotLeaderForPartition
		}
	}
	return kerr.UnknownTopicOrPartition
}

// leaderOf returns a partition's leader and leader epoch. role is the state of the local replica, or nil.
func leaderOf(
	img *image.Image, role *replica.Role, name string, id model.UUID, index int32,
) (model.NodeID, model.Epoch) {
	// Prefer a live replica's role, which changes before the new metadata image is published.
	if role != nil && role.Dead == nil {
		return role.Leader, role.Epoch
	}
	t, ok := img.TopicByID(id)
	if !ok {
		t, ok = img.Topic(name)
	}
	if ok {
		if p, ok := t.Partition(index); ok {
			return p.Leader, p.LeaderEpoch
		}
	}
	return model.NoNode, model.NoEpoch
}

// topicName returns the name of a topic that a request identifies by name or by ID. ok is false for
// an unknown ID.
func topicName(img *image.Image, name string, id model.UUID, byID bool) (_ string, ok bool) {
	if !byID {
		return name, true
	}
	t, ok := img.TopicByID(id)
	if !ok {
		return "", false
	}
	return t.Name, true
}

// endpoint returns a broker's endpoint for the named listener.
func endpoint(img *image.Image, id model.NodeID, listener string) (image.Endpoint, bool) {
	b, ok := img.Broker(id)
	if !ok {
		return image.Endpoint{}, false
	}
	return b.Endpoint(listener)
}
