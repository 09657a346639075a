package node

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/cert"
)

// peersOn returns how this node and the other registered nodes connect to each other on a listener.
func (n *Node) peersOn(listener string) cert.Peers {
	s := n.cfg.Settings
	img := n.knownImage()
	otherBrokers := slices.ContainsFunc(slices.Collect(img.Brokers()), func(b *image.Broker) bool {
		return b.ID != s.NodeID()
	})
	otherControllers := len(s.Voters()) > 1 ||
		slices.ContainsFunc(slices.Collect(img.Controllers()), func(c *image.Controller) bool {
			return c.ID != s.NodeID()
		})

	switch {
	case listener == s.Controllers() && !s.IsController():
		return cert.Peers{Dialed: true}
	case listener == s.Controllers() && (otherBrokers || otherControllers):
		// It is not symmetric: the others may have another address for this node in their properties.
		return cert.Peers{Host: n.controllerHost(img), Dialed: otherControllers}
	case listener == s.InterBroker() && otherBrokers:
		if self, registered := img.Broker(s.NodeID()); registered {
			return cert.Peers{Host: hostOfListener(self.Endpoints, listener), Dialed: true, Symmetric: true}
		}
	}
	return cert.Peers{}
}

// controllerHost returns the host at which other nodes reach this controller, or "" until it is known.
func (n *Node) controllerHost(img *image.Image) string {
	s := n.cfg.Settings
	for _, v := range s.Voters() {
		if v.ID == s.NodeID() {
			return v.Host
		}
	}
	if self, registered := img.Controller(s.NodeID()); registered {
		return hostOfListener(self.Endpoints, s.Controllers())
	}
	return ""
}

func hostOfListener(endpoints []image.Endpoint, listener string) string {
	for _, e := range endpoints {
		if e.Name == listener {
			return e.Host
		}
	}
	return ""
}

// rejectedByPeers reports whether other nodes would reject a certificate that this one uses.
func (n *Node) rejectedByPeers() bool {
	for name, g := range n.security.listeners {
		if g.certs != nil && g.certs.Rejected(n.peersOn(name), time.Now()) {
			return true
		}
	}
	return false
}
