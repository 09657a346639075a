package servecmd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/security/cert"
)

// An operator puts another CA into the directory, or uses a copy of the directory from before the CA was replaced, and
// renews. The nodes would load certificates that their peers and clients reject. This file has the checks that precede
// the first write of every run that issues a certificate.

// probeTimeout is how long a run waits for the certificate of a node, which need not be running.
const probeTimeout = 3 * time.Second

// checkIssue loads the CA if this run issues a certificate, and tries it.
func (c *initCommand) checkIssue(ctx context.Context) error {
	nodes := slices.DeleteFunc(slices.Clone(c.plan.Nodes), func(n plannedNode) bool {
		return !c.reissues(n) && !command.IsMissing(c.path(n.name(), keystoreFile))
	})
	isNew := c.adminPassword != ""
	if len(nodes) == 0 || isNew && command.IsMissing(c.path(caFile)) {
		return nil
	}
	if err := c.loadCA(); err != nil {
		return err
	}
	keystores, err := c.issueAll(nodes)
	if err != nil {
		return err
	}
	if isNew {
		err = checkRoot(c.authority.ca, c.path(caFile))
	} else {
		err = c.checkTruststores(keystores[0])
	}
	// Only a replaced certificate can cut off a node that works, so other runs contact no host.
	if err == nil && !isNew && slices.ContainsFunc(nodes, c.reissues) {
		accepted := []*x509.Certificate{c.authority.ca.Certificate}
		if r := c.plan.CAReplacement; r.Stage == stageIssue {
			accepted = append(accepted, r.oldCAs()...)
		}
		err = c.checkRunningCA(ctx, accepted)
	}
	if err == nil {
		c.authority.warnOfExpiry(c.Host)
	}
	return err
}

// issueAll returns a keystore for each node.
func (c *initCommand) issueAll(nodes []plannedNode) (keystores [][]byte, _ error) {
	for _, ca := range c.authority.ca.Chain() {
		if slices.Contains(c.plan.Denied, cert.DenyCA(ca).String()) {
			return nil, fmt.Errorf("the CA %s has been replaced, and the nodes deny its certificates", ca.Subject)
		}
	}
	for _, n := range nodes {
		keystore, err := c.authority.sign(nodeSubject, c.plan.certificateNames(n), c.authority.validity())
		if err != nil {
			return nil, err
		}
		keystores = append(keystores, keystore)
	}
	return keystores, nil
}

// checkRoot rejects an intermediate CA without its root, because OpenSSL and so librdkafka trust only a root.
func checkRoot(ca *cert.CA, path string) error {
	chain := ca.Chain()
	if last := chain[len(chain)-1]; !cert.Signed(last, last) {
		return fmt.Errorf("%s lacks the CA %s; append all certificates up to the root, which clients such as kcat need",
			path, last.Issuer)
	}
	return nil
}

// truststores returns the paths of all files into which `ottla init` writes the CA.
func (c *initCommand) truststores() []string {
	paths := []string{c.path(caFile)}
	for _, n := range c.plan.Nodes {
		paths = append(paths, c.path(n.name(), caFile))
	}
	return append(paths, c.path(scraper, caFile), c.path(adminFile))
}

func (c *initCommand) checkTruststores(keystore []byte) error {
	for _, path := range c.truststores() {
		trusted := readCertificates(path)
		if len(trusted) == 0 { // the file is missing, or an edit has moved the CA to another file
			continue
		}
		if err := cert.VerifyKeystore(keystore, trusted, time.Now()); err != nil {
			return fmt.Errorf("%s does not trust the CA in %s, and would reject its certificates (%w)\n%s",
				path, c.path(caFile), err, c.exchangedCA())
		}
	}
	return nil
}

// exchangedCA returns the advice for a directory whose ca.pem is not the cluster's.
func (c *initCommand) exchangedCA() string {
	return fmt.Sprintf("Put the cluster's %s and %s back. To change to this CA instead, rename its files to %s and "+
		"%s, and run `%s`", caFile, caKeyFile, newCAFile, newCAKeyFile, c.stageCommand(stageTrust))
}

// checkRunningCA fails if a node presents a certificate of `ottla init` that none of the CAs has signed. It needs no
// login, and passes a node that it cannot reach, so that expired certificates can be renewed.
func (c *initCommand) checkRunningCA(ctx context.Context, cas []*x509.Certificate) error {
	if c.offline {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	presented := make([]*x509.Certificate, len(c.plan.Nodes))
	var probes sync.WaitGroup
	for i, n := range c.plan.Nodes {
		probes.Go(func() { presented[i] = presentedAt(ctx, n.address(clientPort)) })
	}
	probes.Wait()
	for i, leaf := range presented {
		if leaf != nil && leaf.Subject.CommonName == nodeSubject && !isSignedByAny(cas, leaf) {
			return fmt.Errorf("the node at %s has a certificate of another CA, %s, so the cluster may reject the "+
				"files of %s\nUse the current copy of the directory. If the nodes trust this CA, add --offline",
				c.plan.Nodes[i].address(clientPort), leaf.Issuer, c.dir)
		}
	}
	return nil
}

// presentedAt returns a server's certificate, or nil. It completes the handshake, because a node logs an aborted one.
func presentedAt(ctx context.Context, address string) *x509.Certificate {
	dialer := tls.Dialer{Config: &tls.Config{
		InsecureSkipVerify: true, //nolint:gosec // nothing is sent, and the caller checks the certificate
		MinVersion:         tls.VersionTLS12,
	}}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates[0]
}
