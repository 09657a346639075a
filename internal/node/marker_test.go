package node_test

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/leak"
)

// unverified disables transaction verification, so that transactional records are accepted without
// a coordinator, as in Kafka.
var unverified = map[string]string{
	"transaction.partition.verification.enable": "false", "log.flush.interval.messages": "1",
}

// transactional sends one transactional batch to partition 0 with Produce v11, which
// leaves adding the partition to the transaction to the client.
func (c client) transactional(
	topic string, p model.Producer, sequence int32, values ...string,
) kmsg.ProduceResponseTopicPartition {
	c.t.Helper()
	o := plain()
	o.Producer = p
	o.Sequence = sequence
	o.Transactional = true
	req := produceRequest(topic, [16]byte{}, -1, build(o, values...))
	id := "tx"
	req.TransactionID = &id
	return do[*kmsg.ProduceResponse](c, req, 11).Topics[0].Partitions[0]
}

// mark writes a transaction marker to partition 0 and returns the error code.
func (c client) mark(topic string, p model.Producer, commit bool, coordinator int32, version int8) int16 {
	c.t.Helper()
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	m := kmsg.NewWriteTxnMarkersRequestMarker()
	m.ProducerID = p.ID
	m.ProducerEpoch = p.Epoch
	m.Committed = commit
	m.CoordinatorEpoch = coordinator
	m.TransactionVersion = version
	t := kmsg.NewWriteTxnMarkersRequestMarkerTopic()
	t.Topic = topic
	t.Partitions = []int32{0}
	m.Topics = append(m.Topics, t)
	req.Markers = append(req.Markers, m)
	resp := do[*kmsg.WriteTxnMarkersResponse](c, req, 2)
	if len(resp.Markers) != 1 || resp.Markers[0].ProducerID != p.ID || len(resp.Markers[0].Topics) != 1 ||
		resp.Markers[0].Topics[0].Topic != topic {
		c.t.Fatalf("markers: %+v", resp)
	}
	return resp.Markers[0].Topics[0].Partitions[0].ErrorCode
}

// committed fetches partition 0 with read_committed and filters out aborted records, as clients do.
func (c client) committed(topic string, from int64) (kmsg.FetchResponseTopicPartition, []string) {
	c.t.Helper()
	req := fetchRequest(topic, [16]byte{}, from)
	req.IsolationLevel = 1
	p := one(do[*kmsg.FetchResponse](c, req, 12))
	if p.ErrorCode != 0 {
		c.t.Fatalf("fetching %s at %d: error %d", topic, from, p.ErrorCode)
	}
	return p, visible(c.t, p, from)
}

// visible returns the values in fetched batches that a read_committed consumer sees.
func visible(t *testing.T, p kmsg.FetchResponseTopicPartition, from int64) (out []string) {
	codecs := batch.NewCodecs()
	waiting := slices.Clone(p.AbortedTransactions)
	aborted := map[int64]bool{}
	for records := p.RecordBatches; len(records) > 0; {
		n, err := batch.Peek(records)
		if err != nil || n > len(records) {
			break
		}
		b := batch.Batch(records[:n])
		records = records[n:]
		for len(waiting) > 0 && waiting[0].FirstOffset <= int64(b.LastOffset()) {
			aborted[waiting[0].ProducerID] = true
			waiting = waiting[1:]
		}
		for r, err := range codecs.Records(b, 1<<30) {
			if err != nil {
				t.Fatal(err)
			}
			switch {
			case b.Control():
				if kind, err := batch.ParseControlKey(r.Key); err == nil && kind == batch.Abort {
					delete(aborted, b.Producer().ID)
				}
			case int64(r.Offset) < from || b.Transactional() && aborted[b.Producer().ID]:
			default:
				out = append(out, string(r.Value))
			}
		}
	}
	return out
}

// stable returns the last stable offset of partition 0, from ListOffsets.
func (c client) stable(topic string) int64 {
	c.t.Helper()
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	req.IsolationLevel = 1
	t := kmsg.NewListOffsetsRequestTopic()
	t.Topic = topic
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Timestamp = -1
	p.CurrentLeaderEpoch = -1
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	out := do[*kmsg.ListOffsetsResponse](c, req, 7).Topics[0].Partitions[0]
	if out.ErrorCode != 0 {
		c.t.Fatalf("end of %s: error %d", topic, out.ErrorCode)
	}
	return out.Offset
}

// producers returns the DescribeProducers result for partition 0.
func (c client) producers(topic string) kmsg.DescribeProducersResponseTopicPartition {
	c.t.Helper()
	req := kmsg.NewPtrDescribeProducersRequest()
	t := kmsg.NewDescribeProducersRequestTopic()
	t.Topic = topic
	t.Partitions = []int32{0}
	req.Topics = append(req.Topics, t)
	return do[*kmsg.DescribeProducersResponse](c, req, 0).Topics[0].Partitions[0]
}

func TestReadCommittedSeesWholeTransactionsOnly(t *testing.T) {
	c := start(t, nil, unverified).dial()
	c.create("t", 1)
	a := model.Producer{ID: 1000}
	b := model.Producer{ID: 1001}
	send := func(p model.Producer, sequence int32, values ...string) {
		t.Helper()
		if r := c.transactional("t", p, sequence, values...); r.ErrorCode != 0 {
			t.Fatalf("error %d", r.ErrorCode)
		}
	}
	mark := func(p model.Producer, commit bool) {
		t.Helper()
		if code := c.mark("t", p, commit, 0, 0); code != 0 {
			t.Fatalf("marker: error %d", code)
		}
	}
	see := func(stable int64, want ...string) {
		t.Helper()
		p, got := c.committed("t", 0)
		if p.LastStableOffset != stable || c.stable("t") != stable || !slices.Equal(got, want) {
			t.Fatalf("stable %d (ListOffsets %d), want %d; values %q, want %q",
				p.LastStableOffset, c.stable("t"), stable, got, want)
		}
	}
	c.produce("t", -1, build(plain(), "plain"))
	send(a, 0, "a0", "a1")                     // offsets 1 and 2
	send(b, 0, "b0")                           // offset 3
	c.produce("t", -1, build(plain(), "late")) // offset 4
	see(1, "plain")
	mark(a, true) // offset 5
	see(3, "plain", "a0", "a1")
	mark(b, false) // offset 6
	see(7, "plain", "a0", "a1", "late")
	send(b, 1, "b1") // offset 7
	mark(b, true)    // offset 8
	see(9, "plain", "a0", "a1", "late", "b1")
	// A fetch that starts at an aborted transaction does not see its records either.
	if p, got := c.committed("t", 3); len(p.AbortedTransactions) != 1 || !slices.Equal(got, []string{"late", "b1"}) {
		t.Errorf("from offset 3 on: %q, aborted %+v", got, p.AbortedTransactions)
	}
	// A read_uncommitted fetch gets no list of aborted transactions.
	p := one(do[*kmsg.FetchResponse](c, fetchRequest("t", [16]byte{}, 0), 12))
	if p.AbortedTransactions != nil || p.LastStableOffset != 9 {
		t.Errorf("read_uncommitted: %+v", p.AbortedTransactions)
	}
}

// A parked read_committed fetch is woken when the transaction ends.
func TestTheEndOfATransactionWakesReadCommitted(t *testing.T) {
	f := start(t, nil, unverified)
	c := f.dial()
	id := c.create("t", 1)
	p := model.Producer{ID: 5}
	c.transactional("t", p, 0, "x")
	raw := f.raw()
	poll := fetchRequest("t", id, 0)
	poll.MaxWaitMillis = 20000
	poll.IsolationLevel = 1
	raw.send(1, poll, 13)
	if code := c.mark("t", p, true, 0, 0); code != 0 {
		t.Fatalf("marker: error %d", code)
	}
	resp := kmsg.NewPtrFetchResponse()
	raw.receive(1, resp, 13)
	if got := visible(t, one(resp), 0); !slices.Equal(got, []string{"x"}) {
		t.Errorf("woken with %q", got)
	}
}

// Invalid markers get the same error codes as in Kafka.
func TestMarkersAreRejectedWithKafkasCodes(t *testing.T) {
	c := start(t, nil, unverified).dial()
	c.create("t", 1)
	p := model.Producer{ID: 7, Epoch: 3}
	next := model.Producer{ID: 7, Epoch: 4}
	c.transactional("t", p, 0, "x")
	for name, x := range map[string]struct {
		topic       string
		p           model.Producer
		coordinator int32
		version     int8
		want        int16
	}{
		"unknown topic": {topic: "nope", p: p, want: kerr.UnknownTopicOrPartition.Code},
		"older epoch": {
			topic: "t",
			p:     model.Producer{ID: 7, Epoch: 2},
			want:  kerr.InvalidProducerEpoch.Code,
		},
		"the records' epoch, with version 2": {topic: "t", p: p, version: 2, want: kerr.InvalidProducerEpoch.Code},
	} {
		if got := c.mark(x.topic, x.p, true, x.coordinator, x.version); got != x.want {
			t.Errorf("%s: error %d, want %d", name, got, x.want)
		}
	}
	for range 2 { // the second is a retry by a coordinator that missed the first response
		if got := c.mark("t", next, true, 5, 2); got != 0 {
			t.Fatalf("error %d", got)
		}
	}
	if got := c.mark("t", next, true, 4, 2); got != kerr.TransactionCoordinatorFenced.Code {
		t.Errorf("a deposed coordinator: error %d", got)
	}
	if got := c.transactional("t", p, 1, "y").ErrorCode; got != kerr.InvalidProducerEpoch.Code {
		t.Errorf("records of the epoch before: error %d", got)
	}
}

// KIP-664: an operator can find and abort a hanging transaction.
func TestAHangingTransactionIsFoundAndEnded(t *testing.T) {
	f := start(t, nil, map[string]string{
		"transaction.partition.verification.enable": "false", "ottla.http.listener": "127.0.0.1:0",
		"transaction.max.timeout.ms": "60000",
	})
	c := f.dial()
	c.create("t", 1)
	stamp := time.Now().Add(-7 * time.Minute).UnixMilli()
	p := model.Producer{ID: 9, Epoch: 1}
	c.produce("t", -1, build(plain(), "first"))
	o := plain()
	o.Producer = p
	o.Sequence = 0
	o.Transactional = true
	b := batch.NewCodecs().NewBuilder(o)
	b.Add(stamp, nil, []byte("x"))
	b.Add(stamp, nil, []byte("y"))
	records, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	req := produceRequest("t", [16]byte{}, -1, records)
	id := "tx"
	req.TransactionID = &id
	if r := do[*kmsg.ProduceResponse](c, req, 11).Topics[0].Partitions[0]; r.ErrorCode != 0 {
		t.Fatalf("error %d", r.ErrorCode)
	}
	d := c.producers("t")
	if len(d.ActiveProducers) != 1 {
		t.Fatalf("producers: %+v", d)
	}
	a := d.ActiveProducers[0]
	if a.LastTimestamp != stamp || a.ProducerID != 9 || a.ProducerEpoch != 1 || a.LastSequence != 1 ||
		a.CoordinatorEpoch != -1 || a.CurrentTxnStartOffset != 1 {
		t.Errorf("producer: %+v", a)
	}
	if n := f.metric("ottla_partitions_with_late_transactions"); n != "1" {
		t.Errorf("%s partitions are late", n)
	}
	if code := c.mark("t", p, false, a.CoordinatorEpoch, 0); code != 0 {
		t.Fatalf("ending it: error %d", code)
	}
	if a = c.producers("t").ActiveProducers[0]; a.CurrentTxnStartOffset != -1 || a.CoordinatorEpoch != -1 {
		t.Errorf("afterwards: %+v", a)
	}
	if n := f.metric("ottla_partitions_with_late_transactions"); n != "0" {
		t.Errorf("%s partitions are late afterwards", n)
	}
	if code := c.producers("nope").ErrorCode; code != kerr.UnknownTopicOrPartition.Code {
		t.Errorf("unknown topic: error %d", code)
	}
}

// Open transactions and the index of aborted ones survive a shutdown and a power failure.
func TestTransactionsOutliveTheNode(t *testing.T) {
	leak.Check(t)
	for _, clean := range []bool{true, false} {
		mem := vfs.NewMem()
		f := startSeeded(t, mem, 1, unverified)
		c := f.dial()
		c.create("t", 1, "internal.segment.bytes", "200", "index.interval.bytes", "100")
		gone := model.Producer{ID: 1}
		open := model.Producer{ID: 2}
		done := model.Producer{ID: 3}
		c.transactional("t", gone, 0, "aborted") // offset 0
		c.transactional("t", done, 0, "whole 0") // offset 1
		c.mark("t", gone, false, 1, 0)           // offset 2
		c.transactional("t", open, 0, "open 0")  // offset 3
		c.transactional("t", done, 1, "whole 1") // offset 4
		c.mark("t", done, true, 1, 0)            // offset 5
		c.c.Close()
		disk := vfs.FS(mem)
		if !clean {
			disk = mem.CrashClone(nil)
		}
		f.stop()

		f = startSeeded(t, disk, 2, unverified)
		c = f.dial()
		p, got := c.committed("t", 0)
		if p.LastStableOffset != 3 || !slices.Equal(all(c, "t", 3), []string{"whole 0"}) {
			t.Errorf("clean %v: stable %d, %q", clean, p.LastStableOffset, got)
		}
		if r := c.transactional("t", open, 1, "open 1"); r.ErrorCode != 0 { // offset 6: the transaction continues
			t.Errorf("clean %v: going on with it: error %d", clean, r.ErrorCode)
		}
		if code := c.mark("t", done, true, 0, 0); code != kerr.TransactionCoordinatorFenced.Code {
			t.Errorf("clean %v: a deposed coordinator's marker: error %d", clean, code)
		}
		if code := c.mark("t", open, true, 1, 0); code != 0 { // offset 7
			t.Errorf("clean %v: error %d", clean, code)
		}
		if got := all(c, "t", 8); !slices.Equal(got, []string{"whole 0", "open 0", "whole 1", "open 1"}) {
			t.Errorf("clean %v: %q", clean, got)
		}
		c.c.Close()
		f.stop()
	}
}

// all reads partition 0 as a read_committed consumer up to an offset, segment by segment.
func all(c client, topic string, to int64) (out []string) {
	c.t.Helper()
	for from := int64(0); from < to; {
		p, got := c.committed(topic, from)
		out = append(out, got...)
		next := from
		for records := p.RecordBatches; len(records) > 0; {
			n, err := batch.Peek(records)
			if err != nil || n > len(records) {
				break
			}
			next = int64(batch.Batch(records[:n]).NextOffset())
			records = records[n:]
		}
		if next == from {
			c.t.Fatalf("%s: nothing at %d of %d", topic, from, to)
		}
		from = next
	}
	return out
}
