package txn

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// When a transaction ends, the coordinator writes a marker to each of its partitions. If a producer could write to
// orders-3 without the coordinator's knowledge, that partition would get no marker, and its read_committed consumers
// would wait for ever. So AddPartitionsToTxn stores each partition in the transaction before the first write. Older
// clients send the request themselves, and the partition's leader only verifies it. With transaction.version 2, the
// leader adds the partition (KIP-890).

// addition is the version-independent form of an AddPartitionsToTxn request for one transaction.
type addition struct {
	id      string
	by      model.Producer
	parts   []model.TopicPartition
	verify  bool  // only verify that the partitions are in the transaction
	version int16 // transaction.version that the request implies
}

// addPartitionsByBrokers is the first version of AddPartitionsToTxn that brokers send on behalf of
// clients, batching several transactions (KIP-890).
const addPartitionsByBrokers = 4

// partsOf converts a request of any version to an addition.
func partsOf(req *kmsg.AddPartitionsToTxnRequest) (a addition) {
	if req.Version < addPartitionsByBrokers {
		a = addition{id: req.TransactionalID, by: model.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}}
		for _, t := range req.Topics {
			a.add(t.Topic, t.Partitions)
		}
	} else {
		one := &req.Transactions[0]
		a = addition{
			id:      one.TransactionalID,
			by:      model.Producer{ID: one.ProducerID, Epoch: one.ProducerEpoch},
			verify:  one.VerifyOnly,
			version: bumps,
		}
		for _, t := range one.Topics {
			a.add(t.Topic, t.Partitions)
		}
	}
	return a
}

func (a *addition) add(topic string, partitions []int32) {
	for _, p := range partitions {
		a.parts = append(a.parts, model.TopicPartition{Topic: topic, Partition: p})
	}
}

// add handles AddPartitionsToTxn. From version 4, the request must contain exactly one transaction.
// A transaction begins when its first partition is added.
func (m *Machine) add(env coord.Env, req *kmsg.AddPartitionsToTxnRequest) coord.Result {
	a := partsOf(req)
	op := m.begin(env, a.id)
	t := m.all[a.id]
	code := m.mayAdd(t, a)
	switch {
	case code != 0 && req.Version < 2 && code == kerr.ProducerFenced.Code:
		// Clients know PRODUCER_FENCED only from version 2.
		code = fenced(false)
	case code != 0:
	case a.verify:
		op.Response = addResponse(req, func(topic string, partition int32) int16 {
			if has(t.parts, model.TopicPartition{Topic: topic, Partition: partition}) && t.state == ongoing {
				return 0
			}
			return kerr.TransactionAbortable.Code
		})
		return op.Result
	default:
		op.addTo(t, a)
	}
	op.Response = addResponse(req, func(string, int32) int16 { return code })
	return op.Result
}

// mayAdd returns the error code if the producer may not add partitions, or 0.
func (m *Machine) mayAdd(t *transaction, a addition) int16 {
	switch {
	case a.id == "":
		return kerr.InvalidRequest.Code
	case t != nil && t.state.prepared() && !a.verify:
		// While markers are being written, the producer may already be using its next epoch or producer ID. So this
		// case precedes the checks of both, and the producer retries instead of being fenced.
		return kerr.ConcurrentTransactions.Code
	case t == nil || t.producer != a.by.ID:
		return kerr.InvalidProducerIDMapping.Code
	case t.epoch != a.by.Epoch, t.state.idle() && !t.mayBegin():
		return kerr.ProducerFenced.Code
	case t.state.prepared():
		return kerr.ConcurrentTransactions.Code
	}
	return 0
}

// addTo adds partitions to the open transaction, and begins a transaction if there is none.
func (op *operation) addTo(t *transaction, a addition) {
	// A request that adds nothing new, such as a retry, needs no record.
	if t.state == ongoing &&
		!slices.ContainsFunc(a.parts, func(p model.TopicPartition) bool { return !has(t.parts, p) }) {
		return
	}
	to := *t
	to.parts = sorted(slices.Concat(t.parts, a.parts))
	if t.state != ongoing {
		to.started = op.now()
		// The record has no monotonic time, so it is set on the old state, from which replay copies it.
		t.began = op.Now
	}
	to.state = ongoing
	to.updated = op.now()
	to.version = a.version
	op.write(t.producer, &to)
	op.watchTimeouts()
}

// addResponse builds the response in the format of the request's version.
func addResponse(req *kmsg.AddPartitionsToTxnRequest, code AddCodes) kmsg.Response {
	if req.Version < addPartitionsByBrokers {
		return AddResponseToProducer(req, code)
	}
	r := kmsg.NewPtrAddPartitionsToTxnResponse()
	r.Transactions = append(r.Transactions, AddResultForBroker(&req.Transactions[0], code))
	return r
}

// AddCodes returns the error code of a partition in an AddPartitionsToTxn response.
type AddCodes func(topic string, partition int32) int16

// AddResponseToProducer builds the response to AddPartitionsToTxn up to version 3.
func AddResponseToProducer(req *kmsg.AddPartitionsToTxnRequest, code AddCodes) kmsg.Response {
	r := kmsg.NewPtrAddPartitionsToTxnResponse()
	for _, rt := range req.Topics {
		t := kmsg.NewAddPartitionsToTxnResponseTopic()
		t.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			p := kmsg.NewAddPartitionsToTxnResponseTopicPartition()
			p.Partition = rp
			p.ErrorCode = code(rt.Topic, rp)
			t.Partitions = append(t.Partitions, p)
		}
		r.Topics = append(r.Topics, t)
	}
	return r
}

// AddResultForBroker builds the result for one transaction of AddPartitionsToTxn from version 4.
func AddResultForBroker(
	req *kmsg.AddPartitionsToTxnRequestTransaction, code AddCodes,
) kmsg.AddPartitionsToTxnResponseTransaction {
	one := kmsg.NewAddPartitionsToTxnResponseTransaction()
	one.TransactionalID = req.TransactionalID
	for _, rt := range req.Topics {
		t := kmsg.NewAddPartitionsToTxnResponseTransactionTopic()
		t.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			p := kmsg.NewAddPartitionsToTxnResponseTransactionTopicPartition()
			p.Partition = rp
			p.ErrorCode = code(rt.Topic, rp)
			t.Partitions = append(t.Partitions, p)
		}
		one.Topics = append(one.Topics, t)
	}
	return one
}
