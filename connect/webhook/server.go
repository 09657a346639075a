package webhook

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/keystore"
	"ottla.dev/ottla/internal/sys/intake"
	"ottla.dev/ottla/internal/sys/listener"
)

// drainTime is for the requests in progress when the task stops.
const drainTime = 3 * time.Second

// server is a running task.
type server struct {
	env     connect.Env
	auth    authenticator
	decoder decoder
	gate    *intake.Gate
	keys    *keystore.Store // nil without TLS

	slots   chan struct{} // one for each request in progress
	queue   chan *request // unbuffered, so that a request that gives up before its turn is never written
	stopped chan struct{} // the writer has ended
	writing atomic.Pointer[time.Time]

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
		gate:    newGate(c),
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
	socket, err := new(net.ListenConfig).Listen(ctx, "tcp", env.Config.String("listen.address"))
	if err != nil {
		return fmt.Errorf("%w; listen.address must be an address of this worker with a port that nothing else uses",
			err)
	}
	url := "http://" + socket.Addr().String() + env.Config.String("path")
	if s.keys != nil {
		socket = tls.NewListener(socket, s.keys.Server())
		url = strings.Replace(url, "http", "https", 1)
	}
	serving := httpConfig(env.Config).Serve(s, env.Log, socket)
	connect.Connected(task)
	// The writer outlives ctx, to finish the requests that were accepted.
	writing, stopWriting := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan error, 1)
	go func() { ended <- s.write(writing, task) }()
	err = s.supervise(ctx, "listening on "+url, serving, ended)
	draining, cancel := context.WithTimeout(writing, drainTime)
	defer cancel()
	_ = serving.Shutdown(draining) // err is why the task ends
	stopWriting()
	<-s.stopped
	return err
}

// supervise reports progress until the task ends.
func (s *server) supervise(ctx context.Context, activity string, serving *listener.HTTP, ended <-chan error) error {
	report := time.NewTicker(time.Second)
	defer report.Stop()
	for {
		p := connect.Progress{Activity: activity, Gauges: map[string]float64{
			"accepted_requests": float64(s.accepted.Load()), "unauthorized_requests": float64(s.unauthorized.Load()),
			"invalid_requests":     float64(s.invalid.Load()),
			"unavailable_requests": float64(s.unavailable.Load()),
			"connections":          float64(serving.Connections()),
		}}
		if s.stalled() {
			p.Warnings = append(p.Warnings,
				"requests are rejected with 503, because Kafka has not acknowledged records within ack.timeout.ms; check the cluster")
		}
		if n := s.unauthorized.Load() + s.invalid.Load(); n > 0 && s.accepted.Load() == 0 {
			p.Warnings = append(p.Warnings, fmt.Sprintf(
				"%d requests were rejected and none accepted; see the responses, and check the sender's URL and secret",
				n))
		}
		s.env.Host.Report(p)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-ended:
			return err
		case err := <-serving.Failed():
			return err
		case <-report.C:
		}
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
	switch encoding := r.Header.Get("Content-Encoding"); {
	case r.URL.Path != c.String("path"):
		return failed(http.StatusNotFound, "unknown path")
	case r.Method != http.MethodPost && r.Method != http.MethodPut:
		return failed(http.StatusMethodNotAllowed, "the method must be POST or PUT")
	case err != nil:
		return failed(http.StatusUnauthorized, err.Error())
	case encoding != "" && encoding != "identity":
		return failed(http.StatusUnsupportedMediaType, "compressed bodies are not supported")
	case r.ContentLength > c.Int("max.body.bytes"): // before any 503, which would invite a retry
		message := "the body has more than " + c.String("max.body.bytes") + " bytes (max.body.bytes)"
		return failed(http.StatusRequestEntityTooLarge, message)
	case s.stalled():
		return failed(http.StatusServiceUnavailable, "Kafka is not acknowledging records; nothing was written")
	}
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		return failed(http.StatusServiceUnavailable, "too many concurrent requests; nothing was written")
	}
	ticket := s.gate.Enter()
	defer ticket.Release()
	// ReadBody would hold the slot while it discards a rejected body, whose sender may not be authenticated yet.
	body, err := ticket.Read(r.Body, r.ContentLength)
	if err != nil {
		return notAdmitted(err)
	}
	if signature != nil {
		if err := s.auth.checkBody(signature, body); err != nil {
			return failed(http.StatusUnauthorized, err.Error())
		}
	}
	// A request that has arrived is written even if its sender has closed its half of the connection.
	waiting, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), c.Millis("ack.timeout.ms"))
	defer cancel()
	if err := s.admit(waiting, ticket, body); err != nil {
		return notAdmitted(err)
	}
	return s.submit(waiting, &request{r.Header, body, make(chan response, 1)})
}

func (s *server) submit(ctx context.Context, r *request) response {
	select {
	case s.queue <- r:
	case <-s.stopped:
		return failed(http.StatusServiceUnavailable, "the task is stopping; nothing was written")
	case <-ctx.Done():
		return failed(http.StatusServiceUnavailable, "timeout waiting for Kafka; nothing was written")
	}
	select {
	case resp := <-r.result:
		return resp
	case <-ctx.Done():
		return failed(http.StatusServiceUnavailable, "timeout waiting for Kafka; the records may still be written")
	}
}
