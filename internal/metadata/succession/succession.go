// Package succession defines how a partition's leader is replaced outside an ordinary election, and records which
// replacements may cost records. It is pure.
//
// Say a leader finds that a follower has committed records which its own log lacks, because its disk has gone back to an
// earlier moment. It sends a [Request], and the controller makes the follower the leader.
//
// Such a follower must not truncate. But a follower that was down during an unclean election sees the same, and must
// truncate. The controller therefore stores an order with each election in which an operator or a topic's config has
// accepted a loss. Orders are configs of a topic whose name is invalid (docs/formats/ottla.md). Apache Kafka replays
// and snapshots such records, and otherwise ignores them.
//
// To run the main tests of this package:
//
//	go test ./internal/metadata/controller ./internal/test/sim -run 'Scripts|Older|Choose'
package succession

import (
	"maps"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// A Request asks the controller to end the sender's leader epoch. The controller always does, so a leader that has
// stopped its high watermark for the request never has to learn the outcome.
type Request struct {
	Partition model.TopicIDPartition `json:"partition"`
	Epoch     model.Epoch            `json:"epoch"`

	// Successor is a replica whose log is more complete than the sender's, with its broker epoch. If that incarnation
	// cannot lead, the sender leads the next epoch.
	Successor      model.NodeID      `json:"successor"`
	SuccessorEpoch model.BrokerEpoch `json:"successor_epoch"`
	// LacksCommitted means that the sender, and therefore the whole ISR, is known to lack committed records.
	LacksCommitted bool `json:"lacks_committed,omitempty"`

	// Above is an epoch that a replica's log has used under other metadata. The sender leads again in a later one.
	Above model.Epoch `json:"above,omitempty"`
}

func resource(topic model.UUID) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.UncleanElections, topic.String())
}

func key(partition int32) string { return "ottla.unclean." + strconv.Itoa(int(partition)) }

func electionKey(partition int32) string { return "ottla.elected." + strconv.Itoa(int(partition)) }

// Ordered returns the leader epoch that the partition's latest ordered loss began, or 0. A replica gives up the records
// of earlier epochs that its leader lacks.
func Ordered(img *image.Image, tp model.TopicIDPartition) model.Epoch {
	return storedEpoch(img, tp.ID, key(tp.Partition))
}

func storedEpoch(img *image.Image, topic model.UUID, name string) model.Epoch {
	epoch, _ := strconv.ParseInt(img.Config(resource(topic))[name], 10, 32) // 0 without a record
	return model.Epoch(epoch)
}

// Order returns the record that stores an order for a leader epoch.
func Order(tp model.TopicIDPartition, epoch model.Epoch) record.Metadata {
	return resource(tp.ID).Record(key(tp.Partition), new(strconv.Itoa(int(epoch))))
}

// LastUnclean returns the leader epoch that the latest unclean election of a partition of __transaction_state began,
// with or without an order. The return of a log from another history counts as such an election. It returns 0 if there
// was none.
func LastUnclean(img *image.Image, tp model.TopicIDPartition) model.Epoch {
	return storedEpoch(img, tp.ID, electionKey(tp.Partition))
}

// Unclean returns the record that stores an epoch for LastUnclean.
func Unclean(tp model.TopicIDPartition, epoch model.Epoch) record.Metadata {
	return resource(tp.ID).Record(electionKey(tp.Partition), new(strconv.Itoa(int(epoch))))
}

// Forget returns the records that remove a topic's orders.
func Forget(img *image.Image, topic model.UUID) (records []record.Metadata) {
	for _, name := range slices.Sorted(maps.Keys(img.Config(resource(topic)))) {
		records = append(records, resource(topic).Record(name, nil))
	}
	return records
}
