package cert

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/big"
	"net"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
)

// A host leaves the cluster with its certificate on its disk. All nodes may share one subject, and no ACL applies to a
// super user, so the certificate itself is denied, in the handshake, by ottla.ssl.denied.certificates.

// ErrDenied is wrapped by the error for a certificate in ottla.ssl.denied.certificates.
var ErrDenied = fmt.Errorf("the certificate is in %s", config.OttlaSSLDeniedCertificates)

// DenyHost returns the denial of all certificates for a host that a CA of this package has issued until now.
func DenyHost(host string, now time.Time) config.Denial {
	return config.Denial{Host: host, Before: now.Add(-backdated).Truncate(time.Second)}
}

// DenyKeystore returns the denial of the certificate in a PEM keystore.
func DenyKeystore(keystore []byte) (config.Denial, error) {
	chains, err := ParseClientKeys(keystore, nil, Setting{}, Setting{})
	if err != nil {
		return config.Denial{}, err
	}
	return config.Denial{Serial: chains[0].Leaf.SerialNumber}, nil
}

// DenyCA returns the denial of all certificates that depend on a CA. A serial number would not do, because a small one
// may also belong to a certificate of another CA. So the entry is the CA's fingerprint, which is longer than any serial
// number.
func DenyCA(ca *x509.Certificate) config.Denial { return config.Denial{Serial: digest(ca.Raw)} }

func digest(der []byte) *big.Int {
	sum := sha256.Sum256(der)
	return new(big.Int).SetBytes(sum[:])
}

// checkDenials gets a certificate, and the DER of each certificate in its chains.
func checkDenials(denials []config.Denial, c *x509.Certificate, chains [][]byte) error {
	if len(denials) == 0 {
		return nil
	}
	numbers := []*big.Int{c.SerialNumber}
	for _, der := range chains {
		numbers = append(numbers, digest(der))
	}
	for _, d := range denials {
		isEntry := func(n *big.Int) bool { return d.Serial != nil && d.Serial.Cmp(n) == 0 }
		if slices.ContainsFunc(numbers, isEntry) || c.NotBefore.Before(d.Before) && names(c, d.Host) {
			return fmt.Errorf("%w, as %s", ErrDenied, d)
		}
	}
	return nil
}

// names ignores wildcards, because a certificate for *.example.com does not belong to one host.
func names(c *x509.Certificate, host string) bool {
	if ip := net.ParseIP(host); ip != nil {
		return slices.ContainsFunc(c.IPAddresses, ip.Equal)
	}
	return slices.ContainsFunc(c.DNSNames, func(name string) bool { return strings.EqualFold(name, host) })
}

// CheckPeer returns an error if the other side of a connection has a certificate that is denied by now.
func (s *Store) CheckPeer(state *tls.ConnectionState) error {
	if len(state.PeerCertificates) == 0 {
		return nil
	}
	// A peer can leave its CA out of the chain that it sends, but not out of the verified chains.
	var chains [][]byte
	for _, c := range slices.Concat(state.PeerCertificates, slices.Concat(state.VerifiedChains...)) {
		chains = append(chains, c.Raw)
	}
	return checkDenials(*s.denied.Load(), state.PeerCertificates[0], chains)
}

// CheckOwn returns an error if some settings would deny the Store's own certificate, which cuts the node off.
func (s *Store) CheckOwn(settings *config.Config) error {
	for _, chain := range s.current.Load().chains {
		if err := checkDenials(settings.DeniedCertificates(), chain.Leaf, chain.Certificate); err != nil {
			return fmt.Errorf("node %d would be cut off: %w; stop the node, or give it a new certificate",
				settings.NodeID(), err)
		}
	}
	return nil
}

// rejectDenied adds CheckPeer to the handshakes of a server or a client.
func (s *Store) rejectDenied(c *tls.Config) {
	verify := c.VerifyConnection
	c.VerifyConnection = func(state tls.ConnectionState) error {
		if err := s.CheckPeer(&state); err != nil || verify == nil {
			return err
		}
		return verify(state)
	}
}
