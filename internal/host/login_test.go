package host

import (
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/console"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
)

// started reports whether there is a listener to check.
func started(t *testing.T, what string, want outcome, err error) bool {
	t.Helper()
	if (err != nil) != (want == notStart) {
		t.Errorf("%s: want that it %s, but the error is %v", what, want, err)
	}
	return err == nil && want != notStart
}

// checkSQL logs in without a password. The protocol has no request before the login.
func checkSQL(t *testing.T, want outcome, servers []*Server, err error) {
	t.Helper()
	if !started(t, "the PostgreSQL listener", want, err) {
		return
	}
	_, err = logInSQL(t, servers[0].postgres.server.Addr().String(), "service", "", "require")
	isRejected := sqlstate.Of(err) == sqlstate.InvalidPassword || sqlstate.Of(err) == sqlstate.InvalidAuthorization
	if want == serves && err != nil || want == rejects && !isRejected {
		t.Errorf("the PostgreSQL listener: want that it %s, but the error is %v", want, err)
	}
}

func CheckEveryRouteWithoutCredentials(t *testing.T, consoleAlone func(*testing.T, Properties) web.Config) {
	isolateKerberos(t)
	for name, s := range securities() {
		t.Run(name+"/in a node", func(t *testing.T) {
			n := startGuardedNode(t, s)
			guest := n.visitor("127.0.0.1", "")
			metrics := s.inNode.rest // where the services cannot start, the brokers demand a login
			if metrics == notStart {
				metrics = rejects
			}
			guest.walk(metrics, site{"node", "http://" + n.HTTPAddr(), n.HTTPRoutes()})
			if n.console.server != nil {
				guest.walk(s.inNode.console, site{"console", n.console.url, n.console.server.Routes()})
			} else if s.inNode.console == serves {
				t.Errorf("the console is off: %v", n.console.off)
			}
			servers, err := n.embed(nil, config.OttlaConnectEnable, config.OttlaRegistryEnable)
			if started(t, "the services", s.inNode.rest, err) {
				guest.walk(s.inNode.rest, sitesOf(servers)...)
			}
			servers, err = n.embed(nil, config.OttlaSQLEnable)
			checkSQL(t, s.inNode.sql, servers, err)
		})
		t.Run(name+"/alone", func(t *testing.T) {
			n := startGuardedNode(t, s)
			guest := n.visitor("127.0.0.1", "")
			servers, err := n.alone(nil, StartRegistry, testServices().StartWorker)
			if started(t, "the services", s.alone.rest, err) {
				guest.walk(s.alone.rest, sitesOf(servers)...)
			}
			servers, err = n.alone(nil, testServices().StartSQL)
			checkSQL(t, s.alone.sql, servers, err)

			cfg := consoleAlone(t, merged(n.client, Properties{"bootstrap.servers": n.Addr("L0")}))
			guest.walk(s.alone.console, serveConsole(t, cfg))
		})
	}
}

func serveConsole(t *testing.T, cfg web.Config) site {
	pages := console.New(cfg)
	listener := httptest.NewServer(pages)
	t.Cleanup(listener.Close)
	t.Cleanup(pages.Close)
	return site{"console", listener.URL, pages.Routes()}
}

// worker returns the listener of a worker that embed or alone has started.
func (n guardedNode) worker(servers []*Server, err error) site {
	noError(n.t, err)
	return sitesOf(servers)[0]
}

func TestUserHasOnlyTheRightsAtTheirAddress(t *testing.T) {
	n := startGuardedNode(t, securities()["PLAIN"])
	s := n.worker(n.embed(nil, config.OttlaConnectEnable))
	reader := func(address string) visitor {
		v := n.visitor(address, "")
		v.user = "reader"
		v.password = "r"
		return v
	}
	reader("127.0.0.1").walk(rejects, s)
	n.allow("reader", "127.0.0.1")
	reader("127.0.0.1").expect(serves, s, "the address of the ACL")
	reader("127.0.0.2").walk(rejects, s)
}

func TestAnonymousServiceDoesNotLendItsAddress(t *testing.T) {
	n := startGuardedNode(t, securities()["PLAINTEXT with ACLs"])
	n.allow("ANONYMOUS", "127.0.0.1")
	servers, err := n.embed(nil, config.OttlaConnectEnable, config.OttlaRegistryEnable)
	noError(t, err)
	n.visitor("127.0.0.1", "").expect(serves, sitesOf(servers)[1], "its own address")
	n.visitor("127.0.0.2", "").walk(rejects, sitesOf(servers)...)
}

// httpsListener requires a certificate from an issuer in a truststore.
func httpsListener(truststore string) Properties {
	return Properties{
		"listeners":                               "https://127.0.0.1:0",
		"listeners.https.ssl.client.auth":         "required",
		"listeners.https.ssl.keystore.type":       "PEM",
		"listeners.https.ssl.keystore.location":   "DIR/node.pem",
		"listeners.https.ssl.truststore.type":     "PEM",
		"listeners.https.ssl.truststore.location": truststore,
	}
}

func TestCertificateHasTheRightsThatTheBrokersGiveIt(t *testing.T) {
	n := startGuardedNode(t, securities()["SSL requested with ACLs"])
	other, err := cert.NewCA("other", time.Now(), time.Hour)
	noError(t, err)
	both := slices.Concat(n.ca.CertificatePEM(), other.CertificatePEM())
	noError(t, os.WriteFile(filepath.Join(n.dir, "both.pem"), both, 0o600))
	s := n.worker(n.embed(httpsListener("DIR/both.pem"), config.OttlaConnectEnable))
	n.visitor("127.0.0.1", "service").expect(serves, s, "a super user")
	n.visitor("127.0.0.1", "reader").walk(rejects, s)

	foreign := n.clientTLS("")
	foreign.Certificates = (&consoleNode{t: t, ca: other}).clientTLS("service").Certificates
	newVisitor(t, "127.0.0.1", foreign).expect(rejects, s, "a certificate that the brokers do not trust")
}

func TestCertificateIsEnoughForAWorkerOnlyWithoutACLs(t *testing.T) {
	for name, want := range map[string]outcome{"SSL required": serves, "SSL requested with ACLs": rejects} {
		n := startGuardedNode(t, securities()[name])
		s := n.worker(n.alone(httpsListener("DIR/ca.pem"), testServices().StartWorker))
		n.visitor("127.0.0.1", "reader").expect(want, s, "a certificate with "+name)
	}
}

func TestCredentialsOfOneKindOfClientAreNotLent(t *testing.T) {
	setup := securities()["SSL requested with ACLs"]
	setup.service = Properties{"consumer.ssl.keystore.type": "PEM", "consumer.ssl.keystore.location": "DIR/service.pem"}
	n := startGuardedNode(t, setup)
	guest := n.visitor("127.0.0.1", "")
	guest.expect(rejects, n.worker(n.embed(nil, config.OttlaConnectEnable)), "a guest of a node")
	guest.expect(rejects, n.worker(n.alone(nil, testServices().StartWorker)), "a guest")
}

func TestOnlyAServiceOutsideANodeCanLendItsRightsOnPurpose(t *testing.T) {
	n := startGuardedNode(t, securities()["SSL requested with ACLs"])
	off := Properties{"ottla.connect.authentication": "none"}
	guest := n.visitor("127.0.0.1", "")
	guest.expect(rejects, n.worker(n.embed(off, config.OttlaConnectEnable)), "a guest of a node")
	guest.expect(serves, n.worker(n.alone(off, testServices().StartWorker)), "a guest")
	if !n.logged("the cluster's ACLs do not apply to callers") {
		t.Error("there is no warning")
	}
}
