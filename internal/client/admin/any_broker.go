package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
)

// AnyBroker returns a Requestor that repeats requests for metadata while any broker responds. franz-go gives up if it
// draws the same unreachable broker twice in a row, as it can when the client has other requests in flight.
func AnyBroker(cl *kgo.Client) kmsg.Requestor { return anyBroker{cl} }

type anyBroker struct{ cl *kgo.Client }

// Request implements kmsg.Requestor.
func (a anyBroker) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	forMetadata := req.Key() == kmsg.Metadata.Int16() || req.Key() == kmsg.DescribeCluster.Int16()
	return retryWhile(ctx,
		func() (kmsg.Response, error) { return a.cl.Request(ctx, req) },
		func(_ kmsg.Response, err error) bool { return forMetadata && a.anotherMayRespond(ctx, err) })
}

// anotherMayRespond is false for a wrong bootstrap address or a stopped cluster, which should fail at once. It does not
// rely on a client.Failover, which the console in a node lacks.
func (a anyBroker) anotherMayRespond(ctx context.Context, err error) bool {
	unreachable := errclass.Disconnected(err) || errclass.Untrusted(err)
	return errclass.BrokerDown(err) || unreachable && len(a.cl.DiscoveredBrokers()) > 1 && a.cl.Ping(ctx) == nil
}
