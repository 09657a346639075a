package node_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// wantRefusal checks that a start and `config validate` both fail, and name the statement.
func wantRefusal(t *testing.T, m *memcluster.Node, statement string) {
	t.Helper()
	cfg, err := m.Config()
	if err != nil {
		t.Fatal(err)
	}
	_, checked := node.Check(cfg.FS, cfg.Settings, nil, time.Now())
	for what, err := range map[string]error{"the check": checked, "the start": m.Open()} {
		if err == nil || !strings.Contains(err.Error(), statement) {
			t.Fatalf("%s of node %d: got %v, want an error that names %s", what, m.ID, err, statement)
		}
	}
}

func TestSuperUsersNeedAnAuthorizer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.New(t, 1, memcluster.Props{"super.users": "User:admin"})
		wantRefusal(t, c.Nodes[0], "ottla.security.open=acls")
	})
}

// The cluster is secured one node at a time, and gets an ACL before the last node has an authorizer.
func TestStoredACLsNeedAnAuthorizerOnlyAtTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.New(t, 1, nil)
		secured := c.Nodes[0]
		secured.Props = memcluster.Props{
			"authorizer.class.name": config.StandardAuthorizer, "super.users": "User:ANONYMOUS",
		}
		open := c.Add(2, memcluster.Broker)
		c.Start(secured, open)
		clientOf(secured).grant("User:alice", "*", "a-", kmsg.ACLOperationRead)
		wait.Until(t, "the node reports the ACLs that it ignores", func() bool {
			isAuthorizer := func(p condition.Part) bool { return p.Kind == condition.Authorizer }
			return slices.ContainsFunc(open.Parts(), isAuthorizer)
		})
		clientOf(open).create("still-serving", 1)

		c.Stop(open)
		wantRefusal(t, open, "ottla.security.open=acls")
		open.Props = memcluster.Props{"ottla.security.open": "acls"}
		c.Start(open)

		c.Stop(open)
		c.Stop(secured)
		secured.Props = nil
		wantRefusal(t, secured, "the cluster has ACLs")
	})
}

// guardedCluster has a dedicated controller and a broker. Clients log in with passwords or certificates, and nodes with
// certificates.
type guardedCluster struct {
	*memcluster.Cluster
	ca                 *cert.CA
	controller, broker *memcluster.Node
}

func startGuardedCluster(t *testing.T) guardedCluster {
	c := guardedCluster{Cluster: memcluster.New(t, 0, mutualTLS), ca: newCA(t)}
	c.controller = c.Add(1, memcluster.Controller)
	c.broker = c.Add(2, memcluster.Broker)
	for _, m := range c.Nodes {
		certify(m, c.ca)
		writeSecret(m, "/tls/ca.pem", c.ca.CertificatePEM())
		m.Props = memcluster.Props{
			"controller.quorum.voters":       "1@" + c.controller.ControllerAddr(),
			"listener.security.protocol.map": "SASL:SASL_SSL,MUTUAL:SSL,NODES:SSL,CONTROLLER:SSL",
			"inter.broker.listener.name":     "NODES",
			"sasl.enabled.mechanisms":        config.ScramSHA512,
			"authorizer.class.name":          config.StandardAuthorizer,
			"super.users":                    "User:CN=node;User:admin",
			"ottla.http.listener":            m.Host + ":8080",
			"ottla.metrics.users":            "User:scraper",
			"ottla.security.open":            "",
		}
	}
	for _, user := range []string{"admin", "scraper", "alice"} {
		c.controller.Props["ottla.initial.users"] += fmt.Sprintf(" SCRAM-SHA-512=[name=%s,password=%[1]s-secret]", user)
	}
	listeners := fmt.Sprintf("SASL://%[1]s:9092,MUTUAL://%[1]s:9095,NODES://%[1]s:9094", c.broker.Host)
	maps.Copy(c.broker.Props, memcluster.Props{"listeners": listeners, "advertised.listeners": listeners})
	c.Start(c.Nodes...)
	return c
}

// clientTLS has a certificate, unless name is "".
func (c guardedCluster) clientTLS(name string, hosts ...string) *tls.Config {
	secure := &tls.Config{RootCAs: x509.NewCertPool()}
	secure.RootCAs.AddCert(c.ca.Certificate)
	if name == "" {
		return secure
	}
	pem, err := c.ca.Issue(pkix.Name{CommonName: name}, hosts, time.Now(), time.Hour)
	if err != nil {
		c.T.Fatal(err)
	}
	pair, err := tls.X509KeyPair(pem, pem)
	if err != nil {
		c.T.Fatal(err)
	}
	secure.Certificates = append(secure.Certificates, pair)
	return secure
}

func (c guardedCluster) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return c.Net.Dial(ctx, memcluster.ClientHost, addr)
}

// get returns status 0 if the request fails.
func (c guardedCluster) get(secure *tls.Config, url string) (status int, text string) {
	transport := &http.Transport{DisableKeepAlives: true, DialContext: c.dial, TLSClientConfig: secure}
	web := http.Client{Transport: transport}
	resp, err := web.Get(url)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body)
}

func (c guardedCluster) checkMetricsLogins(m *memcluster.Node) {
	c.T.Helper()
	for _, caller := range []struct {
		start, certificate string
		want               int
	}{
		{"http://", "", http.StatusUnauthorized},
		{"https://", "", http.StatusUnauthorized},
		{"https://scraper:scraper-secret@", "", http.StatusOK},
		{"https://admin:admin-secret@", "", http.StatusOK},
		{"https://scraper:wrong@", "", http.StatusUnauthorized},
		{"https://alice:alice-secret@", "", http.StatusForbidden},
		{"http://scraper:scraper-secret@", "", http.StatusForbidden},
		{"https://", "node", http.StatusOK},
		{"https://", "alice", http.StatusForbidden},
	} {
		status, text := c.get(c.clientTLS(caller.certificate), caller.start+m.Host+":8080/metrics")
		if status != caller.want {
			c.T.Errorf("node %d, %+v: got %d: %.200s", m.ID, caller, status, text)
		}
	}
}

func TestMetricsOfASecuredClusterNeedALogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startGuardedCluster(t)
		c.checkMetricsLogins(c.controller)
		c.checkMetricsLogins(c.broker)

		failed := condition.Part{Kind: condition.Service, State: condition.Failed, Cause: "payroll", Essential: true}
		c.broker.AddParts(func() []condition.Part { return []condition.Part{failed} })
		for login, showsNames := range map[string]bool{"": false, "scraper:scraper-secret@": true} {
			status, text := c.get(c.clientTLS(""), "https://"+login+c.broker.Host+":8080/readyz")
			if status != http.StatusOK || strings.Contains(text, "payroll") != showsNames {
				t.Errorf("the probe, with the login %q: got %d: %s", login, status, text)
			}
		}

		c.controller.Kill()
		c.checkMetricsLogins(c.broker)
	})
}

func (c guardedCluster) connect(secure *tls.Config, addr string) (client, error) {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := c.dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		own := secure.Clone()
		own.ServerName, _, _ = net.SplitHostPort(addr)
		return tls.Client(conn, own), nil
	}
	conn, err := wire.Dial(c.T.Context(), dial, addr, wire.ClientConfig{ClientID: "test"})
	if err != nil {
		return client{}, err
	}
	c.T.Cleanup(func() { conn.Close() })
	connected := client{c.T, conn}
	_, err = connected.try(kmsg.NewPtrApiVersionsRequest(), 3)
	return connected, err
}

func TestDeniedCertificateOfASuperUserIsRejectedOnEveryListener(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startGuardedCluster(t)
		removed := c.clientTLS("node", "n4")
		addresses := []string{c.controller.ControllerAddr(), c.broker.Addr("NODES"), c.broker.Addr("MUTUAL")}
		var open []client
		for _, addr := range addresses {
			conn, err := c.connect(removed, addr)
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, conn)
		}

		const key = string(config.OttlaSSLDeniedCertificates)
		time.Sleep(time.Second)
		admin, err := c.connect(c.clientTLS("node"), c.broker.Addr("NODES"))
		if err != nil {
			t.Fatal(err)
		}
		if admin.alter(ofBroker, "", key, cert.DenyHost(c.broker.Host, time.Now()).String()) == 0 {
			t.Fatal("a broker has denied its own certificate")
		}
		if code := admin.alter(ofBroker, "", key, cert.DenyHost("n4", time.Now()).String()); code != 0 {
			t.Fatalf("error %d", code)
		}
		for i, addr := range addresses {
			wait.Until(t, "the connection to "+addr+" is closed", func() bool {
				_, err := open[i].try(kmsg.NewPtrApiVersionsRequest(), 3)
				return err != nil
			})
			if _, err := c.connect(removed, addr); err == nil {
				t.Errorf("%s admits the denied certificate", addr)
			}
			if _, err := c.connect(c.clientTLS("node", "n4"), addr); err != nil {
				t.Errorf("%s rejects a new certificate for the same host: %v", addr, err)
			}
		}
		if status, _ := c.get(removed, "https://"+c.broker.Host+":8080/metrics"); status == http.StatusOK {
			t.Error("the denied certificate reads the metrics")
		}
	})
}
