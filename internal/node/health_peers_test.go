package node_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/text/finding"
)

// newPeered is newChecked with mutual TLS between the brokers, or between the controllers.
func newPeered(t *testing.T, interBroker, controllerProtocol string) checked {
	ca, err := cert.NewCA("ca", time.Now(), 1000*day)
	must(t, err)
	c := checked{ca: ca}
	c.cluster = newClusterOf(t, 3, nil, func(m *memcluster.Node) {
		clients := fmt.Sprintf("PLAINTEXT://%[1]s:9092,SECURE://%[1]s:9094", m.Host)
		m.Props = map[string]string{
			"listeners":                      clients + ",CONTROLLER://" + m.ControllerAddr(),
			"advertised.listeners":           clients,
			"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SECURE:SSL,CONTROLLER:" + controllerProtocol,
			"inter.broker.listener.name":     interBroker,
			"ssl.client.auth":                "required",
			"ssl.keystore.location":          "/tls/node.pem",
			"ssl.truststore.location":        "/tls/ca.pem",
			"ottla.http.listener":            m.Host + ":8080",
		}
		c.issue(m, time.Now(), 100*day)
		writeSecret(m, "/tls/ca.pem", ca.CertificatePEM())
	})
	time.Sleep(time.Second) // until every node knows the others
	return c
}

// install gives a node a certificate for a host, and waits for the reload.
func (c checked) install(m *memcluster.Node, ca *cert.CA, host string) {
	keystore, err := ca.Issue(pkix.Name{CommonName: host}, []string{host}, time.Now(), 100*day)
	must(c.T, err)
	writeSecret(m, "/tls/node.pem", keystore)
	time.Sleep(5 * time.Second)
}

// wantProblem allows other problems: a request to the controller fails if it needs a new connection to or from a
// node that is rejected.
func wantProblem(t *testing.T, problems []finding.Finding, text string) {
	t.Helper()
	if got := lines(problems); strings.Count(fmt.Sprint(got), text) != 1 {
		t.Errorf("the problems are %q, want one with %q", got, text)
	}
}

func TestHealthNamesACertificateThatPeersReject(t *testing.T) {
	for interBroker, controllerProtocol := range map[string]string{"SECURE": "PLAINTEXT", "PLAINTEXT": "SSL"} {
		synctest.Test(t, func(t *testing.T) {
			c := newPeered(t, interBroker, controllerProtocol)
			foreign, err := cert.NewCA("foreign", time.Now(), 1000*day)
			must(t, err)

			c.install(c.Node(2), foreign, "n2")
			const rejected = "bad: broker 2: certificate CN=n2: other nodes will reject it"
			s := c.inspect()
			wantProblem(t, health.Problems(s), rejected)
			if len(health.RestartCheck(s, 1)) == 0 {
				t.Error("node 1 may be stopped")
			}
			wantProblem(t, health.RestartCheck(s, 2), rejected)
			c.wantStatuses("/readyz", 200, 200, 200)
			c.wantStatuses(restartProbe, 200, 503, 200)

			c.install(c.Node(2), c.ca, "n2")
			time.Sleep(reportLimit)
			if found := health.Problems(c.inspect()); len(found) > 0 {
				t.Errorf("after the repair: %v", found)
			}
			c.install(c.Node(2), c.ca, "n3")
			wantProblem(t, health.RestartCheck(c.inspect(), 2), "would not start again")
			c.wantStatuses(restartProbe, 200, 200, 200)

			for _, m := range c.Nodes {
				c.install(m, foreign, m.Host)
			}
			if got := c.statuses(restartProbe); got[0] != 200 || got[2] != 503 {
				t.Errorf("a problem of all nodes must leave an endpoint, and allow no restart: %v", got)
			}
			for _, m := range c.Nodes {
				c.install(m, c.ca, m.Host)
			}
		})
	}
}

func TestHealthNamesABrokerThatTheClientDoesNotTrust(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, map[string]string{"default.replication.factor": "3"})
		c.CreateTopic("t", 3, nil)
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			if addr == c.Node(2).BrokerAddr() {
				return nil, &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}
			}
			return c.Net.Dial(ctx, memcluster.ClientHost, addr)
		}
		a := admin.New(c.Client(kgo.SeedBrokers(c.Node(1).BrokerAddr()), kgo.Dialer(dial)), admin.Options{})
		for range 10 { // the client draws brokers at random
			s, err := a.InspectCluster(t.Context())
			must(t, err)
			wantProblem(t, health.Problems(s), "unknown authority")
			wantProblem(t, health.RestartCheck(s, 2), "unable to rejoin")
			if len(health.RestartCheck(s, 1)) == 0 {
				t.Error("node 1 may be stopped")
			}
		}
	})
}

func TestHealthReportsWhileOneBrokerResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, nil)
		c.Node(2).Kill()
		c.Node(3).Kill()
		var wg sync.WaitGroup
		for range 10 {
			// Without retries, franz-go gives up at each dead broker, and not only when it draws one twice.
			cl := c.Client(kgo.SeedBrokers(c.Node(1).BrokerAddr()), kgo.RequestRetries(0))
			wg.Go(func() {
				s, err := admin.New(cl, admin.Options{}).InspectCluster(t.Context())
				if err != nil || !finding.AnyBad(health.Problems(s)) {
					t.Errorf("the outage is not reported; the error is %v", err)
				}
			})
		}
		wg.Wait()
		c.Node(1).Kill()
	})
}
