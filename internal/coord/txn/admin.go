package txn

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
)

// This file has the read-only requests with which an operator finds a hanging transaction (KIP-664). They are served
// from memory and write no record. A Machine has only the transactional IDs of one partition of __transaction_state, so
// the broker splits the requests and merges the responses.

// describe handles DescribeTransactions for one transactional ID.
func (m *Machine) describe(req *kmsg.DescribeTransactionsRequest) coord.Result {
	id := req.TransactionalIDs[0]
	out := kmsg.NewDescribeTransactionsResponseTransactionState()
	out.TransactionalID = id
	t := m.all[id]
	switch {
	case id == "":
		out.ErrorCode = kerr.InvalidRequest.Code
	case t == nil:
		out.ErrorCode = kerr.TransactionalIDNotFound.Code
	default:
		out.State = t.state.String()
		out.TimeoutMillis = t.timeout
		out.StartTimestamp = t.started
		out.ProducerID = t.producer
		out.ProducerEpoch = t.epoch
		parts := t.parts
		// Once the outcome is decided, only the partitions that still await their marker are shown.
		if t.state.prepared() {
			parts = t.left
		}
		for _, topic := range byTopic(parts) {
			ot := kmsg.NewDescribeTransactionsResponseTransactionStateTopic()
			ot.Topic = topic.Topic
			ot.Partitions = topic.PartitionIDs
			out.Topics = append(out.Topics, ot)
		}
	}
	r := kmsg.NewPtrDescribeTransactionsResponse()
	r.TransactionStates = append(r.TransactionStates, out)
	return coord.Result{About: id, Response: r}
}

// list handles ListTransactions for the transactional IDs of this partition. As in Kafka, the
// duration filter does not exclude IDs without a transaction.
func (m *Machine) list(env coord.Env, req *List) coord.Result {
	r := kmsg.NewPtrListTransactionsResponse()
	for _, id := range slices.Sorted(maps.Keys(m.all)) {
		t := m.all[id]
		// Each empty case is a filter that excludes the ID.
		switch {
		case len(req.ProducerIDFilters) > 0 && !slices.Contains(req.ProducerIDFilters, t.producer):
		case len(req.StateFilters) > 0 && !slices.Contains(req.StateFilters, t.state.String()):
		case req.DurationFilterMillis >= 0 && env.Stamp().UnixMilli()-t.started <= req.DurationFilterMillis:
		default:
			out := kmsg.NewListTransactionsResponseTransactionState()
			out.TransactionalID = id
			out.ProducerID = t.producer
			out.TransactionState = t.state.String()
			r.TransactionStates = append(r.TransactionStates, out)
		}
	}
	return coord.Result{Response: r}
}
