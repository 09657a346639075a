package cert

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"time"
)

// Peers describes the connections between a node and the other nodes on one listener. The zero value means none.
//
// A node cannot read the truststores of its peers, so it verifies its certificates with its own. That may hold only
// the CAs of the other side. A failure therefore counts only if the files that the node started with passed the same
// check, or if the listener is Symmetric.
type Peers struct {
	Host      string // at which they connect to this node; "" if they do not
	Dialed    bool   // this node connects to them
	Symmetric bool   // they verify this node as it verifies them
}

// rejection is a certificate that fails verification, and the reason.
type rejection struct {
	leaf *x509.Certificate
	err  error
	// doubtful means that the node has never trusted the issuer, so its truststore may differ from those of its peers.
	doubtful bool
	// lostCA means that the truststore with which the node started accepts the certificate, so the fault is in the new
	// truststore.
	lostCA     bool
	truststore string // its file or property; "" for the system's CAs
}

func (r *rejection) isCertain() bool { return r != nil && !r.doubtful }

// Rejected reports whether peers would reject the certificates that are in use.
func (s *Store) Rejected(peers Peers, now time.Time) bool {
	return s.rejectionBy(peers, s.current.Load(), now).isCertain()
}

// VerifyHost returns an error if the listener has certificates, and none of them names a host.
func (s *Store) VerifyHost(host string) (err error) {
	for _, chain := range slices.Backward(s.current.Load().server.Certificates) {
		if err = chain.Leaf.VerifyHostname(host); err == nil {
			break
		}
	}
	return err
}

// rejectionBy returns why peers would reject the certificates of m, or nil.
func (s *Store) rejectionBy(peers Peers, m *material, now time.Time) *rejection {
	for _, verify := range []func(*material, time.Time) *rejection{peers.verifyServer, peers.verifyClient} {
		r := verify(m, now)
		if r == nil {
			continue
		}
		if len(m.trusted) > 0 {
			r.truststore = m.trusted[0].source
		}
		if verify(s.initial, s.opened) == nil {
			withFirstCAs := *m
			withFirstCAs.roots = s.initial.roots
			r.lostCA = verify(&withFirstCAs, now) == nil
			return r
		}
		if peers.Symmetric && !r.mayBePinned() {
			r.doubtful = errors.As(r.err, new(x509.UnknownAuthorityError))
			return r
		}
	}
	return nil
}

// mayBePinned reports whether the certificate is self-signed, and only lacks an entry in the node's own truststore.
func (r *rejection) mayBePinned() bool {
	leaf := stored{Certificate: r.leaf}
	return leaf.issued(leaf) && errors.As(r.err, new(x509.UnknownAuthorityError))
}

// verifyServer verifies the certificate that a peer gets when it connects.
func (p Peers) verifyServer(m *material, now time.Time) *rejection {
	chains := m.server.Certificates
	if p.Host == "" || len(chains) == 0 {
		return nil
	}
	served := 0
	if net.ParseIP(p.Host) == nil { // a handshake selects by SNI, which has no IP addresses
		namesHost := func(c tls.Certificate) bool { return c.Leaf.VerifyHostname(p.Host) == nil }
		served = max(0, slices.IndexFunc(chains, namesHost))
	}
	options := x509.VerifyOptions{Roots: m.roots, CurrentTime: now}
	if m.verify {
		options.DNSName = p.Host
	}
	return verifyChain(chains[served], options)
}

// verifyClient verifies that the node has a certificate for a peer that requests one.
func (p Peers) verifyClient(m *material, now time.Time) (r *rejection) {
	if !p.Dialed || m.server.ClientAuth == tls.NoClientCert {
		return nil
	}
	const usage = x509.ExtKeyUsageClientAuth
	options := x509.VerifyOptions{Roots: m.roots, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage}}
	for _, chain := range preferring(m.chains, usage) {
		if r = verifyChain(chain, options); r == nil {
			break
		}
	}
	return r
}

func verifyChain(chain tls.Certificate, options x509.VerifyOptions) *rejection {
	options.Intermediates = x509.NewCertPool()
	for _, der := range chain.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			options.Intermediates.AddCert(c)
		}
	}
	if _, err := chain.Leaf.Verify(options); err != nil {
		return &rejection{leaf: chain.Leaf, err: err}
	}
	return nil
}
