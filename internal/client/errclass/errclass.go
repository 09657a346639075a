// Package errclass classifies the errors that a Kafka client gets, so that callers with the same purpose decide alike.
//
// Each function reports whether an error, or one that it wraps, is in a class. All return false for nil. The classes
// overlap, because the same code calls for different actions in a read, a transaction and a command:
//
//   - Repeat the request: Retriable, RetriableFetch, RetriableTransaction, Transient, Disconnected, BrokerDown,
//     Unlisted and Unreachable.
//   - Start again with a new epoch or generation: Superseded, Fenced, Abortable, LostMembership and Rejoinable.
//   - Give up: Denied, Forbidden, Permanent, Untrusted and Unsupported.
//
// The other systems have one such function each, next to their library: httpretry.Transient for the statuses of HTTP,
// objstore.IsPermanent for object stores, and IsTransient of connect/jdbc/internal/database for SQL databases.
package errclass

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Is reports whether err matches one of the targets.
func Is(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// HasCode reports whether err is an error code of the protocol, which means that a broker has responded.
func HasCode(err error) bool { return errors.As(err, new(*kerr.Error)) }

// Retriable reports whether the protocol marks the code as retriable. That includes an unknown topic, so the class is
// for a caller that knows its topic to exist, or has just created it.
func Retriable(err error) bool { return kerr.IsRetriable(err) }

// RetriableFetch is Retriable for a Fetch response, in which CORRUPT_MESSAGE means that records are lost. In a Produce
// response it means that they were corrupted in transit.
func RetriableFetch(err error) bool { return Retriable(err) && !errors.Is(err, kerr.CorruptMessage) }

// RetriableTransaction is Retriable for a transactional producer, which also waits for its previous transaction to end.
func RetriableTransaction(err error) bool {
	return Retriable(err) || errors.Is(err, kerr.ConcurrentTransactions)
}

// Transient reports whether the code is likely to pass within seconds, as when a leader, a coordinator or the
// controller moves. It is for commands, and leaves out the retriable codes that are a command's result.
func Transient(err error) bool {
	isResult := Is(err,
		kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.InconsistentTopicID, kerr.UnstableOffsetCommit,
		kerr.CorruptMessage, kerr.ElectionNotNeeded, kerr.PreferredLeaderNotAvailable, kerr.EligibleLeadersNotAvailable)
	return Retriable(err) && !isResult
}

// Disconnected reports whether a broker refused or closed the connection. A host name that does not resolve is a
// mistake in the configuration instead.
func Disconnected(err error) bool {
	closed := Is(err, io.EOF, io.ErrUnexpectedEOF) || errors.As(err, new(*kgo.ErrFirstReadEOF))
	return closed || errors.As(err, new(*net.OpError)) && !errors.As(err, new(*net.DNSError))
}

// Untrusted reports whether the client has rejected a broker's certificate.
func Untrusted(err error) bool { return errors.As(err, new(*tls.CertificateVerificationError)) }

// A DownError is the failure of a connection to one broker, while another broker of the cluster responds.
type DownError struct{ Err error }

func (e *DownError) Error() string { return e.Err.Error() }

func (e *DownError) Unwrap() error { return e.Err }

// BrokerDown reports whether a request failed with the broker that it was routed to, so that it can succeed once
// another has taken over. Unlike Disconnected, it is false for a wrong address.
func BrokerDown(err error) bool {
	interrupted := kgo.IsRetryableBrokerErr(err) && !Is(err, context.DeadlineExceeded, os.ErrDeadlineExceeded)
	return errors.As(err, new(*DownError)) || interrupted
}

// Unlisted reports whether a request was routed to a broker that is not in the metadata, or has just left it. Another
// attempt helps unless the request names that broker. franz-go does not export the error.
func Unlisted(err error) bool { return err != nil && strings.HasSuffix(err.Error(), "unknown broker") }

// Unreachable reports whether a request has failed because of its broker's absence, as during a restart. A wrong
// address also has that class, so it is for a caller to whom the cluster has responded before.
func Unreachable(err error) bool { return Disconnected(err) || BrokerDown(err) || Unlisted(err) }

// Superseded reports whether the producer's epoch has ended: another producer has taken its transactional ID, or the
// coordinator has aborted a transaction that timed out.
func Superseded(err error) bool { return Is(err, kerr.ProducerFenced, kerr.InvalidProducerEpoch) }

// Fenced is Superseded for writers that compete for one transactional ID. It adds the codes that the loser gets while
// the coordinator is still aborting its transaction.
func Fenced(err error) bool {
	return Superseded(err) || Is(err, kerr.InvalidTxnState, kerr.TransactionAbortable, kerr.ConcurrentTransactions)
}

// Abortable reports whether a transaction has failed, but its producer can continue with a new epoch.
func Abortable(err error) bool {
	return Superseded(err) || Is(err,
		kerr.InvalidProducerIDMapping, kerr.InvalidTxnState, kerr.TransactionAbortable, kerr.OutOfOrderSequenceNumber,
		kerr.UnknownProducerID, kerr.TransactionCoordinatorFenced, kerr.UnknownServerError)
}

// LostMembership reports whether a group has moved on to a generation that the sender is not a member of.
func LostMembership(err error) bool {
	return Is(err, kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.RebalanceInProgress)
}

// Rejoinable reports whether a member recovers from an error of its group session by joining again.
func Rejoinable(err error) bool {
	return err != nil && (!HasCode(err) || Retriable(err) || LostMembership(err))
}

// Denied reports whether the ACLs deny a request.
func Denied(err error) bool {
	return Is(err,
		kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed,
		kerr.TransactionalIDAuthorizationFailed, kerr.DelegationTokenAuthorizationFailed)
}

// Forbidden is Denied for the creation of a topic, which a policy or the rules for names can also exclude.
func Forbidden(err error) bool {
	return Denied(err) || Is(err, kerr.PolicyViolation, kerr.InvalidTopicException)
}

// Permanent reports whether every attempt will fail until someone changes the request or the configuration. It is for
// a service that retries all other errors, including codes that the protocol does not mark as retriable, such as too
// few brokers for a new topic while the cluster starts.
func Permanent(err error) bool {
	isWrongLogin := errors.Is(err, kerr.SaslAuthenticationFailed) && !isThrottledLogin(err)
	return Forbidden(err) || isWrongLogin || errors.Is(err, kerr.MessageTooLarge)
}

// TooManyConnects is in the message with which Amazon MSK fails a valid login that exceeds a broker's rate.
const TooManyConnects = "Too many connects"

func isThrottledLogin(err error) bool { return strings.Contains(err.Error(), TooManyConnects) }

// Unsupported reports whether the broker does not support a request. It matches messages because franz-go does not
// export its errors for that.
func Unsupported(err error) bool {
	if err == nil {
		return false
	}
	text := err.Error()
	return errors.Is(err, kerr.UnsupportedVersion) ||
		strings.Contains(text, "broker is too old") || strings.Contains(text, "request key is unknown")
}
