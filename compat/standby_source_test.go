package compat_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// zooKeeperVersion is that of the oldest source that the tests try.
const zooKeeperVersion = "2.8.2"

// A standby whose user may only read and describe copies Apache Kafka over SASL and TLS. With more rights, it also
// follows the configs and the ACLs.
func TestStandbyOfSecuredKafka(t *testing.T) {
	fullOnly(t)
	source, login := newSecuredSource(t)
	m := mirroredPair{source, newBrokerOf(t, "ottla", withAuthorizer, "super.users=User:ANONYMOUS")}
	topics := append(fillSource(t, source), tierTopic)
	fillTiered(t, source)
	create := "standby create kafka --execute --source-config " + login

	const grant = "acl add --principal User:standby --operation "
	source.command(t, 0, grant+"describe --topic * --group *")
	source.command(t, 0, grant+"read --prefix --topic codec-")
	source.awaitOutput(t, 0, "acl list --principal User:standby", "codec-")
	mustContain(t, m.standby.command(t, problemCode, create), "topic compacted: the source denies the right Read")
	mustContain(t, m.standby.command(t, 0, "standby status"), "no standby")

	source.command(t, 0, grant+"read --topic *")
	m.standby.awaitOutput(t, 0, create, "denies DescribeConfigs", "keeps copying")
	m.mustFollow(t, topics)

	// The mirror does not know that its source compacts, and keeps all records.
	fillKeys(t, source, 1)
	m.awaitBounds(t, "compacted")
	m.standby.command(t, 0, "standby verify kafka")

	source.command(t, 0, grant+"describe-configs --topic *")
	source.command(t, 0, grant+"describe,describe-configs --cluster")
	const annas = " --principal User:anna --operation read --topic "
	source.command(t, 0, "acl add"+annas+"codec-gzip --group nobody")
	source.command(t, 0, "acl add --deny"+annas+"compacted")
	m.awaitSame(t, "acl list --principal User:anna", "compacted")
	m.standby.awaitOutput(t, 0, "config describe topic compacted", "cleanup.policy\tcompact\t")
	source.command(t, 0, "acl remove"+annas+"codec-gzip")
	alterTopic(t, source, "codec-lz4", "retention.bytes", "123456789")

	m.mustFindAChangedBatch(t)
	m.awaitSame(t, "acl list --principal User:anna", "compacted")
	m.standby.awaitOutput(t, 0, "config describe topic codec-lz4", "retention.bytes\t123456789\t")
	m.mustKeepARecreatedTopic(t, true)
}

// A standby copies a cluster with ZooKeeper and old message formats, with and without topic IDs, and takes over from it.
func TestStandbyOfKafkaWithZooKeeper(t *testing.T) {
	fullOnly(t)
	for _, protocol := range []string{"2.8", "2.7"} { // 2.8 has introduced topic IDs
		t.Run("protocol="+protocol, func(t *testing.T) {
			t.Parallel()
			source := newZooKeeperSource(t, "inter.broker.protocol.version="+protocol,
				"log.message.format.version="+protocol)
			m := mirroredPair{source, newBrokerOf(t, "ottla")}
			topics := fillSource(t, source)
			old := fillOldFormats(t, source)
			m.standby.command(t, 0, "standby create kafka --execute --source "+source.Addr)
			m.mustBeEqualInJava(t, old...) // franz-go reports other timestamps for the old formats
			m.mustFollow(t, topics)
			m.standby.awaitOutput(t, 0, "config describe topic compacted", "cleanup.policy\tcompact\t")
			m.mustFindAChangedBatch(t)
			m.mustKeepARecreatedTopic(t, protocol == "2.8")

			m.standby.command(t, 0, "standby promote kafka --execute")
			for _, b := range []*broker{source, m.standby} {
				produceSome(t, b, "codec-none", 2000, 1, kgo.NoCompression())
			}
			m.mustBeEqual(t, "codec-none")
			m.standby.awaitOutput(t, problemCode, "standby status kafka", "1 later offset")
		})
	}
}

// newSecuredSource starts Apache Kafka with tiered storage. It returns the client properties of the user standby, who
// has no rights yet.
func newSecuredSource(t *testing.T) (_ *broker, login string) {
	t.Helper()
	dir := t.TempDir()
	tls := filepath.Join(dir, "tls")
	output(t, testbed.CoreOttla(t), "tls", "init", tls, "--node", "node=localhost,127.0.0.1")
	c := newApplyCluster(t, "kafka", slices.Concat(interopSettings, tierProperties(
		smallCleaner,
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,LOGIN:SASL_SSL,CONTROLLER:PLAINTEXT",
		"ssl.keystore.type=PEM",
		"ssl.keystore.location="+tls+"/node.pem",
		"offsets.topic.replication.factor=1",
		"offsets.topic.num.partitions=2",
		"transaction.state.log.replication.factor=1",
		"transaction.state.log.num.partitions=2",
		"transaction.state.log.min.isr=1",
	), kafkaTierProperties(t, filepath.Join(dir, "store")))...)
	const password = "a secret"
	user := kadm.UpsertSCRAM{User: "standby", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: password}
	altered, err := c.adminClient(t).AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user})
	if err != nil || !altered.Ok() {
		t.Fatalf("%+v, %v", altered, err)
	}
	login = filepath.Join(dir, "standby.properties")
	properties := fmt.Sprintf(`bootstrap.servers=%s
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=%s/ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="standby" password=%q;
`, c.login, tls, password)
	if err := os.WriteFile(login, []byte(properties), 0o600); err != nil {
		t.Fatal(err)
	}
	return c.broker, login
}

// newZooKeeperSource starts ZooKeeper and one broker.
func newZooKeeperSource(t *testing.T, extra ...string) *broker {
	t.Helper()
	server := func(class, properties string) []string {
		main := javaClass{jars: jars(t, "kafka_2.13", zooKeeperVersion), own: t.TempDir(), name: class}
		return append(main.process(t), properties)
	}
	zk := process.NewNode(t.TempDir(), testbed.FreeAddr(t))
	host, port, _ := strings.Cut(zk.Addr, ":")
	err := zk.Configure("dataDir="+zk.Data, "clientPortAddress="+host, "clientPort="+port, "admin.enableServer=false",
		"preAllocSize=1024", "maxSessionTimeout=120000")
	if err != nil {
		t.Fatal(err)
	}
	zk.Command = server("org.apache.zookeeper.server.ZooKeeperServerMain", zk.Properties)
	testbed.StartNodes(t, zk)
	zk.AwaitListener(t, zk.Addr)

	b := newNode(t, "kafka", testbed.FreeAddr(t))
	b.configure(t, slices.Concat(interopSettings, []string{
		smallCleaner,
		"broker.id=1",
		"zookeeper.connect=" + zk.Addr,
		"zookeeper.session.timeout.ms=120000",
		"listeners=PLAINTEXT://" + b.Addr,
		"log.dirs=" + b.Data,
		"offsets.topic.replication.factor=1",
		"offsets.topic.num.partitions=2",
		"transaction.state.log.replication.factor=1",
		"transaction.state.log.num.partitions=2",
		"transaction.state.log.min.isr=1",
	}, extra)...)
	b.launchWith(t, server("kafka.Kafka", b.Properties)...)
	b.awaitServing(t)
	return b
}

// fillSource creates topics with each kind of history, and returns their names.
func fillSource(t *testing.T, b *broker) (topics []string) {
	t.Helper()
	create := func(name string, partitions int32, settings ...string) {
		b.createTopic(t, name, partitions, settings...)
		topics = append(topics, name)
	}
	for _, codec := range codecs {
		create("codec-"+codec, fixturePartitions)
		produceFixture(t, b, "codec-"+codec, codecOf(codec))
	}
	create("append-time", 1, "message.timestamp.type=LogAppendTime", "compression.type=lz4")
	produceWords(t, b, "append-time", "a b c")
	create("deleted-records", 1)
	produceWords(t, b, "deleted-records", "a b c")
	produceWords(t, b, "deleted-records", "d e f g h")
	deleteRecords(t, b, "deleted-records", 5)
	create("recreated", 1)
	produceWords(t, b, "recreated", "first life")

	create("transactions", 2)
	cl := newClient(t, b.Addr, kgo.TransactionalID("writer"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer cl.Close()
	for i, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryAbort, kgo.TryCommit} {
		transact(t, cl, 10*i, end)
	}

	create("compacted", 1, "cleanup.policy=compact", "segment.ms=30000", "min.cleanable.dirty.ratio=0")
	aborted := openTransaction(t, b, "compacted", "aborted")
	if err := clienttest.End(t.Context(), aborted, kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	fillKeys(t, b, 0)
	commit(t, b, "nobody", "codec-gzip", 1, 17, "said so")
	return topics
}

// fillKeys overwrites and deletes keys of the topic compacted, and waits until it has only the last record of each.
func fillKeys(t *testing.T, b *broker, pass int) {
	t.Helper()
	const rounds = 6
	for round := range rounds {
		var records []*kgo.Record
		for key := round % 2; key < compactKeys; key += 1 + round/2 {
			r := interopRecord("compacted", key, fmt.Sprint("key-", key), fmt.Sprint("round ", round))
			r.Timestamp = time.Now()
			if round == rounds-1 {
				r.Value = nil
			}
			records = append(records, r)
		}
		produceAll(t, b, records, kgo.ProducerBatchCompression(kgo.Lz4Compression()))
	}
	// A timestamp beyond segment.ms starts a segment, which lets the cleaner at the earlier ones.
	last := interopRecord("compacted", 0, fmt.Sprint("pass-", pass), "end")
	last.Timestamp = time.Now().Add(time.Duration(pass+1) * time.Minute)
	produceAll(t, b, []*kgo.Record{last})
	wait.For(t, "compaction", func() error {
		records := slices.DeleteFunc(readPartition(t, b, "compacted"), func(r *kgo.Record) bool {
			return !bytes.HasPrefix(r.Key, []byte("key-")) && string(r.Key) != "aborted"
		})
		if len(records) != compactKeys {
			return fmt.Errorf("%d records are left of %d keys", len(records), compactKeys)
		}
		return nil
	})
}

// fillOldFormats creates topics with messages of the formats v0 and v1, and returns their names.
func fillOldFormats(t *testing.T, b *broker) (topics []string) {
	t.Helper()
	write := func(topic string, codec kgo.CompressionCodec) {
		records := fixture()[:20]
		for _, r := range records {
			r.Topic = topic
			r.Partition = 0
			r.Headers = nil
		}
		produceAll(t, b, records, kgo.DisableIdempotentWrite(), kgo.ProducerBatchCompression(codec))
	}
	for topic, settings := range map[string][]string{
		"v0":             {"message.format.version=0.9.0"},
		"v1":             {"message.format.version=0.10.2"},
		"v1-append-time": {"message.format.version=0.10.2", "message.timestamp.type=LogAppendTime"},
	} {
		b.createTopic(t, topic, 1, settings...)
		for _, codec := range []string{"gzip", "none", "snappy", "lz4"} {
			write(topic, codecOf(codec))
		}
		deleteRecords(t, b, topic, 3) // inside a compressed message
		topics = append(topics, topic)
	}
	alterTopic(t, b, "v1", "message.format.version", "0.11.0")
	write("v1", kgo.GzipCompression())
	return topics
}

// mustFollow compares the first copy, and then changes the source.
func (m mirroredPair) mustFollow(t *testing.T, topics []string) {
	t.Helper()
	m.awaitGroups(t, "nobody")
	open := openTransaction(t, m.source, "transactions", "open")
	produceSome(t, m.source, "transactions", 500, 3, kgo.NoCompression())
	m.mustBeEqual(t, topics...)
	m.standby.command(t, 0, "standby verify kafka")
	if err := clienttest.End(t.Context(), open, kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	deleteRecords(t, m.source, "deleted-records", 7)
	m.source.createTopic(t, "later", 2)
	produceWords(t, m.source, "later", "a b")
	commit(t, m.source, "nobody", "later", 0, 1, "")
	m.awaitGroups(t, "nobody")
	m.mustBeEqual(t, "transactions", "deleted-records", "later")
	m.standby.awaitOutput(t, 0, "standby status kafka")
}

// awaitSame waits until a command line prints the same for both clusters, including a part.
func (m mirroredPair) awaitSame(t *testing.T, line, part string) {
	t.Helper()
	m.source.awaitOutput(t, 0, line, part)
	wait.Within(t, standbyTimeout, line, func() error {
		want, _ := m.source.tryCommand(t, strings.Fields(line)...)
		if got, _ := m.standby.tryCommand(t, strings.Fields(line)...); got != want {
			return fmt.Errorf("got\n%swant\n%s", got, want)
		}
		return nil
	})
}

// mustFindAChangedBatch changes one value in the standby's log, with a valid CRC.
func (m mirroredPair) mustFindAChangedBatch(t *testing.T) {
	t.Helper()
	const topic = "codec-none"
	produceSome(t, m.source, topic, 1000, 3, kgo.NoCompression())
	m.awaitBounds(t, topic)
	m.standby.stop(t)
	segment := filepath.Join(m.standby.Data, topic+"-0", "00000000000000000000.log")
	data, err := os.ReadFile(segment)
	if err != nil {
		t.Fatal(err)
	}
	offset := changeValue(t, data, "value 1000")
	if err := os.WriteFile(segment, data, 0o644); err != nil {
		t.Fatal(err)
	}
	m.standby.start(t)
	m.standby.awaitOutput(t, problemCode, "standby verify kafka",
		fmt.Sprintf("%s-0, offset %d: the records differ", topic, offset), "found 1 difference;")
	m.standby.command(t, 0, "standby resync kafka --all --execute --topics "+topic)
	m.standby.awaitOutput(t, 0, "standby verify kafka")
	m.mustBeEqual(t, topic)
}

// changeValue changes the first batch of a segment that contains a text, and returns its offset.
func changeValue(t *testing.T, segment []byte, text string) int64 {
	t.Helper()
	const (
		lengthAt = 8
		crcAt    = 17
		crcEnd   = 21
	)
	for len(segment) > 0 {
		b := segment[:batch.LengthEnd+int(binary.BigEndian.Uint32(segment[lengthAt:]))]
		if at := bytes.Index(b, []byte(text)); at >= 0 {
			b[at]++
			binary.BigEndian.PutUint32(b[crcAt:], crc32.Checksum(b[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
			return int64(batch.Batch(b).BaseOffset())
		}
		segment = segment[len(b):]
	}
	t.Fatalf("the segment lacks %q", text)
	return 0
}

// mustKeepARecreatedTopic replaces a topic with a longer one, while the standby cannot see that it is missing.
func (m mirroredPair) mustKeepARecreatedTopic(t *testing.T, hasTopicIDs bool) {
	t.Helper()
	const topic = "recreated"
	const stall = 3 * time.Second // after a shorter one, the copy of a source before Kafka 3.1 is not compared again
	m.standby.awaitOutput(t, 0, "standby status kafka")
	adm := m.source.adminClient(t)
	m.standby.Pause()
	paused := time.Now()
	if _, err := adm.DeleteTopic(t.Context(), topic); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "the new topic", func() error {
		_, err := adm.CreateTopic(t.Context(), 1, 1, nil, topic)
		return err
	})
	produceWords(t, m.source, topic, "a second and longer life")
	wait.Until(t, "the pause to count as a stall", func() bool { return time.Since(paused) > stall })
	m.standby.Resume()
	earlier := topic
	if hasTopicIDs {
		earlier = "earlier"
		m.standby.awaitOutput(t, 0, "standby status kafka", "the source has created "+topic+" again")
		m.standby.command(t, 0, "topic undelete "+topic+" --as "+earlier)
	} else { // the new topic looks like a log that has lost records
		m.standby.awaitOutput(t, problemCode, "standby status kafka", topic+":0\tstopped")
	}
	if kept := readPartition(t, m.standby, earlier); len(kept) != 2 || string(kept[0].Value) != "first" {
		t.Errorf("the mirror has %v", showRecords(kept...))
	}
	m.standby.command(t, 0, "standby resync kafka --no-save --execute")
	m.mustBeEqual(t, topic)
	m.standby.awaitOutput(t, 0, "standby status kafka")
}
