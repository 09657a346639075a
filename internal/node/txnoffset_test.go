package node_test

import (
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/leak"
	"ottla.dev/ottla/internal/test/wait"
)

// txnOffset commits an offset of partition 0 in a producer's transaction.
func (c client) txnOffset(group, topic string, p model.Producer, offset int64, version int16) int16 {
	c.t.Helper()
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = "tx"
	req.Group = group
	req.ProducerID = p.ID
	req.ProducerEpoch = p.Epoch
	t := kmsg.NewTxnOffsetCommitRequestTopic()
	t.Topic = topic
	rp := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	rp.Offset = offset
	t.Partitions = append(t.Partitions, rp)
	req.Topics = append(req.Topics, t)
	return do[*kmsg.TxnOffsetCommitResponse](c, req, version).Topics[0].Partitions[0].ErrorCode
}

// groupOffset returns a group's committed offset for partition 0, and the error code. stable sets
// RequireStable.
func (c client) groupOffset(group, topic string, stable bool) (int64, int16) {
	c.t.Helper()
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = stable
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = group
	t := kmsg.NewOffsetFetchRequestGroupTopic()
	t.Topic = topic
	t.Partitions = []int32{0}
	g.Topics = append(g.Topics, t)
	req.Groups = append(req.Groups, g)
	out := do[*kmsg.OffsetFetchResponse](c, req, 9).Groups[0]
	if out.ErrorCode != 0 {
		c.t.Fatalf("offsets of %s: error %d", group, out.ErrorCode)
	}
	p := out.Topics[0].Partitions[0]
	return p.Offset, p.ErrorCode
}

// findGroup waits until a group's coordinator has loaded.
func (c client) findGroup(group string) {
	c.t.Helper()
	wait.Until(c.t, "a coordinator", func() bool {
		req := kmsg.NewPtrFindCoordinatorRequest()
		req.CoordinatorKeys = []string{group}
		if do[*kmsg.FindCoordinatorResponse](c, req, 4).Coordinators[0].ErrorCode != 0 {
			return false
		}
		fetch := kmsg.NewPtrOffsetFetchRequest()
		g := kmsg.NewOffsetFetchRequestGroup()
		g.Group = group
		fetch.Groups = append(fetch.Groups, g)
		return do[*kmsg.OffsetFetchResponse](c, fetch, 9).Groups[0].ErrorCode == 0
	})
}

// markGroup writes a marker to the __consumer_offsets partition that stores a group.
func (c client) markGroup(group string, p model.Producer, commit bool, coordinator int32) int16 {
	c.t.Helper()
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	m := kmsg.NewWriteTxnMarkersRequestMarker()
	m.ProducerID = p.ID
	m.ProducerEpoch = p.Epoch
	m.Committed = commit
	m.CoordinatorEpoch = coordinator
	t := kmsg.NewWriteTxnMarkersRequestMarkerTopic()
	t.Topic = model.OffsetsTopic
	t.Partitions = []int32{model.CoordinatorPartition(group, 4)}
	m.Topics = append(m.Topics, t)
	req.Markers = append(req.Markers, m)
	return do[*kmsg.WriteTxnMarkersResponse](c, req, 1).Markers[0].Topics[0].Partitions[0].ErrorCode
}

// Transactional offsets take effect when the transaction commits, in every request version, and
// also after a restart or a power failure while it is open.
func TestOffsetsOfTransactions(t *testing.T) {
	leak.Check(t)
	props := maps.Clone(groupProps)
	maps.Copy(props, unverified)
	mem := vfs.NewMem()
	f := startSeeded(t, mem, 1, props)
	c := f.dial()
	c.create("t", 1)
	c.findGroup("g")
	want := func(c client, offset int64, stable int16) {
		c.t.Helper()
		if got, code := c.groupOffset("g", "t", false); got != offset || code != 0 {
			c.t.Errorf("offset %d, error %d, want %d", got, code, offset)
		}
		if _, code := c.groupOffset("g", "t", true); code != stable {
			c.t.Errorf("a stable offset: error %d, want %d", code, stable)
		}
	}
	// Producer ID 0 with epoch 0 is a valid producer.
	p := model.Producer{}
	for version := range int16(5) {
		if code := c.txnOffset("g", "t", p, int64(version)*10, version); code != 0 {
			t.Fatalf("version %d: error %d", version, code)
		}
	}
	want(c, -1, kerr.UnstableOffsetCommit.Code)
	crashed := mem.CrashClone(nil)
	resumed := func(t *testing.T, disk vfs.FS, seed uint64) {
		f := startSeeded(t, disk, seed, props)
		defer f.stop()
		c := f.dial()
		defer c.c.Close()
		c.findGroup("g")
		want(c, -1, kerr.UnstableOffsetCommit.Code)
		if code := c.markGroup("g", p, true, 2); code != 0 {
			t.Fatalf("commit: error %d", code)
		}
		want(c, 40, 0)
		next := model.Producer{ID: p.ID, Epoch: 1}
		if code := c.txnOffset("g", "t", next, 50, 3); code != 0 {
			t.Errorf("the next transaction: error %d", code)
		}
		// The log's rejections are returned as error codes, and the coordinator keeps running.
		if code := c.txnOffset("g", "t", p, 60, 3); code != kerr.InvalidProducerEpoch.Code {
			t.Errorf("a producer of an older epoch: error %d", code)
		}
		if code := c.markGroup("g", p, true, 2); code != kerr.InvalidProducerEpoch.Code {
			t.Errorf("a marker of an older epoch: error %d", code)
		}
		if code := c.markGroup("g", next, true, 1); code != kerr.TransactionCoordinatorFenced.Code {
			t.Errorf("a deposed coordinator's marker: error %d", code)
		}
		want(c, 40, kerr.UnstableOffsetCommit.Code)
		if code := c.markGroup("g", next, false, 2); code != 0 {
			t.Errorf("abort: error %d", code)
		}
		want(c, 40, 0)
	}
	t.Run("crash", func(t *testing.T) { resumed(t, crashed, 2) })
	c.c.Close()
	f.stop()
	t.Run("stop", func(t *testing.T) { resumed(t, mem, 3) })
}
