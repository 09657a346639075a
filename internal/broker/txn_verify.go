package broker

import (
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// Before a leader appends the first batch of a transaction, it asks the transaction's coordinator whether the partition
// belongs to an open transaction (KIP-890). Otherwise a delayed batch could open a transaction that no marker ever
// ends. This file sends these requests, while txn_verify_write.go queues the writes. A Produce request that starts a
// transaction on 50 partitions does not cause 50 requests, because the checks are batched.

// TxnCoordinator sends requests to the coordinator of a transactional ID.
type TxnCoordinator interface {
	// AskTxn sends a request to the coordinator of id. done is called once, from any goroutine,
	// possibly before AskTxn returns.
	AskTxn(id string, req kmsg.Request, done func(kmsg.Response, error))
}

// AskTxn implements TxnCoordinator. The coordinator may be on this node or another.
func (b *Broker) AskTxn(id string, req kmsg.Request, done func(kmsg.Response, error)) {
	t, ok := b.Image().Topic(model.TxnTopic)
	if !ok {
		done(nil, ErrNoCoordinator)
		return
	}
	tp := model.TopicPartition{Topic: model.TxnTopic, Partition: model.CoordinatorPartition(id, t.NumPartitions())}
	if p, ok := t.Partition(tp.Partition); ok && p.Leader >= 0 && p.Leader != b.cfg.NodeID {
		b.peers.do(p.Leader, req, done)
		return
	}
	s, err := b.CoordinatorOf(tp)
	Decide(s, err, req, coord.Client{}, done)
}

// VerifyError is returned when the transaction coordinator does not confirm that a partition is
// part of a transaction (KIP-890).
type VerifyError struct{ Err error }

func (e *VerifyError) Error() string {
	return "cannot verify that the partition is part of the transaction: " + e.Err.Error()
}

func (e *VerifyError) Unwrap() error { return e.Err }

// verifier sends AddPartitionsToTxn requests to transaction coordinators, to verify that partitions
// belong to a transaction or to add them. Checks for a transaction that arrive while its request is
// in flight are batched into the next request.
type verifier struct {
	coordinator TxnCoordinator

	// backoff is the longest delay before a retry after CONCURRENT_TRANSACTIONS, and timeout is how
	// long such retries continue.
	backoff, timeout time.Duration

	mu      sync.Mutex
	pending map[verifyKey]*inFlight
}

// verifyKey identifies a transaction and the operation to request for it.
type verifyKey struct {
	id  string
	by  model.Producer
	add bool // add the partition instead of only verifying it (transaction.version 2)
}

// inFlight exists while a request for its key is in flight or waiting for a retry.
type inFlight struct{ waiting []partitionCheck }

type partitionCheck struct {
	tp    model.TopicPartition
	since time.Time
	done  func(error)
}

// verify verifies or adds one partition. done is called once, from any goroutine.
func (v *verifier) verify(key verifyKey, tp model.TopicPartition, done func(error)) {
	q := partitionCheck{tp: tp, since: time.Now(), done: done}
	v.mu.Lock()
	if a := v.pending[key]; a != nil {
		a.waiting = append(a.waiting, q)
		v.mu.Unlock()
		return
	}
	key.id = strings.Clone(key.id) // the string may alias a request buffer
	v.pending[key] = &inFlight{}
	v.mu.Unlock()
	v.send(key, []partitionCheck{q})
}

func (v *verifier) send(key verifyKey, list []partitionCheck) {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.SetVersion(5)
	t := kmsg.NewAddPartitionsToTxnRequestTransaction()
	t.TransactionalID = key.id
	t.ProducerID = key.by.ID
	t.ProducerEpoch = key.by.Epoch
	t.VerifyOnly = !key.add
	requested := func(yield func(model.TopicPartition) bool) {
		for i := range list {
			if !yield(list[i].tp) {
				return
			}
		}
	}
	for topic, parts := range byTopic(requested) {
		rt := kmsg.NewAddPartitionsToTxnRequestTransactionTopic()
		rt.Topic = topic
		rt.Partitions = parts
		t.Topics = append(t.Topics, rt)
	}
	req.Transactions = append(req.Transactions, t)
	v.coordinator.AskTxn(key.id, req, func(resp kmsg.Response, err error) { v.handleResponse(key, list, resp, err) })
}

// handleResponse completes the checks of one request, and sends the checks that have queued meanwhile.
func (v *verifier) handleResponse(key verifyKey, list []partitionCheck, resp kmsg.Response, err error) {
	var codes map[model.TopicPartition]int16
	if err == nil {
		codes, err = partitionErrors(resp.(*kmsg.AddPartitionsToTxnResponse))
	}
	now := time.Now()
	var again []partitionCheck
	for _, q := range list {
		err := err
		if err == nil {
			code, ok := codes[q.tp]
			if !ok {
				code = kerr.UnknownServerError.Code
			}
			err = kerr.ErrorForCode(code)
		}
		// The producer has started its next transaction while the previous one is still completing. Like Kafka, retry
		// here instead of failing the write.
		if err == kerr.ConcurrentTransactions && now.Sub(q.since) < v.timeout {
			again = append(again, q)
			continue
		}
		q.done(err)
	}
	if len(again) > 0 {
		waited := now.Sub(again[0].since)
		time.AfterFunc(v.retryDelay(waited), func() { v.next(key, again) })
		return
	}
	v.next(key, nil)
}

// retryDelay doubles the time that a check has waited, up to the backoff. The previous transaction
// usually completes within two syncs, so the full backoff would dominate a short transaction.
func (v *verifier) retryDelay(waited time.Duration) time.Duration {
	return min(max(waited, time.Millisecond), v.backoff)
}

// next sends the given checks together with the queued ones, if there are any.
func (v *verifier) next(key verifyKey, list []partitionCheck) {
	v.mu.Lock()
	a := v.pending[key]
	list = append(list, a.waiting...)
	a.waiting = nil
	if len(list) == 0 {
		delete(v.pending, key)
	}
	v.mu.Unlock()
	// Send without the lock, because a local coordinator may respond before the call returns.
	if len(list) > 0 {
		v.send(key, list)
	}
}

func partitionErrors(resp *kmsg.AddPartitionsToTxnResponse) (map[model.TopicPartition]int16, error) {
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return nil, err
	}
	codes := make(map[model.TopicPartition]int16)
	for _, t := range resp.Transactions {
		for _, rt := range t.Topics {
			for _, p := range rt.Partitions {
				codes[model.TopicPartition{Topic: rt.Topic, Partition: p.Partition}] = p.ErrorCode
			}
		}
	}
	return codes, nil
}
