package testbed

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// UncleanNodes is the size of a cluster that keeps its quorum while both replicas of an UncleanTopic are down.
const UncleanNodes = 5

// The brokers with the replicas of an UncleanTopic.
const (
	firstLeader  = 4
	staleReplica = 5
)

// Nodes starts and stops the nodes of a cluster, as an ottlatest.Cluster does.
type Nodes interface {
	Start(ids ...int)
	Stop(ids ...int)
}

// An UncleanTopic has one partition, which loses what is written between StopFollower and ElectFollower.
type UncleanTopic struct {
	tb     testing.TB
	nodes  Nodes
	client *kgo.Client
	name   string
}

// CreateUncleanTopic creates the topic on a cluster of UncleanNodes. cleanupPolicy is delete or compact.
func CreateUncleanTopic(tb testing.TB, nodes Nodes, client *kgo.Client, name, cleanupPolicy string) *UncleanTopic {
	tb.Helper()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = name
	topic.NumPartitions = -1 // the assignment determines both
	topic.ReplicationFactor = -1
	topic.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{
		{Replicas: []int32{firstLeader, staleReplica}},
	}
	topic.Configs = []kmsg.CreateTopicsRequestTopicConfig{
		{Name: "unclean.leader.election.enable", Value: new("true")},
		{Name: "min.insync.replicas", Value: new("1")},
		{Name: "cleanup.policy", Value: &cleanupPolicy},
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(tb.Context(), client)
	if err != nil || resp.Topics[0].ErrorCode != 0 {
		tb.Fatalf("cannot create topic %s: %+v, %v", name, resp, err)
	}
	t := &UncleanTopic{tb: tb, nodes: nodes, client: client, name: name}
	t.awaitISR(firstLeader, staleReplica)
	return t
}

// StopFollower leaves the leader as the only in-sync replica.
func (t *UncleanTopic) StopFollower() {
	t.tb.Helper()
	t.nodes.Stop(staleReplica)
	t.awaitISR(firstLeader)
}

// ElectFollower stops the leader, and starts the follower, which is elected although it is not in sync.
func (t *UncleanTopic) ElectFollower() {
	t.tb.Helper()
	t.nodes.Stop(firstLeader)
	t.nodes.Start(staleReplica)
	t.awaitISR(staleReplica)
}

// awaitISR waits until the partition has these in-sync replicas, of which the first leads.
func (t *UncleanTopic) awaitISR(want ...int32) {
	t.tb.Helper()
	wait.For(t.tb, "the in-sync replicas of "+t.name, func() error {
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = []kmsg.MetadataRequestTopic{{Topic: &t.name}}
		resp, err := req.RequestWith(t.tb.Context(), t.client)
		if err != nil {
			return err
		}
		partitions := resp.Topics[0].Partitions
		if len(partitions) != 1 || partitions[0].Leader != want[0] || !slices.Equal(partitions[0].ISR, want) {
			return fmt.Errorf("got %+v, want %v", partitions, want)
		}
		return nil
	})
}
