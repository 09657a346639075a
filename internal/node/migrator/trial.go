package migrator

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/migrate"
)

// TLS and SASL settings that work for Apache Kafka may not work for Ottla: Go rejects a certificate that has the host
// only in its common name, for example. If that showed only after Kafka was stopped, the node could not rejoin its
// cluster. So `ottla migrate` first makes a trial connection to each peer with this node's credentials.

// peerTrialTimeout limits the connection, the handshakes and the request of one trial.
const peerTrialTimeout = 15 * time.Second

// A PeerError is a failed trial of a connection to a listener of a node.
type PeerError struct {
	Node       int32
	Controller bool // the trial was for the controller listener, and not the inter-broker listener
	Silent     bool // the node did not respond, so TLS and SASL may well be in order
	Err        error
}

func (e *PeerError) Error() string {
	role := "broker"
	if e.Controller {
		role = "controller"
	}
	if e.Silent {
		return fmt.Sprintf("%s %d does not respond to this node: %v", role, e.Node, e.Err)
	}
	fix := "check the ssl.* and sasl.* properties and the certificates of both nodes"
	if mismatch, ok := errors.AsType[x509.HostnameError](e.Err); ok {
		fix = fmt.Sprintf("give node %d a certificate with the subject alternative name %s", e.Node, mismatch.Host)
	}
	return fmt.Sprintf("Ottla cannot connect to %s %d: %v; %s", role, e.Node, e.Err, fix)
}

func (e *PeerError) Unwrap() error { return e.Err }

// peerListener is a listener that a node connects to.
type peerListener struct {
	node       int32
	controller bool
	name, addr string
}

// TryPeers connects to the voters and the live brokers as Ottla would on this node, with TLS and SASL, and returns
// the failures. The node's own listeners are included, because the others will verify them in the same way.
func TryPeers(
	ctx context.Context, s *config.Config, img *image.Image, voters []migrate.Voter, trial link.TrialDial,
) []*PeerError {
	peers := peerListeners(s, img, voters)
	failures := make([]*PeerError, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() { failures[i] = tryPeer(ctx, trial, peer) })
	}
	wg.Wait()
	return slices.DeleteFunc(failures, func(e *PeerError) bool { return e == nil })
}

// peerListeners returns the listeners that a node with the settings s would connect to.
func peerListeners(s *config.Config, img *image.Image, voters []migrate.Voter) (peers []peerListener) {
	for _, v := range voters {
		peers = append(peers, peerListener{node: v.ID, controller: true, name: s.Controllers(), addr: v.Address()})
	}
	brokers := slices.Collect(img.Brokers())
	// A cluster's only broker never uses the inter-broker listener.
	alone := len(brokers) == 1 && brokers[0].ID == s.NodeID()
	if alone || !s.ReachesBrokers() {
		return peers
	}
	for _, b := range brokers {
		if endpoint, ok := b.Endpoint(s.InterBroker()); ok && !b.Fenced {
			peers = append(peers, peerListener{node: int32(b.ID), name: s.InterBroker(), addr: endpoint.Address()})
		}
	}
	return peers
}

// tryPeer connects to a listener and sends one request. It returns nil if that succeeds.
func tryPeer(ctx context.Context, trial link.TrialDial, peer peerListener) *PeerError {
	ctx, cancel := context.WithTimeout(ctx, peerTrialTimeout)
	defer cancel()
	dial, connected := trial(peer.name)
	// With TLS 1.3, a client learns that its certificate was rejected only when it reads a response.
	_, err := link.Peer{Dial: dial, Addr: peer.addr}.Request(ctx, kmsg.NewPtrApiVersionsRequest())
	if err == nil {
		return nil
	}
	return &PeerError{
		Node:       peer.node,
		Controller: peer.controller,
		Silent:     !*connected || wire.IsTimeout(err),
		Err:        err,
	}
}
