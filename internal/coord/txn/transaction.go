package txn

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file has the two types that all handlers of the coordinator use: transaction, the state of one transactional ID,
// and operation, which collects the records and the response of one request. A handler changes a copy of the
// transaction and passes it to operation.write. The stored state changes only when that record is replayed, so a
// request that is rejected because too few replicas are in sync needs no rollback.

// state is the state of a transactional ID. The values are stored in records.
type state int8

const (
	empty             state = 0 // the producer is initialized but has not begun a transaction
	ongoing           state = 1
	prepareCommit     state = 2 // the outcome is final; markers are being written
	prepareAbort      state = 3
	completeCommit    state = 4 // all markers are written
	completeAbort     state = 5
	dead              state = 6 // Kafka uses this state in memory only
	prepareEpochFence state = 7 // Kafka also uses this state in memory only
)

var names = [...]string{
	"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead", "PrepareEpochFence",
}

// String returns Kafka's name for the state.
func (s state) String() string { return names[s] }

// StateName reports whether word is a valid state name for a ListTransactions filter.
func StateName(word string) bool { return slices.Contains(names[:], word) }

func (s state) prepared() bool { return s == prepareCommit || s == prepareAbort }

// idle reports whether no transaction is in progress, so that the ID may expire or begin a new one.
func (s state) idle() bool { return s == empty || s == completeCommit || s == completeAbort }

// none means "no producer ID" or "no epoch" in records and requests.
const none = -1

// bumps is the first transaction.version in which ending a transaction bumps the epoch (KIP-890).
const bumps = 2

// transaction is the state of a transactional ID, as of its last record.
type transaction struct {
	id string

	producer int64 // current producer ID
	epoch    int16 // current producer epoch
	previous int64 // producer ID before the last record; none if unknown
	next     int64 // producer ID to switch to, with epoch 0, when the transaction completes; none to keep it
	stale    bool  // lost records may have had later epochs of the producer ID (loss.go)
	loaded   bool  // the producer ID is from the log that this coordinator has loaded

	timeout int32 // transaction timeout in milliseconds
	state   state
	version int16 // transaction.version of the last change to the transaction

	// parts lists the transaction's partitions, sorted and without duplicates. The slice is never
	// modified.
	parts []model.TopicPartition

	started int64 // start of the transaction in Unix milliseconds; -1 for none
	updated int64 // time of the last record in Unix milliseconds

	// The remaining fields are soft state, which the log does not store.

	// last is the producer ID and epoch before the last bump, or NoProducer. If a commit in epoch 4 has bumped the epoch
	// to 5 and its response was lost, last identifies the repeated request with epoch 4 as a retry. carried is the new
	// value for last, which takes effect only when the next record is replayed. An operation that is rejected before its
	// record is written therefore changes nothing.
	last, carried model.Producer
	// left lists the partitions that have no marker yet, sorted. It is valid in the Prepare states.
	left []model.TopicPartition
	// began is the start of the open transaction on the monotonic clock, so that a jump of the wall
	// clock does not affect the timeout. It is zero until timedOut has checked a loaded transaction.
	began time.Time
	// history holds the outcomes of earlier transactions.
	history outcomeHistory
}

// by returns the current producer ID and epoch.
func (t *transaction) by() model.Producer { return model.Producer{ID: t.producer, Epoch: t.epoch} }

// setProducer changes the producer ID and epoch.
func (t *transaction) setProducer(by model.Producer) {
	t.producer = by.ID
	t.epoch = by.Epoch
}

// ended reports whether the last transition ended a transaction and bumped the epoch.
func (t *transaction) ended() bool {
	return t.version >= bumps && t.state != ongoing && t.state != empty
}

// timedOut reports whether an open transaction has exceeded its timeout.
func (t *transaction) timedOut(env coord.Env) bool {
	if t.began.IsZero() {
		// The transaction was loaded from the log, so only its stored start time is known. If that time is in the
		// future because a clock was wrong, the timeout counts from this first check.
		age := max(env.Expiry().Sub(time.UnixMilli(t.started)), 0)
		t.began = env.Now.Add(-age)
	}
	return env.Now.Sub(t.began) > time.Duration(t.timeout)*time.Millisecond
}

// complete returns the state of t once all markers are written.
func (t *transaction) complete(now int64) transaction {
	c := *t
	c.state = completeAbort
	if t.state == prepareCommit {
		c.state = completeCommit
	}
	if t.version >= bumps && t.next != none {
		c.setProducer(model.Producer{ID: t.next})
	}
	c.next = none
	c.parts = []model.TopicPartition{}
	c.updated = now
	return c
}

// sorted sorts partitions in place and removes duplicates.
func sorted(parts []model.TopicPartition) []model.TopicPartition {
	slices.SortFunc(parts, model.TopicPartition.Compare)
	return slices.Compact(parts)
}

// has reports whether a sorted list contains a partition.
func has(parts []model.TopicPartition, p model.TopicPartition) bool {
	_, found := slices.BinarySearchFunc(parts, p, model.TopicPartition.Compare)
	return found
}

// operation accumulates the Result of one call of the state machine.
type operation struct {
	coord.Env
	coord.Result
	m *Machine
}

// begin starts an operation on the transactional ID id, which is "" if the operation may concern several IDs.
func (m *Machine) begin(env coord.Env, id string) *operation {
	return &operation{Env: env, m: m, Result: coord.Result{About: id}}
}

// now returns the time to store in a record, in Unix milliseconds.
func (op *operation) now() int64 { return op.Stamp().UnixMilli() }

// write adds a record with the transaction's new state. was is the producer ID before the change.
func (op *operation) write(was int64, t *transaction) {
	t.previous = was
	// The record has no field for last, so it reaches replay through the current state.
	if have := op.m.all[t.id]; have != nil {
		have.carried = t.last
	}
	op.Records = append(op.Records, coord.Record{Key: appendKey(t.id), Value: appendValue(t, op.serverVersion())})
}

// serverVersion returns the cluster's transaction.version.
func (op *operation) serverVersion() int16 { return op.Image.Feature(feature.TransactionVersion) }
