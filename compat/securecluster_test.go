package compat_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// security describes how all connections of a cluster are secured: TLS everywhere, with
// authentication by certificate (SSL) or by SCRAM (SASL_SSL). nil means no security.
type security struct {
	protocol string
	tls      string                 // the directory created by ottla tls init
	client   atomic.Pointer[string] // the user that the tests' clients authenticate as
	node     string                 // the user that the nodes authenticate as
}

// passwordOf returns a user's password.
func passwordOf(user string) string { return "secret of " + user }

func newSecurity(t *testing.T, protocol string) *security {
	t.Helper()
	s := &security{protocol: protocol, tls: filepath.Join(t.TempDir(), "tls"), node: "node"}
	s.become("alice")
	s.certify(t)
	return s
}

// certify issues new node and client certificates from the same CA.
func (s *security) certify(t *testing.T) {
	t.Helper()
	output(t, testbed.CoreOttla(t), "tls", "init", s.tls, "--renew", "--client", "alice",
		"--node", "n1=127.0.0.1", "--node", "n2=127.0.0.1", "--node", "n3=127.0.0.1")
}

// become sets the user that new client connections authenticate as.
func (s *security) become(user string) { s.client.Store(&user) }

func (s *security) listener() string {
	if s == nil {
		return "PLAINTEXT"
	}
	return "SECURE"
}

// properties returns the security properties of node i, counted from 0.
func (s *security) properties(i int) []string {
	if s == nil {
		return nil
	}
	lines := []string{
		"listener.security.protocol.map=SECURE:" + s.protocol + ",CONTROLLER:" + s.protocol,
		"inter.broker.listener.name=SECURE",
		"ssl.keystore.type=PEM", fmt.Sprintf("ssl.keystore.location=%s/n%d.pem", s.tls, i+1),
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + s.tls + "/ca.pem",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
	}
	if s.protocol == "SSL" {
		return append(lines, "ssl.client.auth=required",
			"ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/", "super.users=User:n1;User:n2;User:n3;User:alice")
	}
	login := fmt.Sprintf(
		`.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="%s" password="%s";`,
		s.node, passwordOf(s.node))
	return append(
		lines,
		"sasl.enabled.mechanisms=SCRAM-SHA-512",
		"sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
		"sasl.mechanism.controller.protocol=SCRAM-SHA-512",
		"listener.name.secure"+login,
		"listener.name.controller"+login,
		"connections.max.reauth.ms=5000",
		"super.users=User:node;User:node-2;User:alice;User:alice-2;User:carol",
	)
}

// connect reloads the certificates for each connection, because the test renews them.
func (s *security) connect(ctx context.Context, network, addr string) (net.Conn, error) {
	ca, err := os.ReadFile(s.tls + "/ca.pem")
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{RootCAs: x509.NewCertPool()}
	cfg.RootCAs.AppendCertsFromPEM(ca)
	if s.protocol == "SSL" {
		pair, err := tls.LoadX509KeyPair(s.tls+"/alice.pem", s.tls+"/alice.pem")
		if err != nil {
			return nil, err
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	in := &net.Dialer{Timeout: 5 * time.Second} // a paused node accepts connections but does not respond
	return (&tls.Dialer{NetDialer: in, Config: cfg}).DialContext(ctx, network, addr)
}

// clientOptions returns the options that clients need to connect.
func (s *security) clientOptions() clientAuth {
	// To franz-go, a node that dies during a handshake looks like a node without TLS.
	in := clientAuth{
		franz: []kgo.Opt{kgo.Dialer(s.connect), kgo.AlwaysRetryEOF()},
		kcat:  []string{"-X", "security.protocol=" + s.protocol, "-X", "ssl.ca.location=" + s.tls + "/ca.pem"},
	}
	if s.protocol == "SSL" {
		in.kcat = append(in.kcat, "-X", "ssl.certificate.location="+s.tls+"/alice.pem",
			"-X", "ssl.key.location="+s.tls+"/alice.pem")
		return in
	}
	in.franz = append(in.franz, kgo.SASL(scram.Sha512(func(context.Context) (scram.Auth, error) {
		user := *s.client.Load()
		return scram.Auth{User: user, Pass: passwordOf(user)}, nil
	})))
	in.kcat = append(
		in.kcat,
		"-X", "sasl.mechanism=SCRAM-SHA-512",
		"-X", "sasl.username=carol",
		"-X", "sasl.password="+passwordOf("carol"),
	)
	return in
}

// newSecureCluster creates and starts three secured nodes. All users exist from the first start,
// because the nodes need their own credentials to connect to each other.
func newSecureCluster(t *testing.T, s *security, extra ...string) []*broker {
	t.Helper()
	nodes := prepareSecuredCluster(t, 3, nil, s, extra...)
	for _, b := range nodes {
		run.ways.Store(b.Addr, s.clientOptions())
		if s.protocol == "SSL" {
			continue
		}
		args := []string{"storage", "format", "-c", b.Properties, "-t", kafkaCluster}
		for _, user := range []string{"node", "alice", "carol"} {
			args = append(args, "--add-scram",
				fmt.Sprintf("SCRAM-SHA-512=[name=%s,password=%s]", user, passwordOf(user)))
		}
		output(t, testbed.CoreOttla(t), args...)
	}
	launchAll(t, nodes)
	return nodes
}

// shown returns the serial number of the certificate that a node presents.
func (s *security) shown(addr string) (string, error) {
	c, err := tls.Dial("tcp", addr, &tls.Config{
		InsecureSkipVerify: true,
		MaxVersion:         tls.VersionTLS12,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := tls.LoadX509KeyPair(s.tls+"/alice.pem", s.tls+"/alice.pem")
			return &pair, err
		},
	})
	if err != nil {
		return "", err
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0].SerialNumber.String(), nil
}

// renew renews every certificate while the nodes run, and waits until they present the new ones.
func (s *security) renew(t *testing.T, nodes []*broker) {
	t.Helper()
	before := make([]string, len(nodes))
	for i, b := range nodes {
		var err error
		if before[i], err = s.shown(b.Addr); err != nil {
			t.Fatal(err)
		}
	}
	s.certify(t)
	for i, b := range nodes {
		wait.For(t, "the new certificate", func() error {
			now, err := s.shown(b.Addr)
			if err == nil && now == before[i] {
				err = errors.New("node " + b.Addr + " shows its old certificate")
			}
			return err
		})
	}
}

// clientFile writes the properties of a client with the tests' password, and returns the file's path.
func (s *security) clientFile(t *testing.T, nodes []*broker) string {
	t.Helper()
	user := *s.client.Load()
	file := filepath.Join(t.TempDir(), "client.properties")
	text := "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=" + s.tls +
		"/ca.pem\nsasl.mechanism=SCRAM-SHA-512\n" +
		fmt.Sprintf(
			`sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="%s" password="%s";`,
			user,
			passwordOf(user),
		) +
		"\nbootstrap.servers=" + nodes[0].Addr + "," + nodes[1].Addr + "\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// admin runs an ottla command against the cluster with the tests' credentials.
func (s *security) admin(t *testing.T, nodes []*broker, input string, args ...string) {
	t.Helper()
	file := s.clientFile(t, nodes)
	line := fmt.Sprintf(`printf '%%s\n' "$0" | "$@" -b %s --command-config %s`, nodes[0].Addr, file)
	output(t, "sh", append([]string{"-c", line, input, testbed.CoreOttla(t)}, args...)...)
}

// known waits until a user can authenticate at every node.
func (s *security) known(t *testing.T, nodes []*broker, user string) {
	t.Helper()
	for _, b := range nodes {
		cl, err := kgo.NewClient(
			kgo.SeedBrokers(b.Addr),
			kgo.Dialer(s.connect),
			kgo.SASL(scram.Auth{User: user, Pass: passwordOf(user)}.AsSha512Mechanism()),
		)
		if err != nil {
			t.Fatal(err)
		}
		wait.For(t, "authentication", func() error {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			return cl.Ping(ctx)
		})
		cl.Close()
	}
}

// rotateCredentials moves nodes and clients to new users and passwords, as a Kafka administrator
// would: create the new users, switch over, delete the old users. The nodes switch in a rolling
// restart.
func (s *security) rotateCredentials(t *testing.T, nodes []*broker, restart func(b *broker)) {
	t.Helper()
	old := []string{s.node, *s.client.Load()}
	next := []string{"node-2", "alice-2"}
	for _, user := range next {
		s.admin(t, nodes, passwordOf(user), "user", "create", user)
		s.known(t, nodes, user)
	}
	s.become(next[1])
	for _, b := range nodes {
		text, err := os.ReadFile(b.Properties)
		if err != nil {
			t.Fatal(err)
		}
		renamed := strings.NewReplacer(`username="`+old[0]+`"`, `username="`+next[0]+`"`, passwordOf(old[0]),
			passwordOf(next[0])).Replace(string(text))
		if err := os.WriteFile(b.Properties, []byte(renamed), 0o644); err != nil {
			t.Fatal(err)
		}
		restart(b)
	}
	s.node = next[0]
	for _, user := range old {
		s.admin(t, nodes, "", "user", "delete", user)
	}
}

// A cluster in which clients, brokers and controllers use TLS and authenticate has the same
// durability guarantees as an unsecured one. They also hold while certificates, users and passwords
// are rotated under load, and when nodes are then paused or killed together.
func TestASecuredClusterLosesNothing(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("three JVMs are not what is tested here")
	}
	group := subtests(t, 2)
	defer group.wait()
	for name, protocol := range map[string]string{"certificates": "SSL", "passwords": "SASL_SSL"} {
		group.run(name, func(t *testing.T) {
			s := newSecurity(t, protocol)
			nodes := newSecureCluster(t, s, "log.retention.ms=-1", "broker.session.timeout.ms=3000",
				"broker.heartbeat.interval.ms=500")
			s.survive(t, nodes)
		})
	}
}

func (s *security) survive(t *testing.T, nodes []*broker) {
	seed := faultSeed(t)
	ledgers := []*ledger{newLedger("once", true), newLedger("atleastonce", false)}
	topics := []string{"once", "atleastonce", "rdkafka"}
	for _, topic := range topics {
		replicated(t, nodes, topic, killPartitions)
	}
	stop := work(t, seed, ledgers, kgo.AllISRAcks(), nodes[0].Addr, seeds(nodes))
	stopOther := rdkafka(t, nodes, "rdkafka")
	rng := rand.New(rand.NewPCG(seed, 99))
	goesOn := func() { awaitAcks(t, ledgers, 10+rng.IntN(500)) }
	restart := func(b *broker, end func()) {
		end()
		goesOn()
		launchAll(t, []*broker{b})
		inSync(t, nodes, topics...)
	}
	began := time.Now()
	done := func(what string) {
		t.Logf("%s: mended after %v", what, time.Since(began).Round(time.Millisecond))
		began = time.Now()
	}
	goesOn()
	b := nodes[rng.IntN(len(nodes))]
	restart(b, b.Kill)
	done("kill -9")
	s.renew(t, nodes)
	done("new certificates")
	roll := func(b *broker) { restart(b, func() { b.stop(t) }) }
	if s.protocol == "SSL" {
		for _, b := range nodes { // each node reconnects with its new certificate
			roll(b)
		}
	} else {
		s.rotateCredentials(t, nodes, roll)
	}
	done("a rolling restart")
	for _, f := range processFaults(t, nodes, rng, topics...) {
		if f.name == "a pause" || strings.HasSuffix(f.name, "at once") { // a returning node authenticates with its new credentials
			inSync(t, nodes, topics...)
			f.strike(goesOn)
			goesOn()
			done(f.name)
		}
	}
	stop()
	other := stopOther()
	inSync(t, nodes, topics...)
	check(t, "in the end", nodes[0].Addr, ledgers)
	checkLines(t, "in the end", nodes[0].Addr, "rdkafka", other)
	for _, l := range ledgers {
		t.Logf("%s: %v sent, %d acknowledged", l.topic, l.sent, l.ackedTotal())
	}
	s.rejectsUnauthenticated(t, nodes)
}

// rejectsUnauthenticated checks that a node rejects plaintext clients and clients without a
// certificate or password.
func (s *security) rejectsUnauthenticated(t *testing.T, nodes []*broker) {
	t.Helper()
	for _, opts := range [][]kgo.Opt{nil, {kgo.DialTLSConfig(&tls.Config{InsecureSkipVerify: true})}} {
		cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(nodes[0].Addr), kgo.RetryTimeout(time.Second))...)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		if err := cl.Ping(ctx); err == nil {
			t.Error("a stranger comes in")
		}
		cancel()
		cl.Close()
	}
}
