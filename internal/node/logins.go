package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
)

const (
	// loginOperation does nothing, but needs the ClusterAction right.
	loginOperation = "login.check"
	loginTimeout   = 5 * time.Second
)

// A loginMonitor finds out whether the other nodes accept this node. Say an operator changes the password of the
// brokers' SCRAM user. Replication continues on the open connections, and stops at the next restart, perhaps weeks
// later. The errors of the node's own requests would show that too late, so the monitor logs in to each node on new
// connections. It uses dialTo, as replica fetchers, coordinators, the controller link and Raft do.
type loginMonitor struct {
	listeners []*listenerLogins // set before the monitor starts
	wake      chan struct{}     // capacity 1; signals that the node has started, and so knows the other brokers
}

// listenerLogins has the results of this node's logins to one listener of the other nodes.
type listenerLogins struct {
	name  string
	peers func() []loginPeer

	state atomic.Pointer[loginState] // written only by watchLogins
	// visited is the time of the last login of another node's monitor to this node; nil before the first.
	visited atomic.Pointer[time.Time]
}

// newLoginMonitor returns a monitor for the listeners on which a login can fail.
func (n *Node) newLoginMonitor() loginMonitor {
	s := n.cfg.Settings
	m := loginMonitor{wake: make(chan struct{}, 1)}
	_, hasACLs := s.Authorizer()
	add := func(name string, peers func() []loginPeer) {
		if protocol := s.Protocol(name); hasACLs || config.UsesTLS(protocol) || config.UsesSASL(protocol) {
			l := &listenerLogins{name: name, peers: peers}
			l.state.Store(new(loginState))
			m.listeners = append(m.listeners, l)
		}
	}
	add(s.Controllers(), n.controllerPeers)
	if s.IsBroker() {
		add(s.InterBroker(), n.brokerPeers)
	}
	return m
}

// monitorLogins runs before the node waits for the controllers, because a failed login makes that wait endless.
func (n *Node) monitorLogins(context.Context) error {
	n.logins.serve(&n.operations, n.cfg.Settings.InterBroker())
	if len(n.logins.listeners) > 0 {
		n.runs.Go(func() { n.watchLogins(n.background) })
	}
	return nil
}

// serve adds the operation that the monitors of other nodes call on a listener.
func (m loginMonitor) serve(table *operation.Table, listener string) {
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

// controllerPeers returns the other voters, or the bootstrap servers while the voters are unknown.
func (n *Node) controllerPeers() (peers []loginPeer) {
	s := n.cfg.Settings
	voters := n.staticVoters()
	if n.started.Load() && n.migration == nil {
		voters = n.currentVoters()
	}
	for _, v := range voters {
		if v.ID != s.NodeID() {
			peers = append(peers, loginPeer{name: fmt.Sprint("controller ", v.ID), addr: v.Address()})
		}
	}
	if len(voters) == 0 {
		for _, addr := range s.BootstrapServers() {
			peers = append(peers, loginPeer{name: "the controller", addr: addr})
		}
	}
	return peers
}

// brokerPeers returns the other unfenced brokers.
func (n *Node) brokerPeers() (peers []loginPeer) {
	if !n.started.Load() { // dynamic configs may still replace the credentials
		return nil
	}
	s := n.cfg.Settings
	for b := range n.Image().Brokers() {
		if endpoint, ok := b.Endpoint(s.InterBroker()); ok && !b.Fenced && b.ID != s.NodeID() {
			peers = append(peers, loginPeer{name: fmt.Sprint("broker ", b.ID), addr: endpoint.Address(), serving: true})
		}
	}
	return peers
}

func (n *Node) watchLogins(ctx context.Context) {
	tick := time.NewTicker(loginRetry)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.logins.wake:
		case <-tick.C:
		}
		var wg sync.WaitGroup
		for _, l := range n.logins.listeners {
			wg.Go(func() { n.checkLogins(ctx, l) })
		}
		wg.Wait()
	}
}

// checkLogins logs in to each peer whose check is due, and publishes the results.
func (n *Node) checkLogins(ctx context.Context, l *listenerLogins) {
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
				logins[i] = before.after(n.tryLogin(ctx, l.name, peer.addr), now)
				n.logLogin(l.name, before, &logins[i])
			})
		}
	}
	wg.Wait()
	accepted := slices.ContainsFunc(logins, func(p peerLogin) bool { return p.result == loginAccepted })
	l.state.Store(&loginState{logins: logins, hasWorked: previous.hasWorked || accepted})
}

// tryLogin connects to a node and sends one request. The request tests the ClusterAction right, and with TLS 1.3 a
// client learns only from a read that its certificate was rejected.
func (n *Node) tryLogin(ctx context.Context, listener, addr string) loginAttempt {
	ctx, cancel := context.WithTimeout(ctx, max(loginTimeout, quorumTimeouts(n.cfg.Settings).Request))
	defer cancel()
	dial, connected := n.trialDial(listener)
	conn, err := wire.Dial(ctx, dial, addr, wire.ClientConfig{ClientID: "ottla-probe"})
	if err == nil {
		defer conn.Close()
		_, err = operation.Call[struct{}](ctx, controllerConn{conn}, loginOperation, struct{}{})
	}
	if !*connected || ctx.Err() != nil {
		return loginAttempt{result: loginUnknown}
	}
	return judgeLogin(err)
}

// logLogin warns of a failed login at a limited rate, and reports its repair.
func (n *Node) logLogin(listener string, before peerLogin, now *peerLogin) {
	log := n.log(nodeLogger).With("listener", listener, "peer", now.name, "address", now.addr)
	switch {
	case now.hasFailed() && now.checked.Sub(now.warned) >= loginWarningInterval:
		now.warned = now.checked
		log.Warn("cannot log in to another node; "+now.fix, "error", now.cause)
	case before.hasFailed() && now.result == loginAccepted:
		log.Info("the login to another node works again")
	}
}

// parts returns a part for each listener on which this node connects to others.
func (m loginMonitor) parts() (parts []condition.Part) {
	for _, l := range m.listeners {
		if state := l.state.Load(); len(state.logins) > 0 {
			parts = append(parts, state.part(l.name))
		}
	}
	return parts
}

// hasFailed reports whether a login has been failing for longer than its grace period.
func (m loginMonitor) hasFailed() bool {
	return slices.ContainsFunc(m.listeners, func(l *listenerLogins) bool { return len(l.state.Load().failed()) > 0 })
}

// failure returns the first login that has been failing for longer than its grace period, or nil.
func (m loginMonitor) failure() error {
	for _, p := range m.parts() {
		if p.State == condition.Failed {
			return fmt.Errorf("listener %s: %s; %s", p.Name, p.Cause, p.Fix)
		}
	}
	return nil
}

// isOneSided reports whether other nodes have logged in to this node since its own logins began to fail. The fault is
// then not that of the whole cluster.
func (m loginMonitor) isOneSided() bool {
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

// whyNeverLoggedIn returns why a kind of login has not worked since the node started, or "". It has no grace period,
// because a rolling restart would use that time to spread a wrong password to the next node.
func (n *Node) whyNeverLoggedIn() string {
	for _, l := range n.logins.listeners {
		state := l.state.Load()
		inDoubt := slices.ContainsFunc(l.peers(), func(peer loginPeer) bool {
			p := state.of(peer)
			return p.checked.IsZero() || p.result == loginRejected || p.hasFailed()
		})
		if inDoubt && !state.hasWorked {
			return "no other node has accepted this node's login on the listener " + l.name
		}
	}
	for _, g := range n.security.listeners {
		for _, p := range g.signingKeyParts() {
			if p.State != condition.Working {
				return "the listener " + g.name + " has no OAuth signing keys (JWKS)"
			}
		}
	}
	return ""
}
