package node_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// startOf returns the log start offset of a topic's partition 0. The node must be its leader.
func (m *host) startOf(topic string) (offset int64, code int16) {
	m.c.t.Helper()
	cl := m.dial()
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
			c := newCluster(t, 3, nil)
			c.replicated("r", "min.insync.replicas", "2")
			for i := range 10 {
				c.produceAll("r", fmt.Sprint(i))
			}
			lead := c.leader("r")
			wait.Until(c.t, "all in sync", func() bool { return len(lead.isr("r")) == 3 })
			if p := deleteRecords(lead.dial(), 2, "r", 7); p.ErrorCode != 0 || p.LowWatermark != 7 {
				t.Fatalf("error %d, low watermark %d", p.ErrorCode, p.LowWatermark)
			}
			var others []*host
			for _, m := range c.nodes {
				if m == lead || all {
					m.kill()
				}
				if m != lead && all {
					others = append(others, m)
				}
			}
			c.start(others...)
			wait.Until(c.t, "the log of the next leader", func() bool {
				next := c.leader("r")
				if next == lead {
					return false
				}
				start, code := next.startOf("r")
				if code == 0 && start != 7 {
					t.Fatalf("the log begins at %d again", start)
				}
				return code == 0
			})
			c.start(lead)
		})
	}
}
