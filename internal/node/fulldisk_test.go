package node_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/wait"
)

// Only the leader's disk is full. The other replicas take over, and the node rejoins the ISR when
// it has free space again.
func TestOthersTakeOverFromANodeWhoseDiskIsFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.assigned("r", []int32{3, 1, 2})
		whole := func() bool { return len(c.Nodes[0].ISR("r", 0)) == 3 }
		full := c.Nodes[2].Disk
		want := make([]string, 20)
		for i := range want {
			want[i] = strings.Repeat("x", 10_000+i)
			c.produceAll("r", want[i])
			if i == 0 {
				wait.Until(c.T, "all in sync", whole)
				full.SetSpace(1)
			}
		}
		full.SetSpace(1 << 40)
		wait.Until(c.T, "all in sync again", whole)
		if got := slices.Compact(c.readFromLeader("r")); strings.Join(got, ",") != strings.Join(want, ",") {
			t.Errorf("%d records, want %d", len(got), len(want))
		}
	})
}

// Produce requests are rejected before the disk is full. The reserve lets consumers continue: a
// group can rebalance and commit, and a transaction can end.
func TestAGroupReadsFromAFullDisk(t *testing.T) {
	mem := vfs.NewMem()
	mem.SetSpace(32 << 20)
	props := maps.Clone(groupProps)
	props["ottla.log.dir.reserve.bytes"] = "8388608"
	f := start(t, mem, props)
	c := f.dial()
	c.create("t", 1)
	writer := f.kgo(kgo.TransactionalID("w"), kgo.DefaultProduceTopic("t"), kgo.RequestRetries(1000))
	defer writer.Close()
	if err := writer.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := writer.ProduceSync(t.Context(), kgo.StringRecord("in a transaction")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	c.create("filler", 1)
	for size := 500_000; size > 0; size /= 10 {
		for c.produce("filler", -1, build(plain(), strings.Repeat("x", size))).ErrorCode == 0 {
		}
	}
	if err := clienttest.End(t.Context(), writer, kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	m := f.consume("readers", "t", kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	wait.Until(t, "the group has read the record", func() bool { return m.count() == 1 })
	m.close(t)
	c.c.Close()
}

// If the disks of all nodes fill up together, no broker can take over from another. The existing
// records stay readable, and ListOffsets still returns the latest offset.
func TestTheEndOfALogIsKnownWhenAllDisksAreFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, map[string]string{"ottla.log.dir.reserve.bytes": "8388608"})
		c.replicated("r", "min.insync.replicas", "2")
		c.produceAll("r", "first")
		for _, m := range c.Nodes {
			total, usable, err := m.Disk.Space("/")
			if err != nil {
				t.Fatal(err)
			}
			m.Disk.SetSpace(total - usable + 20<<20)
		}
		big := strings.Repeat("x", 100_000)
		for refused := 0; refused < 100; {
			cl := clientOf(c.Leader("r", 0))
			resp, err := cl.try(produceRequest("r", [16]byte{}, -1, build(plain(), big)), 12)
			if err != nil || resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode != 0 {
				refused++
				time.Sleep(20 * time.Millisecond) // retry backoff, as in a client
			}
			cl.c.Close()
		}
		wait.Until(c.T, "the end of the log is known", func() bool {
			m := c.Leader("r", 0)
			cl := clientOf(m)
			defer cl.c.Close()
			_, _ = cl.try(produceRequest("r", [16]byte{}, -1, build(plain(), big)), 12) // keeps the disk marked as full
			resp, err := cl.try(latest("r"), 7)
			return err == nil && resp.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].ErrorCode == 0
		})
		if got := c.readFromLeader("r"); len(got) < 10 || got[0] != "first" {
			t.Errorf("%d records can be read", len(got))
		}
	})
}

// latest returns a ListOffsets request for the latest offset of partition 0.
func latest(topic string) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	rt := kmsg.NewListOffsetsRequestTopic()
	rp := kmsg.NewListOffsetsRequestTopicPartition()
	rt.Topic = topic
	rp.Timestamp = -1
	rt.Partitions = append(rt.Partitions, rp)
	req.ReplicaID = -1
	req.Topics = append(req.Topics, rt)
	return req
}
