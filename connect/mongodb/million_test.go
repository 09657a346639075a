package mongodb

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
	"ottla.dev/ottla/internal/test/wait"
)

// Each source moves a million documents, half of them from its snapshot, in a worker of its own. The
// workers are killed in the snapshot and in the stream, and the server is killed in the stream.
func TestAMillionDocuments(t *testing.T) {
	testbed.Require(t)
	suite.Bulk(t)
	const (
		total      = 1_000_000
		maxPeakMiB = 100_000_000 >> 20
	)
	if runtime.GOOS != "linux" {
		t.Skip("reads the peak memory from /proc")
	}
	exe := testbed.Ottla(t)
	t.Setenv("GOGC", "100")
	d := &database{T: t, server: mongobed.Start(t, 1, "--oplogSize=2000"), name: "db"}
	broker := testbed.StartBroker(t, exe, "group.min.session.timeout.ms=1000")
	d.fill(0, total/2)

	workers := map[string]*testbed.Worker{}
	for topic, config := range map[string]properties{
		"p.db.c": d.captureConfig(properties{
			"connector.class":                     captureClass,
			"cursor.max.await.time.ms":            "0",
			"mongodb.server.selection.timeout.ms": "2000",
		}),
		"db.c": d.sourceConfig(properties{
			"connector.class": sourceClass,
			"startup.mode":    "copy_existing",
			"connection.uri":  d.server.URI + "&serverSelectionTimeoutMS=2000",
		}),
	} {
		workers[topic] = testbed.StartWorker(t, exe,
			merged(testbed.WorkerProperties(broker.Addr, "group-"+topic), properties{
				"key.converter":                  stringConverter,
				"value.converter.schemas.enable": "false",
				"session.timeout.ms":             "4000",
				"heartbeat.interval.ms":          "500",
				"ottla.restart.backoff.max.ms":   "2000",
			}))
		workers[topic].Put("source", config)
	}
	peaks := map[string]int{}
	await := func(records int64, kill bool) {
		for topic, worker := range workers {
			reached := broker.AwaitOffsets(topic, records)
			peaks[topic] = max(peaks[topic], peakMiB(t, worker))
			if kill {
				worker.Kill()
				t.Logf("%s: killed the worker at about %d records", topic, reached)
			}
		}
		for _, worker := range workers {
			if kill {
				worker.Start()
			}
		}
	}
	await(total/10, true)
	d.fill(total/2, total*8/10)
	await(total*6/10, true)
	before := map[string]int64{}
	for topic, worker := range workers {
		awaitTask(worker, "streams", func(s connectstatus.State) bool { return s.Details.Activity == "streaming" })
		before[topic] = broker.AwaitOffsets(topic, 1)
	}
	d.fill(total*8/10, total*9/10)
	for topic := range workers {
		reached := broker.AwaitOffsets(topic, before[topic]+1000)
		t.Logf("%s: streaming at about %d records when the server is killed", topic, reached)
	}
	d.server.Stop()
	for _, worker := range workers { // so that the outage is longer than the driver's own retries
		awaitTask(worker, "fails", func(s connectstatus.State) bool { return s.Details.Failures > 0 })
	}
	d.server.Start()
	d.fill(total*9/10, total)
	for topic := range workers {
		t.Logf("%s: %d records for %d documents", topic, countUntilComplete(t, broker.Addr, topic, total), total)
	}
	await(total, false)
	for topic, peak := range peaks {
		t.Logf("%s: the worker's peak is %d MiB", topic, peak)
		if peak > maxPeakMiB {
			t.Errorf("%s: want at most %d MiB", topic, maxPeakMiB)
		}
	}
}

// awaitTask waits until the status of the worker's task meets a condition.
func awaitTask(worker *testbed.Worker, what string, condition func(connectstatus.State) bool) {
	start := time.Now()
	wait.Within(worker.TB, testbed.Timeout, "the task "+what, func() error {
		var status connectstatus.Status
		if err := worker.Try("GET", "/connectors/source/status", nil, &status); err != nil {
			return err
		}
		if len(status.Tasks) == 0 || !condition(status.Tasks[0].State) {
			return fmt.Errorf("the status is %+v", status)
		}
		return nil
	})
	worker.TB.Logf("the task %s after %v", what, time.Since(start).Round(time.Millisecond))
}

// fill inserts documents of about 200 bytes, whose IDs start at from and end before to.
func (d *database) fill(from, to int) {
	const batch = 10_000
	text := strings.Repeat("x", 120)
	for ; from < to; from += batch {
		docs := make([]bson.D, batch)
		for i := range docs {
			docs[i] = bson.D{{Key: "_id", Value: from + i}, {Key: "text", Value: text}, {Key: "at", Value: time.Now()}}
		}
		_, err := d.collection("c").InsertMany(d.Context(), docs)
		d.check(err)
	}
}

func peakMiB(t *testing.T, worker *testbed.Worker) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", worker.PID()))
	if err != nil {
		t.Fatal(err)
	}
	kib, _ := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
	return kib >> 10
}

// countUntilComplete returns the number of records up to the one that completes the IDs below total.
func countUntilComplete(t *testing.T, bootstrap, topic string, total int) (records int) {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(topic))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout)
	defer cancel()
	seen := make([]bool, total)
	for missing := total; missing > 0; {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			id, err := strconv.Atoi(strings.TrimFunc(string(r.Key), func(c rune) bool { return c < '0' || c > '9' }))
			if err != nil {
				t.Fatalf("%s has the key %s", topic, r.Key)
			}
			if !seen[id] {
				missing--
			}
			seen[id] = true
			records++
		})
		if ctx.Err() != nil {
			t.Fatalf("%s lacks %d documents, the first of which is %d", topic, missing, slices.Index(seen, false))
		}
	}
	return records
}
