package servecmd

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/security/cert"
)

// This file has the one function through which all commands issue certificates, and its checks of the CA.

func readCA(certificatePath, keyPath string) (*cert.CA, error) {
	certificate, err := os.ReadFile(certificatePath)
	if err != nil {
		return nil, fmt.Errorf("reading the CA certificate: %w", err)
	}
	key, err := os.ReadFile(keyPath)
	if err != nil {
		return nil, fmt.Errorf("reading the CA key: %w", err)
	}
	ca, err := cert.ParseCA(certificate, key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", certificatePath, err)
	}
	return ca, nil
}

// sign issues a certificate that ends with its CA at the latest. It fails if a peer that trusts the CA would reject the
// certificate, for example because the CA is restricted to other names.
func (c *certificates) sign(name string, hosts []string, lifetime time.Duration) ([]byte, error) {
	now := time.Now()
	for _, ca := range c.ca.Chain() {
		if now.Before(ca.NotBefore) || now.After(ca.NotAfter) {
			return nil, fmt.Errorf("the CA %s is valid only from %s to %s; %s", ca.Subject,
				ca.NotBefore.UTC().Format(time.RFC3339), ca.NotAfter.UTC().Format(time.RFC3339), c.remedy())
		}
	}
	keystore, err := c.ca.Issue(pkix.Name{CommonName: name}, hosts, now, min(lifetime, c.ca.NotAfter().Sub(now)))
	if err != nil {
		return nil, err
	}
	chain := c.ca.Chain()
	if err := cert.VerifyKeystore(keystore, chain[len(chain)-1:], now); err != nil {
		return nil, fmt.Errorf("the CA %s cannot issue a valid certificate: %w", c.ca.Certificate.Subject, err)
	}
	return keystore, nil
}

// remedy returns what to do about a CA that expires.
func (c *certificates) remedy() string {
	if c.replacement == "" {
		return "replace the CA"
	}
	return "replace the CA, starting with `" + c.replacement + "`"
}

// warnOfExpiry reports certificates that are shorter than --days.
func (c *certificates) warnOfExpiry(h command.Host) {
	if end := c.ca.NotAfter(); time.Until(end) < c.validity() {
		h.Warn("the certificates end with their CA, on %s; before then, %s",
			end.UTC().Format(time.DateOnly), c.remedy())
	}
}

// checkSameCA keeps `tls init` from issuing with a CA that was exchanged or deleted, and that the holders of the
// directory's certificates therefore do not trust. One certificate of a CA in ca.pem is enough, because a replacement
// leaves certificates of the old CA behind.
func (c *certificates) checkSameCA() error {
	trusted := readCertificates(c.path(caFile))
	entries, _ := os.ReadDir(c.dir) // a new directory has no certificates
	var foreign string
	for _, entry := range entries {
		name, isProperties := strings.CutSuffix(entry.Name(), ".properties")
		chain := readCertificates(c.path(name + ".pem"))
		switch {
		case !isProperties || len(chain) == 0:
		case isSignedByAny(trusted, chain[0]):
			return nil
		default:
			foreign = c.path(name + ".pem")
		}
	}
	if foreign == "" {
		return nil
	}
	return fmt.Errorf("%s lacks the CA of %s, so the nodes would reject a new certificate\n"+
		"Put the cluster's CA back. To replace it, keep both CAs in %s until all certificates are renewed",
		c.path(caFile), foreign, caFile)
}

func isSignedByAny(cas []*x509.Certificate, c *x509.Certificate) bool {
	return slices.ContainsFunc(cas, func(ca *x509.Certificate) bool { return cert.Signed(ca, c) })
}
