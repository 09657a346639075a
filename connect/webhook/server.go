package webhook

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/keystore"
)

const (
	maxHeaderBytes = 32 << 10
	idleTimeout    = 75 * time.Second // longer than the 60 s of common load balancers
	drainTime      = 3 * time.Second  // for the requests in progress when the task stops
)

// server is a running task.
type server struct {
	env     connect.Env
	auth    authenticator
	decoder decoder
	keys    *keystore.Store // nil without TLS

	slots       chan struct{} // one for each request in progress
	queue       chan *request // unbuffered, so that a request that gives up before its turn is never written
	stopped     chan struct{} // the writer has ended
	writing     atomic.Pointer[time.Time]
	connections atomic.Int64

	accepted, unauthorized, invalid, unavailable atomic.Int64
}

// request is an authenticated request that waits for the writer.
type request struct {
	header http.Header
	body   []byte
	result chan response // buffered
}

type response struct {
	status  int
	Records int    `json:"records"` // how many Kafka has acknowledged, or transforms have dropped
	Error   string `json:"error,omitempty"`
}

func failed(status int, message string) response { return response{status: status, Error: message} }

func newServer(env connect.Env) (*server, []connect.Problem) {
	c := env.Config
	s := &server{
		env:     env,
		decoder: newDecoder(c),
		slots:   make(chan struct{}, c.Int("max.concurrent.requests")),
		queue:   make(chan *request),
		stopped: make(chan struct{}),
	}
	var problems []connect.Problem
	s.auth, problems = newAuthenticator(c)
	secure := c.String("ssl.keystore.location")+c.String("ssl.keystore.key")+
		c.String("ssl.keystore.certificate.chain") != ""
	if secure {
		var err error
		s.keys, err = keystore.Open(env, "", map[string]string{"ssl.client.auth": c.String("ssl.client.auth")})
		if err == nil && s.keys.Leaf() == nil {
			err = errors.New("there is no private key with a certificate")
		}
		if err != nil {
			problems = append(problems, connect.Problem{Property: "ssl.keystore.location", Message: err.Error()})
		}
	}
	return s, slices.Concat(problems, checkCombinations(c, secure))
}

func run(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	s, problems := newServer(env)
	if err := connect.Errors(problems); err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", env.Config.String("listen.address"))
	if err != nil {
		return fmt.Errorf("%w; listen.address must be an address of this worker with a port that nothing else uses",
			err)
	}
	url := "http://" + listener.Addr().String() + env.Config.String("path")
	if s.keys != nil {
		listener = tls.NewListener(listener, s.keys.Server())
		url = strings.Replace(url, "http", "https", 1)
	}
	server := &http.Server{
		Handler: s, ConnState: s.limitConnections, MaxHeaderBytes: maxHeaderBytes, IdleTimeout: idleTimeout,
		ReadTimeout: env.Config.Millis("read.timeout.ms"), ReadHeaderTimeout: env.Config.Millis("read.timeout.ms"),
		WriteTimeout: 2*env.Config.Millis("read.timeout.ms") + env.Config.Millis("ack.timeout.ms") + time.Second,
		ErrorLog:     slog.NewLogLogger(env.Log.Handler(), slog.LevelDebug),
	}
	// The writer outlives ctx, to finish the requests that were accepted.
	writing, stopWriting := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan error, 2)
	var all sync.WaitGroup
	all.Go(func() { ended <- server.Serve(listener) })
	all.Go(func() { ended <- s.write(writing, task) })
	err = s.supervise(ctx, "listening on "+url, ended)
	draining, cancel := context.WithTimeout(writing, drainTime)
	defer cancel()
	_ = server.Shutdown(draining) // Close ends what remains
	stopWriting()
	_ = server.Close() // the listener is already closed
	all.Wait()
	return err
}

// supervise reports progress until the task ends.
func (s *server) supervise(ctx context.Context, activity string, ended <-chan error) error {
	report := time.NewTicker(time.Second)
	defer report.Stop()
	for {
		p := connect.Progress{Activity: activity, Gauges: map[string]float64{
			"accepted_requests": float64(s.accepted.Load()), "unauthorized_requests": float64(s.unauthorized.Load()),
			"invalid_requests":     float64(s.invalid.Load()),
			"unavailable_requests": float64(s.unavailable.Load()),
			"connections":          float64(s.connections.Load()),
		}}
		if s.stalled() {
			p.Warnings = append(
				p.Warnings,
				"requests are rejected with 503, because Kafka has not acknowledged records within ack.timeout.ms; check the cluster",
			)
		}
		if n := s.unauthorized.Load() + s.invalid.Load(); n > 0 && s.accepted.Load() == 0 {
			p.Warnings = append(p.Warnings, fmt.Sprintf(
				"%d requests were rejected and none accepted; see the responses, and check the sender's URL and secret",
				n,
			))
		}
		s.env.Host.Report(p)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-ended:
			return err
		case <-report.C:
		}
	}
}

func (s *server) limitConnections(c net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		if s.connections.Add(1) > s.env.Config.Int("max.connections") {
			c.Close()
		}
	case http.StateClosed:
		s.connections.Add(-1)
	}
}

// stalled reports whether the writer has waited so long that a new request would time out too.
func (s *server) stalled() bool {
	since := s.writing.Load()
	return since != nil && time.Since(*since) >= s.env.Config.Millis("ack.timeout.ms")
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	resp := s.handle(w, r)
	h := w.Header()
	switch resp.status {
	case http.StatusOK:
		s.accepted.Add(1)
	case http.StatusServiceUnavailable:
		s.unavailable.Add(1)
		h.Set("Retry-After", "1")
	case http.StatusUnauthorized:
		s.unauthorized.Add(1)
		h.Set("WWW-Authenticate", s.auth.challenge())
	case http.StatusMethodNotAllowed:
		h.Set("Allow", "POST, PUT")
		fallthrough
	default:
		s.invalid.Add(1)
	}
	if resp.status != http.StatusOK {
		h.Set("Connection", "close") // otherwise the response waits for the rest of the body
	}
	h.Set("Content-Type", "application/json")
	w.WriteHeader(resp.status)
	_ = json.NewEncoder(w).Encode(resp) // the sender retries if it gets no response
}

func (s *server) handle(w http.ResponseWriter, r *http.Request) response {
	c := s.env.Config
	signature, err := s.auth.checkHeaders(r.Header, time.Now())
	tooLarge := failed(
		http.StatusRequestEntityTooLarge,
		"the body has more than "+c.String("max.body.bytes")+" bytes (max.body.bytes)",
	)
	switch encoding := r.Header.Get("Content-Encoding"); {
	case r.URL.Path != c.String("path"):
		return failed(http.StatusNotFound, "unknown path")
	case r.Method != http.MethodPost && r.Method != http.MethodPut:
		return failed(http.StatusMethodNotAllowed, "the method must be POST or PUT")
	case err != nil:
		return failed(http.StatusUnauthorized, err.Error())
	case encoding != "" && encoding != "identity":
		return failed(http.StatusUnsupportedMediaType, "compressed bodies are not supported")
	case r.ContentLength > c.Int("max.body.bytes"):
		return tooLarge
	case s.stalled():
		return failed(http.StatusServiceUnavailable, "Kafka is not acknowledging records; nothing was written")
	}
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		return failed(http.StatusServiceUnavailable, "too many concurrent requests; nothing was written")
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, c.Int("max.body.bytes")))
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return tooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		return failed(http.StatusRequestTimeout, "the request was not complete within read.timeout.ms")
	case err != nil:
		return failed(http.StatusBadRequest, "the body is incomplete")
	}
	if signature != nil {
		if err := s.auth.checkBody(signature, body); err != nil {
			return failed(http.StatusUnauthorized, err.Error())
		}
	}
	return s.submit(&request{r.Header, body, make(chan response, 1)})
}

func (s *server) submit(r *request) response {
	timeout := time.NewTimer(s.env.Config.Millis("ack.timeout.ms"))
	defer timeout.Stop()
	select {
	case s.queue <- r:
	case <-s.stopped:
		return failed(http.StatusServiceUnavailable, "the task is stopping; nothing was written")
	case <-timeout.C:
		return failed(http.StatusServiceUnavailable, "timeout waiting for Kafka; nothing was written")
	}
	select {
	case resp := <-r.result:
		return resp
	case <-timeout.C:
		return failed(http.StatusServiceUnavailable, "timeout waiting for Kafka; the records may still be written")
	}
}
