package node_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// quorumOf polls DescribeQuorum until the leader is one of the voters. A leader that has been
// removed steps down shortly afterwards.
func (m *host) quorumOf() (p *kmsg.DescribeQuorumResponseTopicPartition) {
	m.c.t.Helper()
	wait.Until(m.c.t, "a voter that leads", func() bool {
		p = m.describedQuorum()
		return slices.ContainsFunc(p.CurrentVoters, func(v kmsg.DescribeQuorumResponseTopicPartitionReplicaState) bool {
			return v.ReplicaID == p.LeaderID
		})
	})
	return p
}

func (m *host) describedQuorum() *kmsg.DescribeQuorumResponseTopicPartition {
	m.c.t.Helper()
	req := kmsg.NewPtrDescribeQuorumRequest()
	t := kmsg.NewDescribeQuorumRequestTopic()
	t.Topic = "__cluster_metadata"
	t.Partitions = []kmsg.DescribeQuorumRequestTopicPartition{{Partition: 0}}
	req.Topics = append(req.Topics, t)
	cl := m.dial()
	defer cl.c.Close()
	resp := do[*kmsg.DescribeQuorumResponse](cl, req, 2)
	if len(resp.Topics) == 0 {
		return &kmsg.DescribeQuorumResponseTopicPartition{}
	}
	return &resp.Topics[0].Partitions[0]
}

// votersOf returns the sorted IDs of the voters and observers from DescribeQuorum.
func (m *host) votersOf() (voters, observers []int32) {
	p := m.quorumOf()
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

func (c *cluster) voterIs(m *host, voters, observers string) {
	c.t.Helper()
	var v, o []int32
	wait.Until(c.t, fmt.Sprintf("voters %s and observers %s", voters, observers), func() bool {
		v, o = m.votersOf()
		return fmt.Sprint(v) == voters && fmt.Sprint(o) == observers
	})
}

// A controller with a new disk has a new directory ID, so it is a new voter (KIP-853). If
// controller.quorum.voters lists it, it replaces the old voter automatically.
func TestAVoterThatLostItsDiskIsReplacedByItself(t *testing.T) {
	suite.Bulk(t)
	t.Parallel()
	c := newCluster(t, 3, nil)
	c.replicated("r", "min.insync.replicas", "2")
	c.produceAll("r", "before")
	for _, m := range c.nodes { // each node in turn
		old := m.quorumOf().CurrentVoters
		m.kill()
		m.disk = vfs.NewMem()
		c.start(m)
		wait.Until(c.t, "the voter with the lost disk to leave the quorum", func() bool {
			return !slices.ContainsFunc(
				m.quorumOf().CurrentVoters,
				func(v kmsg.DescribeQuorumResponseTopicPartitionReplicaState) bool {
					return v.ReplicaID == int32(m.id) &&
						slices.ContainsFunc(old, func(o kmsg.DescribeQuorumResponseTopicPartitionReplicaState) bool {
							return o.ReplicaDirectoryID == v.ReplicaDirectoryID
						})
				},
			)
		})
		c.voterIs(m, "[1 2 3]", "[]")
		now := m.quorumOf().CurrentVoters
		for _, v := range now {
			same := slices.ContainsFunc(old, func(o kmsg.DescribeQuorumResponseTopicPartitionReplicaState) bool {
				return o.ReplicaDirectoryID == v.ReplicaDirectoryID
			})
			if same == (v.ReplicaID == int32(m.id)) {
				t.Errorf("voter %d has the directory %v, before were %v", v.ReplicaID, v.ReplicaDirectoryID, old)
			}
		}
		wait.Until(c.t, "all in sync again", func() bool { return len(m.isr("r")) == 3 })
	}
	c.produceAll("r", "after")
	if got := c.readFromLeader("r"); len(got) < 2 || got[0] != "before" {
		t.Errorf("the log has %v", got)
	}
}

// A controller must not replace a voter with the same node ID while that voter is running.
func TestAControllerWithADuplicateNodeIDIsRejected(t *testing.T) {
	suite.Bulk(t)
	t.Parallel()
	c := newCluster(t, 3, nil)
	twin := &host{c: c, id: 3, disk: vfs.NewMem(), at: "twin", starts: 7}
	err := twin.open()
	if err == nil {
		twin.Close(context.Background())
		t.Fatal("two nodes with node.id 3 run")
	}
	if !strings.Contains(err.Error(), "node.id 3 is already in use") {
		t.Errorf("the start failed with: %v", err)
	}
	c.voterIs(c.nodes[0], "[1 2 3]", "[]")
}

// A new controller that starts with the addresses of the others becomes an observer. It becomes a
// voter automatically with controller.quorum.auto.join.enable, or through AddRaftVoter.
func TestControllersJoinADynamicQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 0, map[string]string{
		"controller.quorum.bootstrap.servers": "n1:9093,n2:9093,n3:9093", "offsets.topic.replication.factor": "1",
	})
	first := &host{
		c:     c,
		id:    1,
		disk:  vfs.NewMem(),
		props: map[string]string{"controller.quorum.bootstrap.servers": "n1:9093"},
	}
	auto := &host{
		c:     c,
		id:    2,
		disk:  vfs.NewMem(),
		props: map[string]string{"controller.quorum.auto.join.enable": "true"},
	}
	asked := &host{c: c, id: 3, disk: vfs.NewMem()}
	c.nodes = []*host{first, auto, asked}
	c.start(first)
	c.start(auto)
	c.voterIs(first, "[1 2]", "[]")
	c.start(asked)
	c.voterIs(asked, "[1 2]", "[3]")
	add := kmsg.NewPtrAddRaftVoterRequest()
	dir := asked.quorumOf().Observers[0].ReplicaDirectoryID
	add.VoterID = 3
	add.VoterDirectoryID = dir
	add.TimeoutMillis = 10_000
	add.Listeners = []kmsg.AddRaftVoterRequestListener{{Name: "CONTROLLER", Host: "n3", Port: 9093}}
	if resp := do[*kmsg.AddRaftVoterResponse](asked.dial(), add, 0); resp.ErrorCode != 0 {
		t.Fatalf("adding: %v %v", kerr.ErrorForCode(resp.ErrorCode), resp.ErrorMessage)
	}
	c.voterIs(first, "[1 2 3]", "[]")
	if resp := do[*kmsg.AddRaftVoterResponse](asked.dial(), add, 0); resp.ErrorCode != kerr.DuplicateVoter.Code {
		t.Errorf("adding it again: %v %v", kerr.ErrorForCode(resp.ErrorCode), resp.ErrorMessage)
	}
	c.replicated("r", "min.insync.replicas", "2")
	c.produceAll("r", "by three")
	// Remove the leader, and send the request to the leader itself.
	for _, m := range []int{0, 1} {
		p := c.nodes[2].quorumOf()
		lead := c.nodes[p.LeaderID-1]
		if m == 1 && lead == asked {
			lead = c.nodes[2]
		}
		req := kmsg.NewPtrRemoveRaftVoterRequest()
		req.VoterID = p.LeaderID
		for _, v := range p.CurrentVoters {
			if v.ReplicaID == p.LeaderID {
				req.VoterDirectoryID = v.ReplicaDirectoryID
			}
		}
		if resp := do[*kmsg.RemoveRaftVoterResponse](lead.dial(), req, 0); resp.ErrorCode != 0 {
			t.Fatalf("removing voter %d: %v %v", p.LeaderID, kerr.ErrorForCode(resp.ErrorCode), resp.ErrorMessage)
		}
		if lead == auto {
			break // it rejoins automatically
		}
	}
	c.produceAll("r", "by less")
	for _, m := range c.nodes { // each node rejoins as a voter or observer after a restart
		c.stop(m)
		c.start(m)
	}
	c.produceAll("r", "after restarts")
	wait.Until(c.t, "three that vote or observe", func() bool { // an observer is listed only after it has fetched
		v, o := first.votersOf()
		return len(v)+len(o) == 3
	})
}
