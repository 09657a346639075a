package compat_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// interopSettings make compaction, retention and metadata snapshots happen in seconds.
var interopSettings = []string{
	"log.retention.ms=-1",
	"log.cleaner.backoff.ms=200",
	"log.retention.check.interval.ms=300",
	"log.initial.task.delay.ms=200",
	"log.segment.delete.delay.ms=300",
	"metadata.log.max.record.bytes.between.snapshots=3000",
	"auto.create.topics.enable=false",
}

// interopTime returns the timestamp of the n-th record, a fixed time in the past.
func interopTime(n int) time.Time {
	return time.UnixMilli(1_700_000_000_000).Add(time.Duration(n) * 10 * time.Second)
}

// become switches a stopped broker between Ottla and Apache Kafka, keeping its log directory and
// addresses.
func (b *broker) become(t *testing.T, kind string) {
	t.Helper()
	b.kind = kind
	b.start(t)
}

// A turn is one step of an interoperability test, in which a broker of the given kind (Ottla or
// Apache Kafka) takes over the log directory.
type turn struct {
	kind string
	kill bool // the previous broker is ended with kill -9, and its logs get torn writes
}

// A log directory moves from Apache Kafka to Ottla and back, after clean shutdowns and after kill
// -9. Each broker serves the same data as the previous one, then writes more.
func TestInteropKafkaLogDir(t *testing.T) {
	fullOnly(t)
	turns := []turn{{"ottla", false}, {"kafka", true}, {"ottla", true}}
	if interopFull() {
		turns = append(turns, turn{"kafka", false}, turn{"ottla", false}, turn{"kafka", false}, turn{"ottla", true})
	}
	interop(t, "kafka", turns)
}

// This is like TestInteropKafkaLogDir, with a log directory that Ottla created.
func TestInteropOttlaLogDir(t *testing.T) {
	fullOnly(t)
	turns := []turn{{"kafka", true}, {"ottla", false}}
	if interopFull() {
		turns = append(turns, turn{"kafka", false}, turn{"ottla", true}, turn{"ottla", true}, turn{"kafka", false})
	}
	interop(t, "ottla", turns)
}

// interopFull reports whether OTTLA_INTEROP=full is set. The tests then run every handover of a log
// directory between Ottla and Apache Kafka, not only the most informative ones.
func interopFull() bool { return os.Getenv("OTTLA_INTEROP") == "full" }

func interop(t *testing.T, first string, turns []turn) {
	if run.target == "kafka" {
		t.Skip("it runs both brokers already")
	}
	b := newBrokerOf(t, first, interopSettings...)
	once := fillData(t, b)
	for life, turn := range turns {
		want := takeSurvey(t, b)
		if life == 0 {
			checkLogDirLock(t, b)
		}
		if turn.kill {
			b.killWhenIdle(t)
			tear(t, b.Data)
		} else {
			b.stop(t)
		}
		keepLogDir(t, b, fmt.Sprintf("%s-%d-for-%s", first, life, turn.kind))
		b.become(t, turn.kind)
		what := fmt.Sprintf("%s, kill=%t", turn.kind, turn.kill)
		takeSurvey(t, b).mustEqual(t, what, want)
		if at := once.again(t, b); at != once.base {
			t.Errorf("%s: a batch that is sent again is at offset %d, was at %d", what, at, once.base)
		}
		writeMore(t, b, life+1)
	}
	b.stop(t)
	if first == "ottla" || interopFull() { // running the dump tool is slow, so it is skipped in the other cases
		dumpCompacted(t, b)
	}
}

// checkLogDirLock checks that neither kind of broker opens a log directory that is in use.
func checkLogDirLock(t *testing.T, b *broker) {
	t.Helper()
	other := newNode(t, "ottla", testbed.FreeAddr(t))
	if b.kind == "ottla" {
		other.kind = "kafka"
	}
	text, err := os.ReadFile(b.Properties)
	if err != nil {
		t.Fatal(err)
	}
	controller := regexp.MustCompile(`1@(\S+)`).FindSubmatch(text)[1]
	changed := strings.NewReplacer(b.Addr, other.Addr, string(controller), testbed.FreeAddr(t)).Replace(string(text))
	if err := os.WriteFile(other.Properties, []byte(changed), 0o644); err != nil {
		t.Fatal(err)
	}
	other.launch(t)
	select {
	case <-other.Done():
	case <-time.After(time.Minute):
		t.Fatalf("%s runs on a folder that %s has open", other.kind, b.kind)
	}
	if said := other.Output(); !strings.Contains(said, "lock") && !strings.Contains(said, "in use") {
		t.Errorf("%s ended, but not because of the lock:\n%s", other.kind, said)
	}
}

// tear appends a partial batch to every non-empty log, as a crash during a write would.
func tear(t *testing.T, dir string) {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "*-*", "*.log"))
	if err != nil {
		t.Fatal(err)
	}
	newest := map[string]string{}
	for _, name := range logs { // the names are sorted
		newest[filepath.Dir(name)] = name
	}
	torn := 0
	for _, name := range newest {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if len(data) < 70 || strings.HasSuffix(filepath.Dir(name), "-delete") {
			continue
		}
		size := 12 + int(binary.BigEndian.Uint32(data[8:]))
		if size > len(data) {
			continue // this file contains only preallocated space
		}
		f, err := os.OpenFile(name, os.O_APPEND|os.O_WRONLY, 0)
		if err == nil {
			_, err = f.Write(data[:size-1])
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
		torn++
	}
	if torn == 0 {
		t.Fatal("nothing to tear")
	}
}

// repeated is a batch that an idempotent producer resends as if the response had been lost.
type repeated struct {
	topic string
	batch []byte
	base  int64
}

func sendOnce(t *testing.T, b *broker, topic string) *repeated {
	t.Helper()
	b.createTopic(t, topic, 1)
	cl := newClient(t, b.Addr)
	defer cl.Close()
	init := kmsg.NewPtrInitProducerIDRequest()
	id, err := init.RequestWith(context.Background(), cl)
	if err == nil {
		err = kerrOf(id.ErrorCode)
	}
	if err != nil {
		t.Fatal(err)
	}
	r := &repeated{topic: topic}
	for seq := range int32(3) {
		build := batch.NewCodecs().NewBuilder(batch.BuilderOptions{
			Producer: model.Producer{ID: id.ProducerID, Epoch: id.ProducerEpoch},
			Sequence: seq,
			Epoch:    -1,
		})
		build.Add(time.Now().UnixMilli(), nil, // producer state expires a day after its last timestamp
			fmt.Append(nil, "sent once ", seq))
		whole, err := build.Build()
		if err != nil {
			t.Fatal(err)
		}
		r.batch = whole
		r.base = r.again(t, b)
	}
	return r
}

// again resends the batch and returns the offset in the response.
func (r *repeated) again(t *testing.T, b *broker) int64 {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	req := kmsg.NewPtrProduceRequest()
	req.Version = 9
	req.Acks = -1
	req.TimeoutMillis = 10000
	topic := kmsg.NewProduceRequestTopic()
	topic.Topic = r.topic
	topic.Partitions = []kmsg.ProduceRequestTopicPartition{{Records: r.batch}}
	req.Topics = append(req.Topics, topic)
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.Produce), 9)
	old := newClient(t, b.Addr, kgo.MaxVersions(versions))
	defer old.Close()
	resp, err := old.Broker(1).Request(context.Background(), req)
	if err != nil {
		t.Fatal(err)
	}
	p := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	if err := kerrOf(p.ErrorCode); err != nil {
		t.Fatalf("produce to %s: %v", r.topic, err)
	}
	return p.BaseOffset
}

// dumpCompacted is like dumpAll, but allows the offset gaps that compaction leaves.
func dumpCompacted(t *testing.T, b *broker) {
	t.Helper()
	found, files := complaints(t, b.Data)
	for _, f := range found {
		if gap.MatchString(f) || b.kind == "kafka" && untrimmed.MatchString(f) {
			continue
		}
		t.Error(f)
	}
	t.Logf("Apache Kafka's dump tool read %d files", files)
}

// untrimmed matches the index files that Apache Kafka does not trim to size at shutdown.
var untrimmed = regexp.MustCompile(`__cluster_metadata-0/\d+\.timeindex: `)

var gap = regexp.MustCompile(`: \d+ is followed by \d+$`)

// keepLogDir copies the log directory to OTTLA_INTEROP_KEEP for debugging.
func keepLogDir(t *testing.T, b *broker, name string) {
	t.Helper()
	if keep := os.Getenv("OTTLA_INTEROP_KEEP"); keep != "" {
		if err := os.CopyFS(filepath.Join(keep, name), os.DirFS(b.Dir)); err != nil {
			t.Fatal(err)
		}
	}
}

// fillData writes every kind of data that a log can hold, and leaves one transaction open. It
// returns the last batch of an idempotent producer.
func fillData(t *testing.T, b *broker) *repeated {
	t.Helper()
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		b.createTopic(t, "codec-"+codec, fixturePartitions)
		produceFixture(t, b, "codec-"+codec, codecOf(codec))
	}
	b.createTopic(t, "append-time", 1, "message.timestamp.type=LogAppendTime", "compression.type=lz4")
	produceSome(t, b, "append-time", 0, 50, kgo.NoCompression())
	b.createTopic(t, "deleted-records", 1, "segment.ms=100000")
	produceSome(t, b, "deleted-records", 0, 60, kgo.NoCompression())
	b.createTopic(t, "retained", 1, "segment.ms=100000", "retention.bytes=1", "retention.ms=-1")
	produceSome(t, b, "retained", 0, 60, kgo.GzipCompression())
	fillCompacted(t, b, "compacted", "cleanup.policy=compact", "delete.retention.ms=400")
	fillCompacted(
		t, b, "compacted-deleted", "cleanup.policy=compact,delete", "delete.retention.ms=100000000",
		"retention.ms=-1", "retention.bytes=20000",
	)
	fillGroups(t, b)
	deleteRecords(t, b, "deleted-records", 27)
	wait.For(t, "retention", func() error { return startsAfter(t, b, "retained", 40) })
	awaitCompaction(t, b)
	if b.offers(t, kmsg.EndTxn) {
		fillTransactions(t, b)
	}
	return sendOnce(t, b, "repeated")
}

func codecOf(name string) kgo.CompressionCodec {
	return map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	}[name]
}

func produceFixture(t *testing.T, b *broker, topic string, codec kgo.CompressionCodec) {
	t.Helper()
	rs := fixture()
	for i, r := range rs {
		r.Topic = topic
		r.Timestamp = interopTime(i)
	}
	produceAll(t, b, rs, kgo.ProducerBatchCompression(codec))
}

// produceSome writes n records, numbered starting at from, each in its own batch.
func produceSome(t *testing.T, b *broker, topic string, from, n int, codec kgo.CompressionCodec) {
	t.Helper()
	cl := newClient(t, b.Addr, kgo.ProducerBatchCompression(codec), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer cl.Close()
	for i := range n {
		r := interopRecord(topic, from+i, fmt.Sprintf("key-%d", i%5),
			strings.Repeat(fmt.Sprint("value ", from+i, " "), 20))
		if err := cl.ProduceSync(context.Background(), r).FirstErr(); err != nil {
			t.Fatalf("produce to %s: %v", topic, err)
		}
	}
}

func interopRecord(topic string, n int, key, value string) *kgo.Record {
	return &kgo.Record{
		Topic:     topic,
		Key:       []byte(key),
		Value:     []byte(value),
		Timestamp: interopTime(n),
		Headers:   []kgo.RecordHeader{{Key: "n", Value: fmt.Append(nil, n)}},
	}
}

func produceAll(t *testing.T, b *broker, rs []*kgo.Record, opts ...kgo.Opt) {
	t.Helper()
	cl := newClient(t, b.Addr,
		append([]kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(20 * time.Millisecond)},
			opts...)...)
	defer cl.Close()
	if err := cl.ProduceSync(context.Background(), rs...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

const compactKeys = 20

// fillCompacted overwrites keys repeatedly, deletes some, and lets compaction run.
func fillCompacted(t *testing.T, b *broker, topic string, settings ...string) {
	t.Helper()
	b.createTopic(t, topic, 1, append(settings, "segment.ms=1000000", "min.cleanable.dirty.ratio=0.01")...)
	cl := newClient(t, b.Addr, kgo.ProducerBatchCompression(kgo.Lz4Compression()))
	defer cl.Close()
	for round := range 15 {
		var rs []*kgo.Record
		for k := range compactKeys {
			r := interopRecord(topic, round*compactKeys+k, fmt.Sprintf("key-%d", k),
				fmt.Sprintf("round %d of key %d", round, k))
			if round > 5 && k%4 == 0 {
				r.Value = nil
			}
			if round > 8 && k%3 == 0 {
				continue
			}
			rs = append(rs, r)
		}
		if err := cl.ProduceSync(context.Background(), rs...).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

// awaitCompaction waits until compaction has also removed the tombstones, then disables it so that
// the logs do not change during the comparison.
func awaitCompaction(t *testing.T, b *broker) {
	t.Helper()
	n := 300
	wait.For(t, "the removal of tombstones", func() error { // a tombstone is removed by the first compaction after its delete horizon, which needs new records
		n++
		produceSome(t, b, "compacted", n*100, 1, kgo.NoCompression())
		rs := readPartition(t, b, "compacted")
		tombs := 0
		for _, r := range rs {
			if r.Value == nil {
				tombs++
			}
		}
		if tombs > 1 || len(rs) > 150 {
			return fmt.Errorf("compacted has %d records, %d of them tombstones", len(rs), tombs)
		}
		if rs := readPartition(t, b, "compacted-deleted"); len(rs) > 150 {
			return fmt.Errorf("compacted-deleted has %d records", len(rs))
		}
		return nil
	})
	for _, topic := range []string{"compacted", "compacted-deleted"} {
		alterTopic(t, b, topic, "min.cleanable.dirty.ratio", "1.0")
	}
	// A compaction may still be running.
	last := ""
	same := 0
	wait.For(t, "the end of compaction", func() error {
		now := fmt.Sprint(len(readPartition(t, b, "compacted")), len(readPartition(t, b, "compacted-deleted")))
		if now != last {
			last = now
			same = 0
		}
		if same++; same < 30 {
			return errors.New("it may still change")
		}
		return nil
	})
}

func readPartition(t *testing.T, b *broker, topic string) []*kgo.Record {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	adm := kadm.NewClient(cl)
	starts, err := adm.ListStartOffsets(context.Background(), topic)
	if err != nil {
		t.Fatal(err)
	}
	ends, err := adm.ListEndOffsets(context.Background(), topic)
	if err != nil {
		t.Fatal(err)
	}
	return readAll(t, b.Addr, topic, 0, starts[topic][0].Offset, ends[topic][0].Offset, false)
}

func alterTopic(t *testing.T, b *broker, topic, name, value string) {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	resp, err := kadm.NewClient(cl).
		AlterTopicConfigs(context.Background(), []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	if err == nil {
		err = resp[0].Err
	}
	if err != nil {
		t.Fatal(err)
	}
}

func deleteRecords(t *testing.T, b *broker, topic string, to int64) {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	offsets := kadm.Offsets{}
	offsets.AddOffset(topic, 0, to, -1)
	resp, err := kadm.NewClient(cl).DeleteRecords(context.Background(), offsets)
	if err == nil {
		err = resp.Error()
	}
	if err != nil {
		t.Fatal(err)
	}
}

func startsAfter(t *testing.T, b *broker, topic string, offset int64) error {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	starts, err := kadm.NewClient(cl).ListStartOffsets(context.Background(), topic)
	if err == nil && starts[topic][0].Offset < offset {
		err = fmt.Errorf("%s begins at %d", topic, starts[topic][0].Offset)
	}
	return err
}

// fillGroups commits offsets, both as a member of a classic group and without membership.
func fillGroups(t *testing.T, b *broker) {
	t.Helper()
	cl := newClient(t, b.Addr, kgo.ConsumerGroup("members"), kgo.ConsumeTopics("codec-none", "codec-zstd"),
		kgo.DisableAutoCommit())
	read := 0
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for want := 2 * len(fixture()); read < want && ctx.Err() == nil; {
		read += cl.PollFetches(ctx).NumRecords()
	}
	if err := cl.CommitUncommittedOffsets(ctx); err != nil {
		t.Fatal(err)
	}
	cl.Close()
	if b.offers(t, kmsg.ConsumerGroupHeartbeat) {
		fillModernGroup(t, b)
	}
	commit(t, b, "nobody", "codec-gzip", 1, 17, "said so")
	commit(t, b, "nobody", "retained", 0, 50, "")
}

// fillModernGroup commits offsets as a member of a group of the consumer protocol.
func fillModernGroup(t *testing.T, b *broker) {
	t.Helper()
	modern := context.WithValue(context.Background(), "opt_in_kafka_next_gen_balancer_beta", true) //nolint:staticcheck // the library's key is a string
	cl := newClient(t, b.Addr, kgo.WithContext(modern), kgo.ConsumerGroup("modern"), kgo.ConsumeTopics("codec-lz4"),
		kgo.DisableAutoCommit())
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for read := 0; read < len(fixture()) && ctx.Err() == nil; {
		read += cl.PollFetches(ctx).NumRecords()
	}
	if err := cl.CommitUncommittedOffsets(ctx); err != nil {
		t.Fatal(err)
	}
}

func commit(t *testing.T, b *broker, group, topic string, partition int32, at int64, metadata string) {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: topic, Partition: partition, At: at, LeaderEpoch: 0, Metadata: metadata})
	resp, err := kadm.NewClient(cl).CommitOffsets(context.Background(), group, offsets)
	if err == nil {
		err = resp.Error()
	}
	if err != nil {
		t.Fatal(err)
	}
}

// fillTransactions commits some transactions, aborts some and leaves one open.
func fillTransactions(t *testing.T, b *broker) {
	t.Helper()
	b.createTopic(t, "transactions", 2)
	produceSome(t, b, "transactions", 0, 3, kgo.NoCompression())
	cl := newClient(t, b.Addr, kgo.TransactionalID("writer"), kgo.TransactionTimeout(14*time.Minute),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i, end := range []kgo.TransactionEndTry{
		kgo.TryCommit, kgo.TryAbort, kgo.TryCommit, kgo.TryAbort, kgo.TryAbort,
	} {
		transact(t, cl, i*10, end)
		if i == 2 {
			produceSome(t, b, "transactions", 500, 3, kgo.NoCompression())
		}
	}
	open := newClient(
		t,
		b.Addr,
		kgo.TransactionalID("left open"),
		kgo.TransactionTimeout(14*time.Minute),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	)
	if err := open.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	r := interopRecord("transactions", 700, "open", "who knows")
	r.Partition = 1
	if err := open.ProduceSync(context.Background(), r).FirstErr(); err != nil {
		t.Fatal(err)
	}
	transact(t, cl, 800, kgo.TryCommit)
	cl.Close()
	t.Cleanup(open.Close) // closing the client leaves the transaction open
}

// transact writes to both partitions in one transaction.
func transact(t *testing.T, cl *kgo.Client, n int, end kgo.TransactionEndTry) {
	t.Helper()
	if err := cl.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	for i := range 4 {
		r := interopRecord("transactions", n+i, fmt.Sprint("txn ", n), fmt.Sprintf("record %d, to end with %v", i, end))
		r.Partition = int32(i % 2)
		if err := cl.ProduceSync(context.Background(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	if err := clienttest.End(context.Background(), cl, end); err != nil {
		t.Fatal(err)
	}
}

// writeMore modifies the data after another broker has taken over the log directory.
func writeMore(t *testing.T, b *broker, life int) {
	t.Helper()
	from := 1000 * life
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		produceSome(t, b, "codec-"+codec, from, 5, codecOf(codec))
	}
	for _, topic := range []string{"append-time", "deleted-records", "compacted", "compacted-deleted"} {
		produceSome(t, b, topic, from, 5, kgo.NoCompression())
	}
	name := fmt.Sprintf("of-life-%d", life)
	b.createTopic(t, name, 2, "retention.ms=-1", fmt.Sprintf("segment.bytes=%d", 2_000_000+life))
	produceSome(t, b, name, from, 10, kgo.ZstdCompression())
	alterTopic(t, b, "codec-none", "max.message.bytes", fmt.Sprint(3_000_000+life))
	deleteRecords(t, b, "deleted-records", int64(27+life))
	commit(t, b, "nobody", "codec-gzip", 1, int64(20+life), fmt.Sprint("in life ", life))
	commit(t, b, fmt.Sprint("of life ", life), "codec-lz4", 0, int64(life), "new")
	cl := newClient(t, b.Addr)
	defer cl.Close()
	if life > 1 {
		resp, err := kadm.NewClient(cl).DeleteTopics(context.Background(), fmt.Sprintf("of-life-%d", life-1))
		if err == nil {
			err = resp.Error()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if b.offers(t, kmsg.EndTxn) {
		if life == 1 {
			adm := kadm.NewClient(cl)
			topics, err := adm.ListTopics(context.Background(), "transactions")
			if err != nil || !topics.Has("transactions") || topics["transactions"].Err != nil {
				fillTransactions(t, b)
			}
		}
		w := newClient(t, b.Addr, kgo.TransactionalID("writer"), kgo.TransactionTimeout(14*time.Minute),
			kgo.RecordPartitioner(kgo.ManualPartitioner()))
		defer w.Close()
		transact(t, w, from, kgo.TryCommit)
		transact(t, w, from+10, kgo.TryAbort)
	}
}

// offers reports whether the broker advertises an API.
func (b *broker) offers(t *testing.T, key kmsg.Key) bool {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(context.Background(), cl)
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range resp.ApiKeys {
		if k.ApiKey == int16(key) {
			return true
		}
	}
	return false
}
