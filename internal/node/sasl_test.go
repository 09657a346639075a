package node_test

import (
	"context"
	"errors"
	"maps"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	plainModule = "org.apache.kafka.common.security.plain.PlainLoginModule"
	scramModule = "org.apache.kafka.common.security.scram.ScramLoginModule"
)

// withSASL returns the properties of a node whose clients authenticate with PLAIN or SCRAM. alice's
// password is "wonder land".
func withSASL(more map[string]string) map[string]string {
	props := map[string]string{
		"listeners":                            "SASL_PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
		"listener.security.protocol.map":       "SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name":           "SASL_PLAINTEXT",
		"sasl.enabled.mechanisms":              "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
		"sasl.mechanism.inter.broker.protocol": "PLAIN",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config": plainModule +
			` required username="admin" password="admin-secret" user_admin="admin-secret" user_alice="wonder land";`,
	}
	maps.Copy(props, more)
	return props
}

// secure connects to the fixture's SASL listener as a user.
func (f *fixture) secure(mechanism, user, password string) (client, error) {
	f.t.Helper()
	s := &link.Secure{
		Dial:  func(ctx context.Context, _, addr string) (net.Conn, error) { return f.net.Dial(ctx, "10.0.0.1", addr) },
		Login: func() (string, string, string) { return mechanism, user, password },
	}
	c, err := wire.Dial(context.Background(), s.Connect, f.node.Addr("SASL_PLAINTEXT"),
		wire.ClientConfig{ClientID: "test"})
	if err != nil {
		return client{}, err
	}
	f.t.Cleanup(func() { c.Close() })
	return client{f.t, c}, nil
}

// addUser creates a SCRAM user.
func (c client) addUser(mechanism, name, password string, iterations int32) {
	c.t.Helper()
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	u := kmsg.NewAlterUserSCRAMCredentialsRequestUpsertion()
	u.Name = name
	u.Mechanism = sasl.ScramNumber(mechanism)
	u.Iterations = iterations
	u.Salt = sasl.NewSalt()
	u.SaltedPassword = sasl.SaltedPassword(mechanism, password, u.Salt, int(iterations))
	req.Upsertions = append(req.Upsertions, u)
	if code := do[*kmsg.AlterUserSCRAMCredentialsResponse](c, req, 0).Results[0].ErrorCode; code != 0 {
		c.t.Fatalf("making user %s: error %d", name, code)
	}
}

func TestClientsAuthenticateWithPasswords(t *testing.T) {
	f := start(t, nil, withSASL(map[string]string{"connection.failed.authentication.delay.ms": "1"}))
	c, err := f.secure(config.Plain, "alice", "wonder land")
	if err != nil {
		t.Fatal(err)
	}
	c.create("t", 1)
	for _, m := range []string{config.ScramSHA256, config.ScramSHA512} {
		c.addUser(m, "bob", "hunter2 "+m, 8192)
		b, err := f.secure(m, "bob", "hunter2 "+m)
		if err != nil {
			t.Fatalf("%s: %v", m, err)
		}
		do[*kmsg.MetadataResponse](b, kmsg.NewPtrMetadataRequest(), 12)
	}
	for _, wrong := range [][3]string{
		{config.Plain, "alice", "wonderland"},
		{config.Plain, "nobody", "x"},
		{config.Plain, "admin", "wonder land"},
		{config.ScramSHA256, "bob", "hunter2"},
		{config.ScramSHA256, "nobody", "x"},
		{config.ScramSHA512, "bob", "hunter2 SCRAM-SHA-256"},
		{config.ScramSHA256, "alice", "wonder land"},
	} {
		if _, err := f.secure(wrong[0], wrong[1], wrong[2]); !errors.Is(err, link.ErrAuthentication) {
			t.Errorf("%s as %s with %q: %v", wrong[0], wrong[1], wrong[2], err)
		} else if strings.Contains(err.Error(), wrong[2]) && len(wrong[2]) > 1 {
			t.Errorf("the refusal repeats the password: %v", err)
		}
	}
}

func TestNothingIsServedBeforeAuthentication(t *testing.T) {
	f := start(t, nil, withSASL(nil))
	port := func() client {
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return f.net.Dial(ctx, "10.0.0.1", addr) }
		c, err := wire.Dial(context.Background(), dial, f.node.Addr("SASL_PLAINTEXT"),
			wire.ClientConfig{ClientID: "test"})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return client{t, c}
	}
	for key := range int16(kmsg.MaxKey) + 1 {
		req := kmsg.RequestForKey(key)
		switch kmsg.Key(key) {
		case kmsg.ApiVersions, kmsg.SASLHandshake:
			continue
		}
		for _, version := range []int16{0, req.MaxVersion()} {
			if resp, err := port().try(req, version); !errors.Is(err, wire.ErrBroken) {
				t.Errorf("%s version %d before a login: %v, %v", kmsg.NameForKey(key), version, resp, err)
			}
		}
	}
	c := port()
	v := kmsg.NewPtrApiVersionsRequest()
	v.ClientSoftwareName = "test"
	v.ClientSoftwareVersion = "1"
	if got := do[*kmsg.ApiVersionsResponse](c, v, 3); got.ErrorCode != 0 || len(got.ApiKeys) < 50 {
		t.Errorf("ApiVersions before a login: error %d, %d keys", got.ErrorCode, len(got.ApiKeys))
	}
	h := kmsg.NewPtrSASLHandshakeRequest()
	h.Mechanism = "GSSAPI"
	got := do[*kmsg.SASLHandshakeResponse](c, h, 1)
	if got.ErrorCode != kerr.UnsupportedSaslMechanism.Code || len(got.SupportedMechanisms) != 3 {
		t.Errorf("a mechanism that is not enabled: %+v", got)
	}
	if _, err := c.try(kmsg.NewPtrMetadataRequest(), 9); !errors.Is(err, wire.ErrBroken) {
		t.Errorf("after that the connection lives: %v", err)
	}
	c = port()
	h.Mechanism = config.ScramSHA256
	do[*kmsg.SASLHandshakeResponse](c, h, 1)
	if _, err := c.try(kmsg.NewPtrMetadataRequest(), 9); !errors.Is(err, wire.ErrBroken) {
		t.Errorf("a request in the middle of a login: %v", err)
	}
}

func TestSASLRequestsOnAPlaintextListenerGetIllegalSaslState(t *testing.T) {
	f := start(t, nil, nil)
	h := kmsg.NewPtrSASLHandshakeRequest()
	h.Mechanism = "PLAIN"
	if got := do[*kmsg.SASLHandshakeResponse](f.dial(), h, 1); got.ErrorCode != kerr.IllegalSaslState.Code {
		t.Errorf("SaslHandshake at a listener without SASL: %+v", got)
	}
	got := do[*kmsg.SASLAuthenticateResponse](f.dial(), kmsg.NewPtrSASLAuthenticateRequest(), 2)
	if got.ErrorCode != kerr.IllegalSaslState.Code {
		t.Errorf("SaslAuthenticate at a listener without SASL: %+v", got)
	}
}

func TestAnExpiredSASLSessionIsClosedAtTheNextRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, withSASL(map[string]string{"connections.max.reauth.ms": "1000"}))
		c, err := f.secure(config.Plain, "alice", "wonder land") // reauthenticates automatically
		if err != nil {
			t.Fatal(err)
		}
		raw := f.authenticatedManually("alice", "wonder land")
		wait.Until(t, "the end of a session of one second", func() bool {
			_, err = raw.try(kmsg.NewPtrMetadataRequest(), 12)
			return err != nil
		})
		if !errors.Is(err, wire.ErrBroken) {
			t.Errorf("a request after the login's end: %v", err)
		}
		do[*kmsg.MetadataResponse](c, kmsg.NewPtrMetadataRequest(), 12)
	})
}

// authenticatedManually returns a connection that was authenticated with explicit requests and does
// not reauthenticate automatically.
func (f *fixture) authenticatedManually(user, password string) client {
	f.t.Helper()
	c := f.dialTo("SASL_PLAINTEXT")
	if resp := c.authenticate(user, password); resp.ErrorCode != 0 {
		f.t.Fatalf("%+v", resp)
	}
	return c
}

// authenticate authenticates the connection with PLAIN.
func (c client) authenticate(user, password string) *kmsg.SASLAuthenticateResponse {
	c.t.Helper()
	h := kmsg.NewPtrSASLHandshakeRequest()
	h.Mechanism = config.Plain
	if got := do[*kmsg.SASLHandshakeResponse](c, h, 1); got.ErrorCode != 0 {
		c.t.Fatalf("%+v", got)
	}
	req := kmsg.NewPtrSASLAuthenticateRequest()
	req.SASLAuthBytes = []byte("\x00" + user + "\x00" + password)
	return do[*kmsg.SASLAuthenticateResponse](c, req, 2)
}

func TestReauthenticationRequiresTheSamePrincipal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, withSASL(map[string]string{
			"connections.max.reauth.ms": "60000", "connection.failed.authentication.delay.ms": "1",
		}))
		c := f.authenticatedManually("alice", "wonder land")
		if got := c.authenticate("alice", "wonder land"); got.ErrorCode != 0 || got.SessionLifetimeMillis != 60000 {
			t.Errorf("logging in again: %+v", got)
		}
		h := kmsg.NewPtrSASLHandshakeRequest()
		h.Mechanism = config.Plain
		if got := do[*kmsg.SASLHandshakeResponse](c, h, 1); got.ErrorCode != kerr.IllegalSaslState.Code {
			t.Errorf("logging in again at once: %+v", got)
		}
		do[*kmsg.MetadataResponse](c, kmsg.NewPtrMetadataRequest(), 12)
		c = f.authenticatedManually("alice", "wonder land")
		got := c.authenticate("admin", "admin-secret")
		if got.ErrorCode != kerr.SaslAuthenticationFailed.Code ||
			!strings.Contains(*got.ErrorMessage, "Cannot change principals") {
			t.Errorf("logging in as somebody else: %+v", got)
		}
		if _, err := c.try(kmsg.NewPtrMetadataRequest(), 12); !errors.Is(err, wire.ErrBroken) {
			t.Errorf("after that: %v", err)
		}
	})
}

func TestAClientWhoseTokenIsAboutToExpireMayLogInAgainAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRoles(t, false)
		bob := c.dial(c.broker.BrokerAddr())
		c.present(bob, "eng")
		c.presentUntil(bob, time.Now().Add(time.Second), "eng")
		c.present(bob, "eng") // fails the test if the login is rejected
	})
}
