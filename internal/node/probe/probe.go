// Package probe finds out whether a listener still serves new clients. A server whose accept loop has stopped, or that
// is at its limit of connections, keeps its port open and its old clients working, so nothing else would show it.
package probe

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

const (
	// probeInterval is the time between two probes of a listener.
	probeInterval = 10 * time.Second
	// acceptTimeout is how long after a probe a listener may go without accepting any connection.
	acceptTimeout = 5 * time.Second
	// identifyTimeout is how long after the start of a probe a local connection can be held, to learn whether it
	// is that probe.
	identifyTimeout = time.Second
	// crowdedPercent is the use of a connection limit from which a listener is degraded.
	crowdedPercent = 90
)

// Config describes a listener.
type Config struct {
	Name string // of its condition.Part
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Usage, if not nil, returns the number of open connections, and their limit.
	Usage func() (open, limit int)
	// Evicts means that the listener still serves new connections at its limit, because it closes old ones.
	Evicts bool
}

// A Listener connects to itself periodically, to check that its server still accepts connections.
//
// Accept recognizes a probe by its source address and closes it, so the server never sees one. A probe therefore takes
// no connection slot, appears in no log or metric, and does not start a service that waits for its first client. Any
// accepted connection counts as a success. Between probes there is only a timer.
type Listener struct {
	net.Listener
	cfg Config

	open      context.Context // ends with Close
	close     context.CancelFunc
	accepting atomic.Int32 // number of calls that wait in the underlying Accept

	mu         sync.Mutex
	timer      *time.Timer
	latest     *probe    // nil once it has been accepted
	unanswered time.Time // of the first probe since the last accepted connection; zero if there was none
	hasWorked  bool
}

// probe is one connection of a Listener to itself.
type probe struct {
	began  time.Time
	cancel context.CancelFunc // ends the dial, or closes the connection

	dialed chan struct{} // closed when source and err are set
	source string
	err    error
}

// Listen starts to probe a socket that is listening.
func Listen(socket net.Listener, cfg Config) *Listener {
	l := &Listener{Listener: socket, cfg: cfg}
	l.open, l.close = context.WithCancel(context.Background())
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer = time.AfterFunc(0, l.sendProbe)
	return l
}

// Accept returns the next connection that is not a probe.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		l.accepting.Add(1)
		conn, err := l.Listener.Accept()
		l.accepting.Add(-1)
		if err != nil {
			return nil, err
		}
		if !l.takeProbe(conn) {
			return conn, nil
		}
	}
}

// takeProbe notes that a connection was accepted. If it is the probe, it closes it and returns true.
func (l *Listener) takeProbe(conn net.Conn) bool {
	l.mu.Lock()
	l.unanswered = time.Time{}
	l.hasWorked = true
	p := l.latest
	l.mu.Unlock()
	if p == nil || !p.is(conn) {
		return false
	}

	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // a reset leaves no socket in TIME_WAIT
	}
	conn.Close()
	l.mu.Lock()
	if l.latest == p {
		l.latest = nil
	}
	l.mu.Unlock()
	p.cancel()
	return true
}

// Close stops the probes, because another process may take the port.
func (l *Listener) Close() error {
	l.mu.Lock()
	l.close()
	l.timer.Stop()
	if l.unanswered.IsZero() {
		l.unanswered = time.Now()
	}
	l.mu.Unlock()
	return l.Listener.Close()
}

func (l *Listener) sendProbe() {
	ctx, p := l.nextProbe()
	if p == nil {
		return
	}
	defer close(p.dialed)
	limited, cancel := context.WithTimeout(ctx, acceptTimeout)
	defer cancel()
	conn, err := l.cfg.Dial(limited, "tcp", l.Addr().String()) // a wildcard address means this machine
	if err != nil {
		p.err = err
		return
	}
	p.source = conn.LocalAddr().String()
	context.AfterFunc(ctx, func() { conn.Close() })
}

// nextProbe returns the probe to send now and its context, or nil.
func (l *Listener) nextProbe() (context.Context, *probe) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open.Err() != nil {
		return nil, nil
	}
	l.timer.Reset(probeInterval)
	if previous := l.latest; previous != nil {
		isQueued := previous.hasDialed() && previous.err == nil && !l.unanswered.IsZero()
		if isQueued { // more probes would only fill the backlog
			return nil, nil
		}
		previous.cancel()
	}
	ctx, cancel := context.WithCancel(l.open)
	l.latest = &probe{began: time.Now(), cancel: cancel, dialed: make(chan struct{})}
	if l.unanswered.IsZero() {
		l.unanswered = l.latest.began
	}
	return ctx, l.latest
}

func (p *probe) hasDialed() bool { return wakeup.IsClosed(p.dialed) }

// is reports whether an accepted connection is the probe.
func (p *probe) is(conn net.Conn) bool {
	if !p.hasDialed() && isLocal(conn) { // Accept can return before the dial does
		retry.SleepUnless(p.dialed, time.Until(p.began.Add(identifyTimeout)))
	}
	return p.hasDialed() && p.source == conn.RemoteAddr().String()
}

// isLocal reports whether a connection comes from this machine.
func isLocal(conn net.Conn) bool {
	from, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	to, _, _ := net.SplitHostPort(conn.LocalAddr().String())
	return from == to || net.ParseIP(from).IsLoopback()
}

// Part returns the state of the listener.
func (l *Listener) Part() condition.Part {
	const fixLimit = "close the connections that clients have leaked, or raise the limit; " +
		"a Kafka listener is limited by max.connections and by the open file limit"
	var open, limit int
	if l.cfg.Usage != nil {
		open, limit = l.cfg.Usage()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	overdue := !l.unanswered.IsZero() && time.Since(l.unanswered) >= acceptTimeout
	crowded := limit > 0 && open*100 >= limit*crowdedPercent

	p := condition.Part{
		Kind:   condition.Listener,
		Name:   l.cfg.Name,
		State:  condition.Working,
		Detail: l.Addr().String(),
	}
	problem := func(state condition.State, cause, fix string) condition.Part {
		p.State = state
		p.Cause = cause
		p.Fix = fix
		return p
	}
	switch {
	case limit > 0 && open >= limit && !l.cfg.Evicts:
		cause := fmt.Sprintf("it has reached the limit of %d connections, so new clients are not served", limit)
		return problem(condition.Failed, cause, fixLimit)
	case overdue && l.open.Err() != nil:
		return problem(condition.Failed, "it is closed", "check the node's log, then restart the node")
	case overdue && l.accepting.Load() == 0:
		cause := fmt.Sprintf("it has accepted no connection for %v", time.Since(l.unanswered).Round(time.Second))
		return problem(condition.Failed, cause, "check the node's log and its open file limit, or restart the node")
	case overdue: // the server waits for clients, and only the probe may be unable to reach it
		cause := "the node's own connections do not reach it"
		if l.latest != nil && l.latest.hasDialed() && l.latest.err != nil {
			cause += ": " + l.latest.err.Error()
		}
		return problem(condition.Degraded, cause, "check the machine's addresses, firewall and open file limit")
	case crowded && l.cfg.Evicts:
		cause := fmt.Sprintf("%d of its %d connections are in use, and at the limit it closes the oldest", open, limit)
		return problem(condition.Degraded, cause,
			"close the connections that clients have leaked, or spread the clients over more nodes")
	case crowded:
		return problem(condition.Degraded, fmt.Sprintf("%d of its %d connections are in use", open, limit), fixLimit)
	case !l.hasWorked:
		p.State = condition.Starting
	}
	return p
}
