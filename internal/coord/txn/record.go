package txn

import (
	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// This file encodes and replays the records of __transaction_state. They match Apache Kafka's byte for byte. Each
// record has the complete state of one transactional ID, so compaction needs to keep only the latest:
//
//	key    │ int16 0 │ transactional id: string │
//	value  │ int16 version: 0 or 1 │ producer id: int64 │ epoch: int16 │ timeout, ms: int32 │ state: int8 │
//	   │ partitions: [topic: string, [int32]] │ updated, ms: int64 │ started, ms: int64 │
//	   │ version 1: tags 0 previous producer id: int64, 1 next producer id: int64, 2 transaction.version: int16 │
//
// Version 1 is the flexible form of version 0, and is used from transaction.version 1. The
// partition list is null in the Empty state only. Only staleMark is not Kafka's.
const lastValueVersion = 1

func appendKey(id string) []byte {
	return (&record.TransactionLogKey{TransactionalID: id}).Append([]byte{0, 0}, 0)
}

// appendValue encodes a transaction. A transaction that needs the tagged fields is written in value
// version 1 even if the cluster's transaction.version calls for version 0.
func appendValue(t *transaction, serverVersion int16) []byte {
	v := record.NewTransactionLogValue()
	version := int16(0)
	if serverVersion >= 1 || t.version >= bumps || t.stale {
		version = lastValueVersion
		v.PreviousProducerID = t.previous
		v.NextProducerID = t.next
		v.ClientTransactionVersion = t.version
	}
	if t.stale {
		v.PreviousProducerID = staleMark
	}
	v.ProducerID = t.producer
	v.ProducerEpoch = t.epoch
	v.TransactionTimeoutMs = t.timeout
	v.TransactionStatus = int8(t.state)
	v.TransactionLastUpdateTimestampMs = t.updated
	v.TransactionStartTimestampMs = t.started
	if t.state != empty {
		v.TransactionPartitions = byTopic(t.parts)
	}
	return v.Append([]byte{0, byte(version)}, version)
}

// byTopic groups a sorted list of partitions by topic.
func byTopic(parts []model.TopicPartition) []record.TransactionPartitions {
	// The slice is not nil, because nil is encoded as the null list of the Empty state.
	topics := []record.TransactionPartitions{}
	for _, p := range parts {
		if n := len(topics); n == 0 || topics[n-1].Topic != p.Topic {
			topics = append(topics, record.TransactionPartitions{Topic: p.Topic})
		}
		last := &topics[len(topics)-1]
		last.PartitionIDs = append(last.PartitionIDs, p.Partition)
	}
	return topics
}

// parseKey decodes a record key. ok is false if it is not the key of a transactional ID.
func parseKey(b []byte) (id string, ok bool) {
	var key record.TransactionLogKey
	if len(b) < 2 || b[0] != 0 || b[1] != 0 || key.Read(b[2:], 0) != nil {
		return "", false
	}
	return key.TransactionalID, true
}

// parseValue decodes a record value. ok is false if it is malformed or has an unknown version or
// state.
func parseValue(id string, b []byte) (t transaction, ok bool) {
	var v record.TransactionLogValue
	if len(b) < 2 || b[0] != 0 || b[1] > lastValueVersion || v.Read(b[2:], int16(b[1])) != nil {
		return t, false
	}
	if v.TransactionStatus < 0 || int(v.TransactionStatus) >= len(names) {
		return t, false
	}
	t = transaction{
		id: id, producer: v.ProducerID, epoch: v.ProducerEpoch, previous: v.PreviousProducerID, next: v.NextProducerID,
		timeout: v.TransactionTimeoutMs, state: state(v.TransactionStatus), version: v.ClientTransactionVersion,
		started: v.TransactionStartTimestampMs, updated: v.TransactionLastUpdateTimestampMs,
		last: model.NoProducer, stale: v.PreviousProducerID == staleMark,
	}
	for _, topic := range v.TransactionPartitions {
		for _, p := range topic.PartitionIDs {
			t.parts = append(t.parts, model.TopicPartition{Topic: topic.Topic, Partition: p})
		}
	}
	t.parts = sorted(t.parts)
	if t.state == prepareEpochFence { // never written in practice; it implies an abort
		t.state = prepareAbort
	}
	return t, true
}

// replay applies a record, both during a load and after this state machine has produced it. It skips a record that it
// cannot decode, which a newer version may have written.
func (m *Machine) replay(r coord.Record, precedesLoss bool) {
	id, ok := parseKey(r.Key)
	if !ok {
		return
	}
	if r.Value == nil {
		delete(m.all, id)
		return
	}
	t, ok := parseValue(id, r.Value)
	if !ok {
		return
	}
	if t.state == dead {
		delete(m.all, id)
		return
	}

	// Derive the fields that the record does not store. Among them is last, the previous epoch, by which a client's
	// retry is recognized.
	have := m.all[id]
	t.stale = t.stale || precedesLoss
	t.loaded = !m.live || have != nil && have.loaded && have.producer == t.producer
	t.history = m.historyAfter(have, &t)
	if have != nil {
		t.last = have.carried
	}
	if have != nil && t.state == ongoing {
		t.began = have.began
	}
	switch {
	case t.state == empty && !m.live:
		t.last = model.NoProducer // the log does not record whether the same producer bumped the epoch
	case t.ended():
		t.last = t.before()
	}
	t.carried = t.last
	// Progress on markers is not stored, so all partitions count as lacking their marker.
	if t.state.prepared() {
		t.left = t.parts
	}
	m.all[id] = &t
}
