// Package mistakes logs why clients cannot connect to a listener: a wrong port, a wrong security protocol, a rejected
// certificate or password. Such a client usually sees only a closed connection, so the node's log names the remedy.
//
// To run the main tests of this package:
//
//	go test ./internal/node -run TheLogNames
package mistakes

import (
	"errors"
	"io"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/wire"
)

// The log messages for clients that connect to the wrong port or with the wrong security protocol.
const (
	tlsOnPlaintext = "client sent a TLS handshake to a listener without TLS; " +
		"set the client's security.protocol to the listener's, or use a TLS listener's port"
	plaintextOnTLS = "client sent plaintext to a TLS listener; set the client's security.protocol to the listener's"
	missingSASL    = "client sent a request without SASL authentication; " +
		"set the client's security.protocol, sasl.mechanism and credentials"
	onControllerPort = "client connected to a controller listener; use the port of a broker listener"
	httpOnKafka      = "client sent an HTTP request to a Kafka listener; metrics and health checks are on ottla.http.listener"
	kafkaOnHTTP      = "client sent a Kafka request to the HTTP listener; use the port of a broker listener"
	tlsOnHTTP        = "client sent a TLS handshake to the HTTP listener; use http://, or the port of a broker listener"
)

// unsupportedRequest is the log message for a client that does not negotiate versions, or is too old.
const unsupportedRequest = "client sent an unsupported request, so its connection was closed; " +
	"upgrade the client, or remove the setting that pins its Kafka version"

// Interval is the minimum time between two log lines about the same mistake on a listener.
// Clients retry several times a second.
const Interval = 10 * time.Second

// Log logs the connection mistakes on one listener. It is safe for concurrent use.
type Log struct {
	log *slog.Logger

	mu      sync.Mutex
	kinds   map[string]lineCount // by message, or by API for unsupportedRequest
	clients map[string]lineCount // failed logins; at most maxFailingClients
}

type lineCount struct {
	logged     time.Time
	suppressed int
}

// New returns the Log of a listener.
func New(log *slog.Logger, listener, protocol string) *Log {
	return &Log{
		log:     log.With("listener", listener, "protocol", protocol),
		kinds:   make(map[string]lineCount),
		clients: make(map[string]lineCount),
	}
}

func (m *Log) report(message, address string) { m.reportAs(message, message, address) }

// reportAs logs a mistake, unless one of the same kind was just logged. The number of kinds must be bounded.
func (m *Log) reportAs(kind, message, address string, details ...any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reportLocked(m.kinds, kind, message, address, details)
}

func (m *Log) reportLocked(counts map[string]lineCount, key, message, address string, details []any) {
	count := counts[key]
	if time.Since(count.logged) < Interval {
		count.suppressed++
		counts[key] = count
		return
	}
	counts[key] = lineCount{logged: time.Now()}
	m.log.Warn(message, append(details, "address", address, "suppressed", count.suppressed)...)
}

// Closed logs the mistake, if any, that ended a connection to a Kafka listener.
// wantedBroker means that the client is no node, and that its last request to a controller listener was ApiVersions.
func (m *Log) Closed(c *wire.Conn, cause error, wantedBroker bool) {
	hungUp := errors.Is(cause, io.EOF) || errors.Is(cause, syscall.ECONNRESET)
	request, isUnsupported := errors.AsType[*api.UnsupportedError](cause)
	switch {
	case isUnsupported:
		m.reportAs(request.API, unsupportedRequest, c.Host(), "error", request, "client_id", request.ClientID)
	case errors.Is(cause, wire.ErrTLSClient):
		m.report(tlsOnPlaintext, c.Host())
	case errors.Is(cause, wire.ErrPlaintextClient):
		m.report(plaintextOnTLS, c.Host())
	case errors.Is(cause, wire.ErrHTTPClient):
		m.report(httpOnKafka, c.Host())
	case errors.Is(cause, wire.ErrUnauthenticated):
		m.report(missingSASL, c.Host())
	case errors.Is(cause, ErrBrokerRequest), wantedBroker && hungUp:
		m.report(onControllerPort, c.Host())
	default:
		m.failedLogin(c.Host(), cause)
	}
}

// ErrBrokerRequest closes the connection of a client that takes a controller listener for a broker.
var ErrBrokerRequest = errors.New("a controller listener does not serve Metadata requests")
