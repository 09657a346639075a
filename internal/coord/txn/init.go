package txn

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/producerepoch"
)

// An application that restarts calls InitProducerId with its transactional ID, while its old instance may still be
// running. If the old instance has epoch 4, the new instance gets a higher epoch, and requests with epoch 4 are
// rejected from then on. A transaction that the old instance has left open is aborted first.
//
// The state machine cannot allocate producer IDs. When it needs one, it responds with NeedProducerID, and the broker
// repeats the request with an unused ID in Fresh.

// init handles InitProducerId. A request that includes a producer ID and epoch is recovering from an error (KIP-360);
// it must come from the current producer or be a retry after a lost response.
func (m *Machine) init(env coord.Env, req *Init) coord.Result {
	id := *req.TransactionalID
	r := kmsg.NewPtrInitProducerIDResponse()
	r.ProducerID = none
	r.ProducerEpoch = none
	op := m.begin(env, id)
	op.Response = r
	t := m.all[id]
	by := model.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	switch {
	case req.TransactionTimeoutMillis <= 0 || int64(req.TransactionTimeoutMillis) > m.cfg.MaxTimeout.Milliseconds():
		r.ErrorCode = kerr.InvalidTransactionTimeout.Code
	case t == nil:
		op.initNew(req)
	// This case precedes the check of the producer ID, since the current producer may already be using its next ID.
	case t.state.prepared():
		r.ErrorCode = kerr.ConcurrentTransactions.Code
	// The previous producer ID is accepted only in a retry of the request that replaced it.
	case by.ID != none && by.ID != t.producer && by != t.last:
		r.ErrorCode = fenced(req.Version >= 4)
	case t.state == ongoing:
		op.fence(t)
		r.ErrorCode = kerr.ConcurrentTransactions.Code // the client retries once the abort is complete
	default:
		op.initAgain(req, t, by)
	}
	return op.Result
}

// initNew gives an unknown transactional ID its first producer ID, with epoch 0.
func (op *operation) initNew(req *Init) {
	if req.Fresh == none {
		op.Response = &NeedProducerID{}
		return
	}
	t := transaction{id: *req.TransactionalID, producer: req.Fresh, next: none, last: model.NoProducer}
	op.initialize(req, req.Fresh, &t)
}

// initAgain bumps the epoch, unless the request is a retry. by is the producer ID and epoch in the request.
func (op *operation) initAgain(req *Init, t *transaction, by model.Producer) {
	to := *t
	next := t.bumped()
	switch {
	case by.ID == none:
		// A new instance takes over. Clearing last keeps the old instance from passing as a retry.
		to.last = model.NoProducer
		if t.loaded && op.m.mayLack != nil && op.m.mayLack() {
			next.Epoch = producerepoch.Reserved // grant replaces the ID
		}
	case by == t.by():
		// The current producer bumps its own epoch. Remember the old epoch, to recognize a retry.
		to.last = by
	case by == t.last:
		// The request is a retry, so the producer epoch has already been bumped.
		next = t.by()
	default:
		op.Response.(*kmsg.InitProducerIDResponse).ErrorCode = fenced(req.Version >= 4)
		return
	}
	if next, ok := op.grant(t.unlessStale(next), req.Fresh); ok {
		to.setProducer(next)
		to.stale = false
		op.initialize(req, t.producer, &to)
	}
}

// initialize writes the Empty state of a transactional ID, and puts its producer ID and epoch in
// the response.
func (op *operation) initialize(req *Init, was int64, to *transaction) {
	to.state = empty
	to.timeout = req.TransactionTimeoutMillis
	to.started = none
	to.updated = op.now()
	to.parts = nil
	op.write(was, to)
	op.watchExpiry()
	r := op.Response.(*kmsg.InitProducerIDResponse)
	r.ProducerID = to.producer
	r.ProducerEpoch = to.epoch
}

// fenced returns the error code for a fenced producer. knows reports whether the client supports
// PRODUCER_FENCED (KIP-588).
func fenced(knows bool) int16 {
	if knows {
		return kerr.ProducerFenced.Code
	}
	return kerr.InvalidProducerEpoch.Code
}
