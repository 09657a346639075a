package services

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/console"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/worker"
)

// publicRoutes are the routes that need no credentials on purpose, by listener.
var publicRoutes = map[string][]string{
	"connect":  {"GET /health"},
	"iceberg":  {"GET /health"},
	"registry": {"/{$}", "GET /health"},
	"node":     {"GET /healthz", "GET /metrics", "GET /readyz"},
	"console":  {"GET /static/{name}", "GET /login", "POST /login", "GET /login/oidc", "GET /login/callback"},
}

// An outcome is what a listener does with a caller that has no credentials.
type outcome string

const (
	serves   outcome = "serves"
	rejects  outcome = "rejects"
	notStart outcome = "does not start"
)

// outcomes are those of Connect, the registry and the catalog; of the PostgreSQL listener; and of the console.
type outcomes struct{ rest, sql, console outcome }

// A security is one way to configure a node and the credentials of its services. DIR stands for the test's directory.
type security struct {
	protocols     []string // of the broker listeners; services use the first
	node, service properties
	inNode, alone outcomes
}

const (
	plainModule    = "org.apache.kafka.common.security.plain.PlainLoginModule required "
	scramModule    = "org.apache.kafka.common.security.scram.ScramLoginModule required "
	kerberosModule = `com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="DIR/keytab" `
)

func merged(all ...properties) properties {
	props := properties{}
	for _, p := range all {
		maps.Copy(props, p)
	}
	return props
}

func securities() map[string]security {
	acls := properties{"authorizer.class.name": config.StandardAuthorizer}
	everyone := merged(acls, properties{"allow.everyone.if.no.acl.found": "true"})
	requested := properties{"ssl.client.auth": "requested"}
	required := properties{"ssl.client.auth": "required"}
	certificate := properties{"ssl.keystore.type": "PEM", "ssl.keystore.location": "DIR/service.pem"}
	plain := properties{
		"sasl.enabled.mechanisms": "PLAIN",
		"listener.name.l0.plain.sasl.jaas.config": plainModule +
			`username="node" password="n" user_node="n" user_service="s" user_reader="r";`,
	}
	password := properties{
		"sasl.mechanism":   "PLAIN",
		"sasl.jaas.config": plainModule + `username="service" password="s";`,
	}
	open := outcomes{serves, serves, serves}
	closed := outcomes{rejects, rejects, rejects}
	withoutPasswords := outcomes{rejects, notStart, rejects}
	onlyConsole := outcomes{notStart, notStart, rejects}
	ssl := []string{"SSL"}
	mixed := []string{"SASL_PLAINTEXT", "PLAINTEXT"}
	return map[string]security{
		"none":                    {[]string{"PLAINTEXT"}, nil, nil, open, open},
		"PLAINTEXT with ACLs":     {[]string{"PLAINTEXT"}, everyone, nil, outcomes{serves, serves, rejects}, open},
		"SSL":                     {ssl, nil, nil, open, open},
		"SSL requested":           {ssl, requested, certificate, open, outcomes{serves, notStart, rejects}},
		"SSL requested with ACLs": {ssl, merged(requested, acls), certificate, withoutPasswords, withoutPasswords},
		"SSL requested on one listener": {
			[]string{"SSL", "PLAINTEXT"},
			merged(acls, properties{"listener.name.l0.ssl.client.auth": "requested"}),
			certificate, withoutPasswords, withoutPasswords,
		},
		"SSL requested with method NONE": {
			ssl, merged(requested, acls), merged(certificate, properties{"authentication.method": "NONE"}),
			withoutPasswords, withoutPasswords,
		},
		"SSL requested with everyone allowed": {
			ssl, merged(requested, everyone), certificate,
			outcomes{serves, notStart, rejects},
			outcomes{serves, notStart, rejects},
		},
		"SSL required": {ssl, required, certificate, onlyConsole, withoutPasswords},
		"SSL required on one listener": {
			ssl, properties{"listener.name.l0.ssl.client.auth": "required"}, certificate, onlyConsole, withoutPasswords,
		},
		"PLAIN": {
			[]string{"SASL_SSL"},
			merged(plain, acls, properties{"sasl.mechanism.inter.broker.protocol": "PLAIN"}),
			password, closed, closed,
		},
		"PLAIN and PLAINTEXT":         {mixed, plain, password, closed, closed},
		"PLAIN with everyone allowed": {mixed, merged(plain, everyone), password, closed, closed},
		"PLAIN with ANONYMOUS as a super user": {
			mixed, merged(plain, acls, properties{"super.users": "User:node;User:ANONYMOUS"}), password, closed, closed,
		},
		"PLAIN without credentials": {
			[]string{"PLAINTEXT", "SASL_PLAINTEXT", "PLAINTEXT"},
			properties{
				"sasl.enabled.mechanisms":                 "PLAIN",
				"listener.name.l1.plain.sasl.jaas.config": plainModule + `user_reader="r";`,
			},
			nil, onlyConsole, open,
		},
		"SCRAM": {
			mixed, merged(acls, properties{"sasl.enabled.mechanisms": "SCRAM-SHA-256"}),
			properties{
				"sasl.mechanism":   "SCRAM-SHA-256",
				"sasl.jaas.config": scramModule + `username="service" password="s";`,
			},
			closed, closed,
		},
		"OAUTHBEARER": {
			mixed,
			merged(acls, properties{
				"sasl.enabled.mechanisms":            "OAUTHBEARER",
				"sasl.oauthbearer.jwks.endpoint.url": "file://DIR/keys.json",
				"sasl.oauthbearer.expected.issuer":   "issuer",
				"sasl.oauthbearer.expected.audience": "kafka",
				"ottla.console.oidc.issuer":          "http://127.0.0.1:1", // never dialed
				"ottla.console.oidc.client.id":       "console",
			}),
			properties{"sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": "file://DIR/token"},
			outcomes{notStart, rejects, rejects},
			closed,
		},
		"GSSAPI": {
			mixed,
			merged(acls, properties{
				"sasl.enabled.mechanisms":                  "GSSAPI",
				"sasl.kerberos.service.name":               "kafka",
				"listener.name.l0.gssapi.sasl.jaas.config": kerberosModule + `principal="kafka/host@HOME";`,
			}),
			properties{
				"sasl.mechanism":             "GSSAPI",
				"sasl.kerberos.service.name": "kafka",
				"sasl.jaas.config":           kerberosModule + `principal="service@HOME";`,
			},
			outcomes{notStart, rejects, rejects},
			closed,
		},
	}
}

// guardedNode is a node with a security. Its super users are node and service.
type guardedNode struct {
	*consoleNode
	dir    string
	client properties // of its services
}

func startGuardedNode(t *testing.T, s security) guardedNode {
	n := guardedNode{dir: t.TempDir()}
	ca, err := cert.NewCA("test", time.Now(), time.Hour)
	noError(t, err)
	writeCredentials(t, n.dir, ca)
	noError(t, os.Mkdir(filepath.Join(n.dir, "warehouse"), 0o700))
	trust := properties{"ssl.truststore.type": "PEM", "ssl.truststore.location": "DIR/ca.pem"}
	listeners := "CONTROLLER://" + testbed.FreeAddr(t)
	protocols := "CONTROLLER:SSL"
	for i, protocol := range s.protocols {
		listeners += fmt.Sprintf(",L%d://%s", i, testbed.FreeAddr(t))
		protocols += fmt.Sprintf(",L%d:%s", i, protocol)
	}
	n.consoleNode = startConsoleNode(t, n.placed(trust, properties{
		"listeners":                                listeners,
		"listener.security.protocol.map":           protocols,
		"inter.broker.listener.name":               fmt.Sprint("L", len(s.protocols)-1),
		"listener.name.controller.ssl.client.auth": "required",
		"ssl.keystore.type":                        "PEM",
		"ssl.keystore.location":                    "DIR/node.pem",
		"ssl.principal.mapping.rules":              "RULE:^CN=(.*)$/$1/",
		"super.users":                              "User:node;User:service",
		"group.initial.rebalance.delay.ms":         "0",
		"offsets.topic.num.partitions":             "1",
		"transaction.state.log.num.partitions":     "1",
	}, s.node))
	n.ca = ca
	n.client = n.placed(properties{"security.protocol": s.protocols[0]}, s.service)
	if strings.HasSuffix(s.protocols[0], "SSL") {
		n.client = n.placed(n.client, trust)
	}
	return n
}

func writeCredentials(t *testing.T, dir string, ca *cert.CA) {
	public, _, err := ed25519.GenerateKey(nil)
	noError(t, err)
	files := map[string][]byte{
		"ca.pem": ca.CertificatePEM(),
		"token":  []byte("a.b.c"),
		"keys.json": fmt.Appendf(nil, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`,
			base64.RawURLEncoding.EncodeToString(public)),
	}
	for _, name := range []string{"node", "service"} {
		files[name+".pem"], err = ca.Issue(pkix.Name{CommonName: name}, []string{"127.0.0.1"}, time.Now(), time.Hour)
		noError(t, err)
	}
	keys := keytab.New()
	for _, name := range []string{"kafka/host", "service"} {
		noError(t, keys.AddEntry(name, "HOME", name, time.Unix(1, 0), 1, etypeID.AES256_CTS_HMAC_SHA1_96))
	}
	files["keytab"], err = keys.Marshal()
	noError(t, err)
	for name, data := range files {
		noError(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
}

// placed merges properties, and replaces DIR in them.
func (n guardedNode) placed(all ...properties) properties {
	props := merged(all...)
	for name, value := range props {
		props[name] = strings.ReplaceAll(value, "DIR", n.dir)
	}
	return props
}

// serviceProperties returns what all services have in their files. Each ignores the properties of the others.
func (n guardedNode) serviceProperties(more properties) properties {
	props := merged(n.client, more)
	for name, value := range maps.Clone(props) {
		props["kafkastore."+name] = value
	}
	return n.placed(properties{
		"listeners":                                "127.0.0.1:0",
		"offset.storage.partitions":                "1",
		"status.storage.partitions":                "1",
		"ottla.connect.allowed.paths":              "DIR/warehouse",
		"ottla.iceberg.listener":                   "127.0.0.1:0",
		"ottla.iceberg.warehouse":                  "file://DIR/warehouse",
		"ottla.sql.state.dir":                      n.t.TempDir(),
		"ottla.sql.listener":                       "127.0.0.1:0",
		"ottla.sql.listener.ssl.keystore.type":     "PEM",
		"ottla.sql.listener.ssl.keystore.location": "DIR/node.pem",
	}, props)
}

func testServices() services { return services{func() connect.Plugins { return convert.Plugins() }} }

// embed starts services as the node would if it had the given properties set to true.
func (n guardedNode) embed(more properties, enable ...config.BoolKey) ([]*server, error) {
	var text strings.Builder
	for name, value := range n.serviceProperties(more) {
		fmt.Fprintf(&text, "%s=%s\n", name, value)
	}
	file := filepath.Join(n.t.TempDir(), "service.properties")
	noError(n.t, os.WriteFile(file, []byte(text.String()), 0o600))
	props := merged(n.host.Settings.Static())
	for _, key := range enable {
		props[string(key)] = "true"
		props[strings.Replace(string(key), "enable", "config", 1)] = file
	}
	host := n.host
	var err error
	host.Settings, _, err = config.Load(props)
	noError(n.t, err)
	running, err := testServices().Embed(n.t.Context(), host)
	if err != nil {
		return nil, err
	}
	n.t.Cleanup(func() { running.Close(context.Background()) })
	return running.(embedded).servers, nil
}

// alone starts services as their commands would, but without waiting until they have reached the cluster.
func (n guardedNode) alone(more properties, starters ...starter) (servers []*server, _ error) {
	props := n.serviceProperties(merged(properties{"bootstrap.servers": n.Addr("L0")}, more))
	for _, start := range starters {
		s, err := start(n.t.Context(), props, launch{log: n.host.Log, embedded: true})
		if err != nil {
			return nil, err
		}
		n.t.Cleanup(func() { s.close(context.Background()) })
		servers = append(servers, s)
	}
	return servers, nil
}

// A site is an HTTP listener.
type site struct {
	name, url string
	routes    []string
}

// sitesOf returns the listeners of a registry, a worker and a catalog, in that order.
func sitesOf(servers []*server) (sites []site) {
	tables := map[string][]string{"connect": worker.Routes(), "registry": registry.Routes()}
	var catalogs []site
	for _, s := range servers {
		instance := s.iceberg
		if s.kind.name == catalogName {
			instance = s
		} else {
			sites = append(sites, site{s.kind.name, s.url(), append(tables[s.kind.name], "GET "+metricsPath)})
		}
		if instance != nil {
			catalogs = append(catalogs, site{catalogName, instance.url(), catalog.Routes()})
		}
	}
	return append(sites, catalogs...)
}

// A visitor sends requests.
type visitor struct {
	t              *testing.T
	client         *http.Client
	user, password string
}

// visitor returns a client at an address, with the certificate of a user unless that is "".
func (n guardedNode) visitor(address, certificate string) visitor {
	return newVisitor(n.t, address, n.clientTLS(certificate))
}

func newVisitor(t *testing.T, address string, secure *tls.Config) visitor {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
	transport := &http.Transport{TLSClientConfig: secure, DialContext: dialer.DialContext}
	t.Cleanup(transport.CloseIdleConnections)
	return visitor{t: t, client: &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

var (
	wildcard = regexp.MustCompile(`\{[^}$]+\}`)
	refusal  = regexp.MustCompile(`is not authorized: the request requires|The key is missing`)
)

// try requests a route, with made-up names in its path.
func (v visitor) try(url, route string) outcome {
	method, path, hasMethod := strings.Cut(route, " ")
	if !hasMethod {
		method = http.MethodGet
		path = route
	}
	path = wildcard.ReplaceAllString(strings.TrimSuffix(path, "{$}"), "1")
	form := strings.NewReader("grant_type=client_credentials") // or a token request would fail before its login
	req, err := http.NewRequestWithContext(v.t.Context(), method, strings.TrimSuffix(url, "/")+path, form)
	noError(v.t, err)
	if strings.HasSuffix(path, "/tokens") {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if v.user != "" {
		req.SetBasicAuth(v.user, v.password)
	}
	resp, err := v.client.Do(req)
	noError(v.t, err)
	defer resp.Body.Close()
	if resp.StatusCode < http.StatusMultipleChoices { // the body may be an endless stream
		return serves
	}
	body, _ := io.ReadAll(resp.Body)
	isSentToLogin := strings.HasPrefix(resp.Header.Get("Location"), "/login")
	isDenied := resp.StatusCode == http.StatusForbidden && (refusal.Match(body) || method == http.MethodHead)
	if resp.StatusCode == http.StatusUnauthorized || isSentToLogin || isDenied {
		return rejects
	}
	return serves
}

// walk requests each route that is not public.
func (v visitor) walk(want outcome, sites ...site) {
	v.t.Helper()
	for _, s := range sites {
		if len(s.routes) < 3 {
			v.t.Fatalf("%s has only the routes %q", s.name, s.routes)
		}
		for _, route := range s.routes {
			if slices.Contains(publicRoutes[s.name], route) {
				continue
			}
			if got := v.try(s.url, route); got != want {
				v.t.Errorf("%s %s %s, but it must be that it %s", s.name, got, route, want)
			}
		}
	}
}

// started reports whether there is a listener to check.
func started(t *testing.T, what string, want outcome, err error) bool {
	t.Helper()
	if (err != nil) != (want == notStart) {
		t.Errorf("%s: want that it %s, but the error is %v", what, want, err)
	}
	return err == nil && want != notStart
}

// checkSQL logs in without a password. The protocol has no request before the login.
func checkSQL(t *testing.T, want outcome, servers []*server, err error) {
	t.Helper()
	if !started(t, "the PostgreSQL listener", want, err) {
		return
	}
	_, err = logInSQL(t, servers[0].postgres.server.Addr().String(), "service", "", "require")
	if want == serves && err != nil || want == rejects && sqlstate.Of(err) != sqlstate.InvalidPassword {
		t.Errorf("the PostgreSQL listener: want that it %s, but the error is %v", want, err)
	}
}

func TestEveryRouteWithoutCredentials(t *testing.T) {
	isolateKerberos(t)
	for name, s := range securities() {
		t.Run(name+"/in a node", func(t *testing.T) {
			n := startGuardedNode(t, s)
			guest := n.visitor("127.0.0.1", "")
			guest.walk(rejects, site{"node", "http://" + n.HTTPAddr(), n.HTTPRoutes()})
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
			servers, err := n.alone(nil, startRegistry, testServices().startWorker)
			if started(t, "the services", s.alone.rest, err) {
				guest.walk(s.alone.rest, sitesOf(servers)...)
			}
			servers, err = n.alone(nil, startSQL)
			checkSQL(t, s.alone.sql, servers, err)

			flags := consoleFlags{Connection: cli.ConnectionFlags(new(cobra.Command))}
			noError(t, flags.configure(merged(n.client, properties{"bootstrap.servers": n.Addr("L0")})))
			guest.walk(s.alone.console, serveConsole(t, flags.cfg))
		})
	}
}

// isolateKerberos keeps the test from the machine's realms. Its own has no KDC.
func isolateKerberos(t *testing.T) {
	file := filepath.Join(t.TempDir(), "krb5.conf")
	text := "[libdefaults]\n default_realm = HOME\n dns_lookup_kdc = false\n dns_lookup_realm = false\n"
	noError(t, os.WriteFile(file, []byte(text), 0o600))
	t.Setenv("KRB5_CONFIG", file)
	t.Setenv("KAFKA_OPTS", "-Djava.security.krb5.conf="+file)
}

func serveConsole(t *testing.T, cfg web.Config) site {
	pages := console.New(cfg)
	listener := httptest.NewServer(pages)
	t.Cleanup(listener.Close)
	t.Cleanup(pages.Close)
	return site{"console", listener.URL, pages.Routes()}
}

// allow adds an ACL for all operations on all topics and then on the cluster, as a client of the services.
func (n guardedNode) allow(user, host string) {
	options, err := clientOptions(merged(n.client, properties{"bootstrap.servers": n.Addr("L0")}))
	noError(n.t, err)
	cl, err := kgo.NewClient(options...)
	noError(n.t, err)
	defer cl.Close()
	for _, acl := range []*kadm.ACLBuilder{kadm.NewACLs().Topics("*"), kadm.NewACLs().Clusters()} {
		acl.Allow("User:" + user).AllowHosts(host).Operations(kadm.OpAll).ResourcePatternType(kadm.ACLPatternLiteral)
		_, err = kadm.NewClient(cl).CreateACLs(n.t.Context(), acl)
		noError(n.t, err)
	}
	wait.Until(n.t, "both ACLs", func() bool { return len(slices.Collect(n.Image().ACLs())) == 2 })
}

// worker returns the listener of a worker that embed or alone has started.
func (n guardedNode) worker(servers []*server, err error) site {
	noError(n.t, err)
	return sitesOf(servers)[0]
}

const readConfig = "GET /connectors/{name}/config"

func (v visitor) expect(want outcome, s site, who string) {
	v.t.Helper()
	if got := v.try(s.url, readConfig); got != want {
		v.t.Errorf("the worker %s %s, but it must be that it %s", got, who, want)
	}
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
func httpsListener(truststore string) properties {
	return properties{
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
		s := n.worker(n.alone(httpsListener("DIR/ca.pem"), testServices().startWorker))
		n.visitor("127.0.0.1", "reader").expect(want, s, "a certificate with "+name)
	}
}

func TestCredentialsOfOneKindOfClientAreNotLent(t *testing.T) {
	setup := securities()["SSL requested with ACLs"]
	setup.service = properties{"consumer.ssl.keystore.type": "PEM", "consumer.ssl.keystore.location": "DIR/service.pem"}
	n := startGuardedNode(t, setup)
	guest := n.visitor("127.0.0.1", "")
	guest.expect(rejects, n.worker(n.embed(nil, config.OttlaConnectEnable)), "a guest of a node")
	guest.expect(rejects, n.worker(n.alone(nil, testServices().startWorker)), "a guest")
}

func TestOnlyAServiceOutsideANodeCanLendItsRightsOnPurpose(t *testing.T) {
	n := startGuardedNode(t, securities()["SSL requested with ACLs"])
	off := properties{"ottla.connect.authentication": "none"}
	guest := n.visitor("127.0.0.1", "")
	guest.expect(rejects, n.worker(n.embed(off, config.OttlaConnectEnable)), "a guest of a node")
	guest.expect(serves, n.worker(n.alone(off, testServices().startWorker)), "a guest")
	if !n.logged("the cluster's ACLs do not apply to callers") {
		t.Error("there is no warning")
	}
}
