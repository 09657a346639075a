package auth

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/cert"
)

// peersOn returns how this node and the other registered nodes connect to each other on a listener.
func (set *Set) peersOn(listener string) cert.Peers {
	s := set.cfg.Settings
	img := set.cfg.Image()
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
		return cert.Peers{Host: set.controllerHost(img), Dialed: otherControllers}
	case listener == s.InterBroker() && otherBrokers:
		if self, registered := img.Broker(s.NodeID()); registered {
			endpoint, _ := self.Endpoint(listener)
			return cert.Peers{Host: endpoint.Host, Dialed: true, Symmetric: true}
		}
	}
	return cert.Peers{}
}

// controllerHost returns the host at which other nodes reach this controller, or "" until it is known.
func (set *Set) controllerHost(img *image.Image) string {
	s := set.cfg.Settings
	for _, v := range s.Voters() {
		if v.ID == s.NodeID() {
			return v.Host
		}
	}
	if self, registered := img.Controller(s.NodeID()); registered {
		endpoint, _ := self.Endpoint(s.Controllers())
		return endpoint.Host
	}
	return ""
}

// RejectedByPeers reports whether other nodes would reject a certificate that this one uses.
func (set *Set) RejectedByPeers() bool {
	for name, g := range set.listeners {
		if g.certs != nil && g.certs.Rejected(set.peersOn(name), time.Now()) {
			return true
		}
	}
	return false
}
