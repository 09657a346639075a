package host

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/config"
)

// remoteGuest asks the brokers for the rights of a client without credentials. They cannot be asked about a caller's
// certificate, which therefore counts only in a cluster without ACLs, where all who are admitted are equal.
func remoteGuest(kafka Properties, cacheTime time.Duration) (httpauth.GuestRights, error) {
	credentials, err := clientOptions(kafka)
	if err != nil {
		return nil, err
	}
	transport, err := transportOf(kafka)
	if err != nil {
		return nil, err
	}
	own := &sharedClient{options: credentials, lifetime: cacheTime}
	anonymous := &sharedClient{options: transport, lifetime: cacheTime}
	return func(ctx context.Context, by httpauth.Caller, topics []string) (httpauth.Rights, error) {
		if by.TLS != nil && lacksAuthorizer(ctx, own) {
			return httpauth.AllRights(), nil
		}
		none := httpauth.Rights{Anonymous: true}
		if config.UsesSASL(strings.ToUpper(kafka["security.protocol"])) {
			return none, nil
		}
		rights, err := anonymousRights(ctx, anonymous, topics)
		// A broker that requires a certificate rejects the handshake, or closes the connection after it.
		if failed, ok := errors.AsType[*net.OpError](err); err != nil && (!ok || failed.Op != "dial") {
			return none, nil
		}
		return rights, err
	}, nil
}

func anonymousRights(ctx context.Context, shared *sharedClient, topics []string) (rights httpauth.Rights, err error) {
	err = shared.do(func(cl *kgo.Client) (err error) {
		for _, broker := range cl.SeedBrokers() {
			if rights, err = httpauth.RightsOf(ctx, broker, topics); err == nil {
				break
			}
		}
		return err
	})
	rights.Anonymous = true
	return rights, err
}

// lacksAuthorizer reports whether the brokers say that they have no ACLs.
func lacksAuthorizer(ctx context.Context, shared *sharedClient) bool {
	var resp *kmsg.DescribeACLsResponse
	err := shared.do(func(cl *kgo.Client) (err error) {
		req := kmsg.NewPtrDescribeACLsRequest()
		req.ResourceType = kmsg.ACLResourceTypeCluster
		req.ResourcePatternType = kmsg.ACLResourcePatternTypeAny
		req.Operation = kmsg.ACLOperationAny
		req.PermissionType = kmsg.ACLPermissionTypeAny
		resp, err = req.RequestWith(ctx, cl)
		return err
	})
	return err == nil && resp.ErrorCode == kerr.SecurityDisabled.Code
}

// A sharedClient lets checks of rights reuse a connection. It closes each client after its lifetime, because an open
// connection keeps its rights when the brokers start to require certificates. It is safe for concurrent use.
type sharedClient struct {
	options  []kgo.Opt
	lifetime time.Duration
	current  atomic.Pointer[kgo.Client]
}

// do calls request once or twice. Its error is always that of a new client, so that a connection which has been closed
// meanwhile is not taken for a rejection.
func (s *sharedClient) do(request func(*kgo.Client) error) error {
	if cl := s.current.Load(); cl != nil && request(cl) == nil {
		return nil
	}
	cl, err := kgo.NewClient(slices.Concat(s.options, []kgo.Opt{kgo.DisableClientMetrics()})...)
	if err != nil {
		return err
	}
	if err := request(cl); err != nil {
		cl.Close()
		return err
	}
	s.current.Store(cl)
	time.AfterFunc(s.lifetime, func() {
		s.current.CompareAndSwap(cl, nil)
		cl.Close()
	})
	return nil
}
