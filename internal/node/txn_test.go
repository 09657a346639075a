package node_test

import (
	"maps"
	"slices"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/leak"
	"ottla.dev/ottla/internal/test/wait"
)

// txnProps extend groupProps with the settings for transactions.
var txnProps = func() map[string]string {
	props := maps.Clone(groupProps)
	maps.Copy(props, map[string]string{
		"transaction.state.log.replication.factor": "1",
		"transaction.state.log.min.isr":            "1",
		"transaction.state.log.num.partitions":     "4",
		"log.segment.delete.delay.ms":              "1",
	})
	return props
}()

// transactor is a transactional producer that sends raw requests, with transaction.version 2.
type transactor struct {
	client
	id  string
	by  model.Producer
	seq map[string]int32 // next sequence by topic
}

// begin initializes a producer for a transactional ID, which fences any earlier instance.
func (c client) begin(id string) *transactor {
	c.t.Helper()
	x := &transactor{client: c, id: id}
	wait.Until(c.t, "a producer id", func() bool {
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.CoordinatorType = 1
		find.CoordinatorKeys = []string{id}
		if do[*kmsg.FindCoordinatorResponse](c, find, 4).Coordinators[0].ErrorCode != 0 {
			return false
		}
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID = &id
		req.TransactionTimeoutMillis = 60000
		resp := do[*kmsg.InitProducerIDResponse](c, req, 5)
		x.by = model.Producer{ID: resp.ProducerID, Epoch: resp.ProducerEpoch}
		if resp.ErrorCode != 0 && !retriable(resp.ErrorCode) {
			c.t.Fatalf("InitProducerId: %v", kerr.ErrorForCode(resp.ErrorCode))
		}
		return resp.ErrorCode == 0
	})
	x.seq = map[string]int32{}
	return x
}

// retriable reports whether a producer retries after an error code.
func retriable(code int16) bool {
	return code == kerr.ConcurrentTransactions.Code || code != 0 && kerr.IsRetriable(kerr.ErrorForCode(code))
}

// send produces one value in the transaction.
func (x *transactor) send(topic, value string) int16 {
	o := plain()
	o.Producer = x.by
	o.Sequence = x.seq[topic]
	o.Transactional = true
	req := produceRequest(topic, [16]byte{}, -1, build(o, value))
	req.TransactionID = &x.id
	var code int16
	wait.Until(x.t, "an answer that is not to try again", func() bool {
		code = do[*kmsg.ProduceResponse](x.client, req, 12).Topics[0].Partitions[0].ErrorCode
		return !retriable(code)
	})
	if code == 0 {
		x.seq[topic]++
	}
	return code
}

// offset commits an offset in the transaction.
func (x *transactor) offset(group, topic string, offset int64) int16 {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = x.id
	req.Group = group
	req.ProducerID = x.by.ID
	req.ProducerEpoch = x.by.Epoch
	t := kmsg.NewTxnOffsetCommitRequestTopic()
	t.Topic = topic
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	p.Offset = offset
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	var code int16
	wait.Until(x.t, "an answer that is not to try again", func() bool {
		code = do[*kmsg.TxnOffsetCommitResponse](x.client, req, 5).Topics[0].Partitions[0].ErrorCode
		return !retriable(code)
	})
	return code
}

// end ends the transaction.
func (x *transactor) end(commit bool) int16 {
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID = x.id
	req.ProducerID = x.by.ID
	req.ProducerEpoch = x.by.Epoch
	req.Commit = commit
	var resp *kmsg.EndTxnResponse
	wait.Until(x.t, "an answer that is not to try again", func() bool {
		resp = do[*kmsg.EndTxnResponse](x.client, req, 5)
		return !retriable(resp.ErrorCode)
	})
	if resp.ErrorCode == 0 {
		x.by = model.Producer{ID: resp.ProducerID, Epoch: resp.ProducerEpoch}
		x.seq = map[string]int32{}
	}
	return resp.ErrorCode
}

func TestATransactionOverTopicsAndOffsets(t *testing.T) {
	c := start(t, nil, txnProps).dial()
	c.create("t", 1)
	c.create("u", 1)
	c.findGroup("g")
	x := c.begin("tx")
	was := x.by
	ok := func(code int16) {
		t.Helper()
		if code != 0 {
			t.Fatalf("error %v", kerr.ErrorForCode(code))
		}
	}
	ok(x.send("t", "t0"))
	ok(x.send("u", "u0"))
	ok(x.send("t", "t1"))
	ok(x.offset("g", "t", 5))
	if _, got := c.committed("t", 0); len(got) != 0 {
		t.Errorf("seen before the commit: %q", got)
	}
	ok(x.end(true))
	wait.Until(t, "the transaction's markers", func() bool { return c.stable("t") == 3 && c.stable("u") == 2 })
	if _, got := c.committed("t", 0); !slices.Equal(got, []string{"t0", "t1"}) {
		t.Errorf("committed: %q", got)
	}
	wait.Until(t, "the transaction's offset", func() bool {
		o, code := c.groupOffset("g", "t", true)
		return o == 5 && code == 0
	})
	if x.by.ID != was.ID || x.by.Epoch != was.Epoch+1 {
		t.Errorf("after %+v comes %+v", was, x.by)
	}
	ok(x.send("t", "gone"))
	ok(x.offset("g", "t", 9))
	ok(x.end(false))
	ok(x.send("t", "t2"))
	ok(x.end(true))
	wait.Until(t, "the transactions' markers", func() bool { return c.stable("t") == 7 })
	if _, got := c.committed("t", 0); !slices.Equal(got, []string{"t0", "t1", "t2"}) {
		t.Errorf("committed: %q", got)
	}
	if o, _ := c.groupOffset("g", "t", false); o != 5 {
		t.Errorf("the group's offset is %d", o)
	}
	// A second instance of the producer fences the first.
	ok(x.send("t", "zombie's"))
	y := c.begin("tx")
	if code := x.send("t", "late"); code != kerr.InvalidProducerEpoch.Code {
		t.Errorf("the first life goes on: %v", kerr.ErrorForCode(code))
	}
	ok(y.send("t", "t3"))
	ok(y.end(true))
	wait.Until(t, "the transactions' markers", func() bool { return c.stable("t") == 11 })
	if _, got := c.committed("t", 0); !slices.Equal(got, []string{"t0", "t1", "t2", "t3"}) {
		t.Errorf("committed: %q", got)
	}
}

// A transaction still completes if one of its topics is deleted while it is open.
func TestATransactionOutlivesItsTopic(t *testing.T) {
	c := start(t, nil, txnProps).dial()
	id := c.create("gone", 1)
	c.create("t", 1)
	x := c.begin("tx")
	for _, topic := range []string{"gone", "t"} {
		if code := x.send(topic, "x"); code != 0 {
			t.Fatalf("%s: %v", topic, kerr.ErrorForCode(code))
		}
	}
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis = 10000
	rt := kmsg.NewDeleteTopicsRequestTopic()
	rt.TopicID = id
	req.Topics = append(req.Topics, rt)
	if code := do[*kmsg.DeleteTopicsResponse](c, req, 6).Topics[0].ErrorCode; code != 0 {
		t.Fatalf("error %d", code)
	}
	if code := x.end(true); code != 0 {
		t.Fatalf("its end: %v", kerr.ErrorForCode(code))
	}
	wait.Until(t, "the marker", func() bool { return c.stable("t") == 2 })
	if code := x.send("t", "y"); code != 0 {
		t.Fatalf("the next transaction: %v", kerr.ErrorForCode(code))
	}
	if code := x.end(true); code != 0 {
		t.Fatalf("its end: %v", kerr.ErrorForCode(code))
	}
	wait.Until(t, "the marker", func() bool { return c.stable("t") == 4 })
}

// A partition that cannot write its marker, here because the disk is full, delays only the
// completion of the transaction. The marker is retried until it is written.
func TestMarkersAreTriedUntilTheyAreWritten(t *testing.T) {
	leak.Check(t)
	mem := vfs.NewMem()
	disk := vfs.Inject(mem)
	f := startSeeded(t, disk, 1, txnProps)
	c := f.dial()
	c.create("t", 1)
	c.create("u", 1)
	x := c.begin("tx")
	for _, topic := range []string{"t", "u"} {
		if code := x.send(topic, "x"); code != 0 {
			t.Fatalf("%s: %v", topic, kerr.ErrorForCode(code))
		}
	}
	full := disk.Add(vfs.Rule{Kind: vfs.OpWrite, Path: "/data/t-0/*.log", Err: syscall.ENOSPC, Times: 3})
	if code := x.end(true); code != 0 {
		t.Fatalf("its end: %v", kerr.ErrorForCode(code))
	}
	wait.Until(t, "the other topic's marker", func() bool { return c.stable("u") == 2 })
	wait.Until(t, "the marker", func() bool { return c.stable("t") == 2 })
	if full.Hits() != 3 {
		t.Errorf("%d writes failed, want 3", full.Hits())
	}
	if code := x.send("t", "y"); code != 0 {
		t.Errorf("the next transaction: %v", kerr.ErrorForCode(code))
	}
	c.c.Close()
	f.stop()
}

// A transaction survives a restart of the node at each of its stages, and the same producer
// continues it.
func TestATransactionGoesOnAfterAStop(t *testing.T) {
	leak.Check(t)
	mem := vfs.NewMem()
	f := startSeeded(t, mem, 1, txnProps)
	c := f.dial()
	c.create("t", 1)
	c.findGroup("g")
	x := c.begin("tx")
	seed := uint64(1)
	restart := func() {
		c.c.Close()
		f.stop()
		seed++
		f = startSeeded(t, mem, seed, txnProps)
		c = f.dial()
		c.findGroup("g")
		x.client = c
	}
	want := func(code int16, what string) {
		t.Helper()
		if code != 0 {
			t.Fatalf("%s: %v", what, kerr.ErrorForCode(code))
		}
	}
	want(x.send("t", "0"), "the first record")
	restart()
	want(x.send("t", "1"), "a record after a stop")
	want(x.offset("g", "t", 7), "an offset")
	restart()
	if got := c.stable("t"); got != 0 {
		t.Errorf("stable is %d in the middle of the transaction", got)
	}
	want(x.send("t", "2"), "a record after another stop")
	want(x.end(true), "the commit")
	restart()
	c.settled("t") // with one or two markers: one may have been written before the restart
	wait.Until(t, "its offset", func() bool {
		o, code := c.groupOffset("g", "t", true)
		return o == 7 && code == 0
	})
	want(x.send("t", "3"), "the next transaction")
	restart()
	want(x.end(false), "its abort")
	if got := all(c, "t", c.settled("t")); !slices.Equal(got, []string{"0", "1", "2"}) {
		t.Errorf("committed: %q", got)
	}
	c.c.Close()
	f.stop()
}
