package cert_test

import (
	"bytes"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/pem"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

// mutual opens a Store and performs a mutual TLS handshake in which that Store is both client and
// server.
func mutual(t *testing.T, fs vfs.FS, props map[string]string) (*cert.Store, error) {
	t.Helper()
	props["ssl.client.auth"] = "required"
	s, err := cert.Open(fs, settings(t, props), "SSL")
	if err == nil {
		_, err = handshake(s, s, "kafka1")
	}
	return s, err
}

func TestPEMIsReadHoweverItWasSaved(t *testing.T) {
	ca := newCA(t)
	other := newCA(t)
	node := string(issue(t, ca, pkix.Name{CommonName: "kafka1"}, "kafka1"))
	lines := func(end string) func(string) string {
		return func(s string) string { return strings.ReplaceAll(s, "\n", end) }
	}
	wide := func(order binary.AppendByteOrder) func(string) string {
		return func(s string) string {
			var b []byte
			for _, unit := range utf16.Encode([]rune("\ufeff" + lines("\r\n")(s))) {
				b = order.AppendUint16(b, unit)
			}
			return string(b)
		}
	}
	for name, save := range map[string]func(string) string{
		"CRLF":                 lines("\r\n"),
		"CR":                   lines("\r"),
		"byte order mark":      func(s string) string { return "\ufeff" + lines("\r\n")(s) },
		"UTF-16LE":             wide(binary.LittleEndian),
		"UTF-16BE":             wide(binary.BigEndian),
		"one line with spaces": lines(" "),
		"one line":             lines(""),
		"indented":             lines("  \n    "),
		"no last line end":     strings.TrimSpace,
		"text before each block": func(s string) string {
			return strings.ReplaceAll(s, "-----BEGIN", "Bag Attributes\n  id: 1\n-----BEGIN")
		},
	} {
		for _, bundle := range [][2]*cert.CA{{ca, other}, {other, ca}} { // two saved files, concatenated
			trust := save(string(bundle[0].CertificatePEM())) + save(string(bundle[1].CertificatePEM()))
			_, err := mutual(
				t,
				disk(t, map[string][]byte{"/node.pem": []byte(save(node)), "/ca.pem": []byte(trust)}),
				map[string]string{},
			)
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

func TestACorruptTruststoreIsReported(t *testing.T) {
	ca := newCA(t)
	good := ca.CertificatePEM()
	node := issue(t, ca, pkix.Name{CommonName: "kafka1"}, "kafka1")
	try := func(more []byte) (*cert.Store, error) {
		return mutual(
			t,
			disk(t, map[string][]byte{"/node.pem": node, "/ca.pem": append(bytes.Clone(good), more...)}),
			map[string]string{},
		)
	}
	for want, more := range map[string][]byte{
		"has no END line": good[:200], "not valid base64": bytes.Replace(good, []byte("MII"), []byte("M?I"), 1),
	} {
		if _, err := try(more); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	s, err := try(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("unreadable")}))
	if err != nil || len(s.Skipped()) != 1 || !strings.Contains(s.Skipped()[0].Error(), "/ca.pem: certificate 2") {
		t.Fatalf("a certificate that cannot be parsed: %v", err)
	}
}

func TestFilesOfKeytoolAndOpenSSL(t *testing.T) {
	suite.Slow(t)
	dir := t.TempDir()
	script, err := filepath.Abs("testdata/stores.sh")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-e", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	type options = map[string]string
	keyPassword := options{"ssl.key.password": "keysecret", "ssl.keystore.password": ""}
	for _, c := range []struct {
		keys, trust string
		more        options
		want        string
	}{
		{keys: "modern.p12", trust: "ca.pem"},
		{keys: "legacy.p12", trust: "ca.pem"},
		{keys: "rc.p12", trust: "ca.pem"},
		{keys: "nomac.p12", trust: "ca.pem"},
		{keys: "plain.p12", trust: "ca.pem", more: options{"ssl.keystore.password": ""}},
		{keys: "empty.p12", trust: "ca.pem", more: options{"ssl.keystore.password": ""}},
		{keys: "umlaut.p12", trust: "ca.pem", more: options{"ssl.keystore.password": "Grüße€"}},
		{keys: "modern.p12", trust: "modern.p12"},
		{keys: "two.p12", trust: "two.p12"},
		{keys: "two.p12", trust: "ca.pem"},
		{keys: "two.jks", trust: "two.jks"},
		{keys: "two.jceks", trust: "two.jceks"},
		{
			keys:  "umlaut.jks",
			trust: "ca.pem",
			more:  options{"ssl.keystore.password": "Grüße€", "ssl.key.password": "changeit"},
		},
		{keys: "modern.p12", trust: "java-nomac.p12", more: options{"ssl.truststore.password": ""}},
		{keys: "modern.p12", trust: "trusted.pem"},
		{keys: "negative-node.pem", trust: "negative.pem"},
		{keys: "aes.pem", trust: "ca.pem", more: keyPassword},
		{keys: "des3.pem", trust: "ca.pem", more: keyPassword},
		{keys: "PBE-SHA1-3DES.pem", trust: "ca.pem", more: keyPassword},
		{keys: "PBE-SHA1-2DES.pem", trust: "ca.pem", more: keyPassword},
		{keys: "PBE-MD5-DES.pem", trust: "ca.pem", more: keyPassword},
		{keys: "PBE-SHA1-DES.pem", trust: "ca.pem", more: keyPassword},
		{keys: "traditional.pem", trust: "ca.pem", more: keyPassword},
		{keys: "nosan.pem", trust: "ca.pem", more: options{"ssl.endpoint.identification.algorithm": ""}},

		{keys: "nosan.pem", trust: "ca.pem", want: "certificate relies on legacy Common Name field"},
		{keys: "sha1.pem", trust: "ca.pem", want: "insecure algorithm"},
		{keys: "client.p12", trust: "modern.p12", want: "x509:"}, // the CA in a key's chain is not trusted
		{keys: "modern.p12", trust: "nokeys.p12", want: "marked as trusted"},
		{
			keys:  "modern.p12",
			trust: "modern.p12",
			more:  options{"ssl.truststore.password": ""},
			want:  "set ssl.truststore.password",
		},
		{
			keys:  "nomac.p12",
			trust: "ca.pem",
			more:  options{"ssl.keystore.password": "hunter2"},
			want:  "ssl.keystore.password does not decrypt",
		},
		{
			keys:  "aes.pem",
			trust: "ca.pem",
			more:  options{"ssl.key.password": "hunter2"},
			want:  "ssl.key.password does not decrypt",
		},
		{
			keys:  "traditional.pem",
			trust: "ca.pem",
			more:  options{"ssl.key.password": "hunter2"},
			want:  "ssl.key.password does not decrypt",
		},
		{keys: "aes.pem", trust: "ca.pem", want: "set ssl.key.password"},
		{keys: "scrypt.pem", trust: "ca.pem", more: keyPassword, want: "unsupported encryption algorithm"},
	} {
		props := options{
			"ssl.keystore.location": filepath.Join(dir, c.keys), "ssl.keystore.password": "changeit",
			"ssl.truststore.location": filepath.Join(dir, c.trust), "ssl.truststore.password": "changeit",
		}
		maps.Copy(props, c.more)
		if _, err := mutual(t, vfs.OS(), props); (err == nil) != (c.want == "") ||
			err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s with %s and %v: error %v, want %q", c.keys, c.trust, c.more, err, c.want)
		}
	}
}
