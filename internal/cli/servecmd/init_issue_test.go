package servecmd

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/testbed"
)

const day = 24 * time.Hour

// ownCA is a CA that an operator has made with another tool.
type ownCA struct {
	*x509.Certificate
	signer     *ecdsa.PrivateKey
	chain, key []byte // PEM
}

// newOwnCA returns a root if parent is nil. change may be nil.
func newOwnCA(parent *ownCA, change func(*x509.Certificate)) *ownCA {
	ca := &ownCA{signer: must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), Certificate: &x509.Certificate{
		Subject: pkix.Name{CommonName: rand.Text()}, NotBefore: time.Now().Add(-10 * day),
		NotAfter: time.Now().Add(1000 * day), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}}
	if change != nil {
		change(ca.Certificate)
	}
	if parent == nil {
		parent = ca
	}
	public := ca.signer.Public()
	der := must(x509.CreateCertificate(rand.Reader, ca.Certificate, parent.Certificate, public, parent.signer))
	ca.Certificate = must(x509.ParseCertificate(der))
	ca.chain = append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), parent.chain...)
	ca.key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(ca.signer))})
	return ca
}

// unusableCAs are trusted everywhere, and their certificates are rejected nevertheless.
func unusableCAs() map[string]*ownCA {
	expire := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-day) }
	restrict := func(c *x509.Certificate) { c.PermittedDNSDomains = []string{"example.org"} }
	forServers := func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }
	return map[string]*ownCA{
		"expired":          newOwnCA(nil, expire),
		"expired root":     newOwnCA(newOwnCA(nil, expire), nil),
		"not valid yet":    newOwnCA(nil, func(c *x509.Certificate) { c.NotBefore = time.Now().Add(day) }),
		"for other names":  newOwnCA(nil, restrict),
		"may not sign":     newOwnCA(nil, func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageCRLSign }),
		"only for servers": newOwnCA(nil, forServers),
	}
}

// try returns what the command prints to both streams.
func (d initDir) try(args ...string) (string, error) {
	var out strings.Builder
	cmd := NewInit(command.Host{Out: &out, Err: &out})
	cmd.SetArgs(append([]string{d.dir}, args...))
	cmd.SetOut(io.Discard)
	cmd.SetErr(io.Discard)
	err := cmd.ExecuteContext(d.t.Context())
	return out.String(), err
}

// refuses expects an error with the text want, and an unchanged directory.
func (d initDir) refuses(want string, args ...string) {
	d.t.Helper()
	before := d.contents()
	if _, err := d.try(args...); err == nil || !strings.Contains(err.Error(), want) {
		d.t.Errorf("%v: got the error %v, want one with %q", args, err, want)
	} else if !maps.Equal(before, d.contents()) {
		d.t.Errorf("%v has failed, but changed the directory", args)
	}
}

func (d initDir) contents() map[string]string {
	all := map[string]string{}
	_ = fs.WalkDir(os.DirFS(d.dir), ".", func(path string, e fs.DirEntry, _ error) error {
		if !e.IsDir() {
			all[path] = string(d.read(path))
		}
		return nil
	})
	return all
}

func (d initDir) write(path string, content []byte) {
	dir, name := filepath.Split(filepath.Join(d.dir, path))
	if err := writeDirectory(dir, map[string][]byte{name: content}); err != nil {
		d.t.Fatal(err)
	}
}

func (d initDir) remove(path string) {
	if err := os.RemoveAll(filepath.Join(d.dir, path)); err != nil {
		d.t.Fatal(err)
	}
}

// install puts a CA into all files of the directory but one.
func (d initDir) install(ca *ownCA, except string) {
	d.write(caKeyFile, ca.key)
	for path := range d.contents() {
		switch {
		case path == except:
		case path == adminFile:
			d.write(path, adminSettings("n1:9092", "password", ca.chain))
		case filepath.Base(path) == caFile:
			d.write(path, ca.chain)
		}
	}
}

func (d initDir) leaf(path string) *x509.Certificate {
	return must(tls.X509KeyPair(d.read(path), d.read(path))).Leaf
}

func TestInitIssuesNoCertificateThatWouldBeRejected(t *testing.T) {
	faults := map[string]func(initDir){
		"another key": func(d initDir) { d.write(caKeyFile, newOwnCA(nil, nil).key) },
		"another CA": func(d initDir) {
			other := newOwnCA(nil, nil)
			d.write(caFile, other.chain)
			d.write(caKeyFile, other.key)
		},
	}
	for _, path := range []string{"node-3/ca.pem", "prometheus/ca.pem", adminFile} {
		faults[path+" lacks the CA"] = func(d initDir) { d.install(newOwnCA(nil, nil), path) }
	}
	for name, ca := range unusableCAs() {
		faults[name] = func(d initDir) { d.install(ca, "") }
	}
	for name, spoil := range faults {
		t.Run(name, func(t *testing.T) {
			d := newInitDir(t, "n1", "n2", "n3")
			spoil(d)
			for _, args := range []string{"--renew", "--add n4", "--replace n2 n5", "--add-name lb"} {
				d.refuses("CA", strings.Fields(args+" --offline")...)
			}
			d.remove("node-2/node.pem")
			d.refuses("CA", "--offline")
		})
	}
}

// withOwnCA returns a directory that has only a CA.
func withOwnCA(t *testing.T, chain, key []byte) initDir {
	d := newInitDir(t, "n1")
	d.remove(".")
	d.write(caFile, chain)
	d.write(caKeyFile, key)
	return d
}

func TestInitStartsNoClusterWithAnUnusableCA(t *testing.T) {
	for _, ca := range unusableCAs() {
		withOwnCA(t, ca.chain, ca.key).refuses("CA", "n1")
	}
	root := newOwnCA(nil, nil)
	ca := newOwnCA(root, nil)
	withOwnCA(t, ca.chain[:len(ca.chain)-len(root.chain)], ca.key).refuses("root", "n1")
}

func TestInitGivesClientsTheRootOfAnIntermediateCA(t *testing.T) {
	root := newOwnCA(nil, nil)
	ca := newOwnCA(newOwnCA(root, nil), nil)
	d := withOwnCA(t, ca.chain, ca.key)
	d.run("n1")
	admin := must(config.ParseProperties(d.read(adminFile)))["ssl.truststore.certificates"]
	for _, text := range []string{admin, string(d.read("prometheus/ca.pem")), string(d.read("node-1/node.pem"))} {
		if !strings.Contains(text, string(ca.chain)) {
			t.Errorf("the chain is incomplete in:\n%s", text)
		}
	}
}

func TestNoCertificateOutlivesItsCA(t *testing.T) {
	root := newOwnCA(nil, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(5 * day) })
	d := newInitDir(t, "n1")
	d.install(newOwnCA(root, nil), "")
	if out := must(d.try("--renew", "--offline")); !strings.Contains(out, "--replace-ca trust") {
		t.Errorf("no warning names the remedy:\n%s", out)
	}
	if end := d.leaf("node-1/node.pem").NotAfter; !end.Equal(root.NotAfter) {
		t.Errorf("the certificate ends at %v, and its CA at %v", end, root.NotAfter)
	}
}

// The directory is consistent, as is a copy from before the CA was replaced.
func TestInitRenewsOnlyWithTheCAOfTheRunningCluster(t *testing.T) {
	clients := testbed.FreeAddr(t)
	d := newInitDir(t, clients)
	running := initDir{t, filepath.Join(t.TempDir(), "copy")}
	if err := os.CopyFS(running.dir, os.DirFS(d.dir)); err != nil {
		t.Fatal(err)
	}
	d.run("--renew") // no node runs
	running.start(clients)
	d.run("--renew")
	d.install(newOwnCA(nil, nil), "")
	for _, args := range [][]string{{"--renew"}, {"--add-name", "lb"}, {"--replace", "1", clients}} {
		d.refuses("another CA", args...)
	}
	d.run("--renew", "--offline")
}

func TestTLSInitIssuesNoCertificateThatWouldBeRejected(t *testing.T) {
	d := initDir{t, t.TempDir()}
	run := func(args ...string) error {
		cmd := newTLSInit(command.Host{Out: io.Discard, Err: io.Discard})
		cmd.SetArgs(append(args, d.dir))
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		return cmd.Execute()
	}
	refuses := func(fault string) {
		before := d.contents()
		for _, args := range [][]string{{"--renew"}, {"--client", "alice"}} {
			if run(args...) == nil || !maps.Equal(before, d.contents()) {
				t.Fatalf("%s: %v has issued a certificate", fault, args)
			}
		}
	}
	if err := run(); err != nil {
		t.Fatal(err)
	}
	first := d.read(caFile)
	d.remove(caFile)
	d.remove(caKeyFile)
	refuses("no CA")
	next := newOwnCA(nil, nil)
	d.install(next, adminFile)
	d.write(caFile, next.chain)
	refuses("another CA")

	expired := unusableCAs()["expired"]
	d.write(caFile, slices.Concat(expired.chain, first))
	d.write(caKeyFile, expired.key)
	refuses("an expired CA")

	d.write(caFile, slices.Concat(first, next.chain))
	d.write(caKeyFile, next.key)
	if err := run("--renew"); err != nil || d.leaf("node.pem").CheckSignatureFrom(next.Certificate) != nil {
		t.Errorf("with both CAs in %s, the key's CA has not issued the certificate: %v", caFile, err)
	}
}
