package balance

import (
	"fmt"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// Kafka's metadata records where a partition's replicas are, but not who put them there. If an operator has placed
// orders-0 on two particular brokers, the balancer must leave it there, also after a controller failover. This file
// stores that knowledge as a Pin for each partition, and temporary facts about running moves as Notes.

// The keys of the pins and notes (docs/formats/ottla.md).
const (
	// The keys of pseudotopic.Pins.
	pinnedPrefix = "ottla.pinned."
	inheritedKey = "ottla.inherited"

	// In pseudotopic.Balancer, trackedKey and loadKey are permanent. Each of the other keys is a Note.
	trackedKey     = "ottla.tracked"
	loadKey        = "ottla.load"
	joiningPrefix  = "ottla.joining."
	newcomerPrefix = "ottla.newcomer."
	repairPrefix   = "ottla.repair."
	throttlePrefix = "ottla.throttle."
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
	p := Pins{values: img.Config(pinsResource(t.ID))}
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
	return pinsResource(topic).Record(pinnedKey(partition), new(strconv.FormatBool(pinned)))
}

func pinnedKey(partition int32) string { return pinnedPrefix + strconv.Itoa(int(partition)) }

// Tracked reports whether the cluster has started to store pins. Until then, partitions are Inherited.
func Tracked(img *image.Image) bool { return clusterValues(img)[trackedKey] != "" }

// IsPermanent reports whether r is the record that makes Tracked or BornWithLoadMoves true.
func IsPermanent(r *record.ConfigRecord) bool {
	return image.ResourceOf(r).Kind() == pseudotopic.Balancer && (r.Name == trackedKey || r.Name == loadKey)
}

// Track returns the records that make Tracked true. The existing partitions stay Inherited, unless there
// is only one broker, which has left an operator no choice.
func Track(img *image.Image) (recs []record.Metadata) {
	if img.NumBrokers() > 1 {
		for t := range img.Topics() {
			count := strconv.Itoa(t.NumPartitions())
			recs = append(recs, pinsResource(t.ID).Record(inheritedKey, &count))
		}
	}
	return append(recs, clusterRecord(trackedKey, new("true")))
}

// BornWithLoadMoves reports whether the cluster was created by a release that moves partitions by load. An upgraded
// cluster must not begin such moves unless its operator asks for them.
func BornWithLoadMoves(img *image.Image) bool { return clusterValues(img)[loadKey] != "" }

// BirthRecord returns the record that makes BornWithLoadMoves true.
func BirthRecord() record.Metadata { return clusterRecord(loadKey, new("true")) }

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
	for key := range clusterValues(img) {
		for _, prefix := range []string{joiningPrefix, newcomerPrefix, repairPrefix, throttlePrefix} {
			if strings.HasPrefix(key, prefix) {
				notes = append(notes, Note(key))
			}
		}
	}
	return notes
}

// Value returns the value of the note, or "" if it is not stored.
func (n Note) Value(img *image.Image) string { return clusterValues(img)[string(n)] }

// Set returns the record that stores the note.
func (n Note) Set(value string) record.Metadata {
	return clusterRecord(string(n), &value)
}

// Remove returns the record that removes the note.
func (n Note) Remove() record.Metadata { return clusterRecord(string(n), nil) }

func pinsResource(topic model.UUID) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.Pins, topic.String())
}

func clusterValues(img *image.Image) map[string]string {
	return img.Config(image.PseudoTopic(pseudotopic.Balancer))
}

func clusterRecord(key string, value *string) record.Metadata {
	return image.PseudoTopic(pseudotopic.Balancer).Record(key, value)
}
