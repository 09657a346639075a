package node_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/wait"
)

// assigned creates a topic with an explicit replica assignment.
func (c *cluster) assigned(name string, partitions ...[]int32) {
	c.T.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = name
	topic.NumPartitions = -1
	topic.ReplicationFactor = -1
	for i, replicas := range partitions {
		topic.ReplicaAssignment = append(topic.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(i), Replicas: replicas})
	}
	req.Topics = append(req.Topics, topic)
	req.TimeoutMillis = 10000
	if resp := do[*kmsg.CreateTopicsResponse](clientOf(c.Nodes[0]), req, 7); resp.Topics[0].ErrorCode != 0 {
		c.T.Fatalf("creating %s: error %d", name, resp.Topics[0].ErrorCode)
	}
}

// reassign starts a reassignment of a topic's partition 0 to these brokers.
func (c *cluster) reassign(topic string, to ...int32) {
	c.T.Helper()
	move := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	move.TimeoutMillis = 10000
	mt := kmsg.NewAlterPartitionAssignmentsRequestTopic()
	mt.Topic = topic
	mp := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
	mp.Replicas = to
	mt.Partitions = append(mt.Partitions, mp)
	move.Topics = append(move.Topics, mt)
	resp := do[*kmsg.AlterPartitionAssignmentsResponse](clientOf(c.Nodes[1]), move, 0)
	if resp.ErrorCode != 0 || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		c.T.Fatalf("%s to %v: %+v", topic, to, resp)
	}
}

// A partition is reassigned to other nodes, with changes of its replication factor, while it is
// written to.
func TestReplicasMoveAndMultiply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.assigned("m", []int32{1})
		var want []string
		put := func(n int) {
			for range n {
				want = append(want, fmt.Sprint(len(want)))
				c.produceAll("m", want[len(want)-1])
			}
		}
		put(50)
		for _, to := range [][]int32{{2}, {2, 3}, {3, 1}, {1, 2, 3}, {2}} {
			c.reassign("m", to...)
			put(10)
			wait.Until(c.T, fmt.Sprintf("the partition to be on %v", to), func() bool {
				for _, m := range c.Nodes {
					topic, ok := m.Image().Topic("m")
					if !ok {
						return false
					}
					p, ok := topic.Partition(0)
					if !ok || len(p.Adding)+len(p.Removing) > 0 || len(p.Replicas) != len(to) ||
						len(p.ISR) != len(to) ||
						!slices.Contains(to, int32(p.Leader)) {
						return false
					}
					for _, id := range to {
						if !slices.Contains(p.Replicas, model.NodeID(id)) {
							return false
						}
					}
				}
				return true
			})
		}
		put(5)
		got := c.readFromLeader("m")
		seen := make(map[string]bool)
		for _, v := range got { // a retried record may appear twice
			seen[v] = true
		}
		for _, v := range want {
			if !seen[v] {
				t.Errorf("record %s is lost", v)
			}
		}
	})
}
