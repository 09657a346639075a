package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// KIP-392: a consumer that sends its rack reads from the replica in that rack. Each node of a test
// cluster is in its own rack.
func TestAConsumerReadsFromTheReplicaInItsRack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, map[string]string{
			"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
		})
		id := c.replicated("r", "min.insync.replicas", "2")
		for i := range 5 {
			c.produceAll("r", fmt.Sprint(i))
		}
		lead := c.Leader("r", 0)
		wait.Until(c.T, "all in sync", func() bool { return len(lead.ISR("r", 0)) == 3 })
		var near *memcluster.Node
		for _, m := range c.Nodes {
			if m != lead {
				near = m
			}
		}
		ask := func(
			m *memcluster.Node, rack string, offset int64, version int16, wait int32,
		) kmsg.FetchResponseTopicPartition {
			t.Helper()
			req := fetchRequest("r", id, offset)
			req.Rack = rack
			req.MaxWaitMillis = wait
			return do[*kmsg.FetchResponse](clientOf(m), req, version).Topics[0].Partitions[0]
		}
		for _, k := range []struct {
			name    string
			rack    string
			offset  int64
			version int16
			prefer  int32
			records int
		}{
			{"in a follower's rack", near.Host, 0, 12, near.ID, 0},
			{"with topic ids", near.Host, 0, 17, near.ID, 0},
			{"in the leader's rack", lead.Host, 0, 12, -1, 5},
			{"in no replica's rack", "elsewhere", 0, 12, -1, 5},
			{"without a rack", "", 0, 12, -1, 5},
			{"too old to be sent away", "", 0, 10, -1, 5},
		} {
			p := ask(lead, k.rack, k.offset, k.version, 0)
			if p.ErrorCode != 0 || p.PreferredReadReplica != k.prefer ||
				len(values(t, p.RecordBatches, k.offset)) != k.records || p.HighWatermark != 5 {
				t.Errorf("a consumer %s: error %d, replica %d, high watermark %d, %d bytes",
					k.name, p.ErrorCode, p.PreferredReadReplica, p.HighWatermark, len(p.RecordBatches))
			}
		}

		// The follower serves records up to its own high watermark.
		wait.Until(c.T, "the follower to serve all", func() bool {
			p := ask(near, near.Host, 0, 12, 0)
			return p.ErrorCode == 0 && p.PreferredReadReplica == -1 &&
				strings.Join(values(t, p.RecordBatches, 0), " ") == "0 1 2 3 4"
		})
		if p := ask(near, "", 0, 10, 0); p.ErrorCode != kerr.NotLeaderForPartition.Code {
			t.Errorf("a consumer that cannot be sent to a follower: error %d", p.ErrorCode)
		}
		for _, offset := range []int64{-3, 6, 1000} {
			if p := ask(near, near.Host, offset, 12, 0); p.ErrorCode != kerr.OffsetOutOfRange.Code {
				t.Errorf("offset %d of a follower's log: error %d", offset, p.ErrorCode)
			}
		}

		// A long poll at the follower is woken by a new high watermark, which the leader sends without
		// waiting for the follower's fetch to time out.
		got := make(chan kmsg.FetchResponseTopicPartition)
		go func() { got <- ask(near, near.Host, 5, 12, 60_000) }()
		c.produceAll("r", "5")
		if p := <-got; p.ErrorCode != 0 || strings.Join(values(t, p.RecordBatches, 5), " ") != "5" {
			t.Errorf("a long poll at a follower: error %d, %d bytes", p.ErrorCode, len(p.RecordBatches))
		}

		// A replica outside the ISR is never the preferred read replica.
		near.Kill()
		wait.Until(c.T, "two in sync", func() bool { return len(c.Leader("r", 0).ISR("r", 0)) == 2 })
		p := ask(c.Leader("r", 0), near.Host, 0, 12, 0)
		if p.ErrorCode != 0 || p.PreferredReadReplica != -1 || len(p.RecordBatches) == 0 {
			t.Errorf("a consumer in the rack of a lost replica: error %d, replica %d",
				p.ErrorCode, p.PreferredReadReplica)
		}
		c.Start(near)
	})
}

// With LeaderSelector, or no selector, consumers are not redirected. A follower still serves
// consumers that fetch from it.
func TestConsumersStayWithTheLeaderUnlessTheyAreSelected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, map[string]string{
			"replica.selector.class": "org.apache.kafka.common.replica.LeaderSelector",
		})
		c.replicated("r")
		c.produceAll("r", "0")
		lead := c.Leader("r", 0)
		for _, m := range c.Nodes {
			req := fetchRequest("r", [16]byte{}, 0)
			req.Rack = m.Host
			p := do[*kmsg.FetchResponse](clientOf(lead), req, 12).Topics[0].Partitions[0]
			if p.PreferredReadReplica != -1 || len(p.RecordBatches) == 0 {
				t.Errorf("sent to %d", p.PreferredReadReplica)
			}
			wait.Until(c.T, "the record at "+m.Host, func() bool {
				p := do[*kmsg.FetchResponse](clientOf(m), req, 12).Topics[0].Partitions[0]
				return p.ErrorCode == 0 && len(p.RecordBatches) > 0
			})
		}
	})
}
