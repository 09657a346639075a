package api

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/repair"
	"ottla.dev/ottla/internal/broker/schemacheck"
	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/producer"
)

// The packages below the handlers return ordinary Go errors, and this file turns them into Kafka's error codes. The
// code determines what a client does next, so it is chosen for that reaction. For example, a closed log becomes
// NOT_LEADER_OR_FOLLOWER, on which a client refreshes its metadata and retries. An error that is missing from the table
// becomes UNKNOWN_SERVER_ERROR, which clients do not retry.

// codes maps the errors of lower packages to Kafka error codes; the first match wins. This is the
// only such mapping.
var codes = []struct {
	is   error
	code *kerr.Error
}{
	{broker.ErrNotLeader, kerr.NotLeaderForPartition},
	{storage.ErrFenced, kerr.NotLeaderForPartition},
	{broker.ErrFencedEpoch, kerr.FencedLeaderEpoch},
	{broker.ErrUnknownEpoch, kerr.UnknownLeaderEpoch},
	{broker.ErrTopicDeleted, kerr.UnknownTopicOrPartition},
	{broker.ErrNotEnoughReplicas, kerr.NotEnoughReplicas},
	{schemacheck.ErrUnavailable, kerr.NotEnoughReplicas}, // which every producer retries
	{broker.ErrTooFewAfterAppend, kerr.NotEnoughReplicasAfterAppend},
	{broker.ErrTimeout, kerr.RequestTimedOut},
	{broker.ErrLogDir, kerr.KafkaStorageError},
	{broker.ErrTooLarge, kerr.MessageTooLarge},
	{broker.ErrPolicy, kerr.PolicyViolation},
	{broker.ErrReadOnly, kerr.PolicyViolation},
	{broker.ErrLogDirNotFound, kerr.LogDirNotFound},
	{broker.ErrNotReplica, kerr.ReplicaNotAvailable},
	{broker.ErrNoPartition, kerr.UnknownTopicOrPartition},
	{broker.ErrNameTooLong, kerr.InvalidTopicException},
	{broker.ErrCordoned, kerr.InvalidReplicaAssignment},
	{broker.ErrLost, kerr.CorruptMessage},
	{tiered.ErrRemoteLost, kerr.CorruptMessage},
	{tiered.ErrRemote, kerr.KafkaStorageError},
	{broker.ErrMovedToTier, kerr.OffsetMovedToTieredStorage},
	{broker.ErrChainUnknown, kerr.OffsetNotAvailable},
	{repair.ErrRepairable, kerr.ElectionNotNeeded},
	{storage.ErrCorrupt, kerr.KafkaStorageError},
	{batch.ErrTooLarge, kerr.MessageTooLarge},
	{batch.ErrTimestamp, kerr.InvalidTimestamp},
	{batch.ErrCodec, kerr.UnsupportedCompressionType},
	{batch.ErrInvalid, kerr.InvalidRecord},
	{batch.ErrCorrupt, kerr.CorruptMessage},
	{batch.ErrShort, kerr.CorruptMessage},
	{storage.ErrInvalid, kerr.InvalidRecord},
	{producer.ErrSequence, kerr.OutOfOrderSequenceNumber},
	{producer.ErrProducerEpoch, kerr.InvalidProducerEpoch},
	{producer.ErrTxnState, kerr.InvalidTxnState},
	{producer.ErrUnverified, kerr.InvalidTxnState},
	{producer.ErrCoordinatorEpoch, kerr.TransactionCoordinatorFenced},
	{storage.ErrTooLarge, kerr.RecordListTooLarge},
	{storage.ErrOutOfRange, kerr.OffsetOutOfRange},
	{storage.ErrFull, kerr.KafkaStorageError},
	{storage.ErrFailed, kerr.KafkaStorageError},
	{storage.ErrClosed, kerr.NotLeaderForPartition},
	{coord.ErrLoading, kerr.CoordinatorLoadInProgress},
	{coord.ErrNotCoordinator, kerr.NotCoordinator},
	{broker.ErrNoCoordinator, kerr.NotCoordinator},
	{broker.ErrPeer, kerr.NetworkException},
	{coord.ErrFailed, kerr.CoordinatorNotAvailable},
	{quorum.ErrNotLeader, kerr.NotController},
	{quorum.ErrClosed, kerr.NotController},
	{quorum.ErrBusy, kerr.RequestTimedOut},
	{context.DeadlineExceeded, kerr.RequestTimedOut},
	{context.Canceled, kerr.BrokerNotAvailable},
}

// rejection is a Kafka error code with a specific message. The code's default message has no
// details of the request.
type rejection struct {
	code *kerr.Error
	text string
}

// reject returns an error with a Kafka error code and a formatted message for the client.
func reject(code *kerr.Error, format string, args ...any) error {
	return &rejection{code, fmt.Sprintf(format, args...)}
}

func (r *rejection) Error() string { return r.text }

// Unwrap returns the Kafka error.
func (r *rejection) Unwrap() error { return r.code }

// code returns the Kafka error code for err, or 0 for nil.
func code(err error) int16 {
	if err == nil {
		return 0
	}
	// An error that already has a Kafka code takes precedence over the table.
	if k, ok := errors.AsType[*kerr.Error](err); ok {
		return k.Code
	}
	for _, c := range codes {
		if errors.Is(err, c.is) {
			return c.code.Code
		}
	}
	return kerr.UnknownServerError.Code
}

// producerCode is like code, for a transactional producer. It translates errors from the
// transaction coordinator into codes that the producer handles (KIP-890). abortable is true if the
// producer supports TRANSACTION_ABORTABLE.
func producerCode(err error, abortable bool) int16 {
	c := code(err)
	if _, ok := errors.AsType[*broker.VerifyError](err); !ok {
		return c
	}
	switch {
	case c == kerr.ProducerFenced.Code:
		return kerr.InvalidProducerEpoch.Code
	case c == kerr.TransactionAbortable.Code && !abortable:
		return kerr.InvalidTxnState.Code
	}
	return c
}

// errorMessage returns the text of err for a response's error message field, or nil if err is nil.
func errorMessage(err error) *string {
	if err == nil {
		return nil
	}
	return new(err.Error())
}
