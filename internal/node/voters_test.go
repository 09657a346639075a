package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// quorumOf polls DescribeQuorum until the leader is one of the voters. A leader that has been
// removed steps down shortly afterwards.
func quorumOf(m *memcluster.Node) (p *kmsg.DescribeQuorumResponseTopicPartition) {
	m.Cluster.T.Helper()
	wait.Until(m.Cluster.T, "a voter that leads", func() bool {
		p = describedQuorum(m)
		return slices.ContainsFunc(p.CurrentVoters, func(v kmsg.DescribeQuorumResponseTopicPartitionReplicaState) bool {
			return v.ReplicaID == p.LeaderID
		})
	})
	return p
}

func describedQuorum(m *memcluster.Node) *kmsg.DescribeQuorumResponseTopicPartition {
	m.Cluster.T.Helper()
	req := kmsg.NewPtrDescribeQuorumRequest()
	t := kmsg.NewDescribeQuorumRequestTopic()
	t.Topic = "__cluster_metadata"
	t.Partitions = []kmsg.DescribeQuorumRequestTopicPartition{{Partition: 0}}
	req.Topics = append(req.Topics, t)
	cl := clientOf(m)
	defer cl.c.Close()
	resp := do[*kmsg.DescribeQuorumResponse](cl, req, 2)
	if len(resp.Topics) == 0 {
		return &kmsg.DescribeQuorumResponseTopicPartition{}
	}
	return &resp.Topics[0].Partitions[0]
}

// votersOf returns the sorted IDs of the voters and observers from DescribeQuorum.
func votersOf(m *memcluster.Node) (voters, observers []int32) {
	p := quorumOf(m)
	for _, v := range p.CurrentVoters {
		voters = append(voters, v.ReplicaID)
	}
	for _, v := range p.Observers {
		observers = append(observers, v.ReplicaID)
	}
	slices.Sort(voters)
	slices.Sort(observers)
	return voters, observers
}

func (c *cluster) voterIs(m *memcluster.Node, voters, observers string) {
	c.T.Helper()
	var v, o []int32
	wait.Until(c.T, fmt.Sprintf("voters %s and observers %s", voters, observers), func() bool {
		v, o = votersOf(m)
		return fmt.Sprint(v) == voters && fmt.Sprint(o) == observers
	})
}

// A controller with a new disk has a new directory ID, so it is a new voter (KIP-853). If
// controller.quorum.voters lists it, it replaces the old voter automatically.
func TestAVoterThatLostItsDiskIsReplacedByItself(t *testing.T) {
	suite.Bulk(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.replicated("r", "min.insync.replicas", "2")
		c.produceAll("r", "before")
		for _, m := range c.Nodes { // each node in turn
			old := quorumOf(m).CurrentVoters
			m.Kill()
			m.Disk = vfs.NewMem()
			c.Start(m)
			wait.Until(c.T, "the voter with the lost disk to leave the quorum", func() bool {
				return !slices.ContainsFunc(quorumOf(m).CurrentVoters,
					func(v kmsg.DescribeQuorumResponseTopicPartitionReplicaState) bool {
						return v.ReplicaID == m.ID &&
							slices.ContainsFunc(old,
								func(o kmsg.DescribeQuorumResponseTopicPartitionReplicaState) bool {
									return o.ReplicaDirectoryID == v.ReplicaDirectoryID
								})
					})
			})
			c.voterIs(m, "[1 2 3]", "[]")
			now := quorumOf(m).CurrentVoters
			for _, v := range now {
				same := slices.ContainsFunc(old, func(o kmsg.DescribeQuorumResponseTopicPartitionReplicaState) bool {
					return o.ReplicaDirectoryID == v.ReplicaDirectoryID
				})
				if same == (v.ReplicaID == m.ID) {
					t.Errorf("voter %d has the directory %v, before were %v", v.ReplicaID, v.ReplicaDirectoryID, old)
				}
			}
			wait.Until(c.T, "all in sync again", func() bool { return len(m.ISR("r", 0)) == 3 })
		}
		c.produceAll("r", "after")
		if got := c.readFromLeader("r"); len(got) < 2 || got[0] != "before" {
			t.Errorf("the log has %v", got)
		}
	})
}

// A controller must not replace a voter with the same node ID while that voter is running.
func TestAControllerWithADuplicateNodeIDIsRejected(t *testing.T) {
	suite.Bulk(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		twin := c.Add(3, memcluster.Combined)
		twin.Host = "twin"
		err := twin.Open()
		if err == nil {
			t.Fatal("two nodes with node.id 3 run")
		}
		if !strings.Contains(err.Error(), "node.id 3 is already in use") {
			t.Errorf("the start failed with: %v", err)
		}
		c.voterIs(c.Nodes[0], "[1 2 3]", "[]")
	})
}

// A new controller that starts with the addresses of the others becomes an observer. It becomes a
// voter automatically with controller.quorum.auto.join.enable, or through AddRaftVoter.
func TestControllersJoinADynamicQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0, map[string]string{
			"controller.quorum.bootstrap.servers": "n1:9093,n2:9093,n3:9093", "offsets.topic.replication.factor": "1",
		})
		first := c.Add(1, memcluster.Combined)
		first.Props["controller.quorum.bootstrap.servers"] = "n1:9093"
		auto := c.Add(2, memcluster.Combined)
		auto.Props["controller.quorum.auto.join.enable"] = "true"
		asked := c.Add(3, memcluster.Combined)
		c.Start(first)
		c.Start(auto)
		c.voterIs(first, "[1 2]", "[]")
		c.Start(asked)
		c.voterIs(asked, "[1 2]", "[3]")
		add := kmsg.NewPtrAddRaftVoterRequest()
		dir := quorumOf(asked).Observers[0].ReplicaDirectoryID
		add.VoterID = 3
		add.VoterDirectoryID = dir
		add.TimeoutMillis = 10_000
		add.Listeners = []kmsg.AddRaftVoterRequestListener{{Name: "CONTROLLER", Host: "n3", Port: 9093}}
		if resp := do[*kmsg.AddRaftVoterResponse](clientOf(asked), add, 0); resp.ErrorCode != 0 {
			t.Fatalf("adding: %v %v", kerr.ErrorForCode(resp.ErrorCode), resp.ErrorMessage)
		}
		c.voterIs(first, "[1 2 3]", "[]")
		if resp := do[*kmsg.AddRaftVoterResponse](clientOf(asked), add, 0); resp.ErrorCode != kerr.DuplicateVoter.Code {
			t.Errorf("adding it again: %v %v", kerr.ErrorForCode(resp.ErrorCode), resp.ErrorMessage)
		}
		c.replicated("r", "min.insync.replicas", "2")
		c.produceAll("r", "by three")
		// Remove the leader, and send the request to the leader itself.
		for _, m := range []int{0, 1} {
			p := quorumOf(c.Nodes[2])
			lead := c.Nodes[p.LeaderID-1]
			if m == 1 && lead == asked {
				lead = c.Nodes[2]
			}
			req := kmsg.NewPtrRemoveRaftVoterRequest()
			req.VoterID = p.LeaderID
			for _, v := range p.CurrentVoters {
				if v.ReplicaID == p.LeaderID {
					req.VoterDirectoryID = v.ReplicaDirectoryID
				}
			}
			if resp := do[*kmsg.RemoveRaftVoterResponse](clientOf(lead), req, 0); resp.ErrorCode != 0 {
				t.Fatalf("removing voter %d: %v %v", p.LeaderID, kerr.ErrorForCode(resp.ErrorCode), resp.ErrorMessage)
			}
			if lead == auto {
				break // it rejoins automatically
			}
		}
		c.produceAll("r", "by less")
		for _, m := range c.Nodes { // each node rejoins as a voter or observer after a restart
			c.Stop(m)
			c.Start(m)
		}
		c.produceAll("r", "after restarts")
		wait.Until(c.T, "three that vote or observe", func() bool { // an observer is listed only after it has fetched
			v, o := votersOf(first)
			return len(v)+len(o) == 3
		})
	})
}
