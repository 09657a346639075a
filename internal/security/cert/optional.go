package cert

import (
	"crypto/tls"
	"crypto/x509"
)

// A client that logs in with a password may also have a certificate for another system, and curl sends it to every
// server that asks for one. With ssl.client.auth=requested, the handshake would fail. A server that takes both kinds of
// login therefore accepts any certificate in the handshake, and then ignores a certificate that it does not trust.

// OptionalServer is like Server, but a requested certificate is not verified. The server must pass the state of each
// connection through Trusted before it uses the certificate.
func (s *Store) OptionalServer() *tls.Config {
	c := s.Server()
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		server := s.latest().server
		if server.ClientAuth == tls.VerifyClientCertIfGiven {
			server = server.Clone()
			server.ClientAuth = tls.RequestClientCert
		}
		return server, nil
	}
	return c
}

// Trusted returns the state of a connection of OptionalServer, with a verified client certificate or with none.
func (s *Store) Trusted(state *tls.ConnectionState) *tls.ConnectionState {
	if state == nil || len(state.PeerCertificates) == 0 || len(state.VerifiedChains) > 0 {
		return state
	}
	checked := *state
	intermediates := x509.NewCertPool()
	for _, issuer := range state.PeerCertificates[1:] {
		intermediates.AddCert(issuer)
	}
	var untrusted error
	checked.VerifiedChains, untrusted = state.PeerCertificates[0].Verify(x509.VerifyOptions{
		Roots:         s.current.Load().roots,
		Intermediates: intermediates,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	if untrusted != nil {
		checked.PeerCertificates = nil
	}
	return &checked
}
