package restore

import (
	"encoding/binary"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/producerepoch"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/kafka/txnlog"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/tier/point"
)

// A backup can catch a transaction halfway through its commit: partition A has the marker, and partition B does not
// have it yet. Aborting everything that is open would restore half of that transaction. The same backup has
// __transaction_state as of the same instant, so this file replays that topic. An open transaction is committed if its
// coordinator had decided so, and aborted otherwise. The file also builds the records that fence the old cluster's
// transactional producers.

// txnEmpty is the state of a transactional ID without a transaction, as __transaction_state stores it.
const txnEmpty = 0

const (
	versionSize = 2  // keys and values of internal topics start with an int16 type or version
	none        = -1 // no producer ID, or no time
)

// A change is a record that the restore appends to a partition of an internal topic. A nil value is a tombstone.
type change struct{ key, value []byte }

// transactions is the content of __transaction_state at the restore point.
type transactions struct {
	byID txnlog.State
	// owners has the transactional ID of each producer ID.
	owners map[int64]string
	damage []point.Damage
}

// losePartitions records the partitions of __transaction_state that are lost as a whole.
func (ts *transactions) losePartitions(damage []point.Damage) {
	for _, d := range damage {
		if d.Lost == point.LostPartition && d.Topic == model.TxnTopic {
			ts.damage = append(ts.damage, d)
		}
	}
}

// apply applies the next chunk of a partition of __transaction_state.
func (ts *transactions) apply(s *source, shard int32, chunk point.Chunk) error {
	if chunk.Damage != nil && chunk.Damage.IsLoss() {
		ts.damage = append(ts.damage, *chunk.Damage)
	}
	for _, b := range chunk.Batches {
		if err := s.eachRecord(b, func(r batch.Record) error { return ts.replay(shard, r) }); err != nil {
			return err
		}
	}
	return nil
}

// replay applies a record of __transaction_state.
func (ts *transactions) replay(shard int32, r batch.Record) error {
	if ts.byID == nil {
		ts.byID = txnlog.State{}
		ts.owners = map[int64]string{}
	}
	id, err := ts.byID.Replay(shard, r)
	if t, exists := ts.byID[id]; exists {
		ts.owners[t.ProducerID] = id
	}
	return err
}

func versionOf(b []byte) int16 { return int16(binary.BigEndian.Uint16(b)) }

// outcome reports whether the coordinator had decided to commit a producer's open transaction in a partition. If
// the decision may be among lost records, it returns their damage instead.
func (ts *transactions) outcome(producerID int64, tp model.TopicPartition) (commits bool, hiddenBy *point.Damage) {
	t, known := ts.byID[ts.owners[producerID]]
	for _, d := range ts.damage {
		// The records of an unknown producer may be in any lost range. For a known producer, a loss matters only after
		// its last intact record, whose decision may then belong to an earlier transaction.
		if !known || (d.Partition == t.Shard && d.Start > t.Offset) {
			return false, &d
		}
	}
	return known && t.Commits(producerID, tp), nil
}

// name adds the transactional IDs to the lost transactions.
func (ts *transactions) name(damage []point.Damage) {
	for i, d := range damage {
		if d.Lost == point.LostTransaction {
			damage[i].Transaction.ID = ts.owners[d.Transaction.ProducerID]
		}
	}
}

// fences returns the records that give each transactional ID a new producer ID, counted from firstID,
// by partition of __transaction_state. A higher epoch would not fence the old producer, which may
// have reached that epoch after the restore point.
func (ts *transactions) fences(firstID, now int64) map[int32][]change {
	byShard := map[int32][]change{}
	// The IDs are sorted, because every replica must assign the same producer IDs.
	for i, id := range slices.Sorted(maps.Keys(ts.byID)) {
		old := ts.byID[id]
		value := record.NewTransactionLogValue()
		value.ProducerID = firstID + int64(i)
		value.TransactionTimeoutMs = old.TransactionTimeoutMs
		value.TransactionStatus = txnEmpty
		value.TransactionLastUpdateTimestampMs = now
		value.TransactionStartTimestampMs = none
		key := record.TransactionLogKey{TransactionalID: id}
		byShard[old.Shard] = append(byShard[old.Shard], change{
			key:   key.Append(make([]byte, versionSize), 0),
			value: value.Append(make([]byte, versionSize), 0),
		})
	}
	return byShard
}

// endMarker returns the marker that ends a producer's open transaction in a partition.
func endMarker(open producer.Info, commit bool, now int64) batch.Batch {
	by := open.Producer
	by.Epoch = producerepoch.Next(by.Epoch)
	return batch.EndTxnMarker(by, commit, max(open.CoordinatorEpoch, 0), now)
}
