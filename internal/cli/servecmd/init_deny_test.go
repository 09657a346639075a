package servecmd

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// initDir is a directory of `ottla init`.
type initDir struct {
	t   *testing.T
	dir string
}

func newInitDir(t *testing.T, hosts ...string) initDir {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_CONFIG_HOME", home)
	d := initDir{t, filepath.Join(home, "prod")}
	d.run(hosts...)
	return d
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (d initDir) run(args ...string) string {
	d.t.Helper()
	var out strings.Builder
	cmd := NewInit(command.Host{Out: &out, Err: io.Discard})
	cmd.SetArgs(append([]string{d.dir}, args...))
	if err := cmd.ExecuteContext(d.t.Context()); err != nil {
		d.t.Fatal(err)
	}
	return out.String()
}

func (d initDir) read(path string) []byte { return must(os.ReadFile(filepath.Join(d.dir, path))) }

func (d initDir) settings(name string, set ...string) *config.Config {
	src := SettingsSource{File: filepath.Join(d.dir, name, serverFile), set: set}
	return must(src.Load(slog.New(slog.DiscardHandler)))
}

func admits(store *cert.Store, keystore []byte) bool {
	leaf := must(tls.X509KeyPair(keystore, keystore)).Leaf
	var state tls.ConnectionState
	state.PeerCertificates = append(state.PeerCertificates, leaf)
	_, err := store.Principal(&state)
	return err == nil
}

func TestInitDeniesEveryCertificateOfAHostThatHasLeft(t *testing.T) {
	d := newInitDir(t, "n1", "n2", "n3", "n4")
	ca := must(cert.ParseCA(d.read(caFile), d.read(caKeyFile)))
	old := [][]byte{d.read("node-2/node.pem"), d.read("node-4/node.pem")}
	subject := must(tls.X509KeyPair(old[0], old[0])).Leaf.Subject
	for _, host := range []string{"n2", "n4", "left-long-ago"} { // as from before a renewal
		old = append(old, must(ca.Issue(subject, []string{host}, time.Now().Add(-time.Minute), time.Hour)))
	}
	d.run("--remove", "n4", "--offline")
	d.run("--replace", "n2", "n4", "--offline")
	d.run("--deny-removed", "left-long-ago", "--offline")
	d.run("--add", "n5")

	names := []string{"node-1", "node-2", "node-3", "node-5"}
	for _, name := range names {
		store := must(cert.Open(vfs.OS(), d.settings(name), "CONTROLLER"))
		for i, keystore := range old {
			if admits(store, keystore) {
				t.Errorf("%s admits the old certificate %d", name, i)
			}
		}
		for _, other := range names {
			if !admits(store, d.read(other+"/node.pem")) {
				t.Errorf("%s denies %s", name, other)
			}
		}
	}
}

// start runs the first node. Only its port for clients is the plan's.
func (d initDir) start(clients string) *node.Node {
	controller := testbed.FreeAddr(d.t)
	listeners := "CLIENT://" + clients + ",INTERNAL://" + testbed.FreeAddr(d.t) + ",CONTROLLER://" + controller
	s := d.settings("node-1", "listeners="+listeners, "advertised.listeners="+listeners,
		"controller.quorum.voters=1@"+controller, "ottla.http.listener=127.0.0.1:0")
	n := must(node.Open(d.t.Context(), node.Config{Settings: s}))
	d.t.Cleanup(func() { n.Close(context.Background()) })
	return n
}

func TestInitRemoveEndsTheHostsLoginsInTheRunningCluster(t *testing.T) {
	clients := testbed.FreeAddr(t)
	d := newInitDir(t, clients)
	d.run("--add", "127.0.0.1:1") // it never runs, and the cluster is contacted only when it has left
	n := d.start(clients)
	keystore := d.read("node-2/node.pem")
	initial := strings.Fields(d.settings("node-2").String(config.OttlaInitialUsers))
	hostHasPassword := func() bool {
		stored, _ := (&api.Users{Image: n.Image}).Credential(administrator, config.ScramSHA512)
		return bytes.Equal(stored.StoredKey, must(sasl.ParseUser(initial[0])).StoredKey)
	}
	if !admits(n.Certificates("CONTROLLER"), keystore) || !hostHasPassword() {
		t.Fatal("the host has no logins to lose")
	}

	if out := d.run("--remove", "2"); strings.Contains(out, "--deny-removed") {
		t.Fatalf("a step is left:\n%s", out)
	}
	wait.Until(t, "both logins end", func() bool {
		return !admits(n.Certificates("CONTROLLER"), keystore) && !hostHasPassword()
	})
	d.run("--deny-removed") // the administrator's password still works

	if out := d.run("--replace", "1", clients); !strings.Contains(out, "node 1 still runs") {
		t.Errorf("a node that runs was cut off:\n%s", out)
	}
}

func TestInitGivesPrometheusALogin(t *testing.T) {
	clients := testbed.FreeAddr(t)
	d := newInitDir(t, clients)
	n := d.start(clients)
	secure := &tls.Config{RootCAs: must(cert.ParseRoots(d.read("prometheus/ca.pem"), cert.Setting{}))}
	web := http.Client{Transport: &http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}}
	login := scraper + ":" + string(d.read("prometheus/password")) + "@"
	for start, want := range map[string]int{"http://": http.StatusUnauthorized, "https://" + login: http.StatusOK} {
		resp := must(web.Get(start + n.HTTPAddr() + "/metrics"))
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("got %s, want %d", resp.Status, want)
		}
	}
}
