package txn

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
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
	known := req.ProducerID != none // the request includes its current producer ID
	switch {
	case req.TransactionTimeoutMillis <= 0 || int64(req.TransactionTimeoutMillis) > m.cfg.MaxTimeout.Milliseconds():
		r.ErrorCode = kerr.InvalidTransactionTimeout.Code
	case t == nil:
		op.initNew(req)
	// This case precedes the check of the producer ID, since the current producer may already be using its next ID.
	case t.state.prepared():
		r.ErrorCode = kerr.ConcurrentTransactions.Code
	// The previous producer ID is accepted only with an exhausted epoch, as in a retry of the request that replaced it.
	case known && req.ProducerID != t.producer && (req.ProducerID != t.previous || !exhausted(req.ProducerEpoch)):
		r.ErrorCode = fenced(req.Version >= 4)
	case t.state == ongoing && exhausted(t.epoch) && op.serverVersion() >= bumps && req.Fresh == none:
		op.Response = &NeedProducerID{}
	case t.state == ongoing:
		op.fence(t, req.Fresh)
		r.ErrorCode = kerr.ConcurrentTransactions.Code // the client retries once the abort is complete
	default:
		op.initAgain(req, t, known)
	}
	return op.Result
}

// initNew gives an unknown transactional ID its first producer ID, with epoch 0.
func (op *operation) initNew(req *Init) {
	if req.Fresh == none {
		op.Response = &NeedProducerID{}
		return
	}
	op.initialize(req, req.Fresh, &transaction{id: *req.TransactionalID, producer: req.Fresh, next: none, last: none})
}

// initAgain bumps the epoch, or switches to a new producer ID if the epochs are exhausted.
func (op *operation) initAgain(req *Init, t *transaction, known bool) {
	to := *t
	switch {
	case exhausted(t.epoch) && (!known || req.ProducerEpoch == t.epoch):
		if req.Fresh == none {
			op.Response = &NeedProducerID{}
			return
		}
		to.producer = req.Fresh
		to.epoch = 0
		to.last = none
		if known {
			to.last = req.ProducerEpoch
		}
	case !known:
		// A new instance takes over. Clearing last keeps the old instance from passing as a retry.
		to.epoch = t.epoch + 1
		to.last = none
	case req.ProducerEpoch == t.epoch:
		// The current producer bumps its own epoch. Remember the old epoch, to recognize a retry.
		to.epoch = t.epoch + 1
		to.last = t.epoch
	case req.ProducerEpoch == t.last && t.epoch < maxEpoch:
		// The request is a retry, so the producer epoch has already been bumped.
	default:
		op.Response.(*kmsg.InitProducerIDResponse).ErrorCode = fenced(req.Version >= 4)
		return
	}
	op.initialize(req, t.producer, &to)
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
