package compat_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// connect returns the command line that runs a Kafka Connect or MirrorMaker class with the given
// settings.
func connect(t *testing.T, class string, settings ...string) []string {
	t.Helper()
	path := jars(t, "connect-mirror", toolsVersion) + string(os.PathListSeparator) +
		jars(t, "connect-file", toolsVersion)
	return append(javaClass{jars: path, name: "org.apache.kafka.connect." + class}.process(t),
		connectProperties(t, settings))
}

// connectProperties writes a properties file and returns its path.
func connectProperties(t *testing.T, settings []string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "connect.properties")
	if err := os.WriteFile(file, []byte(strings.Join(settings, "\n")), 0o644); err != nil {
		t.Fatal(err)
	}
	return file
}

// A Kafka Connect worker, which stores its configs, offsets and status in topics, copies a file
// into a topic in transactions and the topic into another file. After a restart it resumes where it
// stopped.
func TestKafkaConnect(t *testing.T) {
	fullOnly(t)
	b := newBroker(t, fastGroupSettings...)
	dir := t.TempDir()
	rest := testbed.FreeAddr(t)
	worker := connect(t, "cli.ConnectDistributed",
		"bootstrap.servers="+b.Addr,
		"group.id=workers",
		"listeners=http://"+rest,
		"exactly.once.source.support=enabled",
		"offset.flush.interval.ms=500",
		"key.converter=org.apache.kafka.connect.storage.StringConverter",
		"value.converter=org.apache.kafka.connect.storage.StringConverter",
		"config.storage.topic=configs",
		"offset.storage.topic=offsets",
		"status.storage.topic=states",
		"plugin.discovery=service_load",
		"config.storage.replication.factor=1",
		"offset.storage.replication.factor=1",
		"status.storage.replication.factor=1",
		"offset.storage.partitions=3")
	from := filepath.Join(dir, "from")
	to := filepath.Join(dir, "to")
	lines := func(n int) string {
		var text strings.Builder
		for i := range n {
			fmt.Fprintf(&text, "line %d\n", i)
		}
		return text.String()
	}
	write := func(n int) {
		t.Helper()
		if err := os.WriteFile(from, []byte(lines(n)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	arrive := func(n int) {
		t.Helper()
		wait.For(t, "the lines in the sink's file", func() error {
			got, err := os.ReadFile(to)
			if err == nil && string(got) != lines(n) {
				err = fmt.Errorf("%d of %d bytes have come", len(got), len(lines(n)))
			}
			return err
		})
	}
	write(1000)
	p := launch(t, worker[0], worker[1:]...)
	for name, settings := range map[string]map[string]string{
		"source": {
			"connector.class":      "org.apache.kafka.connect.file.FileStreamSourceConnector",
			"file":                 from,
			"topic":                "lines",
			"transaction.boundary": "poll",
		},
		"sink": {
			"connector.class":                     "org.apache.kafka.connect.file.FileStreamSinkConnector",
			"file":                                to,
			"topics":                              "lines",
			"consumer.override.auto.offset.reset": "earliest",
		},
	} {
		config, err := json.Marshal(settings)
		if err != nil {
			t.Fatal(err)
		}
		wait.For(t, "the creation of the connector", func() error {
			return put("http://"+rest+"/connectors/"+name+"/config", config)
		})
	}
	arrive(1000)
	testbed.Stop(t, p)
	write(1500)
	launch(t, worker[0], worker[1:]...)
	arrive(1500)
}

// put sends a JSON document and returns an error unless it is accepted.
func put(url string, body []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		said, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("%s: %s %s", url, resp.Status, said)
	}
	return nil
}

// mirrorOnPage returns the MirrorMaker configuration from from-kafka.md, adapted to two single-node
// clusters.
func mirrorOnPage(t *testing.T, from, to string) string {
	t.Helper()
	page, err := os.ReadFile("../docs/users/from-kafka.md")
	if err != nil {
		t.Fatal(err)
	}
	_, file, _ := strings.Cut(string(page), "```properties mirror\n")
	file, _, ok := strings.Cut(file, "```")
	if !ok {
		t.Fatal("the page has no file for MirrorMaker")
	}
	return strings.NewReplacer("kafka-1:9092,kafka-2:9092",
		from, "node-1:9092,node-2:9092", to, "replication.factor=3", "replication.factor=1").Replace(file)
}

// Ottla and MirrorMaker 2 each copy topics with every codec, and a group's committed offsets, from
// Apache Kafka. This is the documented migration path.
func TestMirrorMaker(t *testing.T) {
	fullOnly(t)
	t.Run("ottla", func(t *testing.T) {
		testMirroring(t, func(settings ...string) []string {
			return []string{testbed.Ottla(t), "connect", "mirror", connectProperties(t, settings)}
		})
	})
	t.Run("java", func(t *testing.T) {
		testMirroring(t, func(settings ...string) []string { return connect(t, "mirror.MirrorMaker", settings...) })
	})
}

func testMirroring(t *testing.T, command func(settings ...string) []string) {
	t.Helper()
	kafka := newBrokerOf(t, "kafka")
	ottla := newBroker(t)
	rs := fixture()
	var topics []string
	for _, codec := range codecs {
		kafka.createTopic(t, "moving-"+codec, fixturePartitions)
		topics = append(topics, "moving-"+codec+"="+codec)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	admin := newClient(t, kafka.Addr)
	defer admin.Close()
	awaitCoordinators(t, admin)
	// Aborted records are not copied.
	txn := newClient(t, kafka.Addr, kgo.TransactionalID("aborted"), kgo.DefaultProduceTopic("moving-none"))
	defer txn.Close()
	if err := txn.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := txn.ProduceSync(ctx, kgo.StringRecord("aborted")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if err := txn.EndTransaction(ctx, kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	goPeer{}.produce(t, kafka.Addr, "", rs, topics)

	// The group has consumed all of partition 1. MirrorMaker can translate only offsets that it has
	// copied, and the translated offset may lag by a few records.
	read := endOffsets(t, kafka.Addr, "moving-none")[1]
	var at kadm.Offsets
	at.AddOffset("moving-none", 1, read, -1)
	if err := kadm.NewClient(admin).CommitAllOffsets(ctx, "readers", at); err != nil {
		t.Fatal(err)
	}

	mirror := command(mirrorOnPage(t, kafka.Addr, ottla.Addr), "plugin.discovery=service_load",
		"checkpoints.topic.replication.factor=1",
		"heartbeats.topic.replication.factor=1",
		"offset-syncs.topic.replication.factor=1",
		"offset.storage.replication.factor=1",
		"status.storage.replication.factor=1",
		"config.storage.replication.factor=1",
		"offset.storage.partitions=3",
		"sync.group.offsets.interval.seconds=1", "emit.checkpoints.interval.seconds=1", "offset.lag.max=0")
	launch(t, mirror[0], mirror[1:]...)
	cl := newClient(t, ottla.Addr)
	defer cl.Close()
	wait.Within(t, 3*time.Minute, "the mirrored records", func() error {
		for _, codec := range codecs {
			ends, err := listEnds(ctx, cl, "moving-"+codec)
			if err != nil {
				return err
			}
			var n int64
			for _, end := range ends {
				n += end
			}
			if n != int64(len(rs)) {
				return fmt.Errorf("moving-%s has %d of %d records", codec, n, len(rs))
			}
		}
		return nil
	})
	dir := t.TempDir()
	var names []string
	for _, codec := range codecs {
		names = append(names, "moving-"+codec)
	}
	goPeer{[]kgo.Opt{kgo.DisableFetchSessions()}}.consume(t, ottla.Addr, dir, names)
	for _, name := range names {
		got, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		if d := difference(string(got), fixtureRead(rs)); d != "" {
			t.Errorf("%s: %s", name, d)
		}
	}
	wait.For(t, "the translated offsets", func() error {
		offsets, err := kadm.NewClient(cl).FetchOffsets(ctx, "readers")
		if err != nil {
			return err
		}
		if o, ok := offsets.Lookup("moving-none", 1); !ok || o.At < 1 || o.At > read {
			return fmt.Errorf("the group is at %v (known: %v), was at %d", o.At, ok, read)
		}
		return nil
	})
}
