package cert

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
)

// Signed reports whether a CA's name and key have signed a certificate. It checks nothing else, such as the dates.
func Signed(ca, c *x509.Certificate) bool {
	return bytes.Equal(ca.RawSubject, c.RawIssuer) &&
		ca.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// Chain returns a certificate and its issuers, as far towards the root as the candidates reach.
func Chain(c *x509.Certificate, candidates []*x509.Certificate) []*x509.Certificate {
	chain := []*x509.Certificate{c}
	for len(chain) < maxChain && !Signed(c, c) {
		at := slices.IndexFunc(candidates, func(ca *x509.Certificate) bool { return Signed(ca, c) })
		if at < 0 {
			break
		}
		c = candidates[at]
		chain = append(chain, c)
	}
	return chain
}

// EncodePEM returns certificates as a PEM file has them.
func EncodePEM(certs ...*x509.Certificate) (text []byte) {
	for _, c := range certs {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return text
}

// Fingerprint returns the SHA-256 digest of a certificate, in hexadecimal.
func Fingerprint(c *x509.Certificate) string {
	sum := sha256.Sum256(c.Raw)
	return hex.EncodeToString(sum[:])
}

// VerifyKeystore returns an error unless a peer that trusts some CAs accepts a keystore's certificate from a server and
// from a client, from now until the certificate expires.
func VerifyKeystore(keystore []byte, trusted []*x509.Certificate, now time.Time) error {
	chains, err := ParseClientKeys(keystore, nil, Setting{}, Setting{})
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	for _, ca := range trusted {
		roots.AddCert(ca)
	}
	for _, at := range []time.Time{now, chains[0].Leaf.NotAfter} {
		for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
			options := x509.VerifyOptions{Roots: roots, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{usage}}
			if r := verifyChain(chains[0], options); r != nil {
				return r.err
			}
		}
	}
	return nil
}

// Trust returns the certificates that the next handshake would use. It never waits long for I/O.
func (s *Store) Trust(of string) condition.Trust {
	s.catchUp()
	m := s.current.Load()
	t := condition.Trust{Of: of}
	for _, c := range slices.Concat(m.presented...) {
		t.Presented = append(t.Presented, Fingerprint(c.Certificate))
	}
	for _, c := range m.trusted {
		t.Trusted = append(t.Trusted, Fingerprint(c.Certificate))
	}
	return t
}
