package httpauth

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A Sender lets a handler check the rights of a request's sender. The schema registry needs that, because only it knows
// which topics use the schema of GET /schemas/ids/7.
type Sender struct {
	// Rights requests the sender's rights on the cluster and on some topics.
	Rights func(ctx context.Context, topics []string) (Rights, error)
	// Cached, unless it is nil, returns the part of those rights that is known without the cluster.
	Cached func(topics []string) Rights
	// Client returns a client that is authenticated as the sender, and a function that releases it. Client is nil for
	// a sender whose credentials cannot be used again, such as a certificate.
	Client func(ctx context.Context) (_ *kgo.Client, release func(), _ error)
}

type senderKey struct{}

// WithSender returns the context of a request that has only the rights of a sender.
func WithSender(ctx context.Context, sender *Sender) context.Context {
	return context.WithValue(ctx, senderKey{}, sender)
}

// SenderOf returns the sender that WithSender has recorded. It returns nil for a request that needs no rights: one to a
// listener without authentication, or one of the node itself.
func SenderOf(ctx context.Context) *Sender {
	sender, _ := ctx.Value(senderKey{}).(*Sender)
	return sender
}

// SenderOn returns the principal that a client is authenticated as.
func SenderOn(cl *kgo.Client) *Sender {
	return senderBy(func(context.Context) (*kgo.Client, func(), error) { return cl, func() {}, nil })
}

// SenderWith returns the principal that a client with the given options would be authenticated as.
func SenderWith(options func() ([]kgo.Opt, error)) *Sender {
	return senderBy(func(context.Context) (*kgo.Client, func(), error) {
		opts, err := options()
		if err != nil {
			return nil, nil, err
		}
		return connect(opts)
	})
}

func connect(options []kgo.Opt) (*kgo.Client, func(), error) {
	cl, err := kgo.NewClient(options...)
	if err != nil {
		return nil, nil, err
	}
	return cl, cl.Close, nil
}

func senderBy(client func(context.Context) (*kgo.Client, func(), error)) *Sender {
	rights := func(ctx context.Context, topics []string) (Rights, error) {
		cl, release, err := client(ctx)
		if err != nil {
			return Rights{}, err
		}
		defer release()
		return RightsOf(ctx, cl, topics)
	}
	return &Sender{Rights: rights, Client: client}
}

// Allowed reports whether the sender has a permission.
func (s *Sender) Allowed(ctx context.Context, need Permission) (bool, error) {
	if need.Level == Public || need.Level == AnyUser {
		return true, nil
	}
	rights, err := s.Rights(ctx, topicsOf([]Permission{need}))
	return err == nil && rights.Allow(need), err
}

// Sender returns a caller that Denied has accepted.
func (u *Users) Sender(by Caller) *Sender {
	sender := &Sender{
		Rights: func(ctx context.Context, topics []string) (Rights, error) { return u.requestRights(ctx, by, topics) },
		Cached: func(topics []string) Rights { return u.cachedRights(by, topics) },
	}
	if !by.IsGuest() {
		sender.Client = func(ctx context.Context) (*kgo.Client, func(), error) { return u.connectAs(ctx, by) }
	}
	return sender
}

func (u *Users) connectAs(ctx context.Context, by Caller) (*kgo.Client, func(), error) {
	if by.Token != "" {
		token, err := u.TokenLogin(ctx, by.Token)
		if err != nil {
			return nil, nil, err
		}
		return connect(token.Options)
	}
	mechanism, err := u.PasswordLogin(ctx, by.User, by.Password)
	if err != nil {
		return nil, nil, err
	}
	return connect(slices.Concat(u.cfg.Options, []kgo.Opt{kgo.SeedBrokers(u.cfg.Servers...), kgo.SASL(mechanism)}))
}

// cacheKeys returns a function from a topic to the key of a caller's grant. The topic "" stands for the cluster.
func (u *Users) cacheKeys(by Caller) func(topic string) [sha256.Size]byte {
	identity := []string{u.salt, by.User, by.Password, by.Token, by.Address.String(), strconv.FormatBool(by.Local)}
	if by.TLS != nil {
		identity = append(identity, fmt.Sprintf("%x", sha256.Sum256(by.TLS.PeerCertificates[0].Raw)))
	}
	sum := sha256.Sum256([]byte(strings.Join(identity, "\x00"))) // a token is long, and topics can be many
	return func(topic string) [sha256.Size]byte { return sha256.Sum256(append(sum[:], topic...)) }
}

func (u *Users) cachedRights(by Caller, topics []string) Rights {
	keyOf := u.cacheKeys(by)
	known := Rights{Topics: map[string]int32{}}
	if g, ok := u.current(keyOf("")); ok {
		known.Cluster = g.cluster
	}
	for _, topic := range topics {
		if g, ok := u.current(keyOf(topic)); ok {
			known.Topics[topic] = g.topic
		}
	}
	return known
}

// maxCachedAtOnce keeps a request about thousands of topics from evicting the grants of all other callers.
const maxCachedAtOnce = maxCached / 16

func (u *Users) requestRights(ctx context.Context, by Caller, topics []string) (Rights, error) {
	if err := u.beginLogin(ctx); err != nil {
		return Rights{}, err
	}
	defer u.endLogin()
	expires := u.now().Add(u.cfg.CacheTime)
	mark := u.cfg.Sessions.Mark()
	granted, err := u.rights(ctx, by, topics)
	if err != nil {
		return Rights{}, err
	}

	keyOf := u.cacheKeys(by)
	used := slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return !granted.Uses(topic) })
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, topic := range used[:min(len(used), maxCachedAtOnce)] {
		u.remember(keyOf(topic), grant{operations: granted.on(topic), expires: expires, mark: mark})
	}
	return granted, nil
}

// Allow reports whether the rights include a permission.
func (r Rights) Allow(need Permission) bool { return r.on(need.Topic).allow(need) }

// May reports whether the rights include an operation on a topic, or Alter on the cluster.
func (r Rights) May(operation kmsg.ACLOperation, topic string) bool {
	return r.Allow(Permission{Level: TopicOperation, Topic: topic, Operation: operation})
}

// Uses reports whether the rights are those of a producer or a consumer of a topic.
func (r Rights) Uses(topic string) bool {
	return r.May(kmsg.ACLOperationRead, topic) || r.May(kmsg.ACLOperationWrite, topic)
}
