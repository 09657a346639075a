package fetch

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// NoLeader is the broker ID of a partition without a leader.
const NoLeader = -1

// A Leader is the broker that leads a partition, and its leader epoch.
type Leader struct{ ID, Epoch int32 }

// TopicMetadata describes a topic. It has no leaders if the topic is not known.
type TopicMetadata struct {
	ID      [16]byte // zero if the cluster has no topic IDs
	Leaders []Leader // by partition; must not be modified
}

// Leader returns the leader of a partition. Its ID is NoLeader if the partition is not known.
func (t TopicMetadata) Leader(partition int32) Leader {
	if partition < 0 || int(partition) >= len(t.Leaders) {
		return Leader{ID: NoLeader, Epoch: NoEpoch}
	}
	return t.Leaders[partition]
}

// Metadata caches the leaders of a set of topics.
type Metadata struct {
	cluster Cluster
	names   []string // guarded by turn
	topics  atomic.Pointer[map[string]TopicMetadata]

	turn    chan struct{} // held during a refresh; unlike a mutex, a caller can stop waiting for it
	started atomic.Int64  // the number of refreshes that have started
	loaded  int64         // the number of the last one that succeeded; guarded by turn
}

// NewMetadata returns an empty cache.
func NewMetadata(cluster Cluster, topics ...string) *Metadata {
	m := &Metadata{cluster: cluster, names: topics, turn: make(chan struct{}, 1)}
	m.topics.Store(&map[string]TopicMetadata{})
	return m
}

// Add makes later refreshes cover another topic. It waits for a refresh in progress.
func (m *Metadata) Add(topic string) {
	m.turn <- struct{}{}
	defer func() { <-m.turn }()
	if !slices.Contains(m.names, topic) {
		m.names = append(slices.Clip(m.names), topic)
	}
}

// Topic returns a topic as of the last refresh.
func (m *Metadata) Topic(name string) TopicMetadata { return (*m.topics.Load())[name] }

// Refresh loads the metadata once, and never creates a topic. Concurrent calls share a request, if
// it started after they did. A missing topic is not an error; any other error code is a TopicError.
func (m *Metadata) Refresh(ctx context.Context) error { return m.RefreshVia(ctx, m.cluster.Any) }

// RefreshVia is like Refresh, but uses another client's connections.
func (m *Metadata) RefreshVia(ctx context.Context, broker kmsg.Requestor) error {
	before := m.started.Load()
	select {
	case m.turn <- struct{}{}:
		defer func() { <-m.turn }()
	case <-ctx.Done():
		return &RequestError{Key: kmsg.Metadata, Err: ctx.Err()}
	}
	if m.loaded > before {
		return nil
	}
	number := m.started.Add(1)
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	for _, name := range m.names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := send[*kmsg.MetadataResponse](ctx, broker, req)
	if err != nil {
		return err
	}
	topics := map[string]TopicMetadata{}
	for i := range resp.Topics {
		t := &resp.Topics[i]
		err := kerr.ErrorForCode(t.ErrorCode)
		if t.Topic == nil || errors.Is(err, kerr.UnknownTopicOrPartition) {
			continue
		}
		if err != nil {
			return &TopicError{Topic: *t.Topic, Err: err}
		}
		topics[*t.Topic] = newest(m.Topic(*t.Topic), parseTopic(t))
	}
	m.topics.Store(&topics)
	m.loaded = number
	return nil
}

func parseTopic(t *kmsg.MetadataResponseTopic) TopicMetadata {
	leaders := slices.Repeat([]Leader{{ID: NoLeader, Epoch: NoEpoch}}, len(t.Partitions))
	for _, p := range t.Partitions {
		if p.Partition >= 0 && int(p.Partition) < len(leaders) {
			leaders[p.Partition] = Leader{ID: p.Leader, Epoch: p.LeaderEpoch}
		}
	}
	return TopicMetadata{ID: t.TopicID, Leaders: leaders}
}

// newest returns the received metadata, but with the known leaders where those are newer. A broker
// with stale metadata must not lead back to a former leader, whose log may end too early.
func newest(known, received TopicMetadata) TopicMetadata {
	if known.ID != received.ID || known.ID == [16]byte{} { // the epochs of a recreated topic start again
		return received
	}
	for partition, leader := range known.Leaders {
		if partition == len(received.Leaders) {
			received.Leaders = append(received.Leaders, leader)
		} else if leader.Epoch > received.Leaders[partition].Epoch {
			received.Leaders[partition] = leader
		}
	}
	return received
}
