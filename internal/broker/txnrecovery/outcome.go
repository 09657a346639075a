package txnrecovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/retry"
)

// A replica that may have lost transaction markers, as after an unclean election, must find out whether its open
// transactions were committed (txnrecovery.go). This file has both sides of that query. A log has only producer IDs,
// and coordinators are chosen by transactional ID, so all coordinators are asked.
//
// One broker's failure can make thousands of partitions ask at once. Separate requests could overload the coordinators,
// which would look unavailable, and committed transactions might be aborted. The partitions therefore share rounds of
// one request per broker.

const (
	outcomesOperation = "txn.outcomes"
	// outcomesTimeout limits one round. A broker responds after resolveTimeout with the outcomes that it has.
	outcomesTimeout = 2 * time.Second
	resolveTimeout  = outcomesTimeout * 3 / 4
	// roundPause precedes each round, so that more partitions join it.
	roundPause = 10 * time.Millisecond
	// maxRoundTxns is the number of transactions at which a round takes no further partition.
	maxRoundTxns = 2000
)

type (
	outcomesRequest struct {
		Coordinators []int32         `json:"coordinators"` // partitions of __transaction_state
		Txns         []unresolvedTxn `json:"doubts"`
	}
	// unresolvedTxn identifies a transaction that may have lost its marker, with the leader epoch of the replica that
	// asks.
	unresolvedTxn struct {
		txn.Unresolved

		LeaderEpoch model.Epoch `json:"leaderEpoch"`
	}
	outcomesResponse struct {
		Outcomes []txn.Outcome `json:"outcomes"`          // in the order of the request; "" if no coordinator knows it
		Failure  string        `json:"failure,omitempty"` // why a retry may find more
	}
)

// txnOutcomes holds the outcomes of one partition by producer ID.
type txnOutcomes map[int64]txn.Outcome

// outcomesResult has the outcomes that one or more coordinators have reported. If err is not nil, a retry may find
// more.
type outcomesResult struct {
	outcomes map[txn.Unresolved]txn.Outcome
	err      error
}

// collectOutcomes merges up to count results. It returns early when ctx ends, or when it has the outcomes of all txns
// transactions, so that an unavailable coordinator which has none of them causes no delay.
func collectOutcomes(ctx context.Context, results <-chan outcomesResult, count, txns int) outcomesResult {
	all := outcomesResult{outcomes: make(map[txn.Unresolved]txn.Outcome)}
	for ; count > 0 && len(all.outcomes) < txns; count-- {
		select {
		case r := <-results:
			maps.Copy(all.outcomes, r.outcomes)
			all.err = cmp.Or(all.err, r.err)
		case <-ctx.Done():
			all.err = cmp.Or(all.err, fmt.Errorf("%s: %w", model.TxnTopic, ctx.Err()))
			return all
		}
	}
	return all
}

// Serve adds the operation with which other brokers query this broker's coordinators.
func (q *Queries) Serve(table *operation.Table) {
	operation.Handle(table, outcomesOperation, acl.ClusterAction, q.serve)
}

// serve passes a query to the transaction coordinators on this broker.
func (q *Queries) serve(ctx context.Context, _ operation.Caller, req outcomesRequest) (outcomesResponse, error) {
	var failure error
	var txns []txn.Unresolved
	for _, d := range req.Txns {
		if q.knowsLeaderEpoch(d.Partition, d.LeaderEpoch) {
			txns = append(txns, d.Unresolved)
		} else {
			// This broker has not seen the election yet. If it reported a transaction as ongoing, it could still send
			// the marker to the old leader, and the new leader would never get it.
			failure = fmt.Errorf("%s: this broker does not know leader epoch %d yet", d.Partition, d.LeaderEpoch)
		}
	}
	results := make(chan outcomesResult, len(req.Coordinators))
	for _, index := range req.Coordinators {
		q.resolve(model.TopicPartition{Topic: model.TxnTopic, Partition: index}, txns, results)
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found := collectOutcomes(ctx, results, len(req.Coordinators), len(txns))

	var resp outcomesResponse
	for _, d := range req.Txns {
		resp.Outcomes = append(resp.Outcomes, found.outcomes[d.Unresolved])
	}
	if err := cmp.Or(found.err, failure); err != nil {
		resp.Failure = err.Error()
	}
	return resp, nil
}

// resolve asks one local coordinator, and sends its result to the channel results, which must have buffer space for it.
func (q *Queries) resolve(
	coordinator model.TopicPartition, txns []txn.Unresolved, results chan<- outcomesResult,
) {
	q.Decide(coordinator, &txn.Resolve{Txns: txns}, func(resp kmsg.Response, err error) {
		if err != nil {
			results <- outcomesResult{err: fmt.Errorf("%s: %w", coordinator, err)}
			return
		}
		results <- outcomesResult{outcomes: resp.(*txn.Resolved).Outcomes}
	})
}

func (q *Queries) knowsLeaderEpoch(tp model.TopicPartition, epoch model.Epoch) bool {
	topic, ok := q.Cluster.Image().Topic(tp.Topic)
	if !ok {
		return false
	}
	part, ok := topic.Partition(tp.Partition)
	return ok && part.LeaderEpoch >= epoch
}

// Queries batches the queries of this node's partitions into rounds, and serves the queries of other brokers. A
// goroutine runs only while queries are waiting.
type Queries struct {
	replica.Env

	// Decide passes a request to a coordinator on this broker, and calls done once with the result.
	Decide func(coordinator model.TopicPartition, req *txn.Resolve, done func(kmsg.Response, error))

	mu      sync.Mutex
	waiting []outcomeQuery
	running bool
}

type outcomeQuery struct {
	txns []unresolvedTxn
	done chan outcomesResult // capacity 1; gets the result of the whole round
}

// askOutcomes waits for the next round, and returns the outcomes that the coordinators know. It also returns an error
// if an outcome is missing and some coordinator has not responded, so that a retry may find more.
func (q *Queries) askOutcomes(p Replica, txns []txn.Unresolved) (txnOutcomes, error) {
	found := make(txnOutcomes)
	if len(txns) == 0 {
		return found, nil
	}
	query := outcomeQuery{done: make(chan outcomesResult, 1)}
	for _, d := range txns {
		query.txns = append(query.txns, unresolvedTxn{d, p.Role().Epoch})
	}
	q.enqueue(query)
	var round outcomesResult
	select {
	case round = <-query.done:
	case <-q.Ctx.Done():
		return found, q.Ctx.Err()
	}
	for _, d := range txns {
		if outcome, ok := round.outcomes[d]; ok {
			found[d.ProducerID] = outcome
		}
	}
	// The round's error does not concern a partition that has all its outcomes.
	if len(found) == len(txns) {
		return found, nil
	}
	return found, round.err
}

func (q *Queries) enqueue(query outcomeQuery) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, query)
	if !q.running && q.Ctx.Err() == nil {
		q.running = true
		q.Tasks.Go(q.runRounds)
	}
}

func (q *Queries) runRounds() {
	for retry.Sleep(q.Ctx, roundPause) == nil {
		queries, txns := q.nextRound()
		if len(queries) == 0 {
			return
		}
		result := q.askCoordinators(txns)
		for _, query := range queries {
			query.done <- result
		}
	}
}

// nextRound removes and returns the oldest queries. If there are none, the goroutine must exit.
func (q *Queries) nextRound() (queries []outcomeQuery, txns []unresolvedTxn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.waiting) > 0 && len(txns) < maxRoundTxns {
		queries = append(queries, q.waiting[0])
		txns = append(txns, q.waiting[0].txns...)
		q.waiting = q.waiting[1:]
	}
	q.running = len(queries) > 0
	return queries, txns
}

// askCoordinators runs one round.
func (q *Queries) askCoordinators(txns []unresolvedTxn) outcomesResult {
	topic, ok := q.Cluster.Image().Topic(model.TxnTopic)
	if !ok {
		return outcomesResult{}
	}
	byLeader := make(map[model.NodeID][]int32)
	for index, part := range topic.Partitions() {
		byLeader[part.Leader] = append(byLeader[part.Leader], index)
	}
	ctx, cancel := context.WithTimeout(q.Ctx, outcomesTimeout)
	defer cancel()
	results := make(chan outcomesResult, len(byLeader))
	for leader, coordinators := range byLeader {
		go func() { results <- q.askBroker(ctx, leader, outcomesRequest{coordinators, txns}) }()
	}
	// Wait beyond the round's timeout. Each call then fails by itself, with an error that names its broker.
	return collectOutcomes(q.Ctx, results, len(byLeader), len(txns))
}

func (q *Queries) askBroker(ctx context.Context, leader model.NodeID, req outcomesRequest) outcomesResult {
	if leader == model.NoNode {
		return outcomesResult{err: fmt.Errorf("%s-%d has no leader", model.TxnTopic, req.Coordinators[0])}
	}
	resp, err := operation.Call[outcomesResponse](ctx, q.Cluster.Peer(leader), outcomesOperation, req)
	switch {
	case errors.Is(err, operation.ErrUnsupported):
		// Apache Kafka remembers no outcomes, so a retry would not help.
		return outcomesResult{}
	case err != nil:
		return outcomesResult{err: fmt.Errorf("%s on broker %d: %w", model.TxnTopic, leader, err)}
	}
	result := outcomesResult{outcomes: make(map[txn.Unresolved]txn.Outcome)}
	for i, outcome := range resp.Outcomes {
		if outcome != "" && i < len(req.Txns) {
			result.outcomes[req.Txns[i].Unresolved] = outcome
		}
	}
	if resp.Failure != "" {
		result.err = fmt.Errorf("%s, on broker %d", resp.Failure, leader)
	}
	return result
}
