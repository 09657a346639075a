package node

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"
)

const (
	// startupHold is how long a connection may wait on a listener whose server has not started yet.
	startupHold = time.Second
	// backlogGap is the time within which Accept must return for the connection to count as already
	// waiting in the socket's backlog.
	backlogGap = 20 * time.Millisecond
)

// startingListener is a bound socket whose server has not started yet. A node binds its ports
// first, so that a port in use is reported before anything is written, but a broker serves only
// once it has recovered its logs and the controller has unfenced it, which can take any time.
//
// Until the server starts, a connection waits at most startupHold and is then closed, so that the
// client tries another broker instead of waiting for its request timeout. If the server starts
// within that time, the connection is served. At most one descriptor is held; the other
// connections wait in the socket's backlog.
type startingListener struct {
	net.Listener
	started chan struct{} // closed by start, which Accept and Close also call
	once    sync.Once
	// held delivers the last connection that the reject goroutine accepted and kept open, if any.
	// It is closed when that goroutine returns.
	held chan net.Conn
}

func newStartingListener(l net.Listener, name string, log *slog.Logger) *startingListener {
	s := &startingListener{Listener: l, started: make(chan struct{}), held: make(chan net.Conn, 1)}
	go s.reject(sync.OnceFunc(func() {
		log.Warn("closing connections until the node has started; a broker serves once the controller has unfenced it",
			"listener", name)
	}))
	return s
}

// reject closes connections until the server starts.
func (s *startingListener) reject(warn func()) {
	defer close(s.held)
	if s.startsWithin(startupHold) {
		return
	}
	for {
		started := time.Now()
		conn, err := s.Listener.Accept()
		if err != nil { // a persistent error is left to the server
			if errors.Is(err, net.ErrClosed) || s.startsWithin(startupHold) {
				return
			}
			continue
		}
		if isClosed(s.started) || time.Since(started) > backlogGap && s.startsWithin(startupHold) {
			s.held <- conn
			return
		}
		warn()
		conn.Close()
	}
}

func (s *startingListener) startsWithin(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-s.started:
		return true
	case <-timer.C:
		return false
	}
}

func (s *startingListener) start() { s.once.Do(func() { close(s.started) }) }

// Accept stops closing new connections and returns the next one.
func (s *startingListener) Accept() (net.Conn, error) {
	s.start()
	if conn, ok := <-s.held; ok {
		return conn, nil
	}
	return s.Listener.Accept()
}

// Close closes the socket and a connection that is still held.
func (s *startingListener) Close() error {
	s.start()
	err := s.Listener.Close()
	if conn, ok := <-s.held; ok {
		conn.Close()
	}
	return err
}
