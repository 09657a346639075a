package admin

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/text/human"
)

// AbortTransaction aborts the open transaction of a transactional ID by sending InitProducerId, as
// a new producer would. The coordinator aborts the transaction and fences the old producer. The
// result is the state before the abort.
func (c *Client) AbortTransaction(ctx context.Context, id string) (*Transaction, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	t, err := c.DescribeTransaction(ctx, id)
	if err != nil {
		return nil, err
	}
	switch t.State {
	case TxnOngoing:
	case TxnPrepareCommit:
		return nil, fmt.Errorf("transactional id %s: the transaction is already committing and cannot be aborted; "+
			"`ottla txn explain %s` shows what it is waiting for", id, human.ShellWord(id))
	case TxnPrepareAbort, TxnPrepareFence:
		return nil, fmt.Errorf(
			"transactional id %s: the transaction is already aborting; `ottla txn explain %s` shows what it is waiting for",
			id, human.ShellWord(id))
	default:
		return nil, fmt.Errorf("transactional id %s has no open transaction: its state is %s", id, t.State)
	}
	if err := initProducer(ctx, c.cl, t); err != nil {
		return nil, TxnError(id, err)
	}
	return t, nil
}

// initProducer retries InitProducerId until the abort completes. The coordinator responds with
// CONCURRENT_TRANSACTIONS while the abort is in progress.
func initProducer(ctx context.Context, client *kgo.Client, t *Transaction) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID = &t.ID
		req.TransactionTimeoutMillis = t.TimeoutMs
		resp, err := req.RequestWith(ctx, client)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if !errors.Is(err, kerr.ConcurrentTransactions) {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("the abort has started but has not completed yet: %w", err)
		}
	}
}

// AbortHanging aborts the hanging transaction that starts at the given offset by writing an abort
// marker directly to the partition (KIP-664). It fails if a coordinator still manages the
// transaction.
func (c *Client) AbortHanging(ctx context.Context, topic string, p int32, start int64) (*OpenTransaction, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	scope := make(kadm.TopicsSet)
	scope.Add(topic, p)
	open, err := c.OpenTransactionsIn(ctx, scope)
	if err != nil {
		return nil, err
	}
	var starts []string
	for _, o := range open {
		switch {
		case o.Start != start:
			starts = append(starts, strconv.FormatInt(o.Start, 10))
			continue
		case o.Hanging == "":
			return nil, fmt.Errorf(
				"the transaction at offset %d of %s-%d is not hanging: it belongs to transactional id %s; "+
					"abort the whole transaction with `ottla txn abort %s`",
				start, topic, p, o.Txn.ID, human.ShellWord(o.Txn.ID))
		}
		marker := kadm.TxnMarkers{
			ProducerID: o.Producer, ProducerEpoch: o.Epoch, CoordinatorEpoch: max(o.Coordinator, 0), Topics: scope,
		}
		resp, err := c.adm.WriteTxnMarkers(ctx, marker)
		if r, ok := resp[o.Producer].Topics[topic].Partitions[p]; ok {
			err = r.Err
		} else if err == nil {
			err = ErrNoResult
		}
		if err != nil {
			return nil, fmt.Errorf("%s-%d: %w", topic, p, err)
		}
		return &o, nil
	}
	if len(starts) == 0 {
		return nil, fmt.Errorf("%s-%d has no open transaction", topic, p)
	}
	return nil, fmt.Errorf(
		"%s-%d has no open transaction that starts at offset %d; start offsets of open transactions: %s",
		topic, p, start, strings.Join(starts, ", "))
}
