package pgwire

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	kafkasasl "github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/revoke"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/session"
)

const requestTimeout = 15 * time.Second

// Cluster is how users reach the brokers. Without a kind of login, any name may log in.
type Cluster struct {
	// Options are the seed brokers and the transport, without credentials.
	Options []kgo.Opt
	// Scram makes clients log in with SCRAM-SHA-256.
	Scram *sasl.ScramProxy
	// Passwords makes clients send their password, which needs TLS. It returns the mechanisms to try, in order.
	Passwords func(user, password string) []kafkasasl.Mechanism
	// Tokens, if not nil, checks the OAuth token that the user TokenUser sends as its password, which needs TLS.
	Tokens *httpauth.Users
	// Certificate, if not nil, returns the user of a client's certificate, which it must verify. It requires Assume.
	Certificate func(*tls.ConnectionState) (user string, ok bool)

	// ByHost reports whether a user's ACLs depend on the client's address. The brokers would see the server's address,
	// so such a user's clients have the options that Assume returns. Both may be nil.
	ByHost func(user string, tokenGroups ...string) bool
	Assume func(user string, host netip.Addr, tokenGroups ...string) []kgo.Opt

	// Sessions, if not nil, ends the connections of a user who is deleted.
	Sessions *revoke.Registry
}

// RequiresLogin reports whether clients must prove who they are.
func (c Cluster) RequiresLogin() bool {
	return c.Scram != nil || c.Passwords != nil || c.Tokens != nil || c.Certificate != nil
}

func (c Cluster) byHost(user string, tokenGroups []string) bool {
	return c.ByHost != nil && c.ByHost(user, tokenGroups...)
}

// errCredentials is the same for an unknown user and a wrong password.
var errCredentials = errors.New("invalid user name or password")

// checkPassword returns the first mechanism with which the brokers accept a password.
func (c Cluster) checkPassword(ctx context.Context, user, password string) (kafkasasl.Mechanism, error) {
	for _, mechanism := range c.Passwords(user, password) {
		err := c.tryLogin(ctx, mechanism)
		if err == nil {
			return mechanism, nil
		}
		if !errors.Is(err, kerr.SaslAuthenticationFailed) && !errors.Is(err, kerr.UnsupportedSaslMechanism) {
			return nil, err
		}
	}
	return nil, errCredentials
}

func (c Cluster) tryLogin(ctx context.Context, mechanism kafkasasl.Mechanism) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	client, err := kgo.NewClient(slices.Concat(c.Options, []kgo.Opt{kgo.SASL(mechanism), kgo.WithContext(ctx)})...)
	if err != nil {
		return err
	}
	defer client.Close()
	return client.Ping(ctx)
}

// keyMechanism logs in to a broker with the keys that a SCRAM login has revealed.
type keyMechanism struct{ keys *sasl.ScramKeys }

func (keyMechanism) Name() string { return config.ScramSHA256 }

func (m keyMechanism) Authenticate(context.Context, string) (kafkasasl.Session, []byte, error) {
	login, first := m.keys.Login()
	return login, first, nil
}

// identity is equal for connections that may share a session.
type identity struct {
	user       string
	credential [sha256.Size]byte // a hash, so that a session does not outlive a changed password for new logins
	host       netip.Addr        // valid only if the node connects for the user; see Cluster.Assume
}

// sessions has one session for each identity that is logged in. Its connections share their broker connections, and
// their concurrent lookups share requests.
type sessions struct {
	indexes  *index.Store
	observer *session.Session
	samples  session.Samples
	registry func(options []kgo.Opt) decode.Registry

	mu     sync.Mutex
	shared map[identity]*sharedSession
}

type sharedSession struct {
	*session.Session
	registry    decode.Registry
	connections int
}

// acquire returns the session and the schemas of a user who has logged in. options connect as that user.
func (s *sessions) acquire(who identity, options []kgo.Opt) (*session.Session, decode.Registry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	shared := s.shared[who]
	if shared == nil {
		shared = &sharedSession{Session: s.open(who, options), registry: s.registry(options)}
		s.shared[who] = shared
	}
	shared.connections++
	return shared.Session, shared.registry
}

func (s *sessions) open(who identity, options []kgo.Opt) *session.Session {
	opened := session.New(options, requestTimeout)
	opened.Owner = who.user
	opened.KeepClient = true
	opened.Indexes = s.indexes
	opened.Observer = s.observer
	opened.Samples = &s.samples
	return opened
}

// release closes a session, and so forgets the user's credentials, when its last connection ends.
func (s *sessions) release(who identity) {
	s.mu.Lock()
	shared := s.shared[who]
	shared.connections--
	unused := shared.connections == 0
	if unused {
		delete(s.shared, who)
	}
	s.mu.Unlock()
	if unused {
		shared.Close()
	}
}
