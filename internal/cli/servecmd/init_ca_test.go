package servecmd

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
)

func (d initDir) stage(stage string, files ...string) string {
	d.t.Helper()
	return d.run(append([]string{"--offline", "--replace-ca", stage}, files...)...)
}

func (d initDir) certificates(path string) []*x509.Certificate { return certificatesIn(d.read(path)) }

// expect walks all files, so that it also finds a truststore that the stages have forgotten.
func (d initDir) expect(issuer *x509.Certificate, trusted ...*x509.Certificate) {
	d.t.Helper()
	for path := range d.contents() {
		switch certs := d.certificates(path); {
		case len(certs) == 0 || path == newCAFile || path == planFile:
		case filepath.Base(path) == keystoreFile:
			if !cert.Signed(issuer, certs[0]) || cert.VerifyKeystore(d.read(path), trusted, time.Now()) != nil {
				d.t.Errorf("%s is from %s, not from %s", path, certs[0].Issuer, issuer.Subject)
			}
		case len(without(certs, trusted))+len(without(trusted, certs)) > 0:
			d.t.Errorf("%s has %d certificates, and not the %d expected CAs", path, len(certs), len(trusted))
		}
	}
}

func TestEachStageOfACAReplacementChangesAllFilesAndCanBeRepeated(t *testing.T) {
	d := newInitDir(t, "n1", "n2", "n3")
	old := d.certificates(caFile)[0]
	d.write("node-2/services.properties", d.read(adminFile))
	shop := command.ClientSettings{User: "shop", CA: string(d.read(caFile)), Registry: "https://n1"}
	var files []string
	for name, text := range map[string][]byte{
		"shop.properties": shop.Properties(), "shop.json": shop.JSON(), "shop.conf.ca.pem": []byte(shop.CA),
	} {
		d.write("apps/"+name, text)
		files = append(files, filepath.Join(d.dir, "apps", name))
	}
	take := func(stage string) {
		t.Helper()
		d.stage(stage, files...)
		before := d.contents()
		d.stage(stage, files...)
		if !maps.Equal(before, d.contents()) {
			t.Errorf("repeating %s has changed the directory", stage)
		}
	}
	d.refuses("--replace-ca trust", "--replace-ca", "issue", "--offline")
	d.refuses("neither the old nor the new CA", "--replace-ca", "trust", "--offline", filepath.Join(d.dir, caKeyFile))

	take(stageTrust)
	next := d.certificates(newCAFile)[0]
	d.run("--renew", "--add", "n4", "--offline")
	d.expect(old, old, next)
	d.refuses("--replace-ca issue", "--replace-ca", "drop", "--offline")

	take(stageIssue)
	d.expect(next, old, next)
	take(stageTrust)
	d.expect(old, old, next)
	take(stageIssue)
	d.run("--renew", "--add", "n5", "--offline")
	d.expect(next, old, next)

	take(stageDrop)
	d.run("--renew", "--add", "n6", "--offline")
	d.expect(next, next)
	shop.CA = string(cert.EncodePEM(next))
	if got := d.read("apps/shop.json"); !json.Valid(got) || string(got) != string(shop.JSON()) {
		t.Errorf("the JSON file is:\n%s", got)
	}
	if got := d.read("apps/shop.properties"); string(got) != string(shop.Properties()) {
		t.Errorf("the properties file is:\n%s", got)
	}
	if keys := must(filepath.Glob(filepath.Join(d.dir, "*.key"))); len(keys) != 1 {
		t.Errorf("the keys %v are left", keys)
	}

	take(stageTrust)
	d.expect(next, next, d.certificates(newCAFile)[0])
}

func TestACAWithoutItsFilesCanBeReplaced(t *testing.T) {
	d := newInitDir(t, "n1", "n2", "n3")
	own := newOwnCA(nil, nil)
	d.write(caFile, own.chain)
	d.write(caKeyFile, own.key)
	d.refuses("rename its files to new-ca.pem", "--renew", "--offline")
	d.refuses("rename its files to new-ca.pem", "--replace-ca", "trust", "--offline")
	for from, to := range map[string]string{caFile: newCAFile, caKeyFile: newCAKeyFile} {
		if err := os.Rename(filepath.Join(d.dir, from), filepath.Join(d.dir, to)); err != nil {
			t.Fatal(err)
		}
	}
	d.remove("node-3")
	for _, stage := range []string{stageTrust, stageIssue, stageDrop} {
		d.stage(stage)
	}
	d.run("--renew", "--offline")
	d.expect(own.Certificate, own.Certificate)
}

func TestAnUnusableCAReplacesNone(t *testing.T) {
	old := newOwnCA(nil, nil)
	d := withOwnCA(t, old.chain, old.key)
	d.run("n1")
	cas := unusableCAs()
	cas["the same"] = old
	cas["issued by the old CA"] = newOwnCA(old, nil)
	rootless := newOwnCA(newOwnCA(nil, nil), nil)
	cas["without its root"] = &ownCA{chain: cert.EncodePEM(rootless.Certificate), key: rootless.key}
	cas["with another key"] = &ownCA{chain: rootless.chain, key: old.key}
	for _, ca := range cas {
		d.write(newCAFile, ca.chain)
		d.write(newCAKeyFile, ca.key)
		d.refuses(newCAFile, "--replace-ca", "trust", "--offline")
	}
}

// The root stays in the truststores, and accepts the old CA.
func TestNodesDenyAReplacedIntermediateCA(t *testing.T) {
	root := newOwnCA(nil, nil)
	old := newOwnCA(root, nil)
	d := withOwnCA(t, old.chain, old.key)
	d.run("n1")
	partner := newOwnCA(nil, nil)
	d.write("node-1/ca.pem", slices.Concat(old.chain, partner.chain))
	oldLeaf := d.leaf("node-1/node.pem")
	next := newOwnCA(root, nil)
	d.write(newCAFile, next.chain)
	d.write(newCAKeyFile, next.key)
	d.stage(stageTrust)
	d.stage(stageIssue)
	if out := d.stage(stageDrop); !strings.Contains(out, "revoke the old CA") {
		t.Errorf("no step names the revocation:\n%s", out)
	}
	if got := d.read("node-1/ca.pem"); string(got) != string(next.chain)+string(partner.chain) {
		t.Errorf("the node does not trust just the new chain and the partner's CA:\n%s", got)
	}
	store := must(cert.Open(vfs.OS(), d.settings("node-1"), "CONTROLLER"))
	state := tls.ConnectionState{
		PeerCertificates: []*x509.Certificate{oldLeaf},
		VerifiedChains:   [][]*x509.Certificate{{oldLeaf, old.Certificate, root.Certificate}},
	}
	if store.CheckPeer(&state) == nil || store.CheckOwn(d.settings("node-1")) != nil {
		t.Errorf("%s denies the wrong CA", config.OttlaSSLDeniedCertificates)
	}
}
