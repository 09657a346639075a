package node_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// cluster adds the requests of these tests to a cluster in memory.
type cluster struct{ *memcluster.Cluster }

// newCluster starts n nodes and waits until all of them serve.
func newCluster(t *testing.T, n int, props map[string]string) *cluster {
	t.Helper()
	return newClusterOf(t, n, props, func(*memcluster.Node) {})
}

// newClusterOf is like newCluster but calls prepare for each node before it starts. A node's rack is
// its host name.
func newClusterOf(t *testing.T, n int, props map[string]string, prepare func(*memcluster.Node)) *cluster {
	t.Helper()
	c := &cluster{memcluster.New(t, n, props)}
	c.Defaults["offsets.topic.replication.factor"] = "3"
	c.Defaults["offsets.topic.num.partitions"] = "3"
	for _, m := range c.Nodes {
		prepare(m)
		m.Props["broker.rack"] = m.Host
	}
	c.Start(c.Nodes...)
	return c
}

// join starts an additional broker with a new disk, in a rack of its own.
func (c *cluster) join(id int32) *memcluster.Node {
	c.T.Helper()
	m := c.Add(id, memcluster.Broker)
	m.Props["broker.rack"] = m.Host
	c.Start(m)
	return m
}

func (c *cluster) dial(addr string) client {
	c.T.Helper()
	return client{c.T, c.Dial(addr)}
}

// clientOf connects to a node's PLAINTEXT listener.
func clientOf(m *memcluster.Node) client {
	c := m.Cluster
	c.T.Helper()
	return client{c.T, c.Dial(m.Addr("PLAINTEXT"))}
}

// replicated creates a topic with one partition that has a replica on every node.
func (c *cluster) replicated(name string, configs ...string) [16]byte {
	c.T.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = name
	topic.NumPartitions = 1
	topic.ReplicationFactor = int16(len(c.Nodes))
	for i := 0; i < len(configs); i += 2 {
		e := kmsg.NewCreateTopicsRequestTopicConfig()
		e.Name = configs[i]
		e.Value = &configs[i+1]
		topic.Configs = append(topic.Configs, e)
	}
	req.Topics = append(req.Topics, topic)
	req.TimeoutMillis = 10000
	resp := do[*kmsg.CreateTopicsResponse](clientOf(c.Nodes[0]), req, 7)
	if code := resp.Topics[0].ErrorCode; code != 0 {
		c.T.Fatalf("creating %s: error %d %v", name, code, resp.Topics[0].ErrorMessage)
	}
	return resp.Topics[0].TopicID
}

// produceAll produces one record with acks=all, retries until it is acknowledged, and returns its
// offset.
func (c *cluster) produceAll(topic, value string) int64 {
	c.T.Helper()
	var offset int64
	wait.Until(c.T, "an ack of "+value, func() bool {
		m := c.Leader(topic, 0)
		cl := clientOf(m)
		defer cl.c.Close()
		resp, err := cl.try(produceRequest(topic, [16]byte{}, -1, build(plain(), value)), 12)
		if err != nil {
			return false
		}
		p := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
		if p.ErrorCode != 0 {
			c.T.Logf("produce %s at node %d: error %d", value, m.ID, p.ErrorCode)
		}
		offset = p.BaseOffset
		return p.ErrorCode == 0
	})
	return offset
}

// recordsOf reads partition 0 of a topic from its start to the high watermark.
func recordsOf(m *memcluster.Node, topic string) []string {
	m.Cluster.T.Helper()
	cl := clientOf(m)
	defer cl.c.Close()
	var out []string
	for {
		resp := do[*kmsg.FetchResponse](cl, fetchRequest(topic, [16]byte{}, int64(len(out))), 12)
		p := resp.Topics[0].Partitions[0]
		if p.ErrorCode != 0 {
			m.Cluster.T.Fatalf("reading %s at offset %d: error %d", topic, len(out), p.ErrorCode)
		}
		got := values(m.Cluster.T, p.RecordBatches, int64(len(out)))
		if len(got) == 0 {
			return out
		}
		out = append(out, got...)
	}
}

// readFromLeader reads all committed records of partition 0 from its leader. A new leader's
// high watermark may trail the previous leader's, and ListOffsets fails until it has caught
// up (KIP-207), so readFromLeader first waits for ListOffsets to succeed.
func (c *cluster) readFromLeader(topic string) []string {
	c.T.Helper()
	var lead *memcluster.Node
	wait.Until(c.T, "the leader's high watermark to catch up", func() bool {
		lead = c.Leader(topic, 0)
		cl := clientOf(lead)
		defer cl.c.Close()
		return do[*kmsg.ListOffsetsResponse](cl, latest(topic), 7).Topics[0].Partitions[0].ErrorCode == 0
	})
	return recordsOf(lead, topic)
}

func TestThreeNodesReplicateAndSurviveTheLossOfALeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.replicated("r", "min.insync.replicas", "2")
		for i := range 10 {
			c.produceAll("r", fmt.Sprint("before-", i))
		}
		lead := c.Leader("r", 0)
		wait.Until(c.T, "all in sync", func() bool { return len(lead.ISR("r", 0)) == 3 })
		lead.Kill()
		died := time.Now()
		c.produceAll("r", "after")
		t.Logf("next ack after %v", time.Since(died))
		next := c.Leader("r", 0)
		if got := recordsOf(next, "r"); len(got) < 11 {
			t.Fatalf("%d records: %v", len(got), got)
		}
		c.Start(lead)
		wait.Until(c.T, "all in sync again", func() bool { return len(next.ISR("r", 0)) == 3 })
	})
}

// Nodes are restarted one at a time, with writes in between. No acknowledged record is lost. The
// test logs how long writes were unavailable.
func TestARollingRestartLosesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.replicated("r", "min.insync.replicas", "2")
		want := 0
		for _, m := range c.Nodes {
			lead := c.Leader("r", 0)
			c.Stop(m)
			started := time.Now()
			c.produceAll("r", fmt.Sprint(want))
			t.Logf("stopped node %d, the leader was %d: ack after %v", m.ID, lead.ID, time.Since(started))
			want++
			for range 20 {
				c.produceAll("r", fmt.Sprint(want))
				want++
			}
			c.Start(m)
			wait.Until(c.T, "all in sync again", func() bool { return len(m.ISR("r", 0)) == 3 })
		}
		got := c.readFromLeader("r")
		seen := make(map[string]bool)
		for _, v := range got {
			seen[v] = true
		}
		for i := range want {
			if !seen[fmt.Sprint(i)] {
				t.Errorf("record %d is lost", i)
			}
		}
	})
}

// A leader that is partitioned from the cluster still considers itself the leader, and appends
// records that are never acknowledged with acks=all. It truncates them when it rejoins.
func TestADeposedLeaderTruncatesUnreplicatedRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.replicated("r", "min.insync.replicas", "1")
		c.produceAll("r", "kept")
		old := c.Leader("r", 0)
		wait.Until(c.T, "all in sync", func() bool { return len(old.ISR("r", 0)) == 3 })
		for _, m := range c.Nodes {
			if m != old {
				c.Net.Cut(old.Host, m.Host, true)
			}
		}
		cl := clientOf(old)
		for i := range 5 {
			if p := cl.produce("r", 1, build(plain(), fmt.Sprint("lost-", i))); p.ErrorCode != 0 {
				t.Fatalf("acks=1 on the old leader: error %d", p.ErrorCode)
			}
		}
		var next *memcluster.Node
		wait.Until(c.T, "another leader", func() bool {
			for _, m := range c.Nodes {
				if m == old {
					continue
				}
				if leader := leaderOf(m, "r"); leader != model.NodeID(old.ID) && leader != model.NoNode {
					next = c.Nodes[leader-1]
					return true
				}
			}
			return false
		})
		cl = clientOf(next)
		for i := range 3 {
			wait.Until(c.T, "an ack at the new leader", func() bool {
				return cl.produce("r", -1, build(plain(), fmt.Sprint("new-", i))).ErrorCode == 0
			})
		}
		for _, m := range c.Nodes {
			if m != old {
				c.Net.Cut(old.Host, m.Host, false)
			}
		}
		wait.Until(c.T, "all in sync again", func() bool { return len(next.ISR("r", 0)) == 3 })
		next.Kill()
		for _, m := range c.Nodes {
			if m.Node == nil {
				continue
			}
			wait.Until(c.T, fmt.Sprintf("node %d to follow", m.ID), func() bool {
				topic, ok := m.Image().Topic("r")
				p, _ := topic.Partition(0)
				return ok && p.Leader != model.NodeID(next.ID) && p.Leader != model.NoNode
			})
		}
		want := []string{"kept", "new-0", "new-1", "new-2"}
		got := []string(nil)
		// A new leader's high watermark advances only after its followers fetch.
		wait.Until(c.T, "all that was acked", func() bool {
			got = c.readFromLeader("r")
			return len(got) >= len(want)
		})
		if !slices.Equal(got, want) {
			t.Errorf("the log has %v, want %v", got, want)
		}
	})
}
