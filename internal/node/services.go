package node

import (
	"context"
	"net"

	dto "github.com/prometheus/client_model/go"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
)

// This file is what the services and the check of their stored work need of a broker. It is not in the core build.

// DialAsSelf returns a dialer for the inter-broker listener. Its connections have the rights of this node.
func (n *Node) DialAsSelf() func(ctx context.Context, network, addr string) (net.Conn, error) {
	return n.dialBrokers()
}

// Operations returns the handlers of the broker, to which the node's services add theirs.
func (n *Node) Operations() *operation.Table { return &n.operations }

// CurrentSettings returns the node's settings with the dynamic ones. It does no I/O.
func (n *Node) CurrentSettings() *config.Config { return n.settings() }

// HighWatermark returns that of a partition, if this node has a replica of it. It does no I/O.
func (n *Node) HighWatermark(tp model.TopicPartition) (_ model.Offset, found bool) {
	p := n.replicaOf(tp)
	if p == nil {
		return 0, false
	}
	return p.High(), true
}

// Unread reports whether it is certain that no consumer has fetched a partition that this node leads since the last
// call. It does no I/O.
func (n *Node) Unread(tp model.TopicPartition) bool {
	p := n.replicaOf(tp)
	if p == nil {
		return false
	}
	followersServe := n.broker.Selects() && len(p.Role().Replicas) > 1
	return !p.TakeConsumed() && !followersServe
}

// LogStart returns the log start offset of a partition, if this node has an open replica of it. It does no I/O.
func (n *Node) LogStart(tp model.TopicPartition) (_ model.Offset, found bool) {
	p := n.replicaOf(tp)
	if p == nil || p.Log() == nil {
		return 0, false
	}
	return p.StartOffset(), true
}

func (n *Node) replicaOf(tp model.TopicPartition) *broker.Partition {
	if n.broker == nil {
		return nil
	}
	topic := n.broker.Topic(tp.Topic)
	if topic == nil {
		return nil
	}
	return topic.Partition(tp.Partition)
}

// SampleConnectors makes the node sample the throughput of its Connect worker. taskRecords returns a counter for each
// task, with the labels connector and task.
func (n *Node) SampleConnectors(taskRecords func() []*dto.Metric) {
	n.sampler.Meter.CountConnectors(taskRecords)
}

// SetServiceTopics sets which topics the samples of the record rate leave out, in addition to Kafka's internal topics.
func (n *Node) SetServiceTopics(is func(topic string) bool) {
	n.sampler.Meter.LeaveOut(is)
}
