package compat_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	kgosasl "github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// secureBroker is a broker with one listener per authentication method. The tests themselves use
// PLAINTEXT.
type secureBroker struct {
	*broker
	addrs map[string]string // addresses by listener name
	tls   string            // the directory created by ottla tls init
	token map[string]string // paths of the token files, by kind: good, expired or forged
}

func newSecureBroker(t *testing.T) *secureBroker {
	t.Helper()
	s := &secureBroker{
		addrs: make(map[string]string),
		tls:   filepath.Join(t.TempDir(), "tls"),
		token: make(map[string]string),
	}
	output(t, testbed.CoreOttla(t), "tls", "init", s.tls, "--node", "node=localhost,127.0.0.1", "--client", "alice")
	output(
		t, testbed.CoreOttla(t), "tls", "init", s.tls+"-other", "--node", "node=localhost,127.0.0.1",
		"--client", "mallory",
	)
	s.issueTokens(t)
	listeners := ""
	protocols := ""
	for _, l := range []struct{ name, protocol string }{
		{"PLAINTEXT", "PLAINTEXT"},
		{"CONTROLLER", "PLAINTEXT"},
		{"LOGIN", "SASL_PLAINTEXT"},
		{"SECRET", "SASL_SSL"},
		{"MUTUAL", "SSL"},
	} {
		s.addrs[l.name] = testbed.FreeAddr(t)
		listeners += "," + l.name + "://" + s.addrs[l.name]
		protocols += "," + l.name + ":" + l.protocol
	}
	const jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"wonder land\";"
	b := newNode(t, "ottla", s.addrs["PLAINTEXT"])
	text := strings.Join([]string{
		"process.roles=broker,controller",
		"node.id=1",
		"controller.quorum.voters=1@" + s.addrs["CONTROLLER"],
		"controller.listener.names=CONTROLLER",
		"listeners=" + listeners[1:],
		"listener.security.protocol.map=" + protocols[1:],
		"inter.broker.listener.name=PLAINTEXT",
		"log.dirs=" + b.Data,
		"offsets.topic.replication.factor=1",
		"offsets.topic.num.partitions=1",
		"group.initial.rebalance.delay.ms=0",
		"ssl.keystore.type=PEM",
		"ssl.keystore.location=" + s.tls + "/node.pem",
		"ssl.truststore.type=PEM",
		"ssl.truststore.location=" + s.tls + "/ca.pem",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:ANONYMOUS",
		"allow.everyone.if.no.acl.found=true",
		"ottla.security.open=metrics",
		"listener.name.mutual.ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/",
		"listener.name.login.sasl.enabled.mechanisms=PLAIN",
		"listener.name.login.plain.sasl.jaas.config=" + jaas,
		"listener.name.login.connections.max.reauth.ms=20000",
		"listener.name.secret.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
		"listener.name.secret.plain.sasl.jaas.config=" + jaas,
		"sasl.oauthbearer.jwks.endpoint.url=file://" + s.tls + "/keys.json",
		"sasl.oauthbearer.expected.issuer=https://issuer",
		"sasl.oauthbearer.expected.audience=kafka",
	}, "\n") + "\n"
	b.configure(t, text)
	s.broker = b
	b.start(t)
	cl := newClient(t, b.Addr)
	defer cl.Close()
	for i, m := range []string{"SCRAM-SHA-256", "SCRAM-SHA-512"} {
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		u := kmsg.NewAlterUserSCRAMCredentialsRequestUpsertion()
		u.Name = "alice"
		u.Mechanism = int8(i + 1)
		u.Iterations = 8192
		u.Salt = sasl.NewSalt()
		u.SaltedPassword = sasl.SaltedPassword(m, "wonder land", u.Salt, 8192)
		req.Upsertions = append(req.Upsertions, u)
		resp, err := req.RequestWith(context.Background(), cl)
		if err != nil || len(resp.Results) != 1 || resp.Results[0].ErrorCode != 0 {
			t.Fatalf("%+v, %v", resp, err)
		}
	}
	return s
}

// issueTokens writes the issuer's keys, and tokens signed with those keys and with other keys.
func (s *secureBroker) issueTokens(t *testing.T) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	other, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) string {
		file := filepath.Join(s.tls, name)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	coordinate := func(n *big.Int) string { return base64.RawURLEncoding.EncodeToString(n.FillBytes(make([]byte, 32))) }
	write("keys.json", fmt.Sprintf(`{"keys":[{"kty":"EC","crv":"P-256","kid":"k","x":%q,"y":%q}]}`,
		coordinate(key.X), coordinate(key.Y)))
	for name, c := range map[string]struct {
		key  *ecdsa.PrivateKey
		life time.Duration
	}{"good": {key, time.Hour}, "expired": {key, -time.Hour}, "forged": {other, time.Hour}} {
		now := time.Now()
		tok := jwt.NewWithClaims(jwt.SigningMethodES256, jwt.MapClaims{
			"iss": "https://issuer", "aud": "kafka", "sub": "alice", "iat": now.Add(-2 * time.Hour).Unix(),
			"exp": now.Add(c.life).Unix(),
		})
		tok.Header["kid"] = "k"
		text, err := tok.SignedString(c.key)
		if err != nil {
			t.Fatal(err)
		}
		s.token[name] = write(name+".jwt", text)
	}
}

// authCase is one test case: a listener, the client's credentials and the expected result.
type authCase struct {
	name string
	want string            // "ok"; "refused": authentication fails; "denied": not authorized for the topic
	args map[string]string // as documented in python/secure.py
}

// authCases returns all cases. client makes their topic names unique.
func (s *secureBroker) authCases(client string) []authCase {
	ca := s.tls + "/ca.pem"
	at := func(name, listener, protocol string, in bool, args ...string) authCase {
		w := authCase{
			client + "-" + name,
			map[bool]string{true: "ok", false: "refused"}[in],
			map[string]string{"addr": s.addrs[listener], "protocol": protocol},
		}
		w.args["name"] = w.name
		for i := 0; i < len(args); i += 2 {
			w.args[args[i]] = args[i+1]
		}
		w.args["patience"] = map[bool]string{true: "60", false: "5"}[in] // in seconds
		if strings.HasSuffix(protocol, "SSL") && w.args["ca"] == "" {
			w.args["ca"] = ca
		}
		return w
	}
	login := func(name, listener, protocol, mechanism, password string) authCase {
		return at(
			name, listener, protocol, password == "wonder land", "mechanism", mechanism, "user", "alice",
			"password", password,
		)
	}
	again := login("again", "LOGIN", "SASL_PLAINTEXT", "PLAIN", "wonder land") // outlasts the SASL session; clients reauthenticate at up to 95% of its lifetime
	again.args["seconds"] = "25"
	denied := login("denied", "SECRET", "SASL_SSL", "SCRAM-SHA-512", "wonder land")
	denied.want = "denied"
	if !suite.Full() {
		return []authCase{
			denied,
			login("scram256", "SECRET", "SASL_SSL", "SCRAM-SHA-256", "wonder land"),
			login("scram256-wrong", "SECRET", "SASL_SSL", "SCRAM-SHA-256", "wonderland"),
		}
	}
	return []authCase{
		again, denied,
		login("plain-wrong", "LOGIN", "SASL_PLAINTEXT", "PLAIN", "wonderland"),
		login("plain-tls", "SECRET", "SASL_SSL", "PLAIN", "wonder land"),
		login("scram256", "SECRET", "SASL_SSL", "SCRAM-SHA-256", "wonder land"),
		login("scram256-wrong", "SECRET", "SASL_SSL", "SCRAM-SHA-256", "wonderland"),
		login("scram512", "SECRET", "SASL_SSL", "SCRAM-SHA-512", "wonder land"),
		at("token", "SECRET", "SASL_SSL", true, "mechanism", "OAUTHBEARER", "token", s.token["good"]),
		at("token-forged", "SECRET", "SASL_SSL", false, "mechanism", "OAUTHBEARER", "token", s.token["forged"]),
		at("token-expired", "SECRET", "SASL_SSL", false, "mechanism", "OAUTHBEARER", "token", s.token["expired"]),
		at("mutual", "MUTUAL", "SSL", true, "cert", s.tls+"/alice.pem"),
		at("mutual-none", "MUTUAL", "SSL", false),
		at("mutual-other", "MUTUAL", "SSL", false, "cert", s.tls+"-other/mallory.pem"),
		at("server-other", "MUTUAL", "SSL", false, "cert", s.tls+"/alice.pem", "ca", s.tls+"-other/ca.pem"),
	}
}

// topicFor creates the topic of a case, with an ACL that denies alice access if the case needs one.
func (s *secureBroker) topicFor(t *testing.T, w authCase) {
	t.Helper()
	if w.want == "denied" {
		cl := newClient(t, s.Addr)
		defer cl.Close()
		req := kmsg.NewPtrCreateACLsRequest()
		req.Creations = []kmsg.CreateACLsRequestCreation{{
			ResourceType:        kmsg.ACLResourceTypeTopic,
			ResourceName:        w.name,
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal:           "User:alice",
			Host:                "*",
			Operation:           kmsg.ACLOperationAll,
			PermissionType:      kmsg.ACLPermissionTypeDeny,
		}}
		if resp, err := req.RequestWith(t.Context(), cl); err != nil || resp.Results[0].ErrorCode != 0 {
			t.Fatalf("%+v, %v", resp, err)
		}
	}
	s.createTopic(t, w.name, 1)
}

// Every client connects with each authentication method that it supports, with valid and invalid
// credentials. It stays connected beyond the SASL session lifetime, and reports an error when it is
// denied access to a topic. No secret appears in the broker's output.
func TestClientsOverTLSAndSASL(t *testing.T) {
	setUp(t)
	t.Parallel()
	s := newSecureBroker(t)
	t.Run("each", func(t *testing.T) {
		group := subtests(t, clientsAtOnce)
		defer group.wait()
		for _, c := range []struct {
			name    string
			speaker externalDriver
			without string // the authentication cases that the client does not support
		}{
			{"java", secureJava(), ""},
			{"librdkafka", pythonScript("secure.py", "confluent"), ""},
			{"kafka-python", pythonScript("secure.py", "kafka-python"), "again token"}, // kafka-python does not reauthenticate, and its OAuth tokens need a provider class
			{"kafkajs", nodeScript("secure.js"), ""},
		} {
			group.run(c.name, func(t *testing.T) {
				var args []string
				var want strings.Builder
				for _, w := range s.authCases(c.name) {
					kind, _, _ := strings.Cut(strings.TrimPrefix(w.name, c.name+"-"), "-")
					if strings.Contains(c.without, kind) {
						continue
					}
					s.topicFor(t, w)
					var pairs []string
					for k, v := range w.args {
						pairs = append(pairs, k+"="+v)
					}
					args = append(args, strings.Join(pairs, "&"))
					fmt.Fprintf(&want, "%s: %s\n", w.name, w.want)
				}
				if d := difference(c.speaker.run(t, args...), want.String()); d != "" {
					t.Error(d)
				}
			})
		}
		group.run("franz-go", func(t *testing.T) {
			for _, w := range s.authCases("franz-go") {
				s.topicFor(t, w)
				err := franzSecure(t, w.args)
				got := "ok"
				switch {
				case errors.Is(err, kerr.TopicAuthorizationFailed):
					got = "denied"
				case err != nil:
					got = "refused"
				}
				if got != w.want {
					t.Errorf("%s: %v, want %s", w.name, err, w.want)
				}
			}
		})
		group.run("kcat", func(t *testing.T) {
			for password, in := range map[string]bool{"wonder land": true, "wonderland": false} {
				timeout := map[bool]string{true: "60", false: "5"}[in]
				out, err := try(
					testbed.Program(t, "kcat"),
					"-L",
					"-m", timeout,
					"-b", s.addrs["SECRET"],
					"-X", "security.protocol=SASL_SSL",
					"-X", "ssl.ca.location="+s.tls+"/ca.pem",
					"-X", "sasl.mechanism=SCRAM-SHA-512",
					"-X", "sasl.username=alice",
					"-X", "sasl.password="+password,
				)
				if (err == nil && strings.Contains(out, "1 brokers")) != in {
					t.Errorf("with %q: %v\n%s", password, err, out)
				}
			}
		})
	})
	if t.Failed() {
		return
	}
	for result, want := range map[string]func(float64) bool{
		"success": func(n float64) bool { return n > 20 }, "failure": func(n float64) bool { return n > 5 },
	} {
		allWaysRan := suite.Full() && testbed.Installed("kcat", "java", "javac", "mvn", "python3", "node", "npm")
		n := s.metric(t, `ottla_logins_total{listener="SECRET",result="`+result+`"}`)
		if n == 0 || allWaysRan && !want(n) {
			t.Errorf("%s: %v", result, n)
		}
	}
	if n := s.metric(t, `ottla_logins_total{listener="LOGIN",result="expired"}`); n != 0 {
		t.Errorf("%v connections ended because nobody logged in again", n)
	}
	s.stop(t)
	out, err := os.ReadFile(s.Log)
	if err != nil {
		t.Fatal(err)
	}
	for _, secret := range []string{"wonder land", "wonderland", "PRIVATE KEY", "eyJ"} {
		if strings.Contains(string(out), secret) {
			t.Errorf("%q is in the broker's output", secret)
		}
	}
}

func secureJava() externalDriver {
	return externalDriver{func(t *testing.T) []string { return newestJava().class(t, "Secure").process(t) }}
}

// pythonScript runs a Python library with a script other than client.py.
func pythonScript(script, library string) externalDriver {
	return externalDriver{func(t *testing.T) []string {
		command := python(library, pythonNow).command(t)
		command[len(command)-2] = repoFile(t, "python/"+script)
		return command
	}}
}

func nodeScript(script string) externalDriver {
	return externalDriver{func(t *testing.T) []string {
		command := kafkajs().command(t)
		command[len(command)-1] = repoFile(t, "node/"+script)
		return command
	}}
}

// franzSecure is the franz-go equivalent of python/secure.py.
func franzSecure(t *testing.T, c map[string]string) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	timeout, err := time.ParseDuration(c["patience"] + "s")
	if err != nil {
		t.Fatal(err)
	}
	opts := []kgo.Opt{
		kgo.DefaultProduceTopic(c["name"]),
		kgo.RecordDeliveryTimeout(timeout),
		kgo.RetryTimeout(timeout),
		kgo.ConsumeTopics(c["name"]),
		kgo.FetchMaxWait(50 * time.Millisecond),
	}
	if ca := c["ca"]; ca != "" {
		pem, err := os.ReadFile(ca)
		if err != nil {
			t.Fatal(err)
		}
		cfg := &tls.Config{RootCAs: x509.NewCertPool()}
		cfg.RootCAs.AppendCertsFromPEM(pem)
		if c["cert"] != "" {
			pair, err := tls.LoadX509KeyPair(c["cert"], c["cert"])
			if err != nil {
				t.Fatal(err)
			}
			cfg.Certificates = []tls.Certificate{pair}
		}
		opts = append(opts, kgo.DialTLSConfig(cfg))
	}
	var m kgosasl.Mechanism
	switch c["mechanism"] {
	case "PLAIN":
		m = plain.Auth{User: c["user"], Pass: c["password"]}.AsMechanism()
	case "SCRAM-SHA-256":
		m = scram.Auth{User: c["user"], Pass: c["password"]}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		m = scram.Auth{User: c["user"], Pass: c["password"]}.AsSha512Mechanism()
	case "OAUTHBEARER":
		token, err := os.ReadFile(c["token"])
		if err != nil {
			t.Fatal(err)
		}
		m = oauth.Auth{Token: string(token)}.AsMechanism()
	}
	if m != nil {
		opts = append(opts, kgo.SASL(m))
	}
	cl := newClient(t, c["addr"], opts...)
	defer cl.Close()
	seconds, _ := time.ParseDuration(c["seconds"] + "s")
	sent := 0
	for until := time.Now().Add(seconds); sent == 0 || time.Now().Before(until); sent++ {
		if err := cl.ProduceSync(ctx, kgo.StringRecord("value")).FirstErr(); err != nil {
			return err
		}
		time.Sleep(min(50*time.Millisecond, max(0, time.Until(until))))
	}
	for sent > 0 {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		sent -= fetches.NumRecords()
	}
	if sent < 0 {
		return errors.New("more records were read than sent")
	}
	return nil
}
