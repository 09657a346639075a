package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// logStartOf returns the log start offset of a topic's partition 0. The node must be its leader.
func logStartOf(m *memcluster.Node, topic string) (offset int64, code int16) {
	m.Cluster.T.Helper()
	cl := clientOf(m)
	defer cl.c.Close()
	req := kmsg.NewPtrListOffsetsRequest()
	rt := kmsg.NewListOffsetsRequestTopic()
	rp := kmsg.NewListOffsetsRequestTopicPartition()
	rt.Topic = topic
	rp.Timestamp = -2
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	p := do[*kmsg.ListOffsetsResponse](cl, req, 7).Topics[0].Partitions[0]
	return p.Offset, p.ErrorCode
}

// Deleted records do not reappear after a leader change (KIP-107), even if all nodes lose power at
// once and another node leads afterwards.
func TestDeletedRecordsStayDeletedWhenNodesAreLost(t *testing.T) {
	for name, all := range map[string]bool{"the leader": false, "all": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, nil)
				c.replicated("r", "min.insync.replicas", "2")
				for i := range 10 {
					c.produceAll("r", fmt.Sprint(i))
				}
				lead := c.Leader("r", 0)
				wait.Until(c.T, "all in sync", func() bool { return len(lead.ISR("r", 0)) == 3 })
				if p := deleteRecords(clientOf(lead), 2, "r", 7); p.ErrorCode != 0 || p.LowWatermark != 7 {
					t.Fatalf("error %d, low watermark %d", p.ErrorCode, p.LowWatermark)
				}
				var others []*memcluster.Node
				for _, m := range c.Nodes {
					if m == lead || all {
						m.Kill()
					}
					if m != lead && all {
						others = append(others, m)
					}
				}
				c.Start(others...)
				wait.Until(c.T, "the log of the next leader", func() bool {
					next := c.Leader("r", 0)
					if next == lead {
						return false
					}
					start, code := logStartOf(next, "r")
					if code == 0 && start != 7 {
						t.Fatalf("the log begins at %d again", start)
					}
					return code == 0
				})
				c.Start(lead)
			})
		})
	}
}
