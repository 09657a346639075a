// Package txnlog replays __transaction_state outside a coordinator, to learn which transactions had been decided to
// commit at some point of it. Restores and standbys end the open transactions of their logs by that. It is pure.
package txnlog

import (
	"encoding/binary"
	"fmt"
	"iter"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// States of a transactional ID, as the topic stores them.
const (
	prepareCommit = 2
	dead          = 6
)

// versionSize is that of the int16 with which keys and values start.
const versionSize = 2

// State has the last record of each transactional ID that exists.
type State map[string]Transaction

// Transaction is a record of the topic.
type Transaction struct {
	*record.TransactionLogValue
	Shard  int32 // the partition of the topic
	Offset model.Offset
}

// Replay applies the next record of a partition, and returns its transactional ID, if it has one. Unlike the
// coordinator, it rejects a value that it cannot decode, because that may be the decision to commit.
func (s State) Replay(shard int32, r batch.Record) (id string, _ error) {
	var key record.TransactionLogKey
	if len(r.Key) < versionSize || versionOf(r.Key) != 0 || key.Read(r.Key[versionSize:], 0) != nil {
		return "", nil
	}
	id = key.TransactionalID
	if r.Value == nil {
		delete(s, id)
		return id, nil
	}
	value := record.NewTransactionLogValue()
	if len(r.Value) < versionSize || versionOf(r.Value) > value.HighestVersion() ||
		value.Read(r.Value[versionSize:], versionOf(r.Value)) != nil {
		return id, fmt.Errorf("cannot decode the state of transactional ID %q at offset %d", id, r.Offset)
	}
	if value.TransactionStatus == dead {
		delete(s, id)
		return id, nil
	}
	s[id] = Transaction{TransactionLogValue: value, Shard: shard, Offset: r.Offset}
	return id, nil
}

func versionOf(b []byte) int16 { return int16(binary.BigEndian.Uint16(b)) }

// Committing yields the partitions in which an open transaction of the producer counts as committed: the coordinator
// has decided that, and may not have written all markers.
func (t Transaction) Committing() iter.Seq[model.TopicPartition] {
	return func(yield func(model.TopicPartition) bool) {
		if t.TransactionStatus != prepareCommit {
			return
		}
		for _, topic := range t.TransactionPartitions {
			for _, partition := range topic.PartitionIDs {
				if !yield(model.TopicPartition{Topic: topic.Topic, Partition: partition}) {
					return
				}
			}
		}
	}
}

// Commits reports whether the coordinator had decided to commit a producer's open transaction in a partition.
func (t Transaction) Commits(producerID int64, tp model.TopicPartition) bool {
	for committing := range t.Committing() {
		if committing == tp {
			return t.ProducerID == producerID
		}
	}
	return false
}
