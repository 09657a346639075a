package broker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
)

// Ottla's nodes need some requests that Kafka's protocol lacks, such as a query for the outcome of a transaction.
// Package operation defines them as named calls with JSON bodies. This file routes such a call to a broker, and sends
// similar requests to the controller.

// Peer returns the target for operation.Call that reaches a broker. A call to this broker itself is served in process.
// A call to another broker lasts at most request.timeout.ms, and its failure wraps ErrPeer.
func (b *Broker) Peer(node model.NodeID) kmsg.Requestor { return b.peerOn(b.peers.operations, node) }

// peerOn is like Peer, but uses the given connections.
func (b *Broker) peerOn(conns *wire.Conns, node model.NodeID) kmsg.Requestor {
	if node == b.NodeID() {
		return b.cfg.Operations
	}
	return peer{b: b, conns: conns, node: node}
}

// peer sends operations to another broker.
type peer struct {
	b     *Broker
	conns *wire.Conns
	node  model.NodeID
}

// Request implements kmsg.Requestor.
func (p peer) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	type result struct {
		resp kmsg.Response
		err  error
	}
	// The request goes on if ctx ends first, and the buffer lets its goroutine finish without a receiver.
	done := make(chan result, 1)
	p.b.peers.doOn(p.conns, p.node, req, func(resp kmsg.Response, err error) {
		done <- result{resp, err}
	})
	select {
	case r := <-done:
		return r.resp, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: node %d: %w", ErrPeer, p.node, ctx.Err())
	}
}

// ErrOldController means that the active controller does not support one of Ottla's own requests.
var ErrOldController = errors.New("the active controller runs Apache Kafka")

// askController sends a request as JSON in a tagged field of AssignReplicasToDirs, and decodes the response from the
// same field.
func (b *Broker) askController(ctx context.Context, tag uint32, request, response any) error {
	value, err := json.Marshal(request)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrAssignReplicasToDirsRequest()
	req.BrokerID = int32(b.cfg.NodeID)
	req.BrokerEpoch = int64(b.Epoch())
	req.UnknownTags.Set(tag, value)
	reply, err := b.cfg.Controller.Do(ctx, req)
	if err != nil {
		return err
	}
	resp := reply.(*kmsg.AssignReplicasToDirsResponse)
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return err
	}
	// A controller that does not know the tag sees a request without assignments, and responds without the tag.
	err = ErrOldController
	resp.UnknownTags.Each(func(found uint32, value []byte) {
		if found == tag {
			err = json.Unmarshal(value, response)
		}
	})
	return err
}
