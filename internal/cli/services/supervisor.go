package services

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"
)

const (
	startWait  = 20 * time.Second // how long requests wait for the first start
	staleAfter = 5 * time.Second  // how long into an attempt the cause of the previous failure counts as current
	maxBackoff = 30 * time.Second
)

// supervisor is a backend inside a node. It opens the real one in the background, and again after a
// failure: the other brokers may not be up yet, the ACLs may not exist yet, and neither is a reason
// to stop this broker.
type supervisor struct {
	stop  context.CancelFunc
	tried chan struct{} // closed after the first attempt, or after startWait
	done  chan struct{}

	current backend // used by run, and by Close after it

	mu      sync.Mutex
	handler http.Handler // nil while there is no backend
	cause   string       // why there is none
	attempt time.Time    // when the running attempt began; zero if cause is newer
}

// attempt opens a backend. While it retries by itself, it may report the cause to waiting.
type attempt func(ctx context.Context, waiting func(error)) (backend, error)

func supervise(log *slog.Logger, open attempt) *supervisor {
	ctx, stop := context.WithCancel(context.Background())
	s := &supervisor{stop: stop, tried: make(chan struct{}), done: make(chan struct{})}
	go s.run(ctx, log, open)
	return s
}

func (s *supervisor) run(ctx context.Context, log *slog.Logger, open attempt) {
	defer close(s.done)
	tried := sync.OnceFunc(func() { close(s.tried) })
	defer tried()
	defer time.AfterFunc(startWait, tried).Stop()
	for backoff := 500 * time.Millisecond; ; backoff = min(2*backoff, maxBackoff) {
		s.mu.Lock()
		s.attempt = time.Now()
		s.mu.Unlock()
		b, err := open(ctx, s.waiting)
		if err == nil {
			s.set(b.Handler(), "")
			tried()
			select {
			case <-ctx.Done():
				s.current = b
				return
			case err = <-b.Failed():
			}
			s.set(nil, err.Error())
			closing, cancel := context.WithTimeout(ctx, closeTimeout)
			_ = b.Close(closing) // err is the cause
			cancel()
		}
		if ctx.Err() != nil {
			return
		}
		s.set(nil, err.Error())
		tried()
		log.Error("the service is unavailable; retrying", "error", err, "backoff", backoff)
		select {
		case <-ctx.Done():
			return
		case <-time.After(backoff):
		}
	}
}

func (s *supervisor) set(handler http.Handler, cause string) {
	s.mu.Lock()
	defer s.mu.Unlock()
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

// state returns the handler, or else why there is none.
func (s *supervisor) state() (http.Handler, string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch elapsed := time.Since(s.attempt); {
	case s.cause == "":
		return s.handler, "waiting for the cluster"
	case !s.attempt.IsZero() && elapsed > staleAfter:
		return s.handler, fmt.Sprintf(
			"waiting for the cluster for %v; see the node's log. The previous error, which may no longer apply, was: %s",
			elapsed.Round(time.Second),
			s.cause,
		)
	}
	return s.handler, s.cause
}

func (s *supervisor) Handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-s.tried:
		case <-r.Context().Done():
		}
		handler, cause := s.state()
		if handler != nil {
			handler.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusServiceUnavailable)
		// fails only if the client has disconnected
		_ = json.NewEncoder(w).Encode(map[string]any{
			"error_code": http.StatusServiceUnavailable, "message": "The service is unavailable: " + cause,
		})
	})
}

func (s *supervisor) Failed() <-chan error { return nil }

func (s *supervisor) Close(ctx context.Context) error {
	s.stop()
	select {
	case <-s.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.current == nil {
		return nil
	}
	return s.current.Close(ctx)
}
