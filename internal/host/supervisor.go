package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	startWait    = 20 * time.Second // how long requests wait for the first start
	staleAfter   = 5 * time.Second  // how long into an attempt the cause of the previous failure counts as current
	overdueAfter = 15 * time.Second // how long a service may be without a backend before it counts as failed
	firstBackoff = 500 * time.Millisecond
	// MaxBackoff is the longest wait before a failed service is opened again.
	MaxBackoff = 30 * time.Second
)

// errStarting is the problem of a backend that has not yet been seen to work.
var errStarting = errors.New("waiting for the cluster")

// supervisor is a backend inside a node. It opens the real one in the background, and again after a
// failure: the other brokers may not be up yet, the ACLs may not exist yet, and neither is a reason
// to stop this broker. With a demand, it is idle until the backend is needed, and has no goroutine until then.
type supervisor struct {
	log    *slog.Logger
	open   attempt
	demand *demand

	running context.Context
	stop    context.CancelFunc
	begin   sync.Once // starts run, unless Close is first
	done    chan struct{}
	// failed is nil in a node. In a process of its own, it receives the first failure, which ends the supervisor.
	failed chan error

	mu      sync.Mutex
	tried   chan struct{} // closed after the first attempt of the start or of a term, or after startWait
	current backend       // nil while there is none
	handler http.Handler  // that of current
	cause   string        // why there is none
	attempt time.Time     // when the running attempt began; zero if cause is newer
	down    time.Time     // when the last outage began; zero while the supervisor is idle
}

// attempt opens a backend. While it retries by itself, it may report the cause to waiting.
type attempt func(ctx context.Context, waiting func(error)) (backend, error)

// A demand tells an idle supervisor whether its backend is needed. Its functions do no I/O.
type demand struct {
	hasWork func() bool
	// obstacle returns why the backend must not start, not even for a request.
	obstacle func() error
	// empty returns the response of a backend that has stored nothing, if that is all that a request needs.
	empty func(*http.Request) (reply, bool)
}

func newSupervisor(log *slog.Logger, open attempt) *supervisor {
	s := &supervisor{log: log, open: open, tried: make(chan struct{}), done: make(chan struct{})}
	s.running, s.stop = context.WithCancel(context.Background())
	return s
}

// supervise starts at once if d is nil.
func supervise(log *slog.Logger, d *demand, open attempt) *supervisor {
	s := newSupervisor(log, open)
	s.demand = d
	if d == nil {
		s.start()
	}
	return s
}

// superviseTerms is for a process of its own, which has opened its first backend, and exits after a failure.
func superviseTerms(log *slog.Logger, first backend, open attempt) *supervisor {
	s := newSupervisor(log, func(ctx context.Context, waiting func(error)) (backend, error) {
		if b := first; b != nil {
			first = nil
			return b, nil
		}
		return open(ctx, waiting)
	})
	s.failed = make(chan error, 1)
	s.start()
	return s
}

func (s *supervisor) start() {
	s.begin.Do(func() {
		s.beginOutage()
		go s.run(s.running)
	})
}

func (s *supervisor) isIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.down.IsZero()
}

// obstacle returns why the supervisor stays idle, or nil. It does not stop a backend that has started.
func (s *supervisor) obstacle() error {
	if !s.isIdle() {
		return nil
	}
	return s.demand.obstacle()
}

// startForWork starts the backend if it has stored work. It does not block.
func (s *supervisor) startForWork() {
	if s.isIdle() && s.demand.hasWork() && s.demand.obstacle() == nil {
		s.start()
	}
}

// isUnused reports whether the service could start, but has neither been used nor stored anything.
func (s *supervisor) isUnused() bool {
	s.startForWork()
	return s.isIdle() && s.demand.obstacle() == nil
}

func (s *supervisor) run(ctx context.Context) {
	defer close(s.done)
	tried := releaseInTime(s.tried)
	defer func() { tried() }()
	for attempt := range retry.Doubling(firstBackoff, MaxBackoff).Loop(ctx) {
		s.mu.Lock()
		s.attempt = time.Now()
		s.mu.Unlock()
		b, err := s.open(ctx, s.waiting)
		if err == nil {
			opened := time.Now()
			s.set(b, b.Handler(), "")
			tried()
			select {
			case <-ctx.Done():
				return // Close closes b
			case err = <-b.Failed():
			}
			// A backend that fails soon after each start is in one long outage.
			if time.Since(opened) > overdueAfter || errors.Is(err, errSwitch) {
				s.beginOutage()
				attempt.Reset()
			}
			if errors.Is(err, errSwitch) {
				tried = s.delayRequests()
			}
			s.set(nil, nil, err.Error())
			closing, cancel := context.WithTimeout(ctx, CloseTimeout)
			_ = b.Close(closing) // err is the cause
			cancel()
		}
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, errSwitch) {
			attempt.SetPause(0)
			continue
		}
		s.set(nil, nil, err.Error())
		tried()
		if s.failed != nil {
			s.failed <- err
			return
		}
		pause := attempt.Pause().Round(time.Millisecond)
		s.log.Error("the service is unavailable; retrying", "error", err, "backoff", pause)
	}
}

// delayRequests makes requests wait as they do for the first start.
func (s *supervisor) delayRequests() (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tried = make(chan struct{})
	return releaseInTime(s.tried)
}

// releaseInTime returns the function that closes a channel, and calls it after startWait at the latest.
func releaseInTime(tried chan struct{}) (release func()) {
	closeOnce := sync.OnceFunc(func() { close(tried) })
	timer := time.AfterFunc(startWait, closeOnce)
	return func() {
		timer.Stop()
		closeOnce()
	}
}

func (s *supervisor) beginOutage() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = time.Now()
}

func (s *supervisor) set(b backend, handler http.Handler, cause string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = b
	s.handler = handler
	s.cause = cause
	s.attempt = time.Time{}
}

func (s *supervisor) waiting(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cause = err.Error()
	s.attempt = time.Time{}
}

// A supervision is what a supervisor that has started knows at one instant.
type supervision struct {
	backend backend // nil while there is none
	handler http.Handler
	cause   string // why there is none
	overdue bool   // the outage has lasted too long for a start
	tried   <-chan struct{}
}

func (s *supervisor) state() supervision {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := supervision{backend: s.current, handler: s.handler, cause: s.cause, tried: s.tried}
	now.overdue = time.Since(s.down) >= overdueAfter
	switch elapsed := time.Since(s.attempt); {
	case s.cause == "":
		now.cause = errStarting.Error()
	case !s.attempt.IsZero() && elapsed > staleAfter:
		now.cause = fmt.Sprintf(
			"waiting for the cluster for %v; see the node's log. The previous error, which may no longer apply, was: %s",
			elapsed.Round(time.Second), s.cause)
	}
	return now
}

// use starts the backend if it is idle, and waits for its first start. The error says why there is no backend.
func (s *supervisor) use(ctx context.Context) (supervision, error) {
	if err := s.obstacle(); err != nil {
		return supervision{}, err
	}
	s.start()
	select {
	case <-s.state().tried:
	case <-ctx.Done():
	}
	now := s.state()
	if now.backend == nil {
		return now, errors.New(now.cause)
	}
	return now, nil
}

// part describes the service for the node's health. It does no I/O, and starts nothing.
func (s *supervisor) part(name string) condition.Part {
	part := condition.Part{Kind: condition.Service, Name: name, State: condition.Idle}
	if s.isIdle() {
		if err := s.demand.obstacle(); err != nil {
			part.Cause = err.Error()
		}
		return part
	}
	now := s.state()
	problem := errors.New(now.cause)
	if now.backend != nil {
		problem = now.backend.Problem()
	}
	if problem == nil {
		part.State = condition.Working
		if w, warns := now.backend.(warner); warns {
			part.Cause, part.Fix = w.Warning()
		}
		if part.Cause != "" {
			part.State = condition.Degraded
		}
		return part
	}
	part.Cause = problem.Error()
	if errors.Is(problem, backupop.ErrRehearsal) || errors.As(problem, new(standbyop.Pause)) {
		part.State = condition.Paused
		return part
	}
	part.State = condition.Failed
	isStarting := now.backend == nil || errors.Is(problem, errStarting)
	if isStarting && !now.overdue {
		part.State = condition.Starting
	}
	part.Fix = "remove the cause; the service keeps retrying, and needs a restart only to read changed properties"
	return part
}

func (s *supervisor) Handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.isUnused() {
			if known, ok := s.demand.empty(r); ok {
				known.write(w)
				return
			}
		}
		now, err := s.use(r.Context())
		if err != nil {
			const code = http.StatusServiceUnavailable
			errorReply(code, code, "The service is unavailable: "+err.Error()).write(w)
			return
		}
		now.handler.ServeHTTP(w, r)
	})
}

func (s *supervisor) Failed() <-chan error { return s.failed }

func (s *supervisor) Close(ctx context.Context) error {
	s.stop()
	s.begin.Do(func() {
		close(s.tried)
		close(s.done)
	})
	select {
	case <-s.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	if b := s.state().backend; b != nil {
		return b.Close(ctx)
	}
	return nil
}

// A reply is a JSON response.
type reply struct {
	status int
	body   any
}

// errorReply has the format that Connect and the registry share.
func errorReply(status, code int, message string) reply {
	return reply{status, map[string]any{"error_code": code, "message": message}}
}

func (r reply) write(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(r.status)
	_ = json.NewEncoder(w).Encode(r.body) // fails only if the client has disconnected
}
