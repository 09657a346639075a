package iceberg

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// A task can crash after it has committed rows to a table, and before it has committed the consumer group's offsets.
// The next task then reads the same records. To write them only once, each commit stores the Kafka offsets in the
// table, atomically with the rows. This file defines these offsets, and works out which of them still hold after a user
// has rolled the table back to an earlier snapshot.

const offsetsPrefix = "ottla.offsets."

// offsets describes the records that one connector has written to a branch. A commit stores it twice: in a table
// property, which remains when the snapshot expires, and in the snapshot's summary, which is still right after a
// rollback. docs/formats/iceberg-offsets.md has the format.
type offsets struct {
	Sequence   int64                      `json:"sequence"` // of the commit's snapshot
	TimeMs     int64                      `json:"time-ms"`
	Task       int                        `json:"task"`
	Partitions map[string]partitionOffset `json:"partitions"` // by partitionKey
}

// A partitionOffset is the position in a partition up to which the table has the records. The zero value precedes every
// record that has a leader epoch.
type partitionOffset struct {
	Next  int64 `json:"next"`
	Epoch int32 `json:"epoch"` // the leader epoch of the record before Next
	From  int64 `json:"from"`  // the first offset that the connector wrote
	// RolledBack means that the table had records from Next on, and has lost them.
	RolledBack bool `json:"rolled-back,omitempty"`
}

// compare orders positions by leader epoch first, because a log that was truncated or restored uses its offsets again,
// for other records, in a later epoch.
func (m partitionOffset) compare(other partitionOffset) int {
	return cmp.Or(cmp.Compare(m.Epoch, other.Epoch), cmp.Compare(m.Next, other.Next))
}

// covers reports whether the record at a position precedes m.
func (m partitionOffset) covers(at position) bool {
	return at.epoch < m.Epoch || at.epoch == m.Epoch && at.offset < m.Next
}

// offsetsProperty returns the name of the table property and of the summary's entry.
func offsetsProperty(connector, branch string) string {
	if branch == mainBranch {
		return offsetsPrefix + connector
	}
	return offsetsPrefix + connector + "/" + branch
}

// partitionKey returns the key of a partition in offsets.Partitions. It includes the topic's ID, so that the records of
// a recreated topic are not taken for duplicates.
func partitionKey(tp connect.TopicPartition, topicID [16]byte) string {
	return topicPrefix(tp.Topic, topicID) + strconv.Itoa(int(tp.Partition))
}

// topicPrefix returns the start of the keys of a topic's partitions.
func topicPrefix(topic string, topicID [16]byte) string {
	return topic + "/" + base64.RawURLEncoding.EncodeToString(topicID[:]) + "/"
}

// hasOnlyFormerTopic reports whether the table has records of an earlier topic of this name, and none of the topic with
// this ID. Brokers before Kafka 3.1 report no IDs, so a zero ID matches every other.
func (o offsets) hasOnlyFormerTopic(topic string, topicID [16]byte) (found bool) {
	if topicID == [16]byte{} {
		return false
	}
	current := topicPrefix(topic, topicID)
	unknown := topicPrefix(topic, [16]byte{})
	for key := range o.Partitions {
		if strings.HasPrefix(key, current) {
			return false
		}
		found = found || strings.HasPrefix(key, topic+"/") && !strings.HasPrefix(key, unknown)
	}
	return found
}

// partitionOfKey is the inverse of partitionKey.
func partitionOfKey(key string) connect.TopicPartition {
	topic, _, _ := strings.Cut(key, "/")
	partition, _ := strconv.ParseInt(key[strings.LastIndexByte(key, '/')+1:], 10, 32)
	return connect.TopicPartition{Topic: topic, Partition: int32(partition)}
}

func parseOffsets(property, text string) (offsets, error) {
	var o offsets
	if err := json.Unmarshal([]byte(text), &o); err != nil || o.Sequence <= 0 || o.Partitions == nil {
		return offsets{}, fmt.Errorf("invalid table property %s: %.100q is not what the sink stores", property, text)
	}
	return o, nil
}

// readOffsets returns the offsets of the records that the head of a branch has.
func readOffsets(m *iceberg.Metadata, property, branch string) (offsets, error) {
	text, stored := m.Properties[property]
	if !stored {
		return offsets{}, nil
	}
	latest, err := parseOffsets(property, text)
	if err != nil {
		return offsets{}, err
	}
	head := m.Base(branch)
	if !rolledBack(m, head, latest.Sequence) {
		return latest, nil
	}

	// A rollback does not reset table properties, so latest claims records that the table has lost. Use the offsets of
	// the last surviving commit, and flag each partition that has moved back.
	earlier, err := offsetsInHistory(m, head, property)
	if err != nil {
		return offsets{}, err
	}
	for key, lost := range latest.Partitions {
		kept, found := earlier.Partitions[key]
		if !found {
			// All records that the connector wrote from this partition are lost.
			kept = partitionOffset{Next: lost.From, From: lost.From}
		}
		if kept.compare(lost) != 0 {
			kept.RolledBack = true
			latest.Partitions[key] = kept
		}
	}
	return latest, nil
}

// rolledBack reports whether the history of head provably lacks the snapshot with a sequence number.
func rolledBack(m *iceberg.Metadata, head *iceberg.Snapshot, sequence int64) bool {
	if head == nil {
		return true
	}
	// Walk back from head. Sequence numbers decrease along the way, so if the history goes from 9 to 6, it lacks
	// snapshot 7. A parent whose number does not decrease ends the walk, which could otherwise loop.
	oldest := head
	for oldest.SequenceNumber > sequence && oldest.ParentID != nil {
		parent := m.SnapshotByID(*oldest.ParentID)
		if parent == nil || parent.SequenceNumber >= oldest.SequenceNumber {
			return false // the history has expired
		}
		oldest = parent
	}
	if oldest.SequenceNumber <= sequence {
		return oldest.SequenceNumber < sequence
	}
	// The history of head starts after the snapshot. If the snapshot still exists, the table's content was replaced.
	// Otherwise it may just have expired, since some engines remove the reference to an expired parent.
	return slices.ContainsFunc(m.Snapshots, func(s iceberg.Snapshot) bool { return s.SequenceNumber == sequence })
}

// offsetsInHistory returns the offsets of the connector's last commit among head and its ancestors.
func offsetsInHistory(m *iceberg.Metadata, head *iceberg.Snapshot, property string) (offsets, error) {
	for snapshot := head; snapshot != nil; {
		if text, found := snapshot.Summary[property]; found {
			return parseOffsets(property, text)
		}
		if snapshot.ParentID == nil {
			break
		}
		parent := m.SnapshotByID(*snapshot.ParentID)
		if parent == nil || parent.SequenceNumber >= snapshot.SequenceNumber {
			return offsets{}, fmt.Errorf("the table was rolled back, and the snapshots that show which records it "+
				"still has have expired; set the connector's offsets, and remove the table property %s", property)
		}
		snapshot = parent
	}
	return offsets{}, nil
}
