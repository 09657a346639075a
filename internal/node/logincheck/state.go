package logincheck

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/text/finding"
)

const (
	// loginInterval is the time between two logins to a node that accepts them. In a large cluster it grows by
	// loginSpacing for each node, which bounds the CPU time for TLS and SCRAM.
	loginInterval = 10 * time.Second
	loginSpacing  = time.Second
	// loginRetry is the time between two logins to any other node.
	loginRetry = 2 * time.Second

	// rejectedGrace is how long a login may be rejected before that is reported. A controller that has just started
	// knows no users or ACLs yet, and the SCRAM user of a new cluster is created after its start.
	rejectedGrace = 12 * time.Second
	// droppedGrace is the same for a connection that is closed without a reason. A proxy in front of a dead broker
	// closes connections too, so this grace period outlasts the time until such a broker is fenced.
	droppedGrace = 30 * time.Second

	loginWarningInterval = time.Minute
)

// Peer is a listener of another node.
type Peer struct {
	Name, Addr string
	// Serving means that the metadata shows the node to be running, so it has no ordinary reason to close a connection.
	// A controller closes connections for as long as it is starting.
	Serving bool
}

type loginResult int

const (
	loginUnknown  loginResult = iota // the node is stopped or silent, which other checks report
	loginAccepted                    // with the ClusterAction right, if the node can tell
	loginDropped                     // the node closed the connection without a reason
	loginRejected                    // by either side
)

// loginAttempt is the outcome of one login. cause and fix are set if it was dropped or rejected.
type loginAttempt struct {
	result     loginResult
	cause, fix string
}

// isCertificateAlert reports whether the peer has rejected this node's certificate. crypto/tls does not export alerts.
func isCertificateAlert(err error) bool {
	return wire.IsTLSAlert(err) && strings.Contains(err.Error(), "certificate")
}

// judgeLogin classifies the error of a login to a node that has accepted the TCP connection.
func judgeLogin(err error) loginAttempt {
	rejected := func(fix string) loginAttempt {
		cause := err
		if dial, ok := errors.AsType[wire.DialError](err); ok { // its own text repeats the address
			cause = dial.Err
		}
		return loginAttempt{result: loginRejected, cause: cause.Error(), fix: fix}
	}
	switch {
	case err == nil, errors.Is(err, operation.ErrUnsupported): // Apache Kafka has responded, and skipped the operation
		return loginAttempt{result: loginAccepted}
	case wire.IsTimeout(err):
		return loginAttempt{result: loginUnknown}
	case wire.IsHangUp(err):
		return loginAttempt{
			result: loginDropped,
			cause:  "it closes each new connection",
			fix:    "read that node's log, and compare listener.security.protocol.map on both nodes",
		}
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return loginAttempt{
			result: loginRejected,
			cause:  "it denies this node's principal the ClusterAction right on the cluster",
			fix: "add the principal, which that node's authorizer logs, to super.users on every node; but if it is " +
				"User:ANONYMOUS, make the listener authenticate the nodes instead, as with ssl.client.auth=required",
		}
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return rejected("add the mechanism to that node's sasl.enabled.mechanisms, or correct this node's " +
			"sasl.mechanism.inter.broker.protocol or sasl.mechanism.controller.protocol")
	case errors.Is(err, kerr.IllegalSaslState):
		return rejected("that node's listener has no SASL; compare listener.security.protocol.map on both nodes")
	case errors.Is(err, link.ErrAuthentication):
		return rejected("correct the credentials in the listener's sasl.jaas.config, " +
			"or create the SCRAM user with " + finding.Ottla("user create USER").String())
	case errors.As(err, new(x509.HostnameError)):
		return rejected("give that node a certificate with its advertised host as a subject alternative name")
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return rejected("replace that node's certificate, or add its CA to this node's truststore")
	case isCertificateAlert(err):
		return rejected("replace this node's certificate, or add its CA to that node's truststore")
	}
	return rejected("compare the listener's ssl.* and sasl.* properties on both nodes")
}

// peerLogin is what the logins to one peer have shown.
type peerLogin struct {
	Peer
	loginAttempt
	checked time.Time // of the last attempt; zero before the first
	since   time.Time // of the first failure in a row; zero if the last attempt did not fail
	// rejected is the time of the last failure that came with a reason.
	rejected time.Time
	warned   time.Time
}

func (p peerLogin) isDue(now time.Time, peers int) bool {
	return p.result != loginAccepted || now.Sub(p.checked) >= max(loginInterval, time.Duration(peers)*loginSpacing)
}

// after returns the state after another attempt.
func (p peerLogin) after(attempt loginAttempt, now time.Time) peerLogin {
	p.checked = now
	switch {
	case attempt.result == loginRejected:
		p.rejected = now
	case attempt.result == loginDropped && p.result == loginRejected && now.Sub(p.rejected) < rejectedGrace:
		return p // a TCP reset can overtake the TLS alert that has the reason
	case attempt.result == loginDropped && !p.Serving:
		attempt = loginAttempt{result: loginUnknown}
	}
	p.loginAttempt = attempt
	if attempt.result == loginAccepted || attempt.result == loginUnknown {
		p.since = time.Time{}
	} else if p.since.IsZero() {
		p.since = now
	}
	return p
}

// hasFailed reports whether the logins have been failing for longer than their grace period.
func (p peerLogin) hasFailed() bool {
	failing := p.checked.Sub(p.since)
	return p.result == loginRejected && failing >= rejectedGrace || p.result == loginDropped && failing >= droppedGrace
}

// loginState is an immutable snapshot of the logins to one listener of all other nodes.
type loginState struct {
	logins    []peerLogin
	hasWorked bool // some node has accepted a login since this node started
}

func (s *loginState) of(peer Peer) peerLogin {
	for _, p := range s.logins {
		if p.Peer == peer {
			return p
		}
	}
	return peerLogin{Peer: peer}
}

func (s *loginState) failed() []peerLogin {
	return slices.DeleteFunc(slices.Clone(s.logins), func(p peerLogin) bool { return !p.hasFailed() })
}

func (s *loginState) part(listener string) condition.Part {
	part := condition.Part{
		Kind:      condition.Login,
		Name:      listener,
		State:     condition.Starting,
		Detail:    "to other nodes",
		Essential: true,
	}
	failed := s.failed()
	if len(failed) == 0 {
		if slices.ContainsFunc(s.logins, func(p peerLogin) bool { return p.result == loginAccepted }) {
			part.State = condition.Working
		}
		return part
	}

	first := failed[0]
	part.State = condition.Failed
	part.PublicCause = fmt.Sprintf("cannot log in to %s at %s", first.Name, first.Addr)
	if len(failed) > 1 {
		part.PublicCause += fmt.Sprintf(" and %d more", len(failed)-1)
	} else {
		part.OnlyPeer = first.Name
	}
	part.Cause = part.PublicCause + ": " + first.cause
	part.Fix = first.fix
	part.BlocksStart = s.hasWorked // the node may be working only through connections that a restart would close
	return part
}
