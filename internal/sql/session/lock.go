package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sys/retry"
)

// Two processes may insert the same key, or debit the same account, at the same moment. So the writers of a table with a
// key commit one at a time, and each checks that the rows it has built on are still current. A writer
//
//  1. claims the table: it raises the epoch of a transactional ID that is named after the table's topic,
//  2. waits until the transactions that have records in the topic have ended,
//  3. writes one record in its own transaction, and
//  4. confirms that the epoch is still its own, or else aborts and starts again.
//
// A session that claims the table after step 4 finds that record in step 2, and waits. The table's ID never has a transaction
// itself, because a transaction has only one ID, and may write several tables.

// lockTimeout is how long a writer waits for others. It exceeds shortTimeout, after which the broker aborts the
// transaction of a writer that has been killed.
const lockTimeout = 90 * time.Second

const lockNotAvailable sqlstate.Code = "55P03"

var errClaimLost = sqlstate.Errorf(lockNotAvailable, "other writers keep committing to the table; try again")

// A claim is an epoch of a table's transactional ID.
type claim struct {
	id       string
	producer int64
	epoch    int16
}

// awaitTurn lets the transactions of one session commit to a topic in turn, which saves them from losing their claims.
func (s *Session) awaitTurn(ctx context.Context, topic string) (release func(), _ error) {
	stored, _ := s.commits.LoadOrStore(topic, make(chan struct{}, 1))
	turn, _ := stored.(chan struct{})
	select {
	case turn <- struct{}{}:
		return func() { <-turn }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// claimTables is the steps 1 and 2.
func (c *call) claimTables(ctx context.Context, tables []*topicBuffer) (claims []claim, _ error) {
	for _, b := range tables {
		made, err := c.claimTable(ctx, b.topic)
		if err != nil {
			return nil, err
		}
		claims = append(claims, made)
	}
	for _, b := range tables {
		// The writer that the first round has waited for may have gone on to other partitions in the meantime.
		for range min(b.partitions, 2) {
			if err := c.awaitOpenTransactions(ctx, b.topic); err != nil {
				return nil, err
			}
		}
	}
	c.tx.outdateCopies()
	return claims, nil
}

func (c *call) claimTable(ctx context.Context, topic string) (claim, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID = new(transactionalPrefix + "table-" + topic)
	req.TransactionTimeoutMillis = int32(time.Second.Milliseconds())
	resp, err := req.RequestWith(ctx, c.client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	switch {
	case errors.Is(err, kerr.ConcurrentTransactions), errclass.Retriable(err):
		return claim{}, fmt.Errorf("%w: %w", errClaimLost, err)
	case err != nil:
		return claim{}, cannotBegin(err)
	}
	return claim{*req.TransactionalID, resp.ProducerID, resp.ProducerEpoch}, nil
}

func (c *call) awaitOpenTransactions(ctx context.Context, topic string) error {
	adm := kadm.NewClient(c.client)
	list := func(f admin.ListFunc) (map[int32]int64, error) {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		return admin.ListOffsets(ctx, f, topic, nil)
	}
	ends, err := list(adm.ListEndOffsets)
	if err != nil {
		return err
	}
	for attempt := range retry.Doubling(time.Millisecond, pollInterval).Within(lockTimeout).Loop(ctx) {
		stable, err := list(adm.ListCommittedOffsets)
		maps.DeleteFunc(ends, func(partition int32, end int64) bool { return stable[partition] >= end })
		if err != nil || len(ends) == 0 {
			return err
		}
		if attempt.IsLast() {
			return sqlstate.Errorf(lockNotAvailable, "topic %s has had an open transaction for %v, which may change "+
				"the same rows; `ottla txn list --state ongoing` shows it", topic, lockTimeout)
		}
	}
	return ctx.Err()
}

// confirmClaims is step 4.
func (c *call) confirmClaims(ctx context.Context, claims []claim) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	for _, made := range claims {
		described, err := kadm.NewClient(c.client).DescribeTransactions(ctx, made.id)
		now := described[made.id]
		if err = cmp.Or(err, now.Err); err != nil && !errclass.Retriable(err) {
			return fmt.Errorf("cannot describe the transactional ID %s: %w", made.id, err)
		}
		if err != nil || now.ProducerID != made.producer || now.ProducerEpoch != made.epoch {
			return errClaimLost
		}
	}
	return nil
}

func tableReplaced(name string) error {
	return fmt.Errorf("%w: %s has been truncated or dropped", errConcurrentUpdate, name)
}

// checkRows fails if another writer has changed one of the rows since the transaction has read it.
func (c *call) checkRows(ctx context.Context, tables []*topicBuffer) error {
	for _, b := range tables {
		table := sql.NewKeyedTable(*b.table, c.options)
		for from := ""; ; {
			keys, states, err := b.rows(from, "")
			if err != nil {
				return err
			}
			if len(keys) == 0 {
				break
			}
			if err := c.checkVersions(ctx, table, keys, states); err != nil {
				return err
			}
			from = string(keys[len(keys)-1]) + "\x00"
		}
	}
	return nil
}

func (c *call) checkVersions(ctx context.Context, table *sql.KeyedTable, keys []sql.RowKey, states []keyState) error {
	committed, err := c.committed(ctx, table, keys, len(keys) < pageRecords)
	if err != nil {
		return err
	}
	for i, state := range states {
		switch now := committed[keys[i]].current(); {
		case placeOf(now) == state.read:
		case now.Record == nil && !state.read.exists: // compaction has removed the tombstone
		case now.Exists() && !state.read.exists && state.isInserted:
			return duplicateKey(table, now)
		default:
			return errConcurrentUpdate
		}
	}
	return nil
}

// checkDefinitions fails if another session has truncated or dropped one of the tables, whose old rows an UPDATE would
// otherwise bring back.
func (c *call) checkDefinitions(ctx context.Context, tables []*topicBuffer) error {
	if len(tables) == 0 {
		return nil
	}
	topics, err := c.recentTopics(ctx)
	if err != nil {
		return err
	}
	current, err := c.tables(ctx, topics)
	for _, b := range tables {
		isSame := func(t sql.Table) bool { return t.ID == b.table.ID && t.Revision == b.table.Revision }
		if err == nil && !slices.ContainsFunc(current, isSame) {
			return tableReplaced(b.table.Name)
		}
	}
	return err
}
