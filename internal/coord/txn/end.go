package txn

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// A transaction ends in two steps. The coordinator first stores the outcome in a PrepareCommit or PrepareAbort record,
// and responds. The broker then writes a marker to each partition, and the last marker leads to the Complete record. If
// the coordinator fails after one of three markers, its successor finds the Prepare record and writes the markers
// again, so the partitions cannot end up with different outcomes.
//
// Most cases in this file distinguish a client's retry after a lost response, which must succeed again, from the
// request of a fenced producer.

// endBumps is the first EndTxn version that implies transaction.version 2.
const endBumps = 5

// end handles EndTxn.
func (m *Machine) end(env coord.Env, req *End) coord.Result {
	r := kmsg.NewPtrEndTxnResponse()
	r.ProducerID = none
	r.ProducerEpoch = none
	op := m.begin(env, req.TransactionalID)
	op.Response = r
	t := m.all[req.TransactionalID]
	switch {
	case req.TransactionalID == "":
		r.ErrorCode = kerr.InvalidRequest.Code
	case t == nil:
		r.ErrorCode = kerr.InvalidProducerIDMapping.Code
	case req.Version < endBumps:
		r.ErrorCode = op.endPlain(req, t)
	default:
		r.ErrorCode = op.endBumping(req, t, r)
	}
	return op.Result
}

// endPlain ends a transaction without bumping the epoch (transaction.version 0 and 1). A retry
// cannot be distinguished from a new request, so repeating the last outcome succeeds and the
// opposite outcome fails. While markers are being written, both get CONCURRENT_TRANSACTIONS.
func (op *operation) endPlain(req *End, t *transaction) int16 {
	prepared, complete := outcome(req.Commit)
	switch {
	case t.producer != req.ProducerID:
		return kerr.InvalidProducerIDMapping.Code
	case t.epoch != req.ProducerEpoch:
		return fenced(req.Version >= 2)
	case t.state == ongoing:
		op.prepare(t, prepared, 0, t.producer)
		return 0
	case t.state.prepared():
		return kerr.ConcurrentTransactions.Code
	case t.state == complete:
		return 0
	}
	return kerr.InvalidTxnState.Code
}

// endBumping ends a transaction and bumps the epoch (transaction.version 2). A retry carries the
// previous epoch, so a request with the current epoch is a new one. It may abort a transaction
// without partitions, which a client does if it is unsure whether any were added.
//
// If the last transaction ended without a bump, a request with the previous epoch cannot be a
// retry: it comes from an earlier producer, which is fenced. Apache Kafka 4.4 treats it as a retry
// and returns the epoch of its successor.
//
// While markers are being written, every request gets CONCURRENT_TRANSACTIONS, because the producer
// already knows its next epoch and may abort with it (KAFKA-18464).
//
// The table shows the result by state and request epoch (48 INVALID_TXN_STATE, 51
// CONCURRENT_TRANSACTIONS, 90 PRODUCER_FENCED):
//
//	                 abort              commit
//	             retry  current      retry  current
//	Empty          90   new epoch      90     48
//	CompleteAbort  ok   new epoch      48     48
//	CompleteCommit 48   new epoch      ok     48
//	Prepare…       51       51         51     51
func (op *operation) endBumping(req *End, t *transaction, r *kmsg.EndTxnResponse) int16 {
	prepared, complete := outcome(req.Commit)
	by := model.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	retry := t.ended() && by == t.last
	next := t.bumped()
	switch {
	case t.state.prepared():
		return kerr.ConcurrentTransactions.Code
	case !retry && by.ID != t.producer:
		return kerr.InvalidProducerIDMapping.Code
	case !retry && by.Epoch != t.epoch:
		return fenced(true)
	case retry && t.state == complete:
		next = t.by()
	case retry || t.state != ongoing && req.Commit:
		// The retry has the opposite outcome, or there is no transaction to commit.
		return kerr.InvalidTxnState.Code
	}
	next, ok := op.grant(next, req.Fresh)
	switch {
	case !ok:
		return 0
	case !retry:
		op.prepare(t, prepared, bumps, next.ID)
	case next != t.by():
		// The coordinator has aborted the transaction of the last epoch, which assigns no new producer ID.
		to := *t
		to.setProducer(next)
		to.stale = false
		to.updated = op.now()
		op.write(t.producer, &to)
	}
	r.ProducerID = next.ID
	r.ProducerEpoch = next.Epoch
	return 0
}

// outcome returns the Prepare and Complete states of a commit or an abort.
func outcome(commit bool) (prepared, complete state) {
	if commit {
		return prepareCommit, completeCommit
	}
	return prepareAbort, completeAbort
}

// fence aborts an open transaction on the coordinator's initiative and bumps the producer's epoch.
// With transaction.version 2 this is an ordinary abort: the producer may send its own abort and
// continue, unless another producer has taken over the ID.
func (op *operation) fence(t *transaction) {
	if op.serverVersion() >= bumps {
		op.prepare(t, prepareAbort, bumps, t.producer)
		return
	}
	// Before transaction.version 2, prepare does not bump the epoch, so it is bumped here. Clearing last keeps the old
	// producer's next request from passing as a retry.
	from := *t
	from.setProducer(t.bumped())
	from.last = model.NoProducer
	op.prepare(&from, prepareAbort, 0, t.producer)
}

// prepare writes the transaction's PrepareCommit or PrepareAbort record and emits its markers. next is the producer ID
// with which the producer continues. A new ID takes effect when the transaction completes, because the markers must
// have the ID of the records.
func (op *operation) prepare(t *transaction, as state, version int16, next int64) {
	to := *t
	if t.state != ongoing { // aborting an empty transaction
		to.started = op.now()
	}
	if version >= bumps {
		to.setProducer(t.bumped())
	}
	to.state = as
	to.version = version
	to.next = none
	if next != t.producer {
		to.next = next
		to.stale = false
	}
	to.updated = op.now()
	op.write(t.producer, &to)
	to.left = to.parts
	op.markers(&to)
	op.watchExpiry()
}

// markers emits the Markers effect for the partitions that still need one, or completes the
// transaction if there are none.
func (op *operation) markers(t *transaction) {
	if len(t.left) == 0 {
		to := t.complete(op.now())
		op.write(t.producer, &to)
		return
	}
	op.Effects = append(op.Effects, Markers{
		Generation:      op.m.cfg.Generation,
		TransactionalID: t.id,
		Producer:        t.by(),
		Commit:          t.state == prepareCommit,
		Version:         t.version,
		Started:         t.started,
		Partitions:      t.left,
	})
}

// markersWritten records which markers have been written, and completes the transaction after the
// last one.
func (m *Machine) markersWritten(env coord.Env, req *MarkersWritten) coord.Result {
	op := m.begin(env, req.TransactionalID)
	op.Response = kmsg.NewPtrWriteTxnMarkersResponse()
	t := m.all[req.TransactionalID]
	// Ignore a report about an earlier transaction, or from before a reload. After a reload the markers are being
	// written again, and completing early would let such a marker end the producer's next transaction.
	if t == nil || !t.state.prepared() || t.by() != req.Producer || req.Generation != m.cfg.Generation {
		return op.Result
	}
	written := sorted(slices.Clone(req.Partitions))
	var left []model.TopicPartition // a new slice, because the marker writer may still be reading t.left
	for _, p := range t.left {
		if !has(written, p) {
			left = append(left, p)
		}
	}
	t.left = left
	if len(left) == 0 {
		op.markers(t)
	}
	return op.Result
}
