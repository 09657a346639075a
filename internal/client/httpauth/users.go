package httpauth

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/revoke"
)

const (
	loginTimeout       = 10 * time.Second // for each broker
	maxLogins          = 8                // at a time, so that requests cannot flood the brokers
	maxCached          = 4096
	maxCredentialBytes = 4096
)

// ErrCredentials means that the cluster has rejected a password or a token.
var ErrCredentials = errors.New("invalid user name or password")

// UsersConfig configures Users.
type UsersConfig struct {
	Servers    []string  // SASL listeners of the cluster
	Options    []kgo.Opt // such as a TLS dialer, but no SASL mechanism
	Mechanisms []string  // PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512; tried in this order; none for no passwords
	// Tokens is nil if callers cannot log in with OAuth tokens.
	Tokens *TokenListener
	// Guest is nil if every caller needs a password or a token.
	Guest GuestRights
	// ByHost, if not nil, returns the rights of a user who has logged in, if they depend on the caller's address.
	// The brokers see only the address of the service.
	ByHost func(by Caller, topics []string, tokenGroups ...string) (_ Rights, ok bool)
	// CacheTime is how long a granted request is granted again without the cluster. Failures and
	// denials are not cached.
	CacheTime time.Duration
	// Sessions, if not nil, ends the cache time when a user is deleted. Deletions are rare, so each one invalidates
	// the grants of all users.
	Sessions *revoke.Registry
}

// GuestRights returns the rights that the brokers give a caller without a password or a token.
type GuestRights func(ctx context.Context, by Caller, topics []string) (Rights, error)

// Users checks passwords, tokens and permissions with a Kafka cluster. It is safe for concurrent use.
type Users struct {
	cfg    UsersConfig
	salt   string
	logins chan struct{}
	now    func() time.Time

	mu    sync.Mutex
	cache map[[sha256.Size]byte]grant // by a salted hash of the caller and the topic
}

type grant struct {
	operations
	expires   time.Time
	mark      revoke.Mark // taken before the login
	mechanism int         // the index of the accepted mechanism, for PasswordLogin
}

// NewUsers returns a Users. It does not connect.
func NewUsers(cfg UsersConfig) (*Users, error) {
	takesPasswords := len(cfg.Mechanisms) > 0
	admitsNobody := !takesPasswords && cfg.Tokens == nil && cfg.Guest == nil
	if admitsNobody || takesPasswords && len(cfg.Servers) == 0 || cfg.Tokens != nil && len(cfg.Tokens.Servers) == 0 {
		return nil, errors.New("a SASL listener and a mechanism are required")
	}
	for _, name := range cfg.Mechanisms {
		if Mechanism(name, "", "") == nil {
			return nil, fmt.Errorf("unsupported mechanism %q: expected %s, %s, %s or %s",
				name, config.Plain, config.ScramSHA256, config.ScramSHA512, config.OAuthBearer)
		}
	}
	return &Users{
		cfg:    cfg,
		salt:   rand.Text(),
		logins: make(chan struct{}, maxLogins),
		now:    time.Now,
		cache:  map[[sha256.Size]byte]grant{},
	}, nil
}

// Mechanism returns the SASL mechanism with a name, or nil if it does not use passwords.
func Mechanism(name, user, password string) sasl.Mechanism {
	switch strings.ToUpper(name) {
	case config.Plain:
		return plain.Auth{User: user, Pass: password}.AsMechanism()
	case config.ScramSHA256:
		return scram.Auth{User: user, Pass: password}.AsSha256Mechanism()
	case config.ScramSHA512:
		return scram.Auth{User: user, Pass: password}.AsSha512Mechanism()
	}
	return nil
}

// TakesPasswords reports whether callers can log in with a password. It is safe to call on nil.
func (u *Users) TakesPasswords() bool { return u != nil && len(u.cfg.Mechanisms) > 0 }

// TakesLogins reports whether callers can log in with a password or a token. It is safe to call on nil.
func (u *Users) TakesLogins() bool { return u.TakesPasswords() || u.TakesTokens() }

func (u *Users) cached(key [sha256.Size]byte, need Permission) bool {
	g, ok := u.current(key)
	return ok && g.allow(need)
}

func (u *Users) current(key [sha256.Size]byte) (grant, bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	g, ok := u.cache[key]
	return g, ok && u.now().Before(g.expires) && g.mark == u.cfg.Sessions.Mark()
}

// remember requires u.mu.
func (u *Users) remember(key [sha256.Size]byte, g grant) {
	if len(u.cache) >= maxCached {
		clear(u.cache)
	}
	u.cache[key] = g
}

// login tries each mechanism on the first broker that responds, and returns the index of the accepted mechanism.
func (u *Users) login(
	ctx context.Context, servers []string, options []kgo.Opt, mechanisms []sasl.Mechanism, topics []string,
) (ops Rights, index int, err error) {
	for _, server := range servers {
		rejected := false
		for i, mechanism := range mechanisms {
			if ops, err = describe(ctx, server, options, mechanism, topics); err == nil {
				return ops, i, nil
			}
			if errors.Is(err, kerr.SaslAuthenticationFailed) {
				rejected = true
			} else if !errors.Is(err, kerr.UnsupportedSaslMechanism) {
				rejected = false // the password may be one of this mechanism
				break
			}
		}
		if rejected {
			return Rights{}, 0, ErrCredentials
		}
		err = fmt.Errorf("%s: %w", server, err)
	}
	return Rights{}, 0, err
}

// describe authenticates to one broker and returns the user's authorized operations.
func describe(
	ctx context.Context, server string, options []kgo.Opt, m sasl.Mechanism, topics []string,
) (ops Rights, err error) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	cl, err := kgo.NewClient(slices.Concat(options, []kgo.Opt{
		kgo.SeedBrokers(server),
		kgo.SASL(m),
		kgo.ClientID("ottla-http-authentication"),
		kgo.DisableClientMetrics(),
		kgo.WithContext(ctx),
	})...)
	if err != nil {
		return ops, err
	}
	defer cl.Close()
	return RightsOf(ctx, cl.SeedBrokers()[0], topics)
}

// Allowed reports whether the user that cl is authenticated as has a permission.
func Allowed(ctx context.Context, cl kmsg.Requestor, need Permission) (bool, error) {
	rights := func(ctx context.Context, topics []string) (Rights, error) { return RightsOf(ctx, cl, topics) }
	return (&Sender{Rights: rights}).Allowed(ctx, need)
}

// RightsOf returns the rights of the principal that a client is authenticated as.
func RightsOf(ctx context.Context, broker kmsg.Requestor, topics []string) (ops Rights, err error) {
	describe := kmsg.NewPtrDescribeClusterRequest()
	describe.IncludeClusterAuthorizedOperations = true
	cluster, err := describe.RequestWith(ctx, broker)
	if err != nil {
		return ops, err
	}
	ops.Cluster = cluster.ClusterAuthorizedOperations
	if cluster.ErrorCode != 0 || len(topics) == 0 {
		return ops, kerr.ErrorForCode(cluster.ErrorCode)
	}
	metadata := kmsg.NewPtrMetadataRequest()
	for _, topic := range topics {
		metadata.Topics = append(metadata.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	metadata.AllowAutoTopicCreation = false
	metadata.IncludeTopicAuthorizedOperations = true
	described, err := metadata.RequestWith(ctx, broker)
	if err != nil {
		return ops, err
	}
	ops.Topics = map[string]int32{}
	for _, topic := range described.Topics {
		if topic.Topic != nil { // the operations are also set for a topic that does not exist yet
			ops.Topics[*topic.Topic] = topic.AuthorizedOperations
		}
	}
	return ops, nil
}
