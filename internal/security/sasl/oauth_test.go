package sasl_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/test/wait"
)

// issuer signs tokens and serves its keys over HTTP.
type issuer struct {
	*httptest.Server
	asked atomic.Int32

	mu   sync.Mutex
	keys map[string]*ecdsa.PrivateKey // signing keys by key ID
}

func newIssuer(t testing.TB, ids ...string) *issuer {
	t.Helper()
	i := &issuer{keys: make(map[string]*ecdsa.PrivateKey)}
	for _, id := range ids {
		i.addKey(t, id)
	}
	i.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		i.asked.Add(1)
		w.Write(i.set())
	}))
	t.Cleanup(i.Close)
	return i
}

func (i *issuer) addKey(t testing.TB, id string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keys[id] = key
}

func (i *issuer) set() []byte {
	i.mu.Lock()
	defer i.mu.Unlock()
	keys := []map[string]string{{"kty": "oct", "kid": "shared", "k": "c2VjcmV0"}}
	for id, k := range i.keys {
		b := func(n *big.Int) string { return base64.RawURLEncoding.EncodeToString(n.FillBytes(make([]byte, 32))) }
		keys = append(keys, map[string]string{
			"kty": "EC", "crv": "P-256", "kid": id, "use": "sig", "x": b(k.X), "y": b(k.Y),
		})
	}
	text, _ := json.Marshal(map[string]any{"keys": keys})
	return text
}

func (i *issuer) token(t testing.TB, id string, claims jwt.MapClaims) string {
	t.Helper()
	all := jwt.MapClaims{
		"iss": "https://issuer", "aud": "kafka", "sub": "alice", "scope": "read write", "iat": time.Now().Unix(),
		"exp": time.Now().Add(time.Hour).Unix(),
	}
	maps.Copy(all, claims)
	for name, v := range all {
		if v == nil {
			delete(all, name)
		}
	}
	tok := jwt.NewWithClaims(jwt.SigningMethodES256, all)
	tok.Header["kid"] = id
	i.mu.Lock()
	defer i.mu.Unlock()
	text, err := tok.SignedString(i.keys[id])
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func tokenServer(t testing.TB, url string, more ...string) *sasl.Server {
	t.Helper()
	s := server(t, someUsers(), append([]string{
		"sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url", url,
		"sasl.oauthbearer.expected.issuer", "https://issuer", "sasl.oauthbearer.expected.audience", "other,kafka",
	}, more...)...)
	go s.Run(t.Context())
	return s
}

func bearer(token string) []byte { return []byte("n,,\x01auth=Bearer " + token + "\x01\x01") }

// show authenticates to a server with a token.
func show(s *sasl.Server, token string) (identity sasl.Identity, err error) {
	x, _ := s.Begin(config.OAuthBearer)
	response, identity, done, err := x.Next(bearer(token))
	if err != nil || done {
		return identity, err
	}
	if string(response) != `{"status":"invalid_token"}` {
		return identity, fmt.Errorf("the server answers %s", response)
	}
	_, _, done, err = x.Next([]byte{1})
	if done {
		return identity, errors.New("a refused token lets in after all")
	}
	return identity, err
}

// awaitLogin retries authentication until the keys are loaded.
func awaitLogin(t *testing.T, s *sasl.Server, token string) (identity sasl.Identity) {
	t.Helper()
	wait.For(t, "the issuer's keys", func() (err error) {
		identity, err = show(s, token)
		return err
	})
	return identity
}

func TestValidTokensAuthenticate(t *testing.T) {
	i := newIssuer(t, "k1", "k2")
	s := tokenServer(t, i.URL)
	ends := time.Now().Add(time.Hour).Truncate(time.Second)
	identity := awaitLogin(t, s, i.token(t, "k1", jwt.MapClaims{"exp": ends.Unix()}))
	if identity.Principal.String() != "User:alice" || !identity.Expires.Equal(ends) || identity.Token {
		t.Errorf("%+v", identity)
	}
	for _, claims := range []jwt.MapClaims{
		{"aud": []string{"x", "kafka"}},
		{"scope": []string{"a", "b"}},
		{"scope": nil},
		{"exp": time.Now().Add(-20 * time.Second).Unix()},
	} {
		if _, err := show(s, i.token(t, "k2", claims)); err != nil {
			t.Errorf("%v: %v", claims, err)
		}
	}
}

func TestInvalidTokensAreRejected(t *testing.T) {
	i := newIssuer(t, "k1")
	other := newIssuer(t, "k1")
	s := tokenServer(t, i.URL)
	good := i.token(t, "k1", nil)
	awaitLogin(t, s, good)
	now := time.Now().Unix()
	for name, claims := range map[string]jwt.MapClaims{
		"expired":            {"exp": now - 60},
		"without an end":     {"exp": nil},
		"from the future":    {"iat": now + 600},
		"of unknown age":     {"iat": nil},
		"not yet valid":      {"nbf": now + 600},
		"another audience":   {"aud": "mail"},
		"no audience":        {"aud": nil},
		"another issuer":     {"iss": "https://evil"},
		"no issuer":          {"iss": nil},
		"nobody's":           {"sub": nil},
		"of a blank name":    {"sub": " "},
		"of a number":        {"sub": 7},
		"of a strange scope": {"scope": 7},
		"of a mixed scope":   {"scope": []any{"a", 7}},
	} {
		if identity, err := show(s, i.token(t, "k1", claims)); err == nil {
			t.Errorf("%s: %+v", name, identity)
		}
	}
	if identity, err := show(s, other.token(t, "k1", nil)); err == nil {
		t.Errorf("signed with another key: %+v", identity)
	}
	unsigned, err := jwt.NewWithClaims(jwt.SigningMethodNone, jwt.MapClaims{
		"iss": "https://issuer", "aud": "kafka", "sub": "alice", "iat": now, "exp": now + 60,
	}).SignedString(jwt.UnsafeAllowNoneSignatureType)
	if err != nil {
		t.Fatal(err)
	}
	shared := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{
		"iss": "https://issuer", "aud": "kafka", "sub": "alice", "iat": now, "exp": now + 60,
	})
	shared.Header["kid"] = "shared"
	hmac, err := shared.SignedString([]byte("secret"))
	if err != nil {
		t.Fatal(err)
	}
	key, _ := rsa.GenerateKey(rand.Reader, 2048)
	rs := jwt.NewWithClaims(jwt.SigningMethodRS256, jwt.MapClaims{
		"iss": "https://issuer", "aud": "kafka", "sub": "alice", "iat": now, "exp": now + 60,
	})
	rs.Header["kid"] = "k1"
	confused, err := rs.SignedString(key)
	if err != nil {
		t.Fatal(err)
	}
	cut := strings.Split(good, ".")
	for name, text := range map[string]string{
		"unsigned": unsigned, "signed with a shared secret": hmac, "of another algorithm than the key": confused,
		"without its signature": cut[0] + "." + cut[1] + ".",
		"with another's claims": cut[0] + "." + strings.Split(unsigned, ".")[1] + "." + cut[2],
		"no token":              "x.y.z",
		"long":                  strings.Repeat("x", 1<<18),
	} {
		identity, err := show(s, text)
		if err == nil {
			t.Errorf("%s: %+v", name, identity)
		} else if strings.Contains(err.Error(), cut[2]) || strings.Contains(err.Error(), cut[1]) {
			t.Errorf("%s: the refusal repeats the token: %v", name, err)
		}
	}
}

// Tokens with unknown key IDs must not trigger repeated requests to the issuer.
func TestUnknownKeysDoNotFloodTheIssuer(t *testing.T) {
	i := newIssuer(t, "k1")
	s := tokenServer(t, i.URL)
	awaitLogin(t, s, i.token(t, "k1", nil))
	asked := i.asked.Load()
	flood := newIssuer(t, "k1")
	for n := range 300 {
		id := fmt.Sprint("evil-", n)
		flood.mu.Lock()
		flood.keys[id] = flood.keys["k1"]
		flood.mu.Unlock()
		if identity, err := show(s, flood.token(t, id, nil)); err == nil {
			t.Fatalf("%+v", identity)
		}
	}
	if more := i.asked.Load() - asked; more > 1 {
		t.Errorf("the issuer was asked %d times for unknown keys", more)
	}
}

func TestNewKeysOfTheIssuerAreFound(t *testing.T) {
	i := newIssuer(t, "k1")
	s := tokenServer(t, i.URL, "sasl.oauthbearer.jwks.endpoint.refresh.ms", "1000")
	awaitLogin(t, s, i.token(t, "k1", nil))
	i.addKey(t, "k2")
	awaitLogin(t, s, i.token(t, "k2", nil))
	i.mu.Lock()
	old := i.keys["k1"]
	delete(i.keys, "k1")
	i.mu.Unlock()
	wait.Until(t, "the withdrawn key to be rejected", func() bool {
		tok := jwt.NewWithClaims(jwt.SigningMethodES256, jwt.MapClaims{
			"iss": "https://issuer", "aud": "kafka", "sub": "alice", "iat": time.Now().Unix(),
			"exp": time.Now().Add(time.Hour).Unix(),
		})
		tok.Header["kid"] = "k1"
		text, err := tok.SignedString(old)
		if err != nil {
			t.Fatal(err)
		}
		_, err = show(s, text)
		return err != nil
	})
}

func TestMalformedBearerMessages(t *testing.T) {
	i := newIssuer(t, "k1")
	s := tokenServer(t, i.URL)
	good := i.token(t, "k1", nil)
	awaitLogin(t, s, good)
	for _, msg := range []string{
		"", "\x01", "n,,\x01", "n,,\x01\x01", "n,,\x01auth=Bearer " + good, "n,,\x01auth=Basic " + good + "\x01\x01",
		"y,,\x01auth=Bearer " + good + "\x01\x01", "n,x,\x01auth=Bearer " + good + "\x01\x01",
		"n,,\x01bearer\x01\x01", good,
	} {
		x, _ := s.Begin(config.OAuthBearer)
		if _, identity, done, err := x.Next([]byte(msg)); !errors.Is(err, sasl.ErrCredentials) || done {
			t.Errorf("%.20q: %+v %v", msg, identity, err)
		}
	}
	for msg, in := range map[string]bool{
		"n,a=alice,\x01auth=Bearer " + good + "\x01\x01":              true,
		"n,a=root,\x01auth=Bearer " + good + "\x01\x01":               false,
		"n,,\x01auth=bearer " + good + "\x01logicalCluster=x\x01\x01": true,
	} {
		x, _ := s.Begin(config.OAuthBearer)
		if _, _, done, err := x.Next([]byte(msg)); done != in {
			t.Errorf("%.20q: %v %v", msg, done, err)
		}
	}
}

func FuzzBearer(f *testing.F) {
	i := newIssuer(f, "k1")
	s := tokenServer(f, i.URL)
	f.Add(bearer("eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSJ9."))
	f.Add([]byte("n,a=x,\x01auth=Bearer a.b.c\x01k=v\x01\x01"))
	f.Fuzz(func(t *testing.T, msg []byte) {
		x, _ := s.Begin(config.OAuthBearer)
		if _, identity, done, _ := x.Next(msg); done {
			t.Fatalf("%q lets %v in", msg, identity)
		}
	})
}
