package api

import (
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/activity"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/sys/ptr"
)

// This file decides which errors count as rejections of a client. When a broker restarts, every client gets
// NOT_LEADER_OR_FOLLOWER and recovers. If such errors were listed, they would hide a single producer whose records are
// invalid.

// isRoutine reports whether clients get an error in normal operation, and handle it themselves.
func isRoutine(key kmsg.Key, e *kerr.Error) bool {
	switch e {
	case kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.CorruptMessage, kerr.ThrottlingQuotaExceeded:
		return false // clients retry these, but usually in vain
	case kerr.NotEnoughReplicas, kerr.KafkaStorageError:
		return key != kmsg.Produce
	case kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.FencedMemberEpoch:
		// The member joins again, but a rejected commit makes the group process records twice.
		return key != kmsg.OffsetCommit && key != kmsg.TxnOffsetCommit
	case kerr.RebalanceInProgress, kerr.MemberIDRequired, kerr.StaleMemberEpoch, kerr.ConcurrentTransactions,
		kerr.FencedLeaderEpoch, kerr.BrokerNotAvailable, kerr.RebootstrapRequired, kerr.UnknownSubscriptionID:
		return true
	case kerr.TopicAlreadyExists, kerr.GroupIDNotFound, kerr.TransactionalIDNotFound, kerr.ResourceNotFound,
		kerr.ElectionNotNeeded, kerr.NoReassignmentInProgress, kerr.SecurityDisabled:
		return true // tools ask in order to find out
	}
	return e.Retriable
}

// failure is one error code in a response.
type failure struct {
	code    int16
	topic   string     // empty if the error concerns no topic, or if the request has only its ID
	topicID model.UUID // may be zero
	message string
}

// countError counts an error in the metrics and, unless it is routine, as a rejection of the request's client.
func (s *Server) countError(r *wire.Request, f failure) {
	s.errorCounter.add(r.Key, f.code)
	if !isRoutine(kmsg.Key(r.Key), kerr.TypedErrorForCode(f.code)) && !isLookup(r, f) {
		s.rejectClient(r, f, false)
	}
}

// isLookup reports whether an error only tells a tool that a service is not in use. `ottla doctor`, for example, asks
// for the metadata of _schemas to find out whether the cluster has a schema registry.
func isLookup(r *wire.Request, f failure) bool {
	if r.Key != int16(kmsg.Metadata) || f.code != kerr.UnknownTopicOrPartition.Code {
		return false
	}
	clientID := ptr.Deref(r.ClientID)
	return strings.HasPrefix(f.topic, "_") || clientID == "ottla-cli" || clientID == "ottla-console"
}

// countErrors calls countError for each error code in a response.
func (c call) countErrors(resp kmsg.Response) {
	c.s.errorCounter.each(resp, func(f failure) { c.s.countError(c.Request, f) })
}

// rejectClient records a rejection. dropped means that the client gets no response.
func (s *Server) rejectClient(r *wire.Request, f failure, dropped bool) {
	m := meterOf(r.Conn())
	if m == nil {
		return
	}
	if f.topic == "" && f.topicID != model.ZeroUUID {
		f.topic = f.topicID.String()
		if t, ok := s.cfg.Image().TopicByID(f.topicID); ok {
			f.topic = t.Name
		}
	}
	reason := kerr.TypedErrorForCode(f.code).Message
	m.Reject(activity.Problem{API: kmsg.NameForKey(r.Key), Reason: reason, Topic: f.topic, Dropped: dropped}, f.message)
}

// failed counts a rejected batch in the metrics, and for its client.
func (p *produce) failed(part *producePart, errCode int16) {
	p.s.errorCounter.add(p.r.Key, errCode)
	if part.local != nil {
		part.local.WriteFailed()
	}
	// A producer with acks=0 does not retry, so even a change of the leader loses its records.
	dropped := p.acks == 0
	_, fromCoordinator := errors.AsType[*broker.VerifyError](part.Err)
	isBusy := fromCoordinator && errCode == kerr.NotEnoughReplicas.Code // see produce.code
	if dropped || !isBusy && !isRoutine(kmsg.Produce, kerr.TypedErrorForCode(errCode)) {
		p.s.rejectClient(p.r, failure{errCode, part.named.name, part.named.id, part.Err.Error()}, dropped)
	}
}

// muteForQuota delays the connection's next request because its client has exceeded a quota. A wait of 0 does nothing.
func muteForQuota(r *wire.Request, wait time.Duration) {
	if wait <= 0 {
		return
	}
	r.Mute(wait)
	meterOf(r.Conn()).reject(kmsg.NameForKey(r.Key), activity.Throttled, "the client has exceeded a quota")
}

// reject records a rejection that concerns no topic. m may be nil.
func (m *clientMeter) reject(api, reason, message string) {
	if m != nil {
		m.Reject(activity.Problem{API: api, Reason: reason}, message)
	}
}

// closedBy records the cause for which a connection was closed, if that was a fault of the client.
func (m *clientMeter) closedBy(cause error) {
	var api, reason string
	request, isUnsupported := errors.AsType[*UnsupportedError](cause)
	switch {
	case isUnsupported:
		api = request.API
		reason = kerr.UnsupportedVersion.Message
	case errors.Is(cause, wire.ErrTLSClient), errors.Is(cause, wire.ErrPlaintextClient),
		errors.Is(cause, wire.ErrHTTPClient):
		reason = activity.WrongProtocol
	case errors.Is(cause, wire.ErrUnauthenticated), errors.Is(cause, errUnauthenticated),
		errors.Is(cause, errSessionExpired):
		reason = activity.NotAuthenticated
	case errors.Is(cause, ErrNoPrincipal), isTLSFailure(cause):
		reason = activity.TLSFailed
	case errors.Is(cause, wire.ErrMalformed): // includes a request that is too large
		reason = kerr.InvalidRequest.Message
	default:
		return
	}
	m.reject(api, reason, cause.Error())
}

// closeInvalid closes the connection of a request that cannot be decoded.
func closeInvalid(r *wire.Request, err error) {
	meterOf(r.Conn()).reject(kmsg.NameForKey(r.Key), kerr.InvalidRequest.Message, err.Error())
	r.Close(err)
}

// isTLSFailure reports whether a TLS handshake has failed for another reason than the network. The probe of a load
// balancer, for example, just disconnects.
func isTLSFailure(cause error) bool {
	_, isNetwork := errors.AsType[net.Error](cause)
	hasLeft := isNetwork || errors.Is(cause, io.EOF) || errors.Is(cause, io.ErrUnexpectedEOF)
	return errors.Is(cause, wire.ErrHandshake) && (wire.IsTLSAlert(cause) || !hasLeft)
}
