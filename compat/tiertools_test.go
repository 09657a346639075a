package compat_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/testbed"
)

// Kafka's tools and its Java consumer give the same answers about a tiered topic on Ottla as on Apache Kafka
// with the storage plugin of its own tests.
func TestTieredTools(t *testing.T) {
	fullOnly(t)
	kafka := startPeer(t, "kafka", append(tierProperties(quickIdle), kafkaTierProperties(t, "(folder)/store")...)...)
	ottla := startPeer(t, "ottla", tierProperties(quickIdle, "ottla.tier.url=file://(folder)/store")...)
	for _, p := range []*peerBroker{kafka, ottla} {
		fillTiered(t, p.broker)
	}

	const (
		offsets = "GetOffsetShell --bootstrap-server $broker --topic tiered --time "
		consume = "consumer.ConsoleConsumer --bootstrap-server $broker --topic tiered --partition 0 " +
			"--formatter-property print.offset=true --formatter-property print.key=true " +
			"--formatter-property print.value=false --timeout-ms 30000 "
		alter = "ConfigCommand --bootstrap-server $broker --alter --topic tiered --add-config "
	)
	queries := []string{consume + "--offset earliest --max-messages 12"}
	for _, at := range []string{"earliest", "latest", "earliest-local", "latest-tiered", "-6"} {
		queries = append(queries, offsets+at)
	}
	for _, record := range []int{0, 4, 15} {
		queries = append(queries, offsets+fmt.Sprint(tieredTime(record).UnixMilli()))
	}
	compareTools(t, kafka, ottla, append(queries,
		consume+"--offset 0 --max-messages 15 --isolation-level read_committed",
		consume+"--offset 7 --max-messages 3",
	))
	if got := ottla.tool(t, offsets+"earliest-local"); !strings.Contains(
		got, fmt.Sprint("tiered:0:", tieredLocalStart),
	) {
		t.Errorf("the comparison was not of remote records: %s", got)
	}

	// The last marker has the greatest timestamp. Apache Kafka looks only in its local segments.
	for p, want := range map[*peerBroker]int{kafka: tieredLocalStart, ottla: tieredLocalStart - 1} {
		if got := p.tool(t, offsets+"max-timestamp"); got != fmt.Sprint("tiered:0:", want) {
			t.Errorf("the greatest timestamp on %s: got %s, want offset %d", p.kind, got, want)
		}
	}

	deletion := filepath.Join(t.TempDir(), "deletion.json")
	text := `{"version":1,"partitions":[{"topic":"tiered","partition":0,"offset":5}]}`
	if err := os.WriteFile(deletion, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	compareTools(t, kafka, ottla, []string{
		"DeleteRecordsCommand --bootstrap-server $broker --offset-json-file " + deletion,
	})
	compareTools(t, kafka, ottla, queries)

	// The messages are each broker's own; the exception is what programs see.
	for _, command := range []string{
		alter + "cleanup.policy=compact",
		alter + "retention.ms=1000,local.retention.ms=2000",
		alter + "remote.storage.enable=false",
		alter + "remote.log.copy.disable=true",
	} {
		for _, p := range []*peerBroker{kafka, ottla} {
			if got := p.tool(t, command); !strings.Contains(got, "InvalidConfigurationException") {
				t.Errorf("%s on %s: %s", command, p.kind, got)
			}
		}
	}
}

// testPlugin returns the class path of Apache Kafka's LocalTieredStorage.
func testPlugin(t *testing.T) string {
	dir := installed(t, "kafka-storage-fixtures-"+serverVersion, func(into string) error {
		return fetch(testbed.Program(t, "mvn"), "-q", "-B", "dependency:copy", "-DoutputDirectory="+into,
			"-Dartifact=org.apache.kafka:kafka-storage:"+serverVersion+":jar:test-fixtures")
	})
	return filepath.Join(dir, "*")
}

// tieredLocalStart is the offset of the last record of fillTiered, which begins the active segment.
const tieredLocalStart = 24

// tieredTime returns the timestamp of a record of fillTiered. One in the middle is out of order.
func tieredTime(record int) time.Time {
	const newest = 9
	if record == newest {
		record = 1000
	}
	return time.Date(2020, time.January, 1, 0, 0, record, 0, time.UTC)
}

// fillTiered writes six transactions of three records, of which the second is aborted, and one more record.
// It waits until only that one is local. Each record is a batch, so both kinds of broker roll at the same offsets.
func fillTiered(t *testing.T, b *broker) {
	const (
		segmentBytes = 1 << 20
		valueBytes   = 200_000
	)
	b.createTopic(t, tierTopic, 1,
		"remote.storage.enable=true", fmt.Sprint("segment.bytes=", segmentBytes), "local.retention.bytes=1")
	plain := kgo.ProducerBatchCompression(kgo.NoCompression())
	cl := newClient(t, b.Addr, plain, kgo.TransactionalID("filler"))
	defer cl.Close()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", b.kind, err)
		}
	}
	record := func(number, size int) *kgo.Record {
		key := []byte(strconv.Itoa(number))
		return &kgo.Record{Topic: tierTopic, Key: key, Value: make([]byte, size), Timestamp: tieredTime(number)}
	}
	for transaction := range 6 {
		check(cl.BeginTransaction())
		for i := range 3 {
			check(cl.ProduceSync(t.Context(), record(3*transaction+i, valueBytes)).FirstErr())
		}
		check(clienttest.End(t.Context(), cl, transaction != 1))
	}
	awaitRecords(t, b.Addr, tierTopic, tieredLocalStart) // the last marker
	last := newClient(t, b.Addr, plain)
	defer last.Close()
	check(last.ProduceSync(t.Context(), record(18, 4*valueBytes)).FirstErr())
	awaitLocalStarts(t, kadm.NewClient(last), map[int32]int64{0: tieredLocalStart - 1})
}

// kafkaTierProperties make Apache Kafka keep its remote segments in a directory.
func kafkaTierProperties(t *testing.T, dir string) []string {
	t.Helper()
	return []string{
		"remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
		"remote.log.storage.manager.class.path=" + testPlugin(t),
		"rsm.config.dir=" + dir,
		"remote.log.metadata.manager.listener.name=PLAINTEXT",
		"rlmm.config.remote.log.metadata.topic.replication.factor=1",
		"rlmm.config.remote.log.metadata.topic.min.isr=1",
		"rlmm.config.remote.log.metadata.topic.num.partitions=1",
	}
}
