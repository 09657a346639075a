package mistakes

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"time"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/wire"
)

// maxFailingClients is how many clients of a listener get a line of their own in each Interval. One application
// that retries all day must not hide the next, and a thousand must not flood the log.
const maxFailingClients = 16

// ErrNotMember closes the connection of a client that sends Raft messages without the right to.
var ErrNotMember = errors.New("its principal is not in super.users and lacks CLUSTER_ACTION on the cluster")

// failedLogin logs the failure of TLS or of a voter's authorization, if that has ended a connection.
func (m *Log) failedLogin(address string, cause error) {
	unverified, isUnverified := errors.AsType[*tls.CertificateVerificationError](cause)
	switch {
	case errors.Is(cause, ErrNotMember):
		m.ReportClient("a controller is not authorized to join the quorum", address, "", "error", cause)
	case errors.Is(cause, api.ErrNoPrincipal):
		m.ReportClient("client certificate rejected; add a rule for its subject to ssl.principal.mapping.rules",
			address, "", "error", clipped(cause))
	case !errors.Is(cause, wire.ErrHandshake):
	case wire.IsHangUp(cause), wire.IsTimeout(cause): // a port scan, or the probe of a load balancer
	case isUnverified && len(unverified.UnverifiedCertificates) > 0:
		leaf := unverified.UnverifiedCertificates[0]
		subject := clipped(leaf.Subject)
		m.ReportClient("client certificate rejected; "+certificateFix(unverified.Err), address, subject,
			"subject", subject, "issuer", clipped(leaf.Issuer), "error", clipped(unverified.Err))
	case wire.IsTLSAlert(cause):
		m.ReportClient("client aborted the TLS handshake; check that it trusts the listener's CA, "+
			"and that the listener's certificate has the host name that it uses", address, "", "error", cause)
	default:
		m.ReportClient("TLS handshake failed; check the client's keystore, truststore and TLS versions",
			address, "", "error", clipped(cause))
	}
}

// certificateFix returns the remedy for a client certificate that fails verification.
func certificateFix(err error) string {
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	switch {
	case isInvalid && invalid.Reason == x509.Expired:
		return "renew it or its CA, or correct the node's clock"
	case isInvalid && invalid.Reason == x509.IncompatibleUsage:
		return "its extended key usage, and that of each CA above it, must allow clientAuth"
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "add its CA to the listener's truststore, or its intermediate CAs to the client's keystore"
	}
	return "issue a new one"
}

// clipped formats a value whose length an unauthenticated client chooses.
func clipped(value any) string { return fmt.Sprintf("%.300v", value) }

// ReportClient logs a client's failed login, unless the same failure of that client was just logged. identity tells
// the clients at one address apart, and may be empty.
func (m *Log) ReportClient(message, address, identity string, details ...any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := message + "\x00" + address + "\x00" + identity
	_, known := m.clients[key]
	if !known && len(m.clients) >= maxFailingClients {
		maps.DeleteFunc(m.clients, func(_ string, c lineCount) bool {
			return time.Since(c.logged) >= Interval
		})
	}
	if known || len(m.clients) < maxFailingClients {
		m.reportLocked(m.clients, key, message, address, details)
	} else {
		m.reportLocked(m.kinds, message, message, address, details)
	}
}
