package servecmd

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/security/cert"
)

// The CA expires, or its key has leaked. --replace-ca changes to another CA in three stages, so that each side of a
// connection trusts the other side's CA at all times. The operator names the stage, because only the operator knows
// when the applications are ready for the next stage.
//
// A stage collects its files before it writes any, and writes the plan last, so that a run that fails can be repeated.

// The values of --replace-ca, in their order.
const (
	stageTrust = "trust" // all truststores have both CAs, and the old CA issues
	stageIssue = "issue" // the new CA issues
	stageDrop  = "drop"  // the truststores have only the new CA, and the nodes deny the old CA
)

// The files that exist until the last stage. ca.key is always the key of the CA that issues.
const (
	newCAFile    = "new-ca.pem"
	newCAKeyFile = "new-ca.key"
	oldCAKeyFile = "old-ca.key"
)

// A caReplacement is the last replacement of the CA. Old and New are PEM chains that start with the issuing CA.
type caReplacement struct {
	Stage string `json:"stage"`
	Old   string `json:"old"` // without a root that the new CA shares
	New   string `json:"new"`
}

func (r caReplacement) oldCAs() []*x509.Certificate { return certificatesIn([]byte(r.Old)) }
func (r caReplacement) newCAs() []*x509.Certificate { return certificatesIn([]byte(r.New)) }

// edit returns what a truststore has in the replacement's stage, including the CAs that the operator has added.
func (r caReplacement) edit(trusted []*x509.Certificate) []*x509.Certificate {
	if r.Stage == stageDrop {
		return union(r.newCAs(), without(trusted, r.oldCAs()))
	}
	return union(trusted, r.newCAs())
}

// A caStage is one run of --replace-ca.
type caStage struct {
	*initCommand
	before, next caReplacement
	pending      map[string][]byte // the contents to write, by path
	edited       []string          // the paths of the truststores
}

func (c *initCommand) replaceCA(ctx context.Context) error {
	s := &caStage{initCommand: c, before: c.plan.CAReplacement, pending: map[string][]byte{}}
	s.next = s.before
	s.next.Stage = c.caStage
	switch last := s.before.Stage; {
	case c.caStage == stageTrust:
		return s.trust(ctx)
	case last == "" || last == stageDrop && c.caStage == stageIssue:
		return fmt.Errorf("%s has no new CA; start with `%s`", c.dir, c.stageCommand(stageTrust))
	case c.caStage == stageIssue:
		return s.issueCertificates(ctx)
	case last == stageTrust:
		return fmt.Errorf("the nodes' certificates are from the old CA; first run `%s`", c.stageCommand(stageIssue))
	}
	return s.drop(ctx)
}

// trust also leads back from the second stage, for an application that was not ready for the new certificates.
func (s *caStage) trust(ctx context.Context) error {
	old := union(s.before.oldCAs(), s.before.newCAs()) // nodes may trust a new CA that the operator has exchanged since
	if s.before.Stage == "" || s.before.Stage == stageDrop {
		old = s.currentCAs()
		if key, err := os.ReadFile(s.path(caKeyFile)); err == nil { // a lost key is a reason to replace the CA
			s.pending[s.path(oldCAKeyFile)] = key
		}
	}
	switch trusted := readCertificates(s.path(caFile)); {
	case len(old) == 0:
		return fmt.Errorf("%s has neither %s nor a node's certificate; put the cluster's CA back", s.dir, caFile)
	case len(trusted) > 0 && !slices.ContainsFunc(trusted, old[0].Equal):
		return fmt.Errorf("%s is not the CA of the nodes' certificates\n%s", s.path(caFile), s.exchangedCA())
	}
	chain, err := s.prepareNewCA(old[0])
	if err != nil {
		return err
	}
	s.next.Old = string(cert.EncodePEM(without(old, chain)...))
	s.next.New = string(cert.EncodePEM(chain...))
	if err := s.editTruststores(); err != nil {
		return err
	}
	if s.before.Stage == stageIssue {
		if err := s.issueWith(oldCAKeyFile, old); err != nil {
			return err
		}
	}
	if err := s.checkRunningCA(ctx, union(old, chain)); err != nil {
		return err
	}
	if err := s.write(); err != nil {
		return err
	}
	s.printTrust()
	return nil
}

// currentCAs returns the CA of the nodes' certificates, and its issuers.
func (s *caStage) currentCAs() (cas []*x509.Certificate) {
	for _, n := range s.plan.Nodes {
		if chain := readCertificates(s.path(n.name(), keystoreFile)); len(chain) > 0 {
			cas = union(cas, cert.Chain(chain[0], union(readCertificates(s.path(n.name(), caFile)), chain))[1:])
		}
	}
	if trusted := readCertificates(s.path(caFile)); len(cas) == 0 && len(trusted) > 0 {
		return cert.Chain(trusted[0], trusted)
	}
	return cas
}

// prepareNewCA returns the chain of the CA in new-ca.pem, or of a generated CA, once it has issued valid certificates.
func (s *caStage) prepareNewCA(old *x509.Certificate) ([]*x509.Certificate, error) {
	ca, err := s.readOrGenerateCA()
	if err != nil {
		return nil, err
	}
	hasOldKey := func(c *x509.Certificate) bool {
		return bytes.Equal(c.RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo)
	}
	const advice = "Put another CA there, or delete " + newCAFile + " and " + newCAKeyFile + " to have one generated"
	if slices.ContainsFunc(ca.Chain(), hasOldKey) {
		return nil, fmt.Errorf("%s has the old CA's key, or was issued by the old CA\n%s", s.path(newCAFile), advice)
	}
	s.authority.ca = ca
	s.authority.replacement = "" // it would name this command
	if _, err := s.issueAll(s.plan.Nodes); err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", s.path(newCAFile), err, advice)
	}
	return ca.Chain(), checkRoot(ca, s.path(newCAFile))
}

func (s *caStage) readOrGenerateCA() (*cert.CA, error) {
	certificate := s.path(newCAFile)
	key := s.path(newCAKeyFile)
	if !command.IsMissing(certificate) || !command.IsMissing(key) {
		return readCA(certificate, key)
	}
	// The name tells the two CAs apart in messages and in browsers.
	ca, err := cert.NewCA(caName+" "+time.Now().UTC().Format(time.DateTime), time.Now(), caValidity)
	if err != nil {
		return nil, err
	}
	s.pending[certificate] = ca.CertificatePEM()
	s.pending[key], err = ca.KeyPEM()
	return ca, err
}

func (s *caStage) issueCertificates(ctx context.Context) error {
	if err := s.editTruststores(); err != nil {
		return err
	}
	if err := s.issueWith(newCAKeyFile, s.next.newCAs()); err != nil {
		return err
	}
	if err := s.awaitNodes(ctx); err != nil {
		return err
	}
	if err := s.write(); err != nil {
		return err
	}
	s.printIssue()
	return nil
}

// issueWith makes the CA of a key file the issuing CA, and replaces the nodes' certificates from other CAs.
func (s *caStage) issueWith(keyFile string, cas []*x509.Certificate) error {
	key, err := os.ReadFile(s.path(keyFile))
	if err != nil {
		return fmt.Errorf("reading the CA key: %w", err)
	}
	if s.authority.ca, err = cert.ParseCA(cert.EncodePEM(cas...), key); err != nil {
		return fmt.Errorf("%s: %w", s.path(keyFile), err)
	}
	s.pending[s.path(caKeyFile)] = key
	nodes := slices.DeleteFunc(slices.Clone(s.plan.Nodes), func(n plannedNode) bool {
		chain := readCertificates(s.path(n.name(), keystoreFile))
		return len(chain) > 0 && cert.Signed(s.authority.ca.Certificate, chain[0])
	})
	keystores, err := s.issueAll(nodes)
	for i, keystore := range keystores {
		s.pending[s.path(nodes[i].name(), keystoreFile)] = keystore
	}
	if err == nil {
		s.authority.warnOfExpiry(s.Host)
	}
	return err
}

// drop also denies the old CA, because a truststore applies only to new connections. Besides, the new CA's root accepts
// the old CA if both CAs are intermediates of that root.
func (s *caStage) drop(ctx context.Context) error {
	var denials []string
	for _, ca := range s.next.oldCAs() {
		denials = append(denials, cert.DenyCA(ca).String())
		if !slices.Contains(s.plan.Denied, denials[len(denials)-1]) {
			s.plan.deny(cert.DenyCA(ca))
		}
	}
	if err := s.checkKeystores(); err != nil {
		return err
	}
	if err := s.editTruststores(); err != nil {
		return err
	}
	if err := s.awaitNodes(ctx); err != nil {
		return err
	}
	if err := s.denyInFiles(); err != nil {
		return err
	}
	if err := s.write(); err != nil {
		return err
	}
	if s.before.Stage != stageDrop { // afterwards, such files belong to the next replacement
		for _, name := range []string{oldCAKeyFile, newCAKeyFile, newCAFile} {
			if err := os.Remove(s.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	left, err := s.denyOldCA(ctx, denials)
	if err != nil {
		return fmt.Errorf("the running cluster still accepts the old CA: %w\nRepeat the command", err)
	}
	s.printDrop(left)
	return nil
}

// checkKeystores finds a certificate of the old CA that the operator could still copy to its host.
func (s *caStage) checkKeystores() error {
	for _, n := range s.plan.Nodes {
		path := s.path(n.name(), keystoreFile)
		if chain := readCertificates(path); len(chain) > 0 && isSignedByAny(s.next.oldCAs(), chain[0]) {
			return fmt.Errorf("%s is from the old CA; first run `%s`", path, s.stageCommand(stageIssue))
		}
	}
	return nil
}

// editTruststores edits the files that `ottla init` has written, the FILE arguments, and the properties files that the
// operator has put beside the written files, such as a copy of admin.properties for the services.
func (s *caStage) editTruststores() error {
	known := union(s.next.oldCAs(), s.next.newCAs())
	for _, path := range s.trustingFiles() {
		text, err := os.ReadFile(path)
		isArgument := slices.Contains(s.hosts, path)
		switch isMissing := errors.Is(err, fs.ErrNotExist) && !isArgument; {
		case isMissing && path == s.path(caFile):
			text = []byte(s.next.Old)
		case isMissing && (path == s.path(adminFile) || path == s.path(scraper, caFile)):
			continue
		case isMissing:
			text = s.pending[s.path(caFile)]
		case err != nil:
			return err
		}
		switch text, found := editTrust(text, known, s.next.edit); {
		case found:
			s.pending[path] = text
			s.edited = append(s.edited, path)
		case isArgument || filepath.Base(path) == caFile:
			return fmt.Errorf("%s has neither the old nor the new CA in PEM; if it names a file with the CA, "+
				"specify that file", path)
		}
	}
	return nil
}

// trustingFiles starts with the directory's ca.pem.
func (s *caStage) trustingFiles() []string {
	paths := s.truststores()
	var more []string
	for _, path := range paths {
		entries, _ := os.ReadDir(filepath.Dir(path)) // a node's directory may have been deleted
		for _, entry := range entries {
			if filepath.Ext(entry.Name()) == ".properties" && entry.Name() != serverFile {
				more = append(more, filepath.Join(filepath.Dir(path), entry.Name()))
			}
		}
	}
	for _, path := range slices.Concat(more, s.hosts) {
		if !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}
	return paths
}

// write keeps each file's mode and any symbolic link to the file, because an application may read the file.
func (s *caStage) write() error {
	for _, path := range slices.Sorted(maps.Keys(s.pending)) {
		target := path
		mode := fs.FileMode(0o600)
		if resolved, err := filepath.EvalSymlinks(path); err == nil {
			target = resolved
		}
		if info, err := os.Stat(target); err == nil {
			mode = info.Mode().Perm()
		}
		if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
			return err
		}
		if err := create(target, s.pending[path], mode, true); err != nil {
			return err
		}
	}
	s.plan.CAReplacement = s.next
	return s.writePlan()
}
