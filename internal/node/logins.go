package node

import (
	"context"
	"fmt"

	"ottla.dev/ottla/internal/node/logincheck"
)

// newLoginMonitor builds the monitor of this node's logins to the other nodes.
func (n *Node) newLoginMonitor() logincheck.Monitor {
	return logincheck.New(logincheck.Config{
		Settings:       n.cfg.Settings,
		Controllers:    n.controllerPeers,
		Brokers:        n.brokerPeers,
		Dial:           n.trialDial,
		RequestTimeout: quorumTimeouts(n.cfg.Settings).Request,
		Log:            n.log(nodeLogger),
	})
}

// monitorLogins runs before the node waits for the controllers, because a failed login makes that wait endless.
func (n *Node) monitorLogins(context.Context) error {
	n.logins.Register(&n.operations, n.cfg.Settings.InterBroker())
	n.runs.Go(func() { n.logins.Run(n.background) })
	return nil
}

// controllerPeers returns the other voters, or the bootstrap servers while the voters are unknown.
func (n *Node) controllerPeers() (peers []logincheck.Peer) {
	s := n.cfg.Settings
	voters := n.staticVoters()
	if n.started.Load() && n.migration == nil {
		voters = n.currentVoters()
	}
	for _, v := range voters {
		if v.ID != s.NodeID() {
			peers = append(peers, logincheck.Peer{Name: fmt.Sprint("controller ", v.ID), Addr: v.Address()})
		}
	}
	if len(voters) == 0 {
		for _, addr := range s.BootstrapServers() {
			peers = append(peers, logincheck.Peer{Name: "the controller", Addr: addr})
		}
	}
	return peers
}

// brokerPeers returns the other unfenced brokers.
func (n *Node) brokerPeers() (peers []logincheck.Peer) {
	if !n.started.Load() { // dynamic configs may still replace the credentials
		return nil
	}
	s := n.cfg.Settings
	for b := range n.Image().Brokers() {
		if endpoint, ok := b.Endpoint(s.InterBroker()); ok && !b.Fenced && b.ID != s.NodeID() {
			peers = append(peers, logincheck.Peer{
				Name:    fmt.Sprint("broker ", b.ID),
				Addr:    endpoint.Address(),
				Serving: true,
			})
		}
	}
	return peers
}
