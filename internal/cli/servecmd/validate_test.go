package servecmd

import (
	"crypto/x509/pkix"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/security/cert"
)

// A single node starts with an expired certificate, but a node with peers never joins them.
func TestValidateFindsAnExpiredCertificate(t *testing.T) {
	issued := time.Now().Add(-2 * day)
	ca, err := cert.NewCA("ca", issued, 1000*day)
	if err != nil {
		t.Fatal(err)
	}
	keystore, err := ca.Issue(pkix.Name{CommonName: "node"}, []string{"localhost"}, issued, day)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	members := []member{
		{clients: "localhost:9092", controller: "localhost:9093", data: filepath.Join(dir, "data")},
		{controller: "localhost:9095"},
	}
	for n, blocksStart := range map[int]bool{1: false, 2: true} {
		lines := append(memberFile(members[:n], 0, "SSL"), "ottla.paths.base=file",
			"ssl.keystore.type=PEM", "ssl.keystore.location=node.pem",
			"ssl.truststore.type=PEM", "ssl.truststore.location=ca.pem")
		for name, content := range map[string][]byte{
			"node.pem": keystore, "ca.pem": ca.CertificatePEM(), serverFile: []byte(strings.Join(lines, "\n")),
		} {
			if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		src := SettingsSource{File: filepath.Join(dir, serverFile)}
		s, err := src.Load(slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		warnings, err := checkStart(command.Host{}, &src, s)
		report := strings.Join(warnings, "\n")
		if err != nil {
			report = err.Error()
		}
		if (err != nil) != blocksStart || !strings.Contains(report, "expired") {
			t.Errorf("%d voters: warnings %q, error %v", n, warnings, err)
		}
	}
}
