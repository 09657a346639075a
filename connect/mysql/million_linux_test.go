package mysql

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A worker process moves a million rows, half in the snapshot and half in the stream. It is killed in each
// half, and the server is killed while it streams.
func TestMillionRowsFromMariaDB(t *testing.T) {
	testbed.Require(t)
	suite.Bulk(t)
	const (
		rows     = 1_000_000
		batch    = 50_000 // rows in a transaction
		maxBytes = 100_000_000
		topic    = "million.million.t"
	)
	s := startMariaDB(t)
	exe := testbed.Ottla(t)
	t.Setenv("GOGC", "") // the limit is for the program's defaults
	broker := testbed.StartBroker(t, exe)
	d := newDatabase(t, s, broker.Addr, "million", map[string]string{
		"key.converter":                  "org.apache.kafka.connect.json.JsonConverter",
		"key.converter.schemas.enable":   "false",
		"value.converter":                "org.apache.kafka.connect.json.JsonConverter",
		"value.converter.schemas.enable": "false",
	})
	d.exec("CREATE TABLE t (id int PRIMARY KEY, name varchar(40), price decimal(10,2), at datetime(3))")
	insert := func(from, to int) {
		for ; from < to; from += batch {
			d.exec(fmt.Sprintf("INSERT INTO t SELECT seq, MD5(seq), seq / 100, NOW(3) FROM seq_%d_to_%d",
				from, from+batch-1))
		}
	}
	insert(0, rows/2)

	start := time.Now()
	worker := testbed.StartWorker(t, exe, testbed.WorkerProperties(broker.Addr, "connect"))
	peak := 0
	restartWorker := func() {
		peak = max(peak, peakBytes(worker.Process))
		worker.Kill()
		worker.Start()
	}
	worker.Put(d.name, d.config)
	reader := newKeyReader(t, broker.Addr, topic, rows)
	reader.await(rows / 5)
	restartWorker()
	reader.await(rows / 2)
	insert(rows/2, rows*19/20)
	reader.await(rows * 3 / 5)
	restartWorker()
	reader.await(rows * 13 / 20) // more is left than the connection buffers
	s.Stop()
	awaitInterruption(t, worker.REST, d.name)
	s.Start()
	insert(rows*19/20, rows)
	reader.await(rows)

	peak = max(peak, peakBytes(worker.Process))
	t.Logf("%d rows in %d records took %v, with a peak of %d MB",
		rows, reader.records, time.Since(start).Round(time.Second), peak/1e6)
	if peak > maxBytes {
		t.Errorf("the worker needed more than %d bytes", maxBytes)
	}
}

// peakBytes returns the largest resident size that a process has had.
func peakBytes(p *process.Process) int {
	status := must(os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID())))
	return must(strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(status)[1]))) << 10
}

// awaitInterruption waits until a connector's task does not claim to run.
func awaitInterruption(t *testing.T, worker testbed.REST, name string) {
	wait.Within(t, testbed.Timeout, "the status shows the outage", func() error {
		var status struct{ Tasks []struct{ State string } }
		err := worker.Try("GET", "/connectors/"+name+"/status", nil, &status)
		if err == nil && (len(status.Tasks) == 0 || status.Tasks[0].State == "RUNNING") {
			err = fmt.Errorf("the status is %+v", status)
		}
		return err
	})
}

// keyReader counts the different keys {"id":N} of a topic.
type keyReader struct {
	t             *testing.T
	client        *kgo.Client
	seen          []bool
	keys, records int
}

func newKeyReader(t *testing.T, bootstrap, topic string, keys int) *keyReader {
	client := must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(topic),
		kgo.MetadataMinAge(50*time.Millisecond), kgo.MetadataMaxAge(time.Second)))
	t.Cleanup(client.Close)
	return &keyReader{t: t, client: client, seen: make([]bool, keys)}
}

func (r *keyReader) await(keys int) {
	ctx, cancel := context.WithTimeout(r.t.Context(), testbed.Timeout)
	defer cancel()
	for r.keys < keys {
		r.client.PollFetches(ctx).EachRecord(func(record *kgo.Record) {
			id := must(strconv.Atoi(string(record.Key[len(`{"id":`) : len(record.Key)-1])))
			r.records++
			if !r.seen[id] {
				r.seen[id] = true
				r.keys++
			}
		})
		if ctx.Err() != nil {
			r.t.Fatalf("the topic has %d of %d rows", r.keys, keys)
		}
	}
}
