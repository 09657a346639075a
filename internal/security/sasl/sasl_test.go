package sasl_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/test/suite"
)

// users is an in-memory sasl.Users.
type users struct {
	credentials map[string]sasl.Credential // keyed by user, or by user + mechanism
	tokens      map[string]sasl.Token
}

func (u *users) Credential(user, mechanism string) (sasl.Credential, bool) {
	c, ok := u.credentials[user+" "+mechanism]
	return c, ok
}

func (u *users) Any(mechanism string) (sasl.Credential, bool) {
	return u.Credential("alice", mechanism)
}

func (u *users) Token(id string) (sasl.Token, bool) {
	t, ok := u.tokens[id]
	return t, ok
}

func someUsers() *users {
	u := &users{credentials: make(map[string]sasl.Credential), tokens: make(map[string]sasl.Token)}
	for _, m := range []string{config.ScramSHA256, config.ScramSHA512} {
		for name, password := range map[string]string{"alice": "wonder land", "ünï,=code": "päss,=word"} {
			u.credentials[name+" "+m] = sasl.NewCredential(m, password, sasl.NewSalt(), sasl.MinIterations)
		}
	}
	return u
}

// server returns the Server of a SASL listener named "L".
func server(t testing.TB, u *users, props ...string) *sasl.Server {
	t.Helper()
	all := map[string]string{
		"process.roles":                  "broker,controller",
		"node.id":                        "1",
		"log.dirs":                       "/d",
		"controller.listener.names":      "CONTROLLER",
		"listeners":                      "L://localhost:9092,CONTROLLER://localhost:9093",
		"listener.security.protocol.map": "L:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name": "L",
		"sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", "sasl.mechanism.inter.broker.protocol": "PLAIN",
		"listener.name.l.plain.sasl.jaas.config": `org.apache.kafka.common.security.plain.PlainLoginModule required ` +
			`username="alice" password="wonder land" user_alice="wonder land" user_bob="";`,
	}
	for i := 0; i < len(props); i += 2 {
		all[props[i]] = props[i+1]
	}
	settings, _, err := config.Load(all)
	if err != nil {
		t.Fatal(err)
	}
	s, err := sasl.NewServer(sasl.Config{Listener: "L", Settings: settings, Users: u})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// converse runs a complete exchange between a Client and a Server.
func converse(s *sasl.Server, mechanism, user, password string) (identity sasl.Identity, err error) {
	c, err := sasl.NewClient(mechanism, user, password)
	if err != nil {
		return identity, err
	}
	x, ok := s.Begin(mechanism)
	if !ok {
		return identity, errors.New("not enabled")
	}
	var response []byte
	for entered := false; ; {
		msg, done, err := c.Next(response)
		if err != nil || done && entered {
			return identity, err
		}
		if done {
			return identity, errors.New("the client is done and the server is not")
		}
		if response, identity, entered, err = x.Next(msg); err != nil {
			return identity, err
		}
	}
}

func TestCorrectPasswordAuthenticates(t *testing.T) {
	s := server(t, someUsers())
	for _, m := range s.Mechanisms() {
		for _, c := range [][3]string{
			{"alice", "wonder land", "in"},
			{"alice", "wonderland", ""},
			{"alice", "", ""},
			{"nobody", "wonder land", ""},
			{"", "wonder land", ""},
			{"Alice", "wonder land", ""},
			{"bob", "", ""},
			{"bob", "x", ""},
		} {
			identity, err := converse(s, m, c[0], c[1])
			if c[2] == "in" &&
				(err != nil || identity.Principal != model.Principal{Type: "User", Name: c[0]} || identity.Token) {
				t.Errorf("%s as %s with %q: %+v %v", m, c[0], c[1], identity, err)
			}
			if c[2] == "" && err == nil {
				t.Errorf("%s as %s with %q: gets in", m, c[0], c[1])
			}
		}
		if m == config.Plain {
			continue
		}
		identity, err := converse(s, m, "ünï,=code", "päss,=word")
		if err != nil || identity.Principal.Name != "ünï,=code" {
			t.Errorf("%s with a name that must be escaped: %+v, %v", m, identity, err)
		}
	}
	if _, ok := s.Begin("GSSAPI"); ok {
		t.Error("a mechanism that is not enabled can begin")
	}
}

func TestPlainErrorsMatchKafka(t *testing.T) {
	s := server(t, someUsers())
	for msg, want := range map[string]string{
		"\x00alice":                      "Invalid SASL/PLAIN response: expected 3 tokens, got 2",
		"\x00alice\x00wonder\x00land":    "Invalid SASL/PLAIN response: expected 3 tokens, got 4",
		"\x00\x00wonder land":            "Authentication failed: username not specified",
		"\x00alice\x00":                  "Authentication failed: password not specified",
		"\x00alice\x00x":                 "Authentication failed: Invalid username or password",
		"\x00nobody\x00x":                "Authentication failed: Invalid username or password",
		"root\x00alice\x00wonder land":   "Authentication failed: Client requested an authorization id that is different from username",
		"root\x00alice\x00wonder  land!": "Authentication failed: Invalid username or password",
	} {
		x, _ := s.Begin(config.Plain)
		_, _, _, err := x.Next([]byte(msg))
		var r *sasl.AuthError
		if !errors.As(err, &r) || r.Text != want {
			t.Errorf("%q: %v, want %s", msg, err, want)
		}
	}
	x, _ := s.Begin(config.Plain)
	_, identity, done, err := x.Next([]byte("alice\x00alice\x00wonder land"))
	if err != nil || !done || identity.Principal.Name != "alice" {
		t.Errorf("the user as authorization id: %+v %v %v", identity, done, err)
	}
}

// The memory used for an unauthenticated client's message is bounded.
func TestUnauthenticatedMessagesUseBoundedMemory(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	s := server(t, someUsers())
	long := strings.Repeat("x", 256<<10)
	for _, msg := range []string{"n,,n=alice,r=" + long, "n,,n=" + long + ",r=abc", "n,,n=alice,r=abc," + long} {
		x, _ := s.Begin(config.ScramSHA256)
		if response, _, _, err := x.Next([]byte(msg)); !errors.Is(err, sasl.ErrCredentials) {
			t.Errorf("a first message of %d bytes is answered by %d, %v", len(msg), len(response), err)
		}
	}
	nuls := make([]byte, 256<<10)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	x, _ := s.Begin(config.Plain)
	_, _, _, _ = x.Next(nuls)
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > uint64(len(nuls)) {
		t.Errorf("a message of %d bytes for PLAIN makes %d of them", len(nuls), got)
	}
}

// first sends a client-first message and returns the server-first message.
func first(t *testing.T, s *sasl.Server, mechanism, msg string) string {
	t.Helper()
	x, _ := s.Begin(mechanism)
	response, _, done, err := x.Next([]byte(msg))
	if err != nil || done {
		t.Fatalf("%q: %v, done %v", msg, err, done)
	}
	return string(response)
}

// saltAndRounds returns a server-first message without its nonce.
func saltAndRounds(t *testing.T, serverFirst string) string {
	t.Helper()
	_, rest, ok := strings.Cut(serverFirst, ",")
	if !ok {
		t.Fatal(serverFirst)
	}
	return rest
}

func TestSCRAMPreventsUserEnumeration(t *testing.T) {
	u := someUsers()
	here := server(t, u)
	there := server(t, u)
	for _, m := range []string{config.ScramSHA256, config.ScramSHA512} {
		for _, name := range []string{"alice", "nobody", "nobody2"} {
			msg := "n,,n=" + name + ",r=abc"
			a := saltAndRounds(t, first(t, here, m, msg))
			b := saltAndRounds(t, first(t, there, m, msg))
			if a != b {
				t.Errorf("%s: %s has %s on one node and %s on another", m, name, a, b)
			}
		}
		one := saltAndRounds(t, first(t, here, m, "n,,n=nobody,r=abc"))
		two := saltAndRounds(t, first(t, here, m, "n,,n=nobody2,r=abc"))
		if one == two {
			t.Errorf("%s: two who do not exist have the same salt", m)
		}
		if real := saltAndRounds(t, first(t, here, m, "n,,n=alice,r=abc")); len(real) < len(one)-4 ||
			len(real) > len(one)+4 {
			t.Errorf("%s: %s is a user's, %s nobody's", m, real, one)
		}
		_, exists := converse(here, m, "alice", "wrong")
		_, none := converse(here, m, "nobody", "wrong")
		if exists == nil || none == nil || exists.Error() != none.Error() {
			t.Errorf("%s: %v, %v", m, exists, none)
		}
	}
}

// An unknown user costs the server the same work as a wrong password, so that timing does not
// distinguish them; BenchmarkRejection measures that. This test compares allocation counts, which
// do not depend on the machine.
func TestRejectionsTakeTheSameWork(t *testing.T) {
	suite.Bulk(t)
	s := server(t, rejectionUsers(), "delegation.token.secret.key", "s3cret")
	const noise = 2 // a garbage collection may empty a pool; an extra hash would cost more than this
	for _, m := range s.Mechanisms() {
		for _, names := range [][2]string{{"alice", "alixe"}, {"token", "tokex"}} {
			work := func(name string) float64 {
				return testing.AllocsPerRun(100, func() { failAuthentication(t, s, m, name) })
			}
			if known, unknown := work(names[0]), work(names[1]); math.Abs(known-unknown) > noise {
				t.Errorf("%s: refusing %s takes %v allocations, and %s, who does not exist, %v",
					m, names[0], known, names[1], unknown)
			}
		}
	}
}

func BenchmarkRejection(b *testing.B) {
	s := server(b, rejectionUsers(), "delegation.token.secret.key", "s3cret")
	for _, m := range s.Mechanisms() {
		for _, name := range []string{"alice", "alixe", "token", "tokex"} {
			b.Run(m+"/"+name, func(b *testing.B) {
				for b.Loop() {
					failAuthentication(b, s, m, name)
				}
			})
		}
	}
}

// rejectionUsers returns the user alice and one token.
func rejectionUsers() *users {
	u := someUsers()
	u.tokens["token"] = sasl.Token{
		Owner:   model.Principal{Type: "User", Name: "alice"},
		Secret:  "aG1hYw==",
		Expires: time.Now().Add(time.Hour),
	}
	return u
}

// failAuthentication runs a complete exchange with a wrong password. It uses token authentication
// if the name is a token's.
func failAuthentication(t testing.TB, s *sasl.Server, mechanism, name string) {
	x, _ := s.Begin(mechanism)
	if mechanism == config.Plain {
		if _, _, _, err := x.Next([]byte("\x00" + name + "\x00wonderland")); err == nil {
			t.Fatal("a wrong password is taken")
		}
		return
	}
	hello := "n,,n=" + name + ",r=abc"
	if strings.HasPrefix(name, "tok") {
		hello += ",tokenauth=true"
	}
	challenge, _, _, err := x.Next([]byte(hello))
	if err != nil {
		t.Fatal(err)
	}
	nonce, _, _ := strings.Cut(string(challenge), ",")
	size := map[string]int{config.ScramSHA256: 32, config.ScramSHA512: 64}[mechanism]
	if _, _, _, err := x.Next([]byte(
		"c=biws," + nonce + ",p=" + base64.StdEncoding.EncodeToString(make([]byte, size)),
	)); !strings.Contains(fmt.Sprint(err), "invalid SCRAM client proof") {
		t.Fatal(err)
	}
}

func TestSCRAMNoncesAreNewEachTime(t *testing.T) {
	s := server(t, someUsers())
	seen := make(map[string]bool)
	for range 100 {
		nonce, _, _ := strings.Cut(first(t, s, config.ScramSHA256, "n,,n=alice,r=abc"), ",")
		if seen[nonce] || !strings.HasPrefix(nonce, "r=abc") || len(nonce) < 30 {
			t.Fatalf("nonce %s", nonce)
		}
		seen[nonce] = true
	}
}

// A captured proof cannot be used in another exchange.
func TestSCRAMProofsCannotBeReplayed(t *testing.T) {
	s := server(t, someUsers())
	c, _ := sasl.NewClient(config.ScramSHA256, "alice", "wonder land")
	hello, _, _ := c.Next(nil)
	x, _ := s.Begin(config.ScramSHA256)
	challenge, _, _, err := x.Next(hello)
	if err != nil {
		t.Fatal(err)
	}
	proof, _, err := c.Next(challenge)
	if err != nil {
		t.Fatal(err)
	}
	again, _ := s.Begin(config.ScramSHA256)
	if _, _, _, err := again.Next(hello); err != nil {
		t.Fatal(err)
	}
	if _, _, done, err := again.Next(proof); err == nil || done {
		t.Error("the proof of another login was taken")
	}
	if _, _, done, err := x.Next(proof); err != nil || !done {
		t.Errorf("in its own login: %v", err)
	}
	if _, _, done, err := x.Next(proof); err == nil || done {
		t.Error("the login goes on after its end")
	}
}

func TestMalformedSCRAMMessages(t *testing.T) {
	s := server(t, someUsers())
	for _, msg := range []string{
		"", "n,,", "n,,n=alice", "n,,r=abc,n=alice", "p=tls-unique,,n=alice,r=abc", "n,,m=x,n=alice,r=abc",
		"n,,n=al=ice,r=abc", "x,,n=alice,r=abc", "\xff\xfe",
	} {
		x, _ := s.Begin(config.ScramSHA256)
		if _, _, done, err := x.Next([]byte(msg)); !errors.Is(err, sasl.ErrCredentials) || done {
			t.Errorf("%q: %v", msg, err)
		}
	}
	x, _ := s.Begin(config.ScramSHA256)
	var r *sasl.AuthError
	if _, _, _, err := x.Next([]byte("n,a=root,n=alice,r=abc")); !errors.As(err, &r) {
		t.Errorf("to be somebody else: %v", err)
	}
}

// librdkafka before 2.6.1 repeats its part of the nonce in the client-final message.
func TestSCRAMTakesOldLibrdkafkasNonce(t *testing.T) {
	u := someUsers()
	s := server(t, u)
	const bare = "n=alice,r=abc"
	x, _ := s.Begin(config.ScramSHA256)
	challenge, _, _, err := x.Next([]byte("n,," + bare))
	if err != nil {
		t.Fatal(err)
	}
	fields := strings.Split(string(challenge), ",")
	salt, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(fields[1], "s="))
	if err != nil {
		t.Fatal(err)
	}
	last := "c=biws,r=abc" + strings.TrimPrefix(fields[0], "r=")
	mac := func(key []byte, text string) []byte {
		m := hmac.New(sha256.New, key)
		m.Write([]byte(text))
		return m.Sum(nil)
	}
	key := mac(sasl.SaltedPassword(config.ScramSHA256, "wonder land", salt, sasl.MinIterations), "Client Key")
	stored := sha256.Sum256(key)
	proof := mac(stored[:], bare+","+string(challenge)+","+last)
	for i := range proof {
		proof[i] ^= key[i]
	}
	if _, identity, done, err := x.Next([]byte(
		last + ",p=" + base64.StdEncoding.EncodeToString(proof),
	)); err != nil || !done || identity.Principal.Name != "alice" {
		t.Errorf("%+v, %v", identity, err)
	}
}

func TestTokensLogInWithSCRAM(t *testing.T) {
	u := someUsers()
	owner := model.Principal{Type: "User", Name: "alice"}
	ends := time.Now().Add(time.Hour)
	u.tokens["id-1"] = sasl.Token{Owner: owner, Secret: "aG1hYw==", Expires: ends}
	u.tokens["id-2"] = sasl.Token{Owner: owner, Secret: "aG1hYw==", Expires: time.Now().Add(-time.Second)}
	u.credentials["alice SCRAM-SHA-256"] = sasl.NewCredential(config.ScramSHA256, "wonder land", sasl.NewSalt(),
		2*sasl.MinIterations)
	s := server(t, u, "delegation.token.secret.key", "s3cret")
	for _, id := range []string{"id-1", "id-2", "id-3"} { // valid, expired and unknown
		got := saltAndRounds(t, first(t, s, config.ScramSHA256, "n,,n="+id+",r=abc,tokenauth=true"))
		if !strings.HasSuffix(got, ",i=4096") {
			t.Errorf("token %s is told apart by %s", id, got)
		}
	}
	login := func(id, secret string) (sasl.Identity, error) {
		session, msg, err := scram.Auth{User: id, Pass: secret, IsToken: true}.AsSha256Mechanism().
			Authenticate(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		x, _ := s.Begin(config.ScramSHA256)
		for {
			response, identity, done, err := x.Next(msg)
			if err != nil || done {
				return identity, err
			}
			if _, msg, err = session.Challenge(response); err != nil {
				return identity, err
			}
		}
	}
	identity, err := login("id-1", "aG1hYw==")
	if err != nil || identity.Principal != owner || !identity.Token || !identity.Expires.Equal(ends) {
		t.Errorf("%+v %v", identity, err)
	}
	for _, c := range [][2]string{
		{"id-1", "wrong"}, {"id-2", "aG1hYw=="}, {"id-3", "aG1hYw=="}, {"alice", "wonder land"},
	} {
		if identity, err := login(c[0], c[1]); err == nil {
			t.Errorf("%s with %s: %+v", c[0], c[1], identity)
		}
	}
	if _, err := converse(s, config.ScramSHA256, "id-1", "aG1hYw=="); err == nil {
		t.Error("a token's id is taken for a user's name")
	}
}

// FuzzExchange checks that no client message makes the server panic or authenticates without the
// password.
func FuzzExchange(f *testing.F) {
	f.Add(uint8(0), []byte("\x00alice\x00x"), []byte(""))
	f.Add(uint8(1), []byte("n,,n=alice,r=fyko+d2lbbFgONRv9qkxdawL"),
		[]byte("c=biws,r=x,p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts="))
	f.Add(uint8(2), []byte("n,,n=alice,r=abc,tokenauth=true"), []byte("c=biws,r=x,p="))
	s := server(f, someUsers())
	f.Fuzz(func(t *testing.T, m uint8, one, two []byte) {
		x, _ := s.Begin(s.Mechanisms()[int(m)%len(s.Mechanisms())])
		for _, msg := range [][]byte{one, two} {
			_, identity, done, err := x.Next(msg)
			if done && err != nil {
				t.Fatalf("done with %v", err)
			}
			if done && !strings.Contains(string(msg), "wonder land") {
				t.Fatalf("%q and %q let %v in", one, two, identity)
			}
			if done || err != nil {
				return
			}
		}
	})
}
