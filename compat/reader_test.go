package compat_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	reader "ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
)

// TestReader is the conformance suite of the partition reader, internal/client/fetch. Each case
// reads through every layer of that package, and expects the same records and errors from all.
func TestReader(t *testing.T) {
	setUp(t)
	t.Parallel()
	if run.target == "kafka" {
		t.Skip("TestReaderOnKafka runs these cases")
	}
	testReader(t, "ottla")
}

// The same cases pass on Apache Kafka, so the reader relies on nothing that only Ottla does.
func TestReaderOnKafka(t *testing.T) {
	fullOnly(t)
	testReader(t, "kafka")
}

func testReader(t *testing.T, kind string) {
	c := newReaderCluster(t, kind)
	group := subtests(t, clientsAtOnce)
	group.run("Transactions", c.testTransactions)
	group.run("Compaction", c.testCompaction)
	group.run("LeaderChanges", c.testLeaderChanges)
	group.run("Codecs", c.testCodecs)
	group.run("LargeBatches", c.testLargeBatches)
	group.run("DecompressionLimit", c.testDecompressionLimit)
	group.run("OutOfRange", c.testOutOfRange)
	group.run("DeletedTopic", c.testDeletedTopic)
	group.run("RecreatedTopic", c.testRecreatedTopic)
	group.run("AddedPartitions", c.testAddedPartitions)
	group.run("SeveralTopics", c.testSeveralTopics)
	group.run("NoTopicID", c.testNoTopicID)
	group.run("DeniedAccess", c.testDeniedAccess)
	group.wait()
	// These stop brokers, so they run alone. The second leaves one stopped.
	if t.Run("BrokerDown", c.testBrokerDown) {
		t.Run("UncleanElections", c.testUncleanElections)
	}
}

// eventsFrom returns those of the records "offset=value" that are at or after an offset.
func eventsFrom(t *testing.T, records string, from int64) string {
	t.Helper()
	return strings.Join(slices.DeleteFunc(strings.Fields(records), func(record string) bool {
		var offset int64
		if _, err := fmt.Sscanf(record, "%d=", &offset); err != nil {
			t.Fatal(err)
		}
		return offset < from
	}), " ")
}

func (c *readerCluster) testTransactions(t *testing.T) {
	topic := c.topic(t, "").create(t, []int32{1})
	x := topic.transactional(t, "x")
	y := topic.transactional(t, "y")
	committed := topic.open(t, reader.At(reader.Earliest))

	topic.write(t, "plain")
	x.begin(t, "x1")
	y.begin(t, "y1")
	x.write(t, "x1")
	topic.write(t, "plain")
	committed.expect(t, "0=plain", 1) // the open transactions hold back everything after them
	topic.openWith(t, reader.At(0), reader.ReadUncommitted).expect(t, "0=plain 1=x1 2=y1 3=x1 4=plain", 5)
	topic.expectOffset(t, reader.OffsetQuery{Timestamp: reader.Latest}, 1)
	topic.expectOffset(t, reader.OffsetQuery{Timestamp: reader.Latest, Isolation: reader.ReadUncommitted}, 5)

	x.end(t, kgo.TryAbort)
	committed.expect(t, "", 2)

	// One producer aborts, commits and aborts again while the other's transaction is open.
	x.begin(t, "x2")
	x.end(t, kgo.TryCommit)
	x.begin(t, "x3")
	y.write(t, "y1")
	y.end(t, kgo.TryCommit)
	x.end(t, kgo.TryAbort)
	const end = 12 // the log ends in two markers
	committed.expect(t, "2=y1 4=plain 6=x2 9=y1", end)

	for from := range int64(end) { // within each transaction, and at each marker
		topic.open(t, reader.At(from)).expect(t, eventsFrom(t, "0=plain 2=y1 4=plain 6=x2 9=y1", from), end)
	}
	topic.openWith(t, reader.At(5), reader.ReadUncommitted).expect(t, "6=x2 8=x3 9=y1", end)

	topic.expectKinds(t, reader.Options{KeepAborted: true, KeepControl: true},
		reader.Plain, reader.Aborted, reader.Committed, reader.Aborted, reader.Plain, reader.Control,
		reader.Committed, reader.Control, reader.Aborted, reader.Committed, reader.Control, reader.Control)
	topic.expectKinds(t, reader.Options{Isolation: reader.ReadUncommitted},
		reader.Plain, reader.Undecided, reader.Undecided, reader.Undecided, reader.Plain,
		reader.Undecided, reader.Undecided, reader.Undecided)
}

// expectKinds checks the kinds of the batches that one fetch returns.
func (p testTopic) expectKinds(t *testing.T, opts reader.Options, want ...reader.Kind) {
	t.Helper()
	result := reader.NewTopic(reader.Via(p.client(t)), p.name).Fetch(t.Context(), p.partition, reader.At(0), opts)
	var got []reader.Kind
	for _, b := range result.Batches {
		got = append(got, b.Kind)
	}
	if result.Err != nil || !slices.Equal(got, want) {
		t.Errorf("with %+v: got kinds %v and error %v, want %v", opts, got, result.Err, want)
	}
}

// expectOffset checks the result of ListOffset.
func (p testTopic) expectOffset(t *testing.T, query reader.OffsetQuery, want int64) {
	t.Helper()
	state := p.awaitState(t, func(s partitionState) bool { return s.Leader >= 0 })
	query.Topic = p.name
	query.Partition = p.partition
	got, err := reader.Via(p.admin).
		ListOffset(t.Context(), reader.Leader{ID: state.Leader, Epoch: state.LeaderEpoch}, query)
	if err != nil || got != want {
		t.Errorf("%+v: got offset %d and error %v, want %d", query, got, err, want)
	}
}

func (c *readerCluster) testCompaction(t *testing.T) {
	topic := c.topic(t, "").create(t, []int32{1}, "cleanup.policy=delete", "segment.ms=100")
	topic.write(t, "a")                // is removed, so the log starts with a gap
	topic.write(t, "b", "keep", "c")   // loses its first and last record
	topic.write(t, "d", "e")           // is removed
	topic.producer(t).write(t, "f")    // stays as an empty batch, the last of its producer
	topic.write(t, "a", "b", "c", "d") // loses its last record
	topic.write(t, "d", "e", "f")
	aborter := topic.transactional(t, "x")
	aborter.begin(t, "aborted") // is removed or emptied, and only its marker follows
	aborter.end(t, kgo.TryAbort)
	const end = 16

	// Compaction starts now, so that a single pass sees all records.
	alterTopic(t, c.nodes[1], topic.name, "cleanup.policy", "compact")
	want := []string{"1-3:1", "6-6:0", "7-10:3", "11-13:3", "15-15:1"}
	persist(t, func(context.Context) error {
		got := slices.DeleteFunc(topic.batches(t), func(b string) bool { return b == "14-14:0" })
		if !slices.Equal(got, want) {
			return fmt.Errorf("the batches are %v, want %v", got, want)
		}
		return nil
	})

	const records = "2=keep 7=a 8=b 9=c 11=d 12=e 13=f"
	topic.open(t, reader.At(reader.Earliest)).expect(t, records, end)
	for from := range int64(end) {
		topic.openWith(t, reader.At(from), reader.ReadUncommitted).expect(t, eventsFrom(t, records, from), end)
	}
	source := reader.NewTopic(reader.Via(c.client(t)), topic.name)
	for to := range int64(end) { // a range may end in a gap, in an empty batch or within a batch
		var got []string
		bounds := reader.Range{From: reader.At(0), To: to}
		err := reader.ReadRange(t.Context(), source, 0, bounds, reader.Config{}, func(r *kgo.Record) error {
			got = append(got, showRecords(r)...)
			return nil
		})
		want := strings.Fields(strings.TrimSuffix(records, eventsFrom(t, records, to)))
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("up to offset %d: got %v and error %v, want %v", to, got, err, want)
		}
	}
}

func (c *readerCluster) testCodecs(t *testing.T) {
	topic := c.topic(t, "").create(t, []int32{2})
	for _, codec := range []batch.Codec{batch.None, batch.Gzip, batch.Snappy, batch.LZ4, batch.Zstd} {
		topic.writeCompressed(t, codec, "first", codec.String())
	}
	const records = "0=first 1=uncompressed 2=first 3=gzip 4=first 5=snappy 6=first 7=lz4 8=first 9=zstd"
	for _, from := range []int64{0, 1, 3, 5, 7, 9} { // also within each batch
		topic.open(t, reader.At(from)).expect(t, eventsFrom(t, records, from), 10)
	}
}

// A batch that exceeds the fetch size is returned whole if it comes first. Otherwise the response
// ends before it, or within it.
func (c *readerCluster) testLargeBatches(t *testing.T) {
	topic := c.topic(t, "").create(t, []int32{3}, "max.message.bytes=4000000")
	topic.write(t, "before")
	topic.write(t, strings.Repeat("x", 1_000_000))
	topic.write(t, "after")
	topic.open(t, reader.At(0)).expect(t, "0=before 1=1000000B 2=after", 3)

	// The same holds for a partition that is not the first of its leader.
	second := topic.withPartition(1).add(t, 3)
	second.write(t, strings.Repeat("x", 500_000))
	topic.expectFollowed(t, reader.Config{}, func() {}, "0=before 1=1000000B 2=after", "0=500000B")
}

// expectFollowed follows all partitions until they have had the given records. It calls started once
// a fetch has succeeded.
func (p testTopic) expectFollowed(t *testing.T, cfg reader.Config, started func(), want ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readerTimeout)
	defer cancel()
	complete := errors.New("all records have arrived")
	got := make([]string, len(want))
	err := reader.Follow(ctx, reader.NewTopic(reader.Via(p.client(t)), p.name), cfg, func(u reader.Update) error {
		if reader.Retriable(u.Err) {
			return nil
		}
		if u.Err != nil {
			return u.Err
		}
		started()
		started = func() {}
		got[u.Partition] = strings.Join(append(strings.Fields(got[u.Partition]), showRecords(u.Records...)...), " ")
		if slices.Equal(got, want) {
			return complete
		}
		return nil
	})
	if !errors.Is(err, complete) {
		t.Fatalf("got %q and error %v, want %q", got, err, want)
	}
}

// The records before a batch that exceeds the limit are delivered, and the batch is not skipped.
func (c *readerCluster) testDecompressionLimit(t *testing.T) {
	for _, codec := range []batch.Codec{batch.Gzip, batch.Snappy, batch.LZ4, batch.Zstd} {
		topic := c.topic(t, codec.String()).create(t, []int32{2})
		topic.writeCompressed(t, codec, strings.Repeat("x", 400_000))
		topic.writeCompressed(t, codec, "small", strings.Repeat("x", decompressionLimit))
		topic.write(t, "after")
		topic.open(t, reader.At(0)).expect(t, "0=400000B too-large", 1)
		topic.open(t, reader.At(3)).expect(t, "3=after", 4)
	}
}

func (c *readerCluster) testOutOfRange(t *testing.T) {
	topic := c.topic(t, "").create(t, []int32{1})
	topic.write(t, "a", "b")
	overtaken := topic.open(t, reader.At(0))
	overtaken.expect(t, "0=a 1=b", 2)

	topic.write(t, "c", "d", "e")
	deleteRecords(t, c.nodes[1], topic.name, 4) // within a batch
	topic.expectOffset(t, reader.OffsetQuery{Timestamp: reader.Earliest}, 4)
	overtaken.remembering(false).expect(t, "deleted(2,4) 4=e", 5) // the others may have a fetch in flight
	topic.open(t, reader.At(0)).expect(t, "deleted(0,4) 4=e", 5)
	topic.open(t, reader.Position{Offset: 2, Epoch: 0}).expect(t, "deleted(2,4) 4=e", 5)
	topic.open(t, reader.At(reader.Earliest)).expect(t, "4=e", 5)

	topic.open(t, reader.At(7)).expect(t, "beyond-end(7,5)", 7)
	topic.open(t, reader.Position{Offset: 7, Epoch: 0}).expect(t, "truncated(7,5)", 5)

	deleteRecords(t, c.nodes[1], topic.name, 5) // the log is empty
	topic.open(t, reader.At(reader.Earliest)).expect(t, "", 5)
	topic.open(t, reader.At(4)).expect(t, "deleted(4,5)", 5)
}

func (c *readerCluster) testDeletedTopic(t *testing.T) {
	topic := c.topic(t, "").create(t, []int32{2})
	topic.write(t, "a", "b")
	readers := topic.open(t, reader.At(0))
	readers.expect(t, "0=a 1=b", 2)
	topic.delete(t)
	readers.expect(t, "topic-deleted", 2)
}

// The new topic has the same leader, so only its ID shows that it is another.
func (c *readerCluster) testRecreatedTopic(t *testing.T) {
	for name, values := range map[string][]string{"longer": {"x", "y", "z"}, "shorter": {"x"}} {
		topic := c.topic(t, name).create(t, []int32{2})
		topic.write(t, "a", "b")
		readers := topic.open(t, reader.At(0))
		readers.expect(t, "0=a 1=b", 2)
		topic.delete(t)
		topic.create(t, []int32{2}).write(t, values...)
		readers.expect(t, "topic-deleted", 2)
	}

	// A cache of the metadata accepts the new topic, although its leader epoch is lower.
	topic := c.topic(t, "epochs").create(t, []int32{2, 3})
	topic.moveLeader(t, 3, 2)
	metadata := reader.NewMetadata(reader.Via(c.client(t)), topic.name)
	persist(t, metadata.Refresh)
	old := metadata.Topic(topic.name)
	topic.delete(t)
	topic.create(t, []int32{2})
	persist(t, metadata.Refresh)
	if got := metadata.Topic(topic.name); got.ID == old.ID || got.Leader(0) != (reader.Leader{ID: 2, Epoch: 0}) {
		t.Errorf("the metadata changed from %+v to %+v", old, got)
	}
}

func (c *readerCluster) testAddedPartitions(t *testing.T) {
	topic := c.topic(t, "")
	early := topic.open(t, reader.At(0))
	early.remembering(true).awaitStep(t, func(s readStep) bool { return s.err != nil }) // the topic does not exist yet
	topic.create(t, []int32{1}).write(t, "a")
	early.expect(t, "0=a", 1)

	topic.expectFollowed(t, reader.Config{MetadataAge: readerMetadataAge}, func() {
		topic.withPartition(1).add(t, 1).write(t, "b")
		topic.withPartition(2).add(t, 3).write(t, "c")
		topic.write(t, "d")
	}, "0=a 1=d", "0=b", "0=c")

	// A Topic that was loaded with one partition finds the others.
	for _, r := range early.remembering(false) {
		if result := r.topic.Fetch(t.Context(), 2, reader.At(0), reader.Options{}); result.Next() != 1 {
			t.Errorf("the added partition: got offset %d and error %v", result.Next(), result.Err)
		}
	}
}

// One request may list a topic twice, and the failure of one partition does not affect the others.
func (c *readerCluster) testSeveralTopics(t *testing.T) {
	first := c.topic(t, "1").create(t, []int32{3})
	second := c.topic(t, "2").create(t, []int32{3})
	partitions := []testTopic{first, second, first.withPartition(1).add(t, 3), second.withPartition(1).add(t, 3)}
	positions := []reader.Position{{Offset: 1, Epoch: 0}, reader.At(9), {Offset: 9, Epoch: 0}, reader.At(0)}
	cluster := reader.Via(c.client(t))
	metadata := reader.NewMetadata(cluster, first.name, second.name)
	persist(t, metadata.Refresh)
	var requests []reader.Request
	for i, p := range partitions {
		p.write(t, "a", fmt.Sprint("p", i))
		topic := metadata.Topic(p.name)
		requests = append(requests, reader.Request{
			Cursor:      reader.NewCursor(p.name, topic.ID, p.partition, positions[i]),
			LeaderEpoch: topic.Leader(p.partition).Epoch,
		})
	}
	var got []string
	for _, result := range cluster.Fetch(t.Context(), 3, requests, reader.Options{}) {
		got = append(got, readInPlace(batch.NewCodecs(), &result).records...)
		if result.Err != nil {
			got = append(got, showReadError(result.Err))
		}
	}
	if want := []string{"1=p0", "beyond-end(9,2)", "truncated(9,2)", "0=a", "1=p3"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A cluster with an old inter.broker.protocol.version has no topic IDs, but advertises the versions
// of Fetch that need them.
func (c *readerCluster) testNoTopicID(t *testing.T) {
	topic := c.topic(t, "").create(t, []int32{1})
	topic.write(t, "a")
	request := reader.Request{Cursor: reader.NewCursor(topic.name, [16]byte{}, 0, reader.At(0))}
	result := reader.Via(c.client(t)).Fetch(t.Context(), 1, []reader.Request{request}, reader.Options{})[0]
	if result.Err != nil || result.Next() != 1 {
		t.Errorf("got offset %d and error %v, want offset 1", result.Next(), result.Err)
	}
}

// A denial is reported, and reading continues at the same offset once it is lifted.
func (c *readerCluster) testDeniedAccess(t *testing.T) {
	topic := c.topic(t, "").create(t, []int32{2})
	topic.write(t, "a")
	readers := topic.open(t, reader.At(0))
	readers.expect(t, "0=a", 1)
	allow := topic.deny(t, kadm.OpRead)
	readers.expect(t, "denied", 1)
	topic.write(t, "b")
	allow()
	readers.expect(t, "1=b", 2)

	hidden := c.topic(t, "hidden").create(t, []int32{2})
	allow = hidden.deny(t, kadm.OpAll) // Metadata requests fail too
	readers = hidden.open(t, reader.At(0))
	readers.expect(t, "denied", 0)
	allow()
	hidden.write(t, "a")
	readers.expect(t, "0=a", 1)
}
