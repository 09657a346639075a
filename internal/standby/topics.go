package standby

import (
	"fmt"
	"reflect"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/text/human"
)

// This file has the package's view of this cluster's topics, and helpers that filter and name them. The metadata keeps
// a mirror's leaders, its state and its gaps in separate places, and topicOf joins them into one plain value.

// A topic is a snapshot of a topic of this cluster. The functions that plan operations take such values instead of a
// metadata image, so that tests can write them as literals.
type topic struct {
	mirror.Topic

	name       string
	id         model.UUID
	partitions []partition
}

type partition struct {
	mirror.Partition

	topic  string
	id     model.TopicIDPartition
	leader model.NodeID
	epoch  model.Epoch
	gaps   gap.List // offsets that a restore or a failover has skipped
}

func (p partition) String() string { return fmt.Sprintf("%s-%d", p.topic, p.id.Partition) }

// inEpoch names the partition in a change that the controller rejects if the leader epoch has advanced since the
// snapshot.
func (p partition) inEpoch() mirror.PartitionEpoch {
	return mirror.PartitionEpoch{TopicIDPartition: p.id, LeaderEpoch: p.epoch}
}

func topicOf(img *image.Image, t *image.Topic) topic {
	described := topic{Topic: mirror.OfTopic(img, t.ID), name: t.Name, id: t.ID}
	gaps := gap.OfTopic(img, t.ID)
	states := mirror.OfPartitions(img, t.ID)
	described.partitions = make([]partition, 0, t.NumPartitions())
	for index, p := range t.Partitions() {
		id := model.TopicIDPartition{ID: t.ID, Partition: index}
		described.partitions = append(described.partitions, partition{
			Partition: states[index],
			topic:     t.Name,
			id:        id,
			leader:    p.Leader,
			epoch:     p.LeaderEpoch,
			gaps:      gaps[index],
		})
	}
	return described
}

// topicsOf returns the mirror topics and the promoted topics of a standby, in the order of their names.
func topicsOf(img *image.Image, standby string) (topics []topic) {
	for t := range img.Topics() {
		m := mirror.OfTopic(img, t.ID)
		// A read-only topic is being handed over to another cluster, so this cluster is its source now.
		if m.Standby == standby && m.State != mirror.ReadOnly {
			topics = append(topics, topicOf(img, t))
		}
	}
	return topics
}

func (t topic) isMirror() bool   { return t.State == mirror.Mirroring }
func (t topic) isPromoted() bool { return t.State == mirror.Promoted }

// isDeletedAtSource reports whether the source has deleted the topic. The mirror stays, because it may be the only
// copy.
func (t topic) isDeletedAtSource() bool { return t.hasStop(mirror.Deleted) }

// isStopped reports whether the copy of any partition has been stopped in the metadata, as after the source has lost
// records.
func (t topic) isStopped() bool {
	return slices.ContainsFunc(t.partitions, func(p partition) bool { return p.Stop != nil })
}

// isFollowing reports whether the topic is a mirror of a topic that the source has not deleted. Its copy may be stopped
// for another reason. Each new checkpoint either has such a topic, or names it as left out.
func (t topic) isFollowing() bool { return t.isMirror() && !t.isDeletedAtSource() }

// numCopied returns the number of partitions that were copied from the source. It excludes partitions that may have
// been added here after the promotion.
func (t topic) numCopied() int {
	n := len(t.partitions)
	// New partitions get the highest indexes, so look only at the end.
	for t.isPromoted() && n > 0 && t.partitions[n-1].mayBeAdded() {
		n--
	}
	return n
}

// mayBeAdded reports whether a partition may have been added after its topic's promotion. Such a partition has no
// handover, the record of where a copy ended, or a handover that only skips offsets from 0 on. A partition that was
// empty at a failover looks the same.
func (p partition) mayBeAdded() bool {
	return p.Handover == nil || p.Handover.End == 0 && p.Handover.Next > 0
}

func (t topic) hasStop(cause mirror.Cause) bool {
	return slices.ContainsFunc(t.partitions, func(p partition) bool { return p.Stop != nil && p.Stop.Cause == cause })
}

// firstStop describes the first stopped partition of the topics, or returns "".
func firstStop(topics []topic) string {
	for _, t := range topics {
		for _, p := range t.partitions {
			if p.Stop != nil {
				return fmt.Sprintf("%v has stopped: %s", p, describeStop(p.Stop))
			}
		}
	}
	return ""
}

func describeStop(stop *mirror.Stop) string {
	if stop.Detail == "" {
		return string(stop.Cause)
	}
	return stop.Detail
}

func where(topics []topic, keep func(topic) bool) (kept []topic) {
	for _, t := range topics {
		if keep(t) {
			kept = append(kept, t)
		}
	}
	return kept
}

func mapTopics[T any](topics []topic, value func(topic) T) []T {
	values := make([]T, len(topics))
	for i, t := range topics {
		values[i] = value(t)
	}
	return values
}

func namesOf(topics []topic) []string {
	return mapTopics(topics, func(t topic) string { return t.name })
}

func idsOf(topics []topic) []model.UUID {
	return mapTopics(topics, func(t topic) model.UUID { return t.id })
}

func forCheckpoint(topics []topic) []checkpoint.Topic {
	return mapTopics(topics, func(t topic) checkpoint.Topic {
		return checkpoint.Topic{
			Name:       t.name,
			ID:         t.id,
			OwnID:      t.OwnID,
			OwnPolicy:  t.OwnPolicy,
			Adopted:    t.Adopted,
			Partitions: int32(len(t.partitions)),
		}
	})
}

// choose returns the topics that match any of a request's patterns, or all topics if there are no patterns. A pattern
// that matches no topic is an error.
func choose(topics []topic, patterns []string) ([]topic, error) {
	chosen, err := mirror.Filter{Include: patterns}.Selector()
	if err != nil {
		return nil, invalidf("%v", err)
	}
	if unused := unmatched(patterns, namesOf(topics)); len(unused) > 0 {
		return nil, invalidf("no topic of the standby matches %q", unused[0])
	}
	return where(topics, func(t topic) bool { return chosen(t.name) }), nil
}

// unmatched returns the patterns that are invalid, or match none of the names.
func unmatched(patterns, names []string) (unused []string) {
	for _, pattern := range patterns {
		matches, err := mirror.Filter{Include: []string{pattern}}.Selector()
		if err != nil || !slices.ContainsFunc(names, matches) {
			unused = append(unused, pattern)
		}
	}
	return unused
}

// sameDefinition compares definitions that come from the metadata.
func sameDefinition(a, b mirror.Standby) bool { return reflect.DeepEqual(a, b) }

// listed joins the first few names for a message.
func listed(names []string) string { return human.List(names, 5) }
