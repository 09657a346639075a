package admin

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/kafka/condition"
)

// This file finds out which node responds at the address that a broker advertises.

// A MisroutedError means that another node responds at a broker's address. It says nothing about the broker itself.
type MisroutedError struct {
	Node         int32
	OtherCluster bool
}

func (e *MisroutedError) Error() string {
	if e.OtherCluster {
		return fmt.Sprintf("node %d of another cluster responds there", e.Node)
	}
	return fmt.Sprintf("broker %d responds there", e.Node)
}

// Misrouted returns the node that has responded instead of n, or nil.
func (n NodeState) Misrouted() *MisroutedError {
	misrouted, _ := errors.AsType[*MisroutedError](n.Err)
	return misrouted
}

// verified returns n, unless its report is from another node.
func (n NodeState) verified(cluster string) NodeState {
	if r := n.Report; r != nil && (r.Node != n.ID || isOtherCluster(r, cluster)) {
		return NodeState{ID: n.ID, Err: &MisroutedError{Node: r.Node, OtherCluster: isOtherCluster(r, cluster)}}
	}
	return n
}

func isOtherCluster(r *condition.Report, cluster string) bool {
	return cluster != "" && r.Cluster != cluster
}

// askAddress asks the node at a broker's address for its conditions, with a client of its own. The usual client does
// not know a fenced broker, and is disconnected by a node that has another ID than it expects (KIP-1242).
func (c *Client) askAddress(ctx context.Context, b Broker, cluster string) NodeState {
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	direct, err := c.DirectClient(b)
	if err != nil {
		return NodeState{ID: b.ID, Err: err}
	}
	defer direct.Close()
	return askBroker(ctx, direct.SeedBrokers()[0], b.ID).verified(cluster)
}

// DirectClient returns a new client whose only seed is a broker. Unlike the cluster's client, it reaches a fenced
// broker. The caller must close it.
func (c *Client) DirectClient(b Broker, opts ...kgo.Opt) (*kgo.Client, error) {
	dial, _ := c.cl.OptValue(kgo.Dialer).(func(context.Context, string, string) (net.Conn, error)) // includes TLS
	mechanisms, _ := c.cl.OptValue(kgo.SASL).([]sasl.Mechanism)
	clientID, _ := c.cl.OptValue(kgo.ClientID).(string)
	return kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(b.dialAddress), kgo.Dialer(dial), kgo.SASL(mechanisms...), kgo.ClientID(clientID),
		kgo.DisableClientMetrics(),
	}, opts...)...)
}
