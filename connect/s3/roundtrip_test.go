package s3

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/schemaconvert"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
	"ottla.dev/ottla/ottlatest/registrytest"
)

const (
	tripRecords    = 100_000
	tripPartitions = 4
)

// orders returns records with tombstones, missing keys, binary headers, and timestamps that are out of order.
func orders(topic string, encode func(id int64, region string) []byte) []*kgo.Record {
	start := time.Now().Add(-24 * time.Hour).Truncate(time.Millisecond)
	records := make([]*kgo.Record, tripRecords)
	for i := range records {
		r := &kgo.Record{
			Topic:     topic,
			Partition: int32(i % tripPartitions),
			Timestamp: start.Add(time.Duration(i*7919%tripRecords) * time.Millisecond),
			Key:       fmt.Append(nil, "order-", i%5000),
			Value:     encode(int64(i), []string{"EU", "N/A", "US"}[i%3]),
			Headers: []kgo.RecordHeader{
				{Key: "branch", Value: fmt.Appendf(nil, "%05d", i%1000)},
				{Key: "trace", Value: binary.BigEndian.AppendUint64(nil, uint64(i)*0x9e3779b97f4a7c15)},
				{Key: "branch"},
				{Key: "text", Value: []byte([]string{"1.10", "TRUE", "null", " [1, 2]", "1e3"}[i%5])},
			}[:1+i%7%4],
		}
		switch i % 101 {
		case 1:
			r.Value = nil
		case 2:
			r.Key = nil
		}
		records[i] = r
	}
	return records
}

// TestArchiveAndRestoreThroughKills kills the worker twice while the sink writes, and twice while the source reads.
func TestArchiveAndRestoreThroughKills(t *testing.T) {
	store := testbed.StartS3(t)
	cluster := registrytest.NewCluster(t, ottlatest.Property("group.min.session.timeout.ms", "1000"))
	bootstrap := cluster.Bootstrap()[0]
	props := testbed.WorkerProperties(bootstrap, "connect")
	props["session.timeout.ms"] = "1500"
	props["heartbeat.interval.ms"] = "300"
	worker := testbed.StartWorker(t, testbed.Ottla(t), props)
	for _, format := range []string{"Json", "Avro", "Parquet"} {
		t.Run(format, func(t *testing.T) {
			trip := &trip{rig: newRig(t, store), worker: worker, bootstrap: bootstrap, topic: strings.ToLower(format)}
			records := trip.produce(format, cluster.RegistryURL())
			trip.start("sink", map[string]string{
				"connector.class": "S3SinkConnector", "topics": trip.topic, "format.class": format + "Format",
				"store.kafka.keys": "true", "store.kafka.headers": "true",
				"keys.format.class": format + "Format", "headers.format.class": format + "Format",
				"partitioner.class": "FieldPartitioner", "partition.field.name": "region",
				"flush.size": "3000", "rotate.schedule.interval.ms": "1000",
			})
			trip.killTwice(http.MethodPut)
			trip.start("source", map[string]string{
				"connector.class": "S3SourceConnector", "topic": "${topic}-copy", "s3.poll.interval.ms": "200",
			})
			trip.killTwice(http.MethodGet)
			trip.compare(trip.topic+"-copy", records)

			began := time.Now()
			trip.start("again", map[string]string{"connector.class": "S3SourceConnector", "topic": "${topic}-again"})
			trip.compare(trip.topic+"-again", records)
			t.Logf("without kills, restored and compared %.0f records/s", tripRecords/time.Since(began).Seconds())
			for _, name := range []string{"sink", "source", "again"} {
				worker.Do("DELETE", "/connectors/"+trip.topic+"-"+name, nil, nil)
			}
		})
	}
}

// A trip is the way of one topic to a bucket and back.
type trip struct {
	*rig
	worker           *testbed.Worker
	bootstrap, topic string
}

// produce fills the topic, and adds its converters to the config.
func (t *trip) produce(format, registry string) []*kgo.Record {
	delete(t.config, "format.class")
	delete(t.config, "flush.size")
	maps.Copy(t.config, map[string]string{
		"tasks.max": "2", "key.converter": "StringConverter",
		"value.converter": "JsonConverter", "value.converter.schemas.enable": "false",
	})
	// JsonConverter orders members as Java's HashMap does.
	encode := func(id int64, region string) []byte { return fmt.Appendf(nil, `{"id":%d,"region":%q}`, id, region) }
	if format != "Json" {
		plugin := schemaconvert.Plugins().Converters[0]
		delete(t.config, "value.converter.schemas.enable")
		t.config["value.converter"] = plugin.Class
		t.config["value.converter.schema.registry.url"] = registry
		converter := connecttest.New(t, plugin, map[string]string{"schema.registry.url": registry})
		schema := record("Order", "id", of(connect.TypeInt64), nil, "region", of(connect.TypeString), nil,
			"price", connect.DecimalSchema(2), nil, "at", connect.TimestampSchema().AsOptional(), nil).Schema
		encode = func(id int64, region string) []byte {
			price, err := connect.ParseDecimal(fmt.Sprint(id, ".10"))
			t.check(err)
			value := &connect.Struct{Schema: schema, Values: []any{id, region, price, time.UnixMilli(id).UTC()}}
			data, err := converter.Encode(t.Context(), connect.Target{Topic: t.topic}, schema, value)
			t.check(err)
			return data
		}
	}
	records := orders(t.topic, encode)
	client := testbed.Client(t, t.bootstrap, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	_, err := kadm.NewClient(client).CreateTopic(t.Context(), tripPartitions, 1, nil, t.topic)
	t.check(err)
	t.check(client.ProduceSync(t.Context(), records...).FirstErr())
	return records
}

func (t *trip) start(name string, config map[string]string) {
	maps.Copy(config, t.config)
	t.worker.Do("PUT", "/connectors/"+t.topic+"-"+name+"/config", config, nil)
}

// killTwice kills the worker during requests for objects, whose responses the worker never gets.
func (t *trip) killTwice(method string) {
	for _, count := range []int{100, 70} {
		requests := 0
		t.faults(func(req *http.Request) fault {
			if req.Method != method || !strings.Contains(req.URL.Path, "+") {
				return pass
			}
			if requests++; requests == count {
				return storedStalled
			}
			return pass
		})
		wait.Within(t, time.Minute, "the connector makes progress", func() error {
			t.mu.Lock()
			defer t.mu.Unlock()
			if requests < count {
				return fmt.Errorf("%d requests of %d; %s", requests, count, t.worker.Tail())
			}
			return nil
		})
		t.worker.Kill()
		t.faults(nil)
		t.worker.Start()
	}
}

// compare reads the committed records of a copy, which must equal the originals in each partition.
func (t *trip) compare(topic string, originals []*kgo.Record) {
	client := testbed.Client(t, t.bootstrap, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.MetadataMinAge(50*time.Millisecond), kgo.MetadataMaxAge(100*time.Millisecond))
	var seen [tripPartitions]int
	total := 0
	wait.Within(t, time.Minute, "all records are restored", func() error {
		for r := range client.PollFetches(nil).RecordsAll() { //nolint:staticcheck // without a context, it does not wait
			i := seen[r.Partition]*tripPartitions + int(r.Partition)
			if i >= len(originals) {
				t.Fatalf("partition %d has too many records", r.Partition)
			}
			want := originals[i]
			if !bytes.Equal(r.Key, want.Key) || !reflect.DeepEqual(r.Value, want.Value) ||
				!r.Timestamp.Equal(want.Timestamp) || !reflect.DeepEqual(r.Headers, want.Headers) {
				t.Fatalf("record %d is\n%q %q %q at %v, want\n%q %q %q at %v", i,
					r.Key, r.Value, r.Headers, r.Timestamp, want.Key, want.Value, want.Headers, want.Timestamp)
			}
			seen[r.Partition]++
			total++
		}
		if total < len(originals) {
			return fmt.Errorf("%d of %d; %s", total, len(originals), t.worker.Tail())
		}
		return nil
	})
	client.Close()
}
