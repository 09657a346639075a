package balance

import (
	"fmt"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// Kafka's metadata records where a partition's replicas are, but not who put them there. If an operator has placed
// orders-0 on two particular brokers, the balancer must leave it there, also after a controller failover. This file
// stores that knowledge as a Pin for each partition, and temporary facts about running moves as Notes.

// Pins and notes are stored as configs of topics whose names are invalid (docs/formats/ottla.md). Apache Kafka keeps
// such records and ignores them, whereas it could not read a new type of record.
const (
	resourcePrefix = "placement:"

	// The keys of "placement:TOPIC-ID".
	pinnedPrefix = "ottla.pinned."
	inheritedKey = "ottla.inherited"

	// In the cluster's resource, trackedKey and loadKey are permanent. Each of the other keys is a Note.
	clusterResource = resourcePrefix + "cluster"
	trackedKey      = "ottla.tracked"
	loadKey         = "ottla.load"
	joiningPrefix   = "ottla.joining."
	newcomerPrefix  = "ottla.newcomer."
	repairPrefix    = "ottla.repair."
	throttlePrefix  = "ottla.throttle."
)

// A Pin records who chose a partition's replicas, and so which moves it is exempt from.
type Pin int8

const (
	// Unpinned replicas were chosen by the cluster, or were released by an operator.
	Unpinned Pin = iota
	// Inherited replicas were assigned before the cluster stored pins, as under Apache Kafka, so an operator may have
	// chosen them. They move for a broker's task, but not for repairs or lasting overloads.
	Inherited
	// Pinned replicas were chosen by an operator. They move only in a fill or drain that an operator has requested,
	// and never by load.
	Pinned
)

// Pins holds the pins of one topic.
type Pins struct {
	values    map[string]string
	inherited int // the partitions below this number are Inherited, unless they have a value
}

// PinsOf returns the pins of a topic.
func PinsOf(img *image.Image, t *image.Topic) Pins {
	p := Pins{values: configsOf(img, resourcePrefix+t.ID.String())}
	if !Tracked(img) {
		p.inherited = t.NumPartitions()
	} else if count, ok := p.values[inheritedKey]; ok {
		p.inherited, _ = strconv.Atoi(count) // only Track writes it
	}
	return p
}

// Of returns the pin of a partition.
func (p Pins) Of(partition int32) Pin {
	var value string
	if p.values != nil {
		value = p.values[pinnedKey(partition)]
	}
	switch {
	case value == "true":
		return Pinned
	case value == "" && int(partition) < p.inherited:
		return Inherited
	}
	return Unpinned
}

// PinRecord returns the record that pins or unpins a partition.
func PinRecord(topic model.UUID, partition int32, pinned bool) record.Metadata {
	// Unpinning stores "false" instead of removing the key, because it must also override Inherited.
	return configRecord(resourcePrefix+topic.String(), pinnedKey(partition), new(strconv.FormatBool(pinned)))
}

func pinnedKey(partition int32) string { return pinnedPrefix + strconv.Itoa(int(partition)) }

// PinnedTopic returns the topic whose pins a config resource holds.
func PinnedTopic(res image.ConfigResource) (topic model.UUID, ok bool) {
	return res.TopicID(resourcePrefix)
}

// Tracked reports whether the cluster has started to store pins. Until then, partitions are Inherited.
func Tracked(img *image.Image) bool { return configsOf(img, clusterResource)[trackedKey] != "" }

// IsPermanent reports whether r is the record that makes Tracked or BornWithLoadMoves true.
func IsPermanent(r *record.ConfigRecord) bool {
	return r.ResourceName == clusterResource && (r.Name == trackedKey || r.Name == loadKey)
}

// Track returns the records that make Tracked true. The existing partitions stay Inherited, unless there
// is only one broker, which has left an operator no choice.
func Track(img *image.Image) (recs []record.Metadata) {
	if img.NumBrokers() > 1 {
		for t := range img.Topics() {
			count := strconv.Itoa(t.NumPartitions())
			recs = append(recs, configRecord(resourcePrefix+t.ID.String(), inheritedKey, &count))
		}
	}
	return append(recs, configRecord(clusterResource, trackedKey, new("true")))
}

// BornWithLoadMoves reports whether the cluster was created by a release that moves partitions by load. An upgraded
// cluster must not begin such moves unless its operator asks for them.
func BornWithLoadMoves(img *image.Image) bool { return configsOf(img, clusterResource)[loadKey] != "" }

// BirthRecord returns the record that makes BornWithLoadMoves true.
func BirthRecord() record.Metadata { return configRecord(clusterResource, loadKey, new("true")) }

// A Note is the key of a fact about moves in progress. The controller removes it when they have ended.
type Note string

// JoiningNote states that the controller has set a broker's fill task, and not an operator.
func JoiningNote(id model.NodeID) Note { return Note(joiningPrefix + strconv.Itoa(int(id))) }

// NewcomerNote states that a new broker has its number of replicas, and waits for its share of the load.
func NewcomerNote(id model.NodeID) Note { return Note(newcomerPrefix + strconv.Itoa(int(id))) }

// RepairNote states that a partition's reassignment is a Repair. Its value is the Reason.
func RepairNote(tp model.TopicIDPartition) Note {
	return Note(fmt.Sprintf("%s%s.%d", repairPrefix, tp.ID, tp.Partition))
}

// ThrottleNote states that a config is to be removed when the operators' moves have ended.
func ThrottleNote(t Throttle) Note { return Note(throttlePrefix + t.Key + ":" + t.Resource) }

// Throttle is the inverse of ThrottleNote.
func (n Note) Throttle() (t Throttle, ok bool) {
	rest, ok := strings.CutPrefix(string(n), throttlePrefix)
	t.Key, t.Resource, _ = strings.Cut(rest, ":")
	return t, ok
}

// Notes returns the stored notes, in no order.
func Notes(img *image.Image) (notes []Note) {
	for key := range configsOf(img, clusterResource) {
		for _, prefix := range []string{joiningPrefix, newcomerPrefix, repairPrefix, throttlePrefix} {
			if strings.HasPrefix(key, prefix) {
				notes = append(notes, Note(key))
			}
		}
	}
	return notes
}

// Value returns the value of the note, or "" if it is not stored.
func (n Note) Value(img *image.Image) string { return configsOf(img, clusterResource)[string(n)] }

// Set returns the record that stores the note.
func (n Note) Set(value string) record.Metadata {
	return configRecord(clusterResource, string(n), &value)
}

// Remove returns the record that removes the note.
func (n Note) Remove() record.Metadata { return configRecord(clusterResource, string(n), nil) }

func configsOf(img *image.Image, resource string) map[string]string {
	return img.Config(image.ConfigResource{Type: image.TopicConfig, Name: resource})
}

func configRecord(resource, key string, value *string) record.Metadata {
	return &record.ConfigRecord{ResourceType: image.TopicConfig, ResourceName: resource, Name: key, Value: value}
}
