package auth

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A certificateCheck judges the certificates of a node that does not run, as its health would after a start. Say an
// operator copies the keystore of node 2 to node 1. The files are valid, but the other nodes reject the host name.
type certificateCheck struct {
	settings *config.Config
	now      time.Time
	faults   []certificateFault
}

// A certificateFault lists all listeners that have it, because they usually share one keystore.
type certificateFault struct {
	text        string
	listeners   []string
	blocksStart bool
}

func (f certificateFault) String() string {
	return "listener " + strings.Join(f.listeners, ", ") + ": " + f.text
}

func (c *certificateCheck) add(listener, text string, blocksStart bool) {
	i := slices.IndexFunc(c.faults, func(f certificateFault) bool { return f.text == text })
	if i < 0 {
		i = len(c.faults)
		c.faults = append(c.faults, certificateFault{text: text})
	}
	c.faults[i].listeners = append(c.faults[i].listeners, listener)
	c.faults[i].blocksStart = c.faults[i].blocksStart || blocksStart
}

func (c *certificateCheck) checkListener(fsys vfs.FS, name string) {
	store, err := cert.Open(fsys, c.settings, name)
	if err != nil {
		c.add(name, err.Error(), true)
		return
	}
	peers := configuredPeers(c.settings, name)
	isRejected := false
	for _, p := range store.PartsFor(peers, c.now) {
		if p.State != condition.Working {
			c.add(name, fmt.Sprintf("certificate %s: %s; %s", p.Name, p.Cause, p.Fix), p.BlocksStart)
			isRejected = isRejected || p.BlocksStart
		}
	}
	for _, l := range c.settings.Advertised() {
		if l.Name != name || l.Host == "" || isRejected {
			continue
		}
		if err := store.VerifyHost(l.Host); err != nil {
			c.add(name, fmt.Sprintf("clients that verify the advertised host reject the certificate: %v", err), false)
		}
	}
	c.checkPrincipal(name, store)
}

// checkPrincipal finds a node that the controllers would not authorize. It only warns, because an ACL may allow it.
func (c *certificateCheck) checkPrincipal(listener string, store *cert.Store) {
	s := c.settings
	a, hasACLs := s.Authorizer()
	isPrincipal := s.Protocol(listener) == "SSL" && s.For(listener, "").String(config.SSLClientAuth) != "none"
	if !hasACLs || a.AllowEveryone || listener != s.Controllers() || !isPrincipal || store.Leaf() == nil {
		return
	}
	who, err := store.Principal(&tls.ConnectionState{PeerCertificates: []*x509.Certificate{store.Leaf()}})
	if err == nil && !slices.Contains(a.SuperUsers, who.String()) {
		c.add(listener, fmt.Sprintf("the certificate's principal %s is not in %s, so the other nodes deny this node "+
			"unless an ACL allows it ClusterAction", who, config.SuperUsers), false)
	}
}

// configuredPeers is peersOn for a node without metadata, whose properties must show that it has peers.
func configuredPeers(s *config.Config, listener string) cert.Peers {
	hasPeers := !s.IsController() || len(s.Voters()) > 1 || len(s.BootstrapServers()) > 1
	hostIn := func(listeners []config.Listener) string {
		for _, l := range listeners {
			if l.Name == listener && !net.ParseIP(l.Host).IsUnspecified() {
				return l.Host
			}
		}
		return ""
	}
	switch {
	case !hasPeers:
	case listener == s.Controllers() && s.IsController():
		host := hostIn(s.AdvertisedControllers())
		if i := slices.IndexFunc(s.Voters(), func(v config.Voter) bool { return v.ID == s.NodeID() }); i >= 0 {
			host = s.Voters()[i].Host
		}
		return cert.Peers{Host: host, Dialed: true, Symmetric: true}
	case listener == s.InterBroker() && s.IsBroker():
		return cert.Peers{Host: hostIn(s.Advertised()), Dialed: true, Symmetric: true}
	}
	return cert.Peers{}
}

func (c *certificateCheck) warnings() (all []string) {
	for _, f := range c.faults {
		if !f.blocksStart {
			all = append(all, f.String())
		}
	}
	return all
}

func (c *certificateCheck) err() (err error) {
	for _, f := range c.faults {
		if f.blocksStart {
			err = errors.Join(err, errors.New(f.String()))
		}
	}
	return err
}
