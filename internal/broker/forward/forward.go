// Package forward routes a client's request to the broker that coordinates some cluster-wide work, such as backups or
// standbys. The requests are operations: Ottla's additions to Kafka's protocol (package operation).
//
// Say a client is connected to broker 3 and starts a backup, but broker 1 coordinates backups. Broker 3 authorizes the
// client, sends the request on to broker 1 under its own identity, and relays the response. The client does not have to
// find the coordinator.
//
// The coordinator is not elected: each broker derives it from its own metadata. So two brokers can both act as the
// coordinator for a moment, and the work must tolerate that.
package forward

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
)

// Suffix is appended to an operation's name when a broker forwards the operation.
const Suffix = ".forwarded"

// Coordinator returns the unfenced broker with the lowest ID, or model.NoNode.
func Coordinator(img *image.Image) model.NodeID {
	for b := range img.Brokers() {
		if !b.Fenced {
			return b.ID
		}
	}
	return model.NoNode
}

// Route describes how operations get to their coordinator.
type Route struct {
	Table *operation.Table
	// Peer returns the target that reaches a broker, as broker.Broker.Peer does. Its failures wrap broker.ErrPeer.
	Peer    func(model.NodeID) kmsg.Requestor
	Timeout time.Duration
	// Work names the coordinated work in error messages.
	Work string
}

// Handle registers an operation for clients that have the given right on the cluster. target selects the broker for a
// request, which may be this broker, and serve runs there.
func Handle[Request, Response any](
	r Route, name string, right acl.Operation,
	target func(Request) model.NodeID, serve func(context.Context, Request) (Response, error),
) {
	// The forwarded request has its own name, and is always served where it arrives. Two brokers that disagree about
	// the coordinator therefore cannot pass it back and forth. It requires ClusterAction, so only brokers can send it.
	forwarded := name + Suffix
	operation.Handle(r.Table, forwarded, acl.ClusterAction,
		func(ctx context.Context, _ operation.Caller, req Request) (Response, error) { return serve(ctx, req) })
	operation.Handle(r.Table, name, right,
		func(ctx context.Context, _ operation.Caller, req Request) (Response, error) {
			ctx, cancel := context.WithTimeout(ctx, r.Timeout)
			defer cancel()
			node := target(req)
			resp, err := operation.Call[Response](ctx, r.Peer(node), forwarded, req)
			// Name the coordinator in errors. The client would otherwise suspect the broker to which it is connected.
			if errors.Is(err, broker.ErrPeer) {
				err = operation.Errorf(kerr.CoordinatorNotAvailable,
					"broker %d, which coordinates %s, is unavailable: %v", node, r.Work, err)
			}
			if errors.Is(err, context.DeadlineExceeded) {
				err = fmt.Errorf("broker %d, which coordinates %s, has not responded to %s within %v: %w",
					node, r.Work, name, r.Timeout, err)
			}
			return resp, err
		})
}
