package cert

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"slices"
	"time"
)

// CA is a private certificate authority, for a cluster that does not need publicly trusted
// certificates.
type CA struct {
	Certificate *x509.Certificate
	key         crypto.Signer
	issuers     []*x509.Certificate // of an intermediate CA
}

// NewCA creates a self-signed CA with the given name and lifetime.
func NewCA(name string, now time.Time, lifetime time.Duration) (*CA, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		NotBefore:             now.Add(-backdated),
		NotAfter:              now.Add(lifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	ca := &CA{key: key}
	ca.Certificate, err = sign(template, template, key.Public(), key)
	return ca, err
}

// backdated is how long before its creation a certificate becomes valid, to tolerate clock skew.
const backdated = time.Hour

// ParseCA parses the output of CertificatePEM and KeyPEM. Among several certificates, the key selects the CA.
func ParseCA(certificate, key []byte) (*CA, error) {
	certs, err := pemCertificates(certificate)
	if err != nil {
		return nil, err
	}
	private, err := pemKey(key, "")
	if err != nil {
		return nil, err
	}
	signer, ok := private.(crypto.Signer)
	at := slices.IndexFunc(certs, func(c *x509.Certificate) bool { return c.IsCA && matches(private, c) })
	if !ok || at < 0 {
		return nil, fmt.Errorf("%s is not a CA certificate, or does not match the private key", certs[0].Subject)
	}
	return &CA{Certificate: certs[at], key: signer, issuers: Chain(certs[at], certs)[1:]}, nil
}

// Chain returns the CA's certificate, and its issuers if the file had any.
func (ca *CA) Chain() []*x509.Certificate {
	return append([]*x509.Certificate{ca.Certificate}, ca.issuers...)
}

// NotAfter returns when the first certificate of the CA's chain expires.
func (ca *CA) NotAfter() time.Time {
	byExpiry := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
	return slices.MinFunc(ca.Chain(), byExpiry).NotAfter
}

// CertificatePEM returns the CA's chain, for use in truststores.
func (ca *CA) CertificatePEM() []byte { return EncodePEM(ca.Chain()...) }

// KeyPEM returns the CA's private key.
func (ca *CA) KeyPEM() ([]byte, error) { return keyPEM(ca.key) }

// Issue creates a key and a certificate for subject, with hosts (DNS names or IP addresses) as its
// alternative names. It returns them in PEM format: the key first, then the chain. The certificate
// is valid for both server and client authentication.
func (ca *CA) Issue(subject pkix.Name, hosts []string, now time.Time, lifetime time.Duration) ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:               subject,
		NotBefore:             now.Add(-backdated),
		NotAfter:              now.Add(lifetime),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, h)
		}
	}
	c, err := sign(template, ca.Certificate, key.Public(), ca.key)
	if err != nil {
		return nil, err
	}
	out, err := keyPEM(key)
	if err != nil {
		return nil, err
	}
	return slices.Concat(out, EncodePEM(c), ca.CertificatePEM()), nil
}

func sign(template, parent *x509.Certificate, public crypto.PublicKey, key crypto.Signer) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	template.SerialNumber = serial
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

func keyPEM(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}
