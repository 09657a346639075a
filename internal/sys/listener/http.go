package listener

import (
	"context"
	"errors"
	"fmt"
	stdlog "log"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"
)

// The limits of an HTTP listener.
const (
	MaxConnections = 1024
	MaxHeaderBytes = 32 << 10

	headerTimeout   = 10 * time.Second // also of a TLS handshake
	responseTimeout = 2 * time.Minute  // longer than any service takes for a request; a stream sets its own
	idleTimeout     = 2 * time.Minute
)

// HTTPConfig has the settings of a listener whose user chooses its limits.
type HTTPConfig struct {
	// Conns limits the connections of all sockets together.
	Conns *Conns
	// KeepBusy means that a connection with a request is never closed for another. The handler must limit those.
	KeepBusy bool

	HeaderTimeout, RequestTimeout, ResponseTimeout time.Duration

	// ErrorLevel is the log level for the errors of single connections, such as a failed TLS handshake.
	ErrorLevel slog.Level
}

// HTTP serves one handler on a set of sockets.
type HTTP struct {
	server  *http.Server
	conns   *Conns
	active  State // of a connection with a request
	serving sync.WaitGroup
	failed  chan error
}

// ServeHTTP serves h in the background until Close. conns limits the connections of all sockets together. A socket may
// be one of tls.NewListener or of OptionalTLS.
func ServeHTTP(h http.Handler, conns *Conns, log *slog.Logger, sockets ...net.Listener) *HTTP {
	cfg := HTTPConfig{
		Conns:           conns,
		HeaderTimeout:   headerTimeout,
		RequestTimeout:  RequestTimeout,
		ResponseTimeout: responseTimeout,
		ErrorLevel:      slog.LevelWarn,
	}
	return cfg.Serve(h, log, sockets...)
}

// Serve is ServeHTTP with these settings.
func (c HTTPConfig) Serve(h http.Handler, log *slog.Logger, sockets ...net.Listener) *HTTP {
	s := &HTTP{conns: c.Conns, active: Busy, failed: make(chan error, len(sockets))}
	if c.KeepBusy {
		s.active = Kept
	}
	s.server = &http.Server{
		Handler:           withOptionalTLS(h),
		ConnContext:       rememberOptionalTLS,
		ConnState:         s.track,
		MaxHeaderBytes:    MaxHeaderBytes,
		ReadHeaderTimeout: c.HeaderTimeout,
		ReadTimeout:       c.RequestTimeout,
		WriteTimeout:      c.ResponseTimeout,
		IdleTimeout:       idleTimeout,
		ErrorLog:          stdlog.New(NewHandshakeLog(log, c.ErrorLevel), "", 0),
	}
	for _, socket := range sockets {
		s.serving.Go(func() {
			if err := s.server.Serve(Persistent(socket, log)); !errors.Is(err, http.ErrServerClosed) {
				s.failed <- fmt.Errorf("listener %s: %w", socket.Addr(), err)
			}
		})
	}
	return s
}

// track is called for a new connection before the server accepts the next one.
func (s *HTTP) track(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		s.conns.Add(conn)
	case http.StateActive:
		s.conns.Set(conn, s.active)
	case http.StateIdle:
		s.conns.Set(conn, Waiting)
	default:
		s.conns.Remove(conn)
	}
}

// Connections returns the number of open connections.
func (s *HTTP) Connections() int { return s.conns.count() }

// Failed delivers an error if a socket stops accepting connections before Close.
func (s *HTTP) Failed() <-chan error { return s.failed }

// Shutdown closes the sockets, waits for the running requests until ctx ends, and then closes all connections.
func (s *HTTP) Shutdown(ctx context.Context) error {
	_ = s.server.Shutdown(ctx) // Close ends what remains
	return s.Close()
}

// Close closes the sockets and all connections.
func (s *HTTP) Close() error {
	defer s.serving.Wait()
	return s.server.Close()
}

// AnswerEarly prepares a response that must reach a streaming client whose body is still open. Before it sends a
// response, Go's server otherwise waits for the end of the body, so that it can use the connection again.
func AnswerEarly(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 1 && r.ContentLength < 0 {
		w.Header().Set("Connection", "close")
	}
}
