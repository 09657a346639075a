// Package trash describes the deleted topics that can still be brought back, and decides from which replicas they come
// back. It is pure. In Apache Kafka, deleting the wrong topic destroys its records. In Ottla the topic disappears for
// clients in the same way, but `ottla topic undelete` can restore it within ottla.topic.undelete.ms.
//
// When the controller deletes a topic, it writes an entry with the topic's configs, replicas and epochs in
// the same batch of metadata records. While the entry exists, brokers keep the topic's logs and
// coordinators keep its offsets. The controller alone ends that period, by removing the entry, so no other
// node needs a clock:
//
//	topic ──delete──▶ kept ──deadline, erase──▶ gone
//	                   │
//	                   └──undelete──▶ restored: the topic exists again, with the same ID
//
// A restored entry stays for some time, so that leaders can end the transactions that were open at the
// deletion, and so that a replica that finds no log knows that it should have one.
//
// An entry is stored as the configs of a topic whose name is invalid (docs/formats/ottla.md). Apache Kafka replays and
// snapshots such records, and otherwise ignores them.
//
// To run the main tests of this package:
//
//	go test ./internal/metadata/trash ./internal/broker/undelete
package trash

import (
	"encoding/json"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/metadata/image"
)

// Feature is registered by the brokers that keep the logs and offsets of deleted topics. It is never
// finalized, because Apache Kafka does not have it.
const Feature = "ottla.undelete"

// The config keys of an entry.
const (
	nameKey          = "ottla.name"
	deletedKey       = "ottla.deleted.ms"
	deadlineKey      = "ottla.deadline.ms"
	restoredKey      = "ottla.restored.as"
	configPrefix     = "ottla.config."     // followed by the key of a topic config
	partitionsPrefix = "ottla.partitions." // followed by the number of a piece of the JSON
	outcomePrefix    = "ottla.txn."        // followed by a producer ID
	rolePrefix       = "ottla.role."       // followed by a key of package mirror
)

// layoutVersion is the version of the JSON under partitionsPrefix.
const layoutVersion = 1

// Entry is the record of a deleted topic. It is immutable.
type Entry struct {
	ID       model.UUID
	Name     string // at the deletion
	Deleted  time.Time
	Deadline time.Time // when the controller removes the entry
	// RestoredAs is the name under which the topic came back, or "" while it is deleted.
	RestoredAs string

	values map[string]string
}

// Partition is the state of a partition at the deletion.
type Partition struct {
	Replicas []model.NodeID `json:"replicas"`
	Adding   []model.NodeID `json:"adding,omitempty"`
	Removing []model.NodeID `json:"removing,omitempty"`
	// InSync lists the replicas that had all committed records: the ISR, or the ELR if the ISR was empty.
	InSync         []model.NodeID `json:"inSync"`
	Leader         model.NodeID   `json:"leader"`
	LeaderEpoch    model.Epoch    `json:"leaderEpoch"`
	PartitionEpoch int32          `json:"partitionEpoch"`
	RecoveryState  int8           `json:"recoveryState,omitempty"`
}

// layout is the JSON under partitionsPrefix.
type layout struct {
	Version    int         `json:"version"`
	Partitions []Partition `json:"partitions"`
}

// Outcome is the marker of a transaction that ended while one of its topics was deleted.
type Outcome struct {
	ProducerEpoch    int16 `json:"producerEpoch"`
	Commit           bool  `json:"commit"`
	CoordinatorEpoch int32 `json:"coordinatorEpoch"`
	TxnVersion       int16 `json:"txnVersion"`
}

func resource(id model.UUID) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.DeletedTopic, id.String())
}

// Find returns the entry of a topic ID, whether it is kept or restored.
func Find(img *image.Image, id model.UUID) (Entry, bool) {
	values := img.Config(resource(id))
	if values == nil {
		return Entry{}, false
	}
	return newEntry(id, values), true
}

func newEntry(id model.UUID, values map[string]string) Entry {
	// An unreadable time counts as long ago, so the controller removes the entry.
	deleted, _ := strconv.ParseInt(values[deletedKey], 10, 64)
	deadline, _ := strconv.ParseInt(values[deadlineKey], 10, 64)
	return Entry{
		ID:         id,
		Name:       values[nameKey],
		Deleted:    time.UnixMilli(deleted),
		Deadline:   time.UnixMilli(deadline),
		RestoredAs: values[restoredKey],
		values:     values,
	}
}

// All yields all entries, kept and restored. It takes time in proportion to all config resources.
func All(img *image.Image) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for res, values := range img.Configs() {
			if id, ok := res.TopicID(pseudotopic.DeletedTopic); ok && !yield(newEntry(id, values)) {
				return
			}
		}
	}
}

// Kept reports whether a topic is deleted and may still come back.
func Kept(img *image.Image, id model.UUID) bool {
	e, ok := Find(img, id)
	return ok && e.RestoredAs == ""
}

// Gone reports whether a topic neither exists nor can come back. That is final, provided that the image is
// not older than the topic.
func Gone(img *image.Image, id model.UUID) bool {
	_, exists := img.TopicByID(id)
	return !exists && !Kept(img, id)
}

// Changed reports whether a topic starts or stops being kept in a delta.
func Changed(d *image.Delta) bool {
	for res := range d.Configs {
		if id, ok := res.TopicID(pseudotopic.DeletedTopic); ok && Kept(d.From, id) != Kept(d.To, id) {
			return true
		}
	}
	return false
}

// Configs returns the topic's config overrides at the deletion. A restored entry has none.
func (e Entry) Configs() map[string]string { return e.valuesUnder(configPrefix) }

// Role returns the topic's mirror state at the deletion, as stored by KeepRole. It is empty for a restored entry.
func (e Entry) Role() map[string]string { return e.valuesUnder(rolePrefix) }

func (e Entry) valuesUnder(prefix string) map[string]string {
	found := make(map[string]string)
	for key, value := range e.values {
		if name, ok := strings.CutPrefix(key, prefix); ok {
			found[name] = value
		}
	}
	return found
}

// Partitions decodes the topic's partitions, in the order of their numbers.
func (e Entry) Partitions() ([]Partition, error) {
	var text []byte
	for piece := 0; ; piece++ {
		value, ok := e.values[partitionsPrefix+strconv.Itoa(piece)]
		if !ok {
			break
		}
		text = append(text, value...)
	}
	var l layout
	if err := json.Unmarshal(text, &l); err != nil {
		return nil, fmt.Errorf("the record of the deleted topic is corrupt: %w", err)
	}
	if l.Version != layoutVersion {
		return nil, fmt.Errorf("the record of the deleted topic has version %d; upgrade this node", l.Version)
	}
	return l.Partitions, nil
}

// Outcome returns the first outcome that was recorded for a producer after the deletion. Only that transaction can be
// open in the topic's logs.
func (e Entry) Outcome(producer int64) (o Outcome, ok bool) {
	text, ok := e.values[outcomeKey(producer)]
	if !ok {
		return o, false
	}
	err := json.Unmarshal([]byte(text), &o)
	return o, err == nil
}

func outcomeKey(producer int64) string { return outcomePrefix + strconv.FormatInt(producer, 10) }

// AwaitsOutcome reports whether a transaction's outcome must be recorded in the entry. Markers are
// addressed by topic name, so they reach the logs only of a topic that is back under its own name.
func (e Entry) AwaitsOutcome(producer int64) bool {
	_, recorded := e.values[outcomeKey(producer)]
	return !recorded && e.RestoredAs != e.Name
}
