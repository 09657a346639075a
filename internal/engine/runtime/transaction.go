package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/model"
)

// A transaction is the client side of Kafka's transaction protocol for one transactional ID. A worker calls init once,
// and then for each commit addPartitions, addOffsets and end. One goroutine at a time uses it.
//
// In the protocol version used here, consecutive transactions have the same producer epoch, so the broker cannot tell
// them apart. Say an EndTxn gets no response and its retry succeeds. The first copy could still arrive, and commit half
// of the next transaction. So such a request is never retried: the worker calls init, whose new epoch fences the stray
// request, and continues from the offsets that turn out to be committed.
type transaction struct {
	coordinator
	timeout time.Duration
	id      model.Producer
	added   map[partitionID]bool // the partitions in the current transaction
	open    bool                 // the coordinator may have an open transaction for this ID
}

func newTransaction(c *conn, id string, timeout time.Duration) *transaction {
	return &transaction{coordinator: coordinator{conn: c, key: id, kind: transactionCoordinator}, timeout: timeout}
}

// classify wraps an error in an abortError if the worker can recover from it with a new producer epoch or a new group
// generation.
func classify(err error) error {
	if errclass.Abortable(err) || lostMembership(err) {
		return abortError{err}
	}
	return err
}

// unrepeatable turns the error of a request with an unknown outcome into an abortError, so that the request is not
// retried.
func unrepeatable(err error) error {
	if err != nil {
		return abortError{err}
	}
	return nil
}

// init fences all earlier producers with the ID. When it returns, their last transaction is complete.
func (t *transaction) init() (model.Producer, error) { return t.initUntil(t.conn.ctx) }

func (t *transaction) initUntil(ctx context.Context) (model.Producer, error) {
	t.added = map[partitionID]bool{}
	t.open = false
	err := t.call(ctx, func(node *kgo.Broker) error {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID = &t.key
		req.TransactionTimeoutMillis = int32(t.timeout.Milliseconds())
		resp, err := send[*kmsg.InitProducerIDResponse](t.conn.ctx, node, req)
		if err != nil {
			return err
		}
		t.id = model.Producer{ID: resp.ProducerID, Epoch: resp.ProducerEpoch}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
	if err != nil {
		err = fmt.Errorf("transactional ID %q: %w", t.key, err)
	}
	return t.id, err
}

// addPartitions adds the partitions of the batches to the transaction, unless it already has them.
func (t *transaction) addPartitions(batches []*partitionBatches) error {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.TransactionalID = t.key
	req.ProducerID = t.id.ID
	req.ProducerEpoch = t.id.Epoch
	for _, s := range batches {
		if t.added[s.to.partitionID] {
			continue
		}
		// Recording this before the request is safe: a failure ends the transaction, and init resets the map.
		t.added[s.to.partitionID] = true
		t.open = true
		i := slices.IndexFunc(req.Topics, func(rt kmsg.AddPartitionsToTxnRequestTopic) bool {
			return rt.Topic == s.to.topic
		})
		if i < 0 {
			i = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: s.to.topic})
		}
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, s.to.partition)
	}
	if len(req.Topics) == 0 {
		return nil
	}
	return classify(t.call(t.conn.ctx, func(node *kgo.Broker) error {
		resp, err := send[*kmsg.AddPartitionsToTxnResponse](t.conn.ctx, node, req)
		if err != nil {
			return err
		}
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				if p.ErrorCode != kerr.OperationNotAttempted.Code { // another partition has the cause
					err = worse(err, partitionID{topic.Topic, p.Partition}.wrap(kerr.ErrorForCode(p.ErrorCode)))
				}
			}
		}
		return t.conn.unlessDeleted(batches, err)
	}))
}

// addOffsets makes the group's offsets part of the transaction.
func (t *transaction) addOffsets(group string) error {
	t.open = true
	return classify(t.call(t.conn.ctx, func(node *kgo.Broker) error {
		req := kmsg.NewPtrAddOffsetsToTxnRequest()
		req.TransactionalID = t.key
		req.ProducerID = t.id.ID
		req.ProducerEpoch = t.id.Epoch
		req.Group = group
		resp, err := send[*kmsg.AddOffsetsToTxnResponse](t.conn.ctx, node, req)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	}))
}

// end commits or aborts the transaction. After an error its outcome is unknown until init.
func (t *transaction) end(commit bool) error {
	if !t.open {
		return nil
	}
	clear(t.added)
	t.open = false
	return classify(t.call(t.conn.ctx, func(node *kgo.Broker) error {
		req := kmsg.NewPtrEndTxnRequest()
		req.TransactionalID = t.key
		req.ProducerID = t.id.ID
		req.ProducerEpoch = t.id.Epoch
		req.Commit = commit
		resp, err := send[*kmsg.EndTxnResponse](t.conn.ctx, node, req)
		if err != nil {
			return unrepeatable(err)
		}
		// After a timeout on the broker, the outcome is as unknown as after a lost response.
		if err = kerr.ErrorForCode(resp.ErrorCode); errors.Is(err, kerr.RequestTimedOut) {
			return unrepeatable(err)
		}
		return err
	}))
}
