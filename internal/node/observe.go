package node

import (
	"context"
	"net"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file is what the check of the stored connectors and views needs of a broker. It is not in the core build.

// DialAsSelf returns a dialer for the inter-broker listener. Its connections have the rights of this node.
func (n *Node) DialAsSelf() func(ctx context.Context, network, addr string) (net.Conn, error) {
	return n.dialBrokers()
}

// HighWatermark returns that of a partition, if this node has a replica of it. It does no I/O.
func (n *Node) HighWatermark(tp model.TopicPartition) (_ model.Offset, found bool) {
	if n.broker == nil {
		return 0, false
	}
	topic := n.broker.Topic(tp.Topic)
	if topic == nil {
		return 0, false
	}
	p := topic.Partition(tp.Partition)
	if p == nil {
		return 0, false
	}
	return p.High(), true
}
