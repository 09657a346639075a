package producer

import (
	"fmt"
	"math"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file implements a partition's side of transaction verification (KIP-890). Say that a Produce request is delayed
// until its producer has aborted the transaction and the abort marker has been written. Appending it would open a
// transaction that no coordinator will ever end, and read_committed consumers would stop there for ever. The first
// records of a transaction are therefore appended only after the coordinator has confirmed that the partition belongs
// to the transaction:
//
//	append without an open transaction ─▶ ErrUnverified and a Guard
//	  the caller verifies the transaction with the coordinator
//	append with the Guard ─▶ accepted, or ErrUnverified again if a marker came in between
//
// The Guard is a token that protects against a stale confirmation, since the transaction may end while the
// coordinator's response is on its way. A marker invalidates the token. So do the records that open the transaction,
// after which no further verification is needed. A marker during a verification is normal, because a producer does not
// wait for the markers of its previous transaction.

// Guard identifies one verification of a producer's transaction on a log. 0 means none.
type Guard uint64

// Unchecked is the Guard to pass when verification is disabled
// (transaction.partition.verification.enable=false).
const Unchecked Guard = math.MaxUint64

// guard is a verification in progress. It is owned by the log's writer and is not persisted,
// because the request that waits for it does not survive a restart either.
type guard struct {
	token  Guard
	epoch  int16
	lowest int32 // the lowest sequence number seen in this epoch, with which the transaction must open
	bumps  bool  // the producer's epoch is bumped for each transaction (transaction.version 2)
	since  int64 // milliseconds
}

// endedGuard is a verification that the current write has ended. It is kept for Rollback.
type endedGuard struct {
	producer int64
	guard    *guard
}

// endVerification ends a producer's verification, if there is one.
func (ps *State) endVerification(producer int64) {
	if len(ps.guards) == 0 {
		return
	}
	if g := ps.guards[producer]; g != nil {
		ps.ended = append(ps.ended, endedGuard{producer, g})
		delete(ps.guards, producer)
	}
}

// IsOpen reports whether the producer has an open transaction on the partition in the given epoch.
func (ps *State) IsOpen(by model.Producer) bool {
	p := ps.byID[by.ID]
	return p != nil && p.txn != model.NoOffset && p.epoch == by.Epoch
}

// Verify returns the Guard of the producer's verification, and starts a verification if none is in progress. first is
// the batch's first sequence number, and now is in Unix milliseconds.
func (ps *State) Verify(by model.Producer, first int32, bumps bool, now int64) Guard {
	g := ps.guards[by.ID]
	if g == nil {
		if ps.guards == nil {
			ps.guards = make(map[int64]*guard)
		}
		ps.token = max(ps.token+1, Guard(now)<<20) // seed from the clock to avoid the tokens of an earlier Log of this partition
		g = &guard{token: ps.token, epoch: by.Epoch, lowest: first, bumps: bumps, since: now}
		ps.guards[by.ID] = g
	}
	if by.Epoch > g.epoch || by.Epoch == g.epoch && first < g.lowest {
		g.epoch = by.Epoch
		g.lowest = first
		g.bumps = bumps
	}
	return g.token
}

// CheckGuard validates that a transactional batch may open a transaction on the partition.
// With ErrUnverified it replaces *token with the Guard to present after the verification.
func (ps *State) CheckGuard(b batch.Batch, token *Guard, bumps bool, now int64) error {
	by := b.Producer()
	if *token == Unchecked || ps.IsOpen(by) {
		return nil
	}
	if err := ps.CheckEpoch(by); err != nil {
		return err // a fenced producer needs no verification
	}
	first := b.BaseSequence()
	g := ps.guards[by.ID]
	if *token == 0 || g == nil || g.token != *token {
		*token = ps.Verify(by, first, bumps, now)
		return ErrUnverified
	}
	// With transaction.version 2, each transaction has a new producer epoch, whose sequence numbers start at 0.
	if p := ps.byID[by.ID]; g.bumps && first != 0 && (p == nil || p.count == 0) {
		return fmt.Errorf("%w: producer %d started its transaction with sequence %d, expected 0",
			ErrSequence, by.ID, first)
	}
	// Several batches may have waited for the verification. A later batch must not overtake an earlier batch that is
	// being retried.
	if first > g.lowest {
		return fmt.Errorf("%w: producer %d must start its transaction with sequence %d, got %d",
			ErrSequence, by.ID, g.lowest, first)
	}
	return nil
}

// CheckEpoch returns ErrProducerEpoch if the producer has been fenced by a newer epoch.
func (ps *State) CheckEpoch(by model.Producer) error {
	if p := ps.byID[by.ID]; p != nil && by.Epoch < p.epoch {
		return fmt.Errorf("%w: producer %d has current epoch %d, got %d", ErrProducerEpoch, by.ID, p.epoch, by.Epoch)
	}
	return nil
}

// Unverify invalidates the token of a verification that the coordinator has rejected.
func (ps *State) Unverify(id int64, g Guard) {
	// Replace only the token. The entry stays, so that its lowest sequence number still keeps the batches in order.
	if have := ps.guards[id]; have != nil && have.token == g {
		ps.token++
		have.token = ps.token
	}
}

// AdmitTxn returns an error unless a coordinator may append records of the producer's
// transaction.
func (ps *State) AdmitTxn(by model.Producer, g Guard) error {
	if err := ps.CheckEpoch(by); err != nil {
		return err
	}
	have := ps.guards[by.ID]
	if g == Unchecked || ps.IsOpen(by) || have != nil && have.token == g {
		return nil
	}
	return ErrUnverified
}
