package host

import (
	"context"
	"crypto/x509/pkix"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/wait"
)

func TestTheNodeReportsAServicesListenerAndCertificate(t *testing.T) {
	ca, err := cert.NewCA("test", time.Now(), time.Hour)
	noError(t, err)
	keystore := filepath.Join(t.TempDir(), "registry.pem")
	install := func(issued time.Time) {
		pem, err := ca.Issue(pkix.Name{CommonName: "rest"}, []string{"127.0.0.1"}, issued, time.Hour)
		noError(t, err)
		noError(t, os.WriteFile(keystore, pem, 0o600))
	}
	install(time.Now().Add(-2 * time.Hour))
	n := startConsoleNode(t, nil)
	props := Properties{"listeners": "https://127.0.0.1:0", "ssl.keystore.location": keystore}
	server, err := RegistryKind().listen(props, Launch{node: &n.host, Log: n.host.Log})
	noError(t, err)
	server.Serve(http.NotFoundHandler())
	await := func(kind condition.PartKind, name string, state condition.State) {
		t.Helper()
		wait.Until(t, name+" is "+string(state), func() bool {
			return slices.ContainsFunc(n.Parts(), func(p condition.Part) bool {
				return p.Kind == kind && strings.Contains(p.Name, name) && p.State == state
			})
		})
	}
	await(condition.Listener, "registry", condition.Working)
	await(condition.Certificate, "CN=rest", condition.Failed)
	install(time.Now()) // no client connects
	await(condition.Certificate, "CN=rest", condition.Working)
	noError(t, server.Close(context.Background()))
}
