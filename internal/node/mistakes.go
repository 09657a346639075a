package node

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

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

// mistakeInterval is the minimum time between two log lines about the same mistake on a listener.
// Clients retry several times a second.
const mistakeInterval = 10 * time.Second

// mistakeLog logs the connection mistakes on one listener. It is safe for concurrent use.
type mistakeLog struct {
	log *slog.Logger

	mu      sync.Mutex
	kinds   map[string]mistakeCount // by message, or by API for unsupportedRequest
	clients map[string]mistakeCount // failed logins; at most maxFailingClients
}

type mistakeCount struct {
	logged     time.Time
	suppressed int
}

func newMistakeLog(log *slog.Logger, listener, protocol string) *mistakeLog {
	return &mistakeLog{
		log:     log.With("listener", listener, "protocol", protocol),
		kinds:   make(map[string]mistakeCount),
		clients: make(map[string]mistakeCount),
	}
}

func (m *mistakeLog) report(message, address string) { m.reportAs(message, message, address) }

// reportAs logs a mistake, unless one of the same kind was just logged. The number of kinds must be bounded.
func (m *mistakeLog) reportAs(kind, message, address string, details ...any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reportLocked(m.kinds, kind, message, address, details)
}

func (m *mistakeLog) reportLocked(counts map[string]mistakeCount, key, message, address string, details []any) {
	count := counts[key]
	if time.Since(count.logged) < mistakeInterval {
		count.suppressed++
		counts[key] = count
		return
	}
	counts[key] = mistakeCount{logged: time.Now()}
	m.log.Warn(message, append(details, "address", address, "suppressed", count.suppressed)...)
}

// closed logs the mistake, if any, that ended a connection to a Kafka listener.
func (m *mistakeLog) closed(c *wire.Conn, cause error, h handler) {
	lost := false
	if g, ok := h.(*controllerHandler); ok {
		_, lost = g.strangers.LoadAndDelete(c)
	}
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
	case errors.Is(cause, errBrokerRequest), lost && (errors.Is(cause, io.EOF) || errors.Is(cause, syscall.ECONNRESET)):
		m.report(onControllerPort, c.Host())
	default:
		m.failedLogin(c.Host(), cause)
	}
}

var errBrokerRequest = errors.New("a controller listener does not serve Metadata requests")

// admit reports whether a request may be served by a controller listener. A client that wants a
// broker either sends Metadata, or disconnects after ApiVersions shows that it cannot.
func (g *controllerHandler) admit(r *wire.Request) bool {
	switch kmsg.Key(r.Key) {
	case kmsg.Metadata:
		r.Close(errBrokerRequest)
		return false
	case kmsg.ApiVersions:
		// Nodes connect ahead of their requests. Kafka's use their node ID or raft-client-ID.
		id := r.ClientID
		if id == nil ||
			*id != "ottla-broker" && *id != "ottla-controller" &&
				strings.Trim(strings.TrimPrefix(*id, "raft-client-"), "0123456789") != "" {
			g.strangers.Store(r.Conn(), true)
		}
	default:
		g.strangers.Delete(r.Conn())
	}
	return true
}

// httpOnly is a listener whose connections reject Kafka and TLS clients at once. The HTTP server
// would wait for the end of a line, which their first message need not contain.
type httpOnly struct {
	net.Listener
	mistakes *mistakeLog
	tls      func() *tls.Config // nil unless the listener also accepts HTTPS
}

func (l httpOnly) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &httpConn{Conn: conn, mistakes: l.mistakes, servesTLS: l.tls() != nil}, nil
}

type httpConn struct {
	net.Conn
	mistakes  *mistakeLog
	servesTLS bool
	checked   bool // the first byte has been read
}

func (c *httpConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.checked || n == 0 {
		return n, err
	}
	c.checked = true
	message := kafkaOnHTTP
	switch b[0] {
	case 0: // the high byte of a Kafka request's length
	case wire.TLSHandshake:
		if c.servesTLS {
			return n, err
		}
		message = tlsOnHTTP
	default:
		return n, err
	}
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	c.mistakes.report(message, host)
	_, _ = io.WriteString(c.Conn, "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n") // lets the client name the mistake too
	return 0, io.EOF
}
