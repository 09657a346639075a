package broker

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// Peer returns the target for operation.Call that reaches a broker, which may be this one. A call to
// another broker lasts at most request.timeout.ms, and its failure wraps ErrPeer.
func (b *Broker) Peer(node model.NodeID) kmsg.Requestor {
	if node == b.NodeID() {
		return b.cfg.Operations
	}
	return peer{b: b, node: node}
}

// peer sends operations to another broker.
type peer struct {
	b    *Broker
	node model.NodeID
}

// Request implements kmsg.Requestor.
func (p peer) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	type result struct {
		resp kmsg.Response
		err  error
	}
	done := make(chan result, 1)
	p.b.peers.doOn(p.b.peers.operations, p.node, req, func(resp kmsg.Response, err error) {
		done <- result{resp, err}
	})
	select {
	case r := <-done:
		return r.resp, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: node %d: %w", ErrPeer, p.node, ctx.Err())
	}
}
