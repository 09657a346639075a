// Package forward lets any broker accept the operations (package operation) of work that one broker coordinates, such
// as backups and standbys.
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

// Suffix turns the name of a client's operation into that of its variant between brokers.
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
	// Work names what is coordinated, for errors.
	Work string
}

// Handle adds an operation that any broker accepts from a client with a right on the cluster, and passes on to the
// broker that target names.
func Handle[Request, Response any](
	r Route, name string, right acl.Operation,
	target func(Request) model.NodeID, serve func(context.Context, Request) (Response, error),
) {
	forwarded := name + Suffix
	operation.Handle(r.Table, forwarded, acl.ClusterAction,
		func(ctx context.Context, _ operation.Caller, req Request) (Response, error) { return serve(ctx, req) })
	operation.Handle(r.Table, name, right,
		func(ctx context.Context, _ operation.Caller, req Request) (Response, error) {
			ctx, cancel := context.WithTimeout(ctx, r.Timeout)
			defer cancel()
			node := target(req)
			resp, err := operation.Call[Response](ctx, r.Peer(node), forwarded, req)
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
