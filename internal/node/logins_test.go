package node_test

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	loginWarning = "cannot log in to another node"
	brokersJAAS  = "listener.name.brokers.plain.sasl.jaas.config"
)

func nodeLogin(user, password string) string {
	return fmt.Sprintf(`org.apache.kafka.common.security.plain.PlainLoginModule required username=%q password=%q `+
		`user_node="secret" user_guest="secret";`, user, password)
}

// newLoggedIn starts three nodes with mutual TLS, PLAIN and ACLs between them.
func newLoggedIn(t *testing.T) checked {
	c := checked{ca: newCA(t)}
	c.cluster = newClusterOf(t, 3, nil, c.secure)
	return c
}

func (c checked) secure(m *memcluster.Node) {
	setCertified(m, c.ca, "SASL_SSL")
	maps.Copy(m.Props, map[string]string{
		"ottla.http.listener":                             m.Host + ":8080",
		"authorizer.class.name":                           "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                                     "User:node;User:ANONYMOUS",
		"sasl.enabled.mechanisms":                         config.Plain,
		"sasl.mechanism.inter.broker.protocol":            config.Plain,
		"sasl.mechanism.controller.protocol":              config.Plain,
		"listener.name.brokers.ssl.client.auth":           "required",
		"listener.name.controller.plain.sasl.jaas.config": nodeLogin("node", "secret"),
		brokersJAAS: nodeLogin("node", "secret"),
	})
}

func (c *cluster) wantFinding(pattern string) {
	c.T.Helper()
	if got := lines(health.Problems(c.inspect())); !slices.ContainsFunc(got, regexp.MustCompile(pattern).MatchString) {
		c.T.Errorf("health reports %q, want %q", got, pattern)
	}
}

func (c *cluster) wantLoginsToWork() {
	c.T.Helper()
	time.Sleep(10 * time.Second)
	if found := health.Problems(c.inspect()); len(found) > 0 {
		c.T.Errorf("health reports %v", found)
	}
	c.wantStatuses(restartProbe, 200, 200, 200)
}

func TestAFailedLoginBetweenBrokersIsReportedUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	set := func(props map[string]string) func(checked) {
		return func(c checked) { maps.Copy(c.Node(1).Props, props) }
	}
	install := func(c checked, ca *cert.CA, host string, from time.Time) {
		keystore, err := ca.Issue(pkix.Name{CommonName: "node"}, []string{host}, from, time.Hour)
		must(c.T, err)
		writeSecret(c.Node(1), "/tls/other.pem", keystore)
		c.Node(1).Props["listener.name.brokers.ssl.keystore.location"] = "/tls/other.pem"
	}
	for name, fault := range map[string]struct {
		inject   func(checked) // into node 1
		from, to int32
		cause    string
		received string // in the log of the node to
	}{
		"password": {
			set(map[string]string{brokersJAAS: nodeLogin("stranger", "x")}), 1, 2,
			"user stranger, mechanism PLAIN", "SASL authentication failed",
		},
		"right": {
			set(map[string]string{brokersJAAS: nodeLogin("guest", "secret")}), 1, 2,
			"ClusterAction", "User:guest",
		},
		"mechanism": {set(map[string]string{
			"listener.name.brokers.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
			"sasl.mechanism.inter.broker.protocol":          config.ScramSHA256,
			"listener.name.brokers.scram-sha-256.sasl.jaas.config": scramModule +
				` required username="a" password="b";`,
		}), 1, 2, "the node supports .PLAIN", "is not enabled"},
		"protocol": {set(map[string]string{
			"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT,CONTROLLER:SASL_SSL",
		}), 1, 2, "closes each new connection", "plaintext to a TLS listener"},
		"CA": {
			func(c checked) { install(c, newCA(c.T), "n1", time.Now()) }, 2, 1,
			"unknown authority", "client aborted the TLS handshake",
		},
		"host": {
			func(c checked) { install(c, c.ca, "other", time.Now()) }, 2, 1,
			"valid for other, not n1", "client aborted the TLS handshake",
		},
		"expiry": {
			func(c checked) { install(c, c.ca, "n1", time.Now().Add(-day)) }, 1, 2,
			"expired certificate", "client certificate rejected; renew",
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "password" && name != "expiry" {
				suite.Slow(t)
			}
			synctest.Test(t, func(t *testing.T) {
				c := newLoggedIn(t)
				c.Stop(c.Node(1))
				fault.inject(c)
				c.Start(c.Node(1))
				time.Sleep(35 * time.Second)

				c.wantFinding(fmt.Sprintf("^bad: .*%d.*: login BROKERS: cannot log in to broker %d .*%s",
					fault.from, fault.to, fault.cause))
				if got := c.Node(fault.from).Logged(loginWarning); len(got) == 0 || len(got) > 2 {
					t.Errorf("want a warning for each peer that fails: %q", got)
				}
				if len(c.Node(fault.to).Logged(fault.received)) == 0 {
					t.Errorf("the other side has not logged %q", fault.received)
				}
				if len(health.RestartCheck(c.inspect(), 3)) == 0 {
					t.Error("node 3 may be stopped")
				}
				if got := c.statuses(restartProbe); !slices.Contains(got, 503) || !slices.Contains(got, 200) {
					t.Errorf("the check must stop a rolling restart, and leave an endpoint: %v", got)
				}
				c.wantStatuses("/readyz", 200, 200, 200)

				c.Stop(c.Node(1))
				c.secure(c.Node(1))
				c.Node(1).Props["broker.rack"] = "n1"
				c.Start(c.Node(1))
				c.wantLoginsToWork()
			})
		})
	}
}

func TestTheBrokersSCRAMUserIsMissingOrChanged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOf(t, 3, nil, func(m *memcluster.Node) {
			setInternalListeners(m, "", map[string]string{
				"ottla.http.listener":                  m.Host + ":8080",
				"listener.security.protocol.map":       "PLAINTEXT:PLAINTEXT,BROKERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
				"sasl.enabled.mechanisms":              config.ScramSHA256,
				"sasl.mechanism.inter.broker.protocol": config.ScramSHA256,
				"listener.name.brokers.scram-sha-256.sasl.jaas.config": scramModule +
					` required username="node" password="secret";`,
			})
		})
		time.Sleep(5 * time.Second)
		if found := health.Problems(c.inspect()); len(found) > 0 {
			t.Errorf("in the first seconds, health reports %v", found)
		}
		c.wantStatuses(restartProbe, 503, 503, 503)
		time.Sleep(12 * time.Second)
		c.wantFinding("login BROKERS: cannot log in .*user node")
		if got := c.Node(2).Logged(`WARN msg="SASL authentication failed`); len(got) == 0 || len(got) > 6 {
			t.Errorf("want at most two warnings for each of three addresses: %q", got)
		}
		clientOf(c.Node(1)).addUser(config.ScramSHA256, "node", "secret", 4096)
		c.wantLoginsToWork()

		// The open connections still work, so clients must keep an endpoint.
		clientOf(c.Node(1)).addUser(config.ScramSHA256, "node", "changed", 4096)
		time.Sleep(25 * time.Second)
		c.wantStatuses(restartProbe, 200, 503, 503)
		wantProblem(t, health.RestartCheck(c.inspect(), 1), "would not rejoin")
	})
}

func TestANodeThatTheControllersRejectSaysSoWhileItWaits(t *testing.T) {
	t.Parallel()
	for user, cause := range map[string]string{"stranger": "user stranger", "guest": "ClusterAction"} {
		synctest.Test(t, func(t *testing.T) {
			c := newLoggedIn(t)
			m := c.Node(3)
			c.Stop(m)
			m.Props["listener.name.controller.plain.sasl.jaas.config"] = nodeLogin(user, "secret")
			if err := m.OpenWithin(20 * time.Second); err == nil || !strings.Contains(err.Error(), cause) {
				t.Fatalf("the start has ended with %v, want an error with %q", err, cause)
			}
			if got := m.Logged(loginWarning); len(got) != 2 || !strings.Contains(got[0], cause) {
				t.Errorf("want two warnings with %q: %q", cause, got)
			}
		})
	}
}

func TestOnlyTheNodeThatRejectsAllLoginsMayBeRestarted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newLoggedIn(t)
		c.Stop(c.Node(3))
		c.Node(3).Props[brokersJAAS] = strings.Replace(nodeLogin("node", "secret"), "user_node", "user_typo", 1)
		c.Start(c.Node(3))
		time.Sleep(35 * time.Second)
		c.wantFinding("cannot log in to broker 3 .*user node")
		s := c.inspect()
		if found := health.RestartCheck(s, 3); len(found) > 0 {
			t.Errorf("the repair has the obstacles %v", found)
		}
		if len(health.RestartCheck(s, 1)) == 0 {
			t.Error("node 1 may be stopped")
		}
	})
}

func TestARollingRestartAndPortProbesFailNoLogin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newLoggedIn(t)
		c.replicated("r")
		for _, m := range c.Nodes {
			c.leak(m.Host+":9094", 2)()
			defer c.leak(c.Node(3).ControllerAddr(), 1)() // stays silent
			c.Stop(m)
			time.Sleep(40 * time.Second)
			c.Start(m)
			time.Sleep(5 * time.Second)
			c.wantStatuses(restartProbe, 200, 200, 200)
		}
		aboutLogin := regexp.MustCompile("log in|TLS|SASL|certificate|authorized")
		for _, m := range c.Nodes {
			if got := m.Logged("WARN"); slices.ContainsFunc(got, aboutLogin.MatchString) {
				t.Errorf("node %d has logged %q", m.ID, got)
			}
		}
	})
}

// issueUnder returns a certificate with its chain. Without an issuer, it is a root.
func issueUnder(t *testing.T, issuer *tls.Certificate, name string, template x509.Certificate) *tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template.Subject.CommonName = name
	template.BasicConstraintsValid = true
	if template.NotAfter.IsZero() {
		template.NotAfter = time.Now().Add(100 * day)
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: &template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, &template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	must(t, err)
	leaf, err := x509.ParseCertificate(der)
	must(t, err)
	return &tls.Certificate{Certificate: append([][]byte{der}, issuer.Certificate...), PrivateKey: key, Leaf: leaf}
}

func TestTheLogNamesARejectedClientCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		root := issueUnder(t, nil, "root", x509.Certificate{IsCA: true})
		forServers := issueUnder(t, root, "team", x509.Certificate{
			IsCA: true, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		})
		c := newChecked(t, map[string]string{
			"ssl.client.auth":             "required",
			"ssl.principal.mapping.rules": "RULE:^CN=(shop)$/$1/",
			"ssl.truststore.type":         "PEM",
			"ssl.truststore.certificates": string(pem.EncodeToMemory(&pem.Block{
				Type:  "CERTIFICATE",
				Bytes: root.Leaf.Raw,
			})),
		})
		connect := func(from string, own *tls.Certificate) {
			conn, err := c.Net.Dial(t.Context(), from, "n1:9094")
			must(t, err)
			defer conn.Close()
			_, _ = tls.Client(conn, &tls.Config{
				InsecureSkipVerify:   true,
				GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own, nil },
			}).Read(make([]byte, 1))
			synctest.Wait()
		}
		expired := issueUnder(t, root, "shop", x509.Certificate{NotAfter: time.Now().Add(-day)})
		for want, own := range map[string]*tls.Certificate{
			`subject="CN=shop" issuer="CN=root" error="x509: certificate has expired`: expired,
			"must allow clientAuth":        issueUnder(t, forServers, "shop", x509.Certificate{}),
			"unknown authority":            issueUnder(t, nil, "shop", x509.Certificate{}),
			"add a rule for its subject":   issueUnder(t, root, "billing", x509.Certificate{}),
			"didn't provide a certificate": {},
		} {
			for range 3 {
				connect("10.0.0.1", own)
			}
			connect("10.0.0.2", own)
			if got := c.Node(1).Logged(want); len(got) != 2 || !strings.Contains(got[1], "address=10.0.0.2") {
				t.Errorf("want %q once for each address: %q", want, got)
			}
		}

		time.Sleep(time.Minute)
		for i := range 40 {
			connect(fmt.Sprint("10.0.1.", i), expired)
		}
		if got := c.Node(1).Logged("address=10.0.1."); len(got) != 17 {
			t.Errorf("40 clients have caused %d lines, want 16 and one for the rest", len(got))
		}
		c.wantLoginsToWork()
	})
}

func TestANodeWithoutSigningKeysFailsUntilItHasLoadedThem(t *testing.T) {
	t.Parallel()
	var up atomic.Bool
	var refusals atomic.Int32
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !up.Load() {
			refusals.Add(1)
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		fmt.Fprintf(w, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`,
			base64.RawURLEncoding.EncodeToString(make([]byte, ed25519.PublicKeySize)))
	}))
	defer issuer.Close()
	c := newClusterOf(t, 1, nil, func(m *memcluster.Node) {
		setInternalListeners(m, "", map[string]string{
			"ottla.http.listener":                m.Host + ":8080",
			"inter.broker.listener.name":         "PLAINTEXT",
			"listener.security.protocol.map":     "PLAINTEXT:PLAINTEXT,BROKERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
			"sasl.enabled.mechanisms":            "PLAIN,OAUTHBEARER",
			"sasl.oauthbearer.jwks.endpoint.url": issuer.URL + "/keys?key=hidden",
			"sasl.oauthbearer.expected.issuer":   "i",
			"sasl.oauthbearer.expected.audience": "a",
			brokersJAAS:                          nodeLogin("node", "secret"),
		})
	})
	keysAre := func(state condition.State) func() bool {
		return func() bool {
			return slices.ContainsFunc(c.Node(1).Parts(), func(p condition.Part) bool {
				return p.Kind == condition.Login && p.State == state
			})
		}
	}
	c.wantStatuses(restartProbe, 503)
	wait.Until(t, "the failure", keysAre(condition.Failed))
	c.wantFinding("^bad: broker 1: login BROKERS/OAUTHBEARER: no OAuth signing keys .*/keys: .*502")
	c.wantStatuses("/readyz", 200)

	up.Store(true)
	wait.Until(t, "the keys", keysAre(condition.Working))

	// A change of the SASL properties loads the keys again.
	refusals.Store(0)
	up.Store(false)
	change := []kadm.AlterConfig{{Name: brokersJAAS, Value: new(nodeLogin("guest", "secret"))}}
	altered, err := c.Admin().AlterBrokerConfigs(t.Context(), change, 1)
	must(t, err)
	must(t, altered[0].Err)
	wait.Until(t, "two failed loads", func() bool { return refusals.Load() > 1 })
	c.wantStatuses(restartProbe, 200)
}
