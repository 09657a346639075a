// Package logincheck logs in to the other nodes periodically, and reports why a login fails before a restart depends on
// it. monitor.go makes the attempts, and state.go classifies their errors and decides when a failure is reported.
//
// To run the main tests of this package:
//
//	go test ./internal/node -run 'Login|SCRAMUser'
package logincheck

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
)

const (
	// loginOperation does nothing, but needs the ClusterAction right.
	loginOperation = "login.check"
	loginTimeout   = 5 * time.Second
)

// Config configures a Monitor.
type Config struct {
	Settings *config.Config
	// Controllers and Brokers return the other nodes to log in to.
	Controllers, Brokers func() []Peer
	Dial                 link.TrialDial
	RequestTimeout       time.Duration // as configured for slow links; it can only raise the timeout of a login
	Log                  *slog.Logger
}

// A Monitor finds out whether the other nodes accept this node. Say an operator changes the password of the
// brokers' SCRAM user. Replication continues on the open connections, and stops at the next restart, perhaps weeks
// later. The errors of the node's own requests would show that too late, so the monitor logs in to each node on new
// connections. It uses the dialer of replica fetchers, coordinators, the controller link and Raft. The zero value
// monitors nothing.
type Monitor struct {
	cfg       Config
	listeners []*listenerLogins // set before the monitor starts
	wake      chan struct{}     // capacity 1; signals that the node has started, and so knows the other brokers
}

// listenerLogins has the results of this node's logins to one listener of the other nodes.
type listenerLogins struct {
	name  string
	peers func() []Peer

	state atomic.Pointer[loginState] // written only by Run
	// visited is the time of the last login of another node's monitor to this node; nil before the first.
	visited atomic.Pointer[time.Time]
}

// New returns a monitor for the listeners on which a login can fail.
func New(cfg Config) Monitor {
	s := cfg.Settings
	m := Monitor{cfg: cfg, wake: make(chan struct{}, 1)}
	_, hasACLs := s.Authorizer()
	add := func(name string, peers func() []Peer) {
		if protocol := s.Protocol(name); hasACLs || config.UsesTLS(protocol) || config.UsesSASL(protocol) {
			l := &listenerLogins{name: name, peers: peers}
			l.state.Store(new(loginState))
			m.listeners = append(m.listeners, l)
		}
	}
	add(s.Controllers(), cfg.Controllers)
	if s.IsBroker() {
		add(s.InterBroker(), cfg.Brokers)
	}
	return m
}

// Register adds the operation that the monitors of other nodes call on a listener.
func (m Monitor) Register(table *operation.Table, listener string) {
	operation.Handle(table, loginOperation, acl.ClusterAction,
		func(context.Context, operation.Caller, struct{}) (struct{}, error) {
			for _, l := range m.listeners {
				if l.name == listener {
					l.visited.Store(new(time.Now()))
				}
			}
			return struct{}{}, nil
		})
}

// Started tells the monitor that the node has started, and so knows the other brokers.
func (m Monitor) Started() { m.wake <- struct{}{} }

// Run logs in to the other nodes until ctx ends.
func (m Monitor) Run(ctx context.Context) {
	if len(m.listeners) == 0 {
		return
	}
	tick := time.NewTicker(loginRetry)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
		case <-tick.C:
		}
		var wg sync.WaitGroup
		for _, l := range m.listeners {
			wg.Go(func() { m.checkLogins(ctx, l) })
		}
		wg.Wait()
	}
}

// checkLogins logs in to each peer whose check is due, and publishes the results.
func (m Monitor) checkLogins(ctx context.Context, l *listenerLogins) {
	previous := l.state.Load()
	now := time.Now()
	peers := l.peers()
	logins := make([]peerLogin, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		before := previous.of(peer)
		logins[i] = before
		if before.isDue(now, len(peers)) {
			wg.Go(func() {
				logins[i] = before.after(m.tryLogin(ctx, l.name, peer.Addr), now)
				m.logLogin(l.name, before, &logins[i])
			})
		}
	}
	wg.Wait()
	accepted := slices.ContainsFunc(logins, func(p peerLogin) bool { return p.result == loginAccepted })
	l.state.Store(&loginState{logins: logins, hasWorked: previous.hasWorked || accepted})
}

// tryLogin connects to a node and sends one request. The request tests the ClusterAction right, and with TLS 1.3 a
// client learns only from a read that its certificate was rejected.
func (m Monitor) tryLogin(ctx context.Context, listener, addr string) loginAttempt {
	ctx, cancel := context.WithTimeout(ctx, max(loginTimeout, m.cfg.RequestTimeout))
	defer cancel()
	dial, connected := m.cfg.Dial(listener)
	to := link.Peer{Dial: dial, Addr: addr, ClientID: "ottla-probe"}
	_, err := operation.Call[struct{}](ctx, to, loginOperation, struct{}{})
	if !*connected || ctx.Err() != nil {
		return loginAttempt{result: loginUnknown}
	}
	return judgeLogin(err)
}

// logLogin warns of a failed login at a limited rate, and reports its repair.
func (m Monitor) logLogin(listener string, before peerLogin, now *peerLogin) {
	log := m.cfg.Log.With("listener", listener, "peer", now.Name, "address", now.Addr)
	switch {
	case now.hasFailed() && now.checked.Sub(now.warned) >= loginWarningInterval:
		now.warned = now.checked
		log.Warn("cannot log in to another node; "+now.fix, "error", now.cause)
	case before.hasFailed() && now.result == loginAccepted:
		log.Info("the login to another node works again")
	}
}

// Parts returns a part for each listener on which this node connects to others.
func (m Monitor) Parts() (parts []condition.Part) {
	for _, l := range m.listeners {
		if state := l.state.Load(); len(state.logins) > 0 {
			parts = append(parts, state.part(l.name))
		}
	}
	return parts
}

// HasFailed reports whether a login has been failing for longer than its grace period.
func (m Monitor) HasFailed() bool {
	return slices.ContainsFunc(m.listeners, func(l *listenerLogins) bool { return len(l.state.Load().failed()) > 0 })
}

// Failure returns the first login that has been failing for longer than its grace period, or nil.
func (m Monitor) Failure() error {
	for _, p := range m.Parts() {
		if p.State == condition.Failed {
			return fmt.Errorf("listener %s: %s; %s", p.Name, p.Cause, p.Fix)
		}
	}
	return nil
}

// IsOneSided reports whether other nodes have logged in to this node since its own logins began to fail. The fault is
// then not that of the whole cluster.
func (m Monitor) IsOneSided() bool {
	for _, l := range m.listeners {
		visited := l.visited.Load()
		for _, p := range l.state.Load().failed() {
			if visited != nil && visited.After(p.since) {
				return true
			}
		}
	}
	return false
}

// WhyNeverAccepted returns on which listener no login has worked since the node started, or "". It has no grace period,
// because a rolling restart would use that time to spread a wrong password to the next node.
func (m Monitor) WhyNeverAccepted() string {
	for _, l := range m.listeners {
		state := l.state.Load()
		inDoubt := slices.ContainsFunc(l.peers(), func(peer Peer) bool {
			p := state.of(peer)
			return p.checked.IsZero() || p.result == loginRejected || p.hasFailed()
		})
		if inDoubt && !state.hasWorked {
			return "no other node has accepted this node's login on the listener " + l.name
		}
	}
	return ""
}
