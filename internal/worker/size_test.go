package worker_test

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

// noise returns texts of 10 kB that hardly compress.
func noise(n int) (values []string) {
	random := rand.NewChaCha8([32]byte{})
	b := make([]byte, 5000)
	for range n {
		random.Read(b)
		values = append(values, hex.EncodeToString(b))
	}
	return values
}

func (r *rig) createTopic(name, maxMessageBytes string) {
	r.Helper()
	_, err := r.admin.CreateTopic(r.Context(), 1, 1,
		map[string]*string{"max.message.bytes": kadm.StringPtr(maxMessageBytes)}, name)
	if err != nil {
		r.Fatal(err)
	}
}

func TestARaisedRequestSizeDoesNotEnlargeBatches(t *testing.T) {
	r := newRig(t)
	r.createTopic("small", "100000")
	for topic, compression := range (props{"small": "lz4", "auto-created": "none"}) {
		config := props{
			"producer.override.max.request.size": "10485760",
			"producer.override.compression.type": compression,
			"producer.override.linger.ms":        "300",
		}
		task := r.runScript(config, func(ctx context.Context, task connect.SourceTask) error {
			values := noise(150)
			if compression != "none" {
				values[70] = strings.Repeat("x", 2<<20) // fits only when compressed, and alone
			}
			for _, value := range values {
				err := task.Emit(ctx, &connect.SourceRecord{Record: connect.Record{Topic: topic, Value: value}})
				if err != nil {
					return err
				}
			}
			return nil
		})
		equal(t, []any{topic, task.Trace, task.Details.Records}, []any{topic, "", 150})
	}
}

func TestDeadLettersRespectTheLimitOfTheirTopic(t *testing.T) {
	r := newRig(t)
	r.createTopic("dead", "25000")
	r.produce("in", noise(10)...)
	w := r.start()
	w.Do(
		"PUT",
		"/connectors/c/config",
		sink("value.converter", "JsonConverter", "errors.tolerance", "all",
			"errors.deadletterqueue.topic.name", "dead"),
		nil,
	)
	awaitBody(t, w.URL, "/connectors/c/offsets", `{"kafka_offset":10}`)
	r.produce("in", strings.Repeat("x", 30000))
	contains(
		t,
		awaitStatus(w, "c", all(1, "FAILED")).Tasks[0].Trace,
		"dead-letter topic dead",
		"producer.override.max.request.size",
		"max.message.bytes",
		"in-0 at offset 10",
	)
}

// largestFetch measures the decompressed bytes of the fetches from topic in.
type largestFetch struct{ current, largest atomic.Int64 }

func (l *largestFetch) OnFetchBatchRead(_ kgo.BrokerMetadata, topic string, _ int32, m kgo.FetchBatchMetrics) {
	if topic == "in" {
		l.largest.Store(max(l.largest.Load(), l.current.Add(int64(m.UncompressedBytes))))
	}
}

func (l *largestFetch) OnFetchRecordUnbuffered(r *kgo.Record, _ bool) {
	if r.Topic == "in" {
		l.current.Add(-int64(len(r.Value)))
	}
}

func TestASinkLimitsItsDecompressedBytes(t *testing.T) {
	r := newRig(t)
	producer, err := kgo.NewClient(
		kgo.SeedBrokers(r.bootstrap),
		kgo.ProducerBatchCompression(kgo.ZstdCompression()),
		kgo.ProducerBatchMaxBytes(50000),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer producer.Close()
	r.produce("in", "first")
	var records []*kgo.Record
	for _, value := range noise(400) {
		records = append(records, &kgo.Record{Topic: "in", Value: []byte(value[:500] + strings.Repeat("x", 9500))})
	}
	equal(t, producer.ProduceSync(t.Context(), records...).FirstErr(), nil)
	var fetches largestFetch
	w := workertest.Start(t, r.props, r.plugins(), func(cfg *worker.Config) {
		cfg.ClientOptions = []kgo.Opt{kgo.WithHooks(&fetches)}
	})
	w.Put("c", sink("consumer.override.fetch.max.bytes", "200000"))
	wait.For(t, "the sink has all records", func() (err error) {
		r.locked(func() {
			if len(r.received) < 401 {
				err = fmt.Errorf("it has %d", len(r.received))
			}
		})
		return err
	})
	if n := fetches.largest.Load(); n == 0 || n > 3*200000 {
		t.Errorf("the consumer held %d decompressed bytes", n)
	}
}

// A small buffer.memory makes the task reuse the memory of acknowledged records many times.
func TestReusedRecordsKeepNothingOfEarlierOnes(t *testing.T) {
	const n = 400
	record := func(i int) (r connect.Record, want string) {
		r.Topic = "reused"
		want = "-"
		if i%3 > 0 {
			r.Key = int64(i)
			want = strconv.Itoa(i)
		}
		text := strings.Repeat(string(rune('a'+i%26)), i*37%900)
		if i%7 > 0 {
			r.Value = text
			want = want + ` "` + text + `"`
		} else {
			want += " -"
		}
		for h := range i % 4 {
			text := strings.Repeat("h", (i+h)%3)
			r.Headers = append(r.Headers, connect.Header{Name: "h", Value: text})
			want = want + " h=" + text
		}
		return r, want
	}
	r := newRig(t)
	config := props{"producer.override.buffer.memory": "16000", "producer.override.linger.ms": "0"}
	for _, part := range []string{"key", "value"} {
		config[part+".converter"] = "JsonConverter"
		config[part+".converter.schemas.enable"] = "false"
	}
	r.runScript(config, func(ctx context.Context, task connect.SourceTask) (err error) {
		for i := 0; i < n && err == nil; i++ {
			emitted, _ := record(i)
			err = task.Emit(ctx, &connect.SourceRecord{Record: emitted})
		}
		return err
	})
	text := func(b []byte) string {
		if b == nil {
			return "-"
		}
		return string(b)
	}
	for i, stored := range testbed.Consume(t, r.bootstrap, "reused", n) {
		got := text(stored.Key) + " " + text(stored.Value)
		for _, h := range stored.Headers {
			got += " " + h.Key + "=" + text(h.Value)
		}
		_, want := record(i)
		equal(t, got, want)
	}
}
