package httpauth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/listener"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func start(t *testing.T, cfg Config) string {
	t.Helper()
	if cfg.Listeners == nil {
		cfg.Listeners = []string{"127.0.0.1:0"}
	}
	s, err := Listen(cfg)
	check(t, err)
	s.Serve(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(func() { check(t, s.Close(context.Background())) })
	return s.URLs()[0]
}

// status sends a request with headers, given as names and values.
func status(t *testing.T, method, url string, headers ...string) int {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	check(t, err)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	r.Host = r.Header.Get("Host")
	r.Close = true
	resp, err := http.DefaultClient.Do(r)
	check(t, err)
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestHostAndOrigin(t *testing.T) {
	url := start(t, Config{
		Hosts:   []string{"connect"},
		Origins: []string{"https://ui.example"},
		Methods: []string{"GET", "PUT"},
	})
	for _, c := range []struct {
		want    int
		method  string
		headers []string
	}{
		{200, "POST", nil},
		{200, "GET", []string{"Host", "LocalHost:8083"}},
		{200, "GET", []string{"Host", "[::1]:8083"}},
		{200, "GET", []string{"Host", "connect:8083"}},
		{403, "GET", []string{"Host", "other.example"}},
		{403, "GET", []string{"Host", "localhost.example"}},
		{200, "POST", []string{"Origin", url}},
		{403, "POST", []string{"Origin", "http://127.0.0.1:1"}},
		{403, "POST", []string{"Origin", "null"}},
		{200, "GET", []string{"Origin", "https://ui.example"}},
		{403, "POST", []string{"Origin", "https://ui.example"}},
		{204, "OPTIONS", []string{"Origin", "https://ui.example", "Access-Control-Request-Method", "PUT"}},
		{403, "OPTIONS", []string{"Origin", "https://ui.example", "Access-Control-Request-Method", "DELETE"}},
		{431, "GET", []string{"Large", strings.Repeat("x", listener.MaxHeaderBytes+8192)}},
	} {
		if got := status(t, c.method, url, c.headers...); got != c.want {
			t.Errorf("%s %.60q: status %d, want %d", c.method, c.headers, got, c.want)
		}
	}
}

func TestPermissions(t *testing.T) {
	for request, want := range map[string]Level{
		"GET /health":                   Public,
		"GET /iceberg/topics":           DescribeCluster,
		"GET /iceberg/topics/a":         TopicOperation,
		"POST /health":                  AlterCluster,
		"GET /":                         DescribeCluster,
		"GET /connectors/":              DescribeCluster,
		"GET /connectors?expand=status": DescribeCluster, "GET /connectors?expand=status&expand=info": AlterCluster,
		"GET /connectors/a/status":   DescribeCluster,
		"GET /connectors/a%2Fstatus": AlterCluster,
		"GET /connectors/status":     AlterCluster,
		"GET /connectors/a/config":   AlterCluster,
		"GET /connectors/a/verify":   AlterCluster, // it has keys of rows
		"GET /connectors/a/tasks":    AlterCluster,
		"GET /connectors/../status":  AlterCluster,
		"POST /connectors":           AlterCluster, "PUT /connector-plugins/a/config/validate": AlterCluster,
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := ConnectPermission(httptest.NewRequest(method, path, nil)); got.Level != want {
			t.Errorf("%s: level %d, want %d", request, got.Level, want)
		}
	}
	for request, want := range map[string]Permission{
		"GET /":                  {Level: Public},
		"GET /health":            {Level: Public},
		"POST /":                 {},
		"GET /metrics":           {Level: DescribeCluster},
		"GET /schemas/ids/1":     {Level: AnyUser},
		"POST /subjects/a-value": {Level: AnyUser},
		"POST /compatibility/subjects/a/versions/1": {Level: AnyUser},
		"POST /subjects/a-key/versions":             {Level: WriteTopic, Topic: "a"},
		"POST /subjects/a-key-value/versions":       {Level: WriteTopic, Topic: "a-key"},
		"POST /subjects/a%2Fb.proto/versions":       {},
		"POST /subjects/:.ctx:a-value/versions":     {},
		"POST /contexts/c/subjects/a-value":         {Level: AnyUser},
		"POST /contexts/c/subjects/a/versions":      {},
		"DELETE /subjects/a-value":                  {},
		"PUT /config":                               {},
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := RegistryPermission(httptest.NewRequest(method, path, nil)); got != want {
			t.Errorf("%s: %#v, want %#v", request, got, want)
		}
	}
}

func TestUsersAndACLsOfTheCluster(t *testing.T) {
	node, err := ottla.Open(t.Context(), ottla.Config{Properties: map[string]string{
		"log.dirs": t.TempDir(), "ottla.http.listener": "",
		"listeners":                      "SASL_PLAINTEXT://127.0.0.1:0,PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
		"listener.security.protocol.map": "SASL_PLAINTEXT:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name":     "PLAINTEXT", "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config": `org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="a" user_bob="b";`,
		"authorizer.class.name":                               "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                                         "User:ANONYMOUS;User:admin",
	}})
	check(t, err)
	t.Cleanup(func() { check(t, node.Close(context.Background())) })
	cl, err := kgo.NewClient(kgo.SeedBrokers(node.Addr("PLAINTEXT")))
	check(t, err)
	defer cl.Close()
	admin := kadm.NewClient(cl)
	now := time.Unix(0, 0)
	newUsers := func(listener string) *Users {
		u, err := NewUsers(UsersConfig{
			Servers:    []string{node.Addr(listener)},
			Mechanisms: []string{"SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"},
			CacheTime:  time.Second,
		})
		check(t, err)
		return u
	}
	users := newUsers("SASL_PLAINTEXT")
	users.now = func() time.Time { return now }
	connect := start(t, Config{Users: users, Need: ConnectPermission})
	registry := start(t, Config{Users: users, Need: RegistryPermission})
	as := func(user, method, url string) int {
		return status(t, method, strings.Replace(url, "://", "://"+user, 1))
	}
	expect := func(want int, user, method, url string) {
		t.Helper()
		if got := as(user, method, url); got != want {
			t.Errorf("%s %s as %q: status %d, want %d", method, url, user, got, want)
		}
	}
	expect(200, "", "GET", connect+"/health")
	expect(401, "", "GET", connect+"/connectors")
	expect(200, "admin:a@", "POST", connect+"/connectors")
	expect(401, "admin:b@", "POST", connect+"/connectors")
	expect(401, "admin:@", "POST", connect+"/connectors")
	expect(403, "bob:b@", "GET", connect+"/connectors")
	expect(200, "bob:b@", "GET", registry+"/subjects")
	expect(403, "bob:b@", "POST", registry+"/subjects/orders-value/versions")
	// A listener without SASL cannot check passwords, although it lets everyone do everything.
	expect(503, "admin:a@", "GET", start(t, Config{Users: newUsers("PLAINTEXT"), Need: ConnectPermission}))

	describe := kadm.NewACLs().
		Allow("User:bob").
		AllowHosts("*").
		Clusters().
		Operations(kadm.OpDescribe).
		ResourcePatternType(kadm.ACLPatternLiteral)
	write := kadm.NewACLs().
		Allow("User:bob").
		AllowHosts("*").
		Topics("orders").
		Operations(kadm.OpWrite).
		ResourcePatternType(kadm.ACLPatternLiteral)
	for _, b := range []*kadm.ACLBuilder{describe, write} {
		_, err = admin.CreateACLs(t.Context(), b)
		check(t, err)
	}
	await := func(want int, method, url string) {
		t.Helper()
		wait.Until(t, fmt.Sprintf("status %d of %s %s", want, method, url), func() bool {
			return as("bob:b@", method, url) == want
		})
	}
	await(200, "POST", registry+"/subjects/orders-value/versions")
	expect(403, "bob:b@", "POST", registry+"/subjects/payments-value/versions")
	expect(403, "bob:b@", "DELETE", registry+"/subjects/orders-value")
	expect(200, "bob:b@", "GET", connect+"/connectors")
	expect(403, "bob:b@", "GET", connect+"/connectors/a/config")

	_, err = admin.DeleteACLs(t.Context(), describe)
	check(t, err)
	expect(200, "bob:b@", "GET", connect+"/connectors") // cached
	wait.Until(t, "the cache to expire", func() bool {
		users.mu.Lock()
		now = now.Add(time.Second)
		users.mu.Unlock()
		return as("bob:b@", "GET", connect+"/connectors") == 403
	})
}

func TestTLS(t *testing.T) {
	ca, err := cert.NewCA("test", time.Now(), time.Hour)
	check(t, err)
	pem, err := ca.Issue(pkix.Name{CommonName: "rest"}, []string{"127.0.0.1", "rest.example"}, time.Now(), time.Hour)
	check(t, err)
	keystore := filepath.Join(t.TempDir(), "rest.pem")
	check(t, os.WriteFile(keystore, pem, 0o600))
	cfg := Config{Listeners: []string{"https://127.0.0.1:0"}, FS: vfs.OS()}
	if _, err := Listen(cfg); err == nil || !strings.Contains(err.Error(), "ssl.keystore.location") {
		t.Errorf("without a keystore: %v", err)
	}
	cfg.SSL = map[string]string{"ssl.keystore.type": "PEM", "ssl.keystore.location": keystore}
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, start(t, cfg), nil)
	check(t, err)
	r.Host = "rest.example"
	r.Close = true
	resp, err := (&http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
	}).RoundTrip(r)
	check(t, err)
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Errorf("status %d for a name in the certificate", resp.StatusCode)
	}
}

func TestExposureWarnings(t *testing.T) {
	for _, c := range []struct {
		users      *Users
		addr, want string
	}{
		{nil, "127.0.0.1:1", ""},
		{nil, "[::1]:1", ""},
		{nil, "0.0.0.0:1", "anyone who can reach"},
		{nil, "[::]:1", "anyone who can reach"},
		{&Users{cfg: UsersConfig{Mechanisms: []string{"PLAIN"}}}, "192.0.2.1:1", "passwords are sent unencrypted"},
	} {
		got := (&Server{cfg: Config{Users: c.users}}).exposure("http", netip.MustParseAddrPort(c.addr))
		if !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: %q, want %q", c.addr, got, c.want)
		}
	}
}
