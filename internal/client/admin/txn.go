package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/human"
)

// ListedTransaction is one transactional ID in a ListTransactions response.
type ListedTransaction struct {
	ID          string `json:"transactional_id"`
	Producer    int64  `json:"producer_id"`
	State       string `json:"state"`
	Coordinator int32  `json:"coordinator"`
}

// ListTransactions lists the transactional IDs that match the filters; an empty filter matches
// all. State names are case-insensitive. If some brokers fail, or the list may be incomplete for
// another reason, it returns the IDs that it has together with the error.
func (c *Client) ListTransactions(
	ctx context.Context, producers []int64, states []string,
) (listed []ListedTransaction, err error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	var filter []string
	for _, state := range states {
		i := slices.IndexFunc(txnStates, func(s string) bool { return strings.EqualFold(s, state) })
		if i < 0 {
			return nil, ArgumentError{
				fmt.Errorf("invalid transaction state %q: expected one of %s", state, strings.Join(txnStates, ", ")),
			}
		}
		filter = append(filter, txnStates[i])
	}
	req := kmsg.NewPtrListTransactionsRequest()
	req.ProducerIDFilters = producers
	req.StateFilters = filter
	shards, err := c.listCoordinated(ctx, model.TxnTopic, req)
	for _, shard := range shards {
		for _, t := range shard.Resp.(*kmsg.ListTransactionsResponse).TransactionStates {
			listed = append(listed,
				ListedTransaction{t.TransactionalID, t.ProducerID, t.TransactionState, shard.Meta.NodeID})
		}
	}
	slices.SortStableFunc(listed, func(a, b ListedTransaction) int { return strings.Compare(a.ID, b.ID) })
	// A deposed coordinator may still list an ID.
	listed = slices.CompactFunc(listed, func(a, b ListedTransaction) bool { return a.ID == b.ID })
	return listed, err
}

// Transaction is the state of a transactional ID and its current transaction.
type Transaction struct {
	ID          string           `json:"transactional_id"`
	State       string           `json:"state"`
	Producer    int64            `json:"producer_id"`
	Epoch       int16            `json:"producer_epoch"`
	TimeoutMs   int32            `json:"timeout_ms"`
	Started     *human.Timestamp `json:"started,omitempty"` // set while a transaction is open or completing
	Coordinator int32            `json:"coordinator"`
	Partitions  PartitionSet     `json:"partitions"` // while completing, only those that still lack a marker
}

// txnStates lists all states of a transactional ID.
var txnStates = []string{
	"Empty", TxnOngoing, TxnPrepareCommit, TxnPrepareAbort, "CompleteCommit", "CompleteAbort", "Dead", TxnPrepareFence,
}

// The states in which a transaction is open or completing, as named by DescribeTransactions.
const (
	TxnOngoing       = "Ongoing"
	TxnPrepareCommit = "PrepareCommit"
	TxnPrepareAbort  = "PrepareAbort"
	TxnPrepareFence  = "PrepareEpochFence"
)

func newTxnState(t *kadm.DescribedTransaction) Transaction {
	s := Transaction{
		t.TxnID, t.State, t.ProducerID, t.ProducerEpoch, t.TimeoutMillis, nil, t.Coordinator, newPartitions(t.Topics),
	}
	switch t.State {
	case TxnOngoing, TxnPrepareCommit, TxnPrepareAbort, TxnPrepareFence:
		if t.StartTimestamp >= 0 {
			s.Started = new(human.Timestamp(t.StartTimestamp))
		}
	}
	return s
}

// TimeoutDuration returns the transaction timeout of the producer.
func (t *Transaction) TimeoutDuration() time.Duration {
	return time.Duration(t.TimeoutMs) * time.Millisecond
}

// DescribeTransaction returns the state of a transactional ID.
func (c *Client) DescribeTransaction(ctx context.Context, id string) (*Transaction, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	t, err := DescribeTxn(ctx, c.adm, id)
	if err != nil {
		return nil, TxnError(id, err)
	}
	return t, nil
}

// DescribeTxn queries the coordinator of a transactional ID. It returns
// kerr.TransactionalIDNotFound if the ID does not exist.
func DescribeTxn(ctx context.Context, adm *kadm.Client, id string) (*Transaction, error) {
	if err := awaitCoordinator(ctx, func() error { return adm.FindTxnCoordinators(ctx, id)[id].Err }); err != nil {
		return nil, err
	}
	described, err := Retry(ctx, func() (kadm.DescribedTransactions, error) {
		return adm.DescribeTransactions(ctx, id)
	})
	t, ok := described[id]
	switch {
	case !ok && err != nil:
		return nil, Unshard(err)
	case !ok:
		return nil, kerr.TransactionalIDNotFound
	case t.Err != nil:
		return nil, t.Err
	}
	return new(newTxnState(&t)), nil
}

// DescribeTransactions describes many transactional IDs at once. An ID that could not be described is
// missing from the result.
func (c *Client) DescribeTransactions(ctx context.Context, ids []string) map[string]Transaction {
	found := make(map[string]Transaction, len(ids))
	if len(ids) == 0 { // kadm would describe all
		return found
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	described, _ := c.adm.DescribeTransactions(ctx, ids...)
	for id, t := range described {
		if t.Err == nil {
			found[id] = newTxnState(&t)
		}
	}
	return found
}
