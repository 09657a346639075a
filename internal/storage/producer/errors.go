package producer

import (
	"errors"
)

// These are the errors with which State rejects a batch of an idempotent or transactional producer. They are distinct
// because the client reacts differently to each: internal/broker/api maps them to the Kafka error codes given below. A
// retry of a recent batch is not an error (State.Duplicate).
var (
	// ErrSequence means that the batch's sequence number does not follow the producer's last one
	// (OUT_OF_ORDER_SEQUENCE_NUMBER).
	ErrSequence = errors.New("sequence number out of order")
	// ErrProducerEpoch means that the producer was fenced by a newer epoch
	// (INVALID_PRODUCER_EPOCH).
	ErrProducerEpoch = errors.New("stale producer epoch")
	// ErrTxnState means that the batch is not transactional, but its producer has an open
	// transaction on the partition (INVALID_TXN_STATE).
	ErrTxnState = errors.New("the producer has an open transaction on this partition")
	// ErrUnverified means that the batch would open a transaction that the transaction coordinator
	// has not verified. It maps to INVALID_TXN_STATE unless the caller runs the verification; see
	// guard.go.
	ErrUnverified = errors.New("the transaction has not been verified")
	// ErrCoordinatorEpoch means that a transaction marker comes from a fenced coordinator
	// (TRANSACTION_COORDINATOR_FENCED).
	ErrCoordinatorEpoch = errors.New("stale transaction coordinator epoch")
)
