package worker_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// merging is a memory sink whose values start with their times.
type merging struct {
	memory
	gaps     *[]connect.Gap
	caughtUp *time.Time
}

func (m merging) Merger() connect.Merger { return m }

func (merging) Time(r *connect.SinkRecord) int64 {
	digits, _, _ := strings.Cut(r.Value.(string), " ")
	n, _ := strconv.ParseInt(digits, 10, 64)
	return n
}

func (m merging) Missing(_ context.Context, gap connect.Gap) error {
	m.locked(func() { *m.gaps = append(*m.gaps, gap) })
	return nil
}

func (m merging) CaughtUp(at time.Time) { m.locked(func() { *m.caughtUp = at }) }

func (r *rig) startMerging(more ...string) merging {
	m := merging{memory: memory{rig: r}, gaps: new([]connect.Gap), caughtUp: new(time.Time)}
	open := func(context.Context, connect.Env, connect.SinkTask) (connect.Sink, error) { return m, nil }
	plugins := connect.Plugins{Connectors: []connect.Connector{{Class: "test.MemoryConnector", Sink: open}}}
	workertest.Start(r.T, r.props, plugins).Put("merge", sink(more...))
	return m
}

func (r *rig) createPartitions(partitions int32) *kgo.Client {
	if _, err := r.admin.CreateTopic(r.Context(), partitions, 1, nil, "in"); err != nil {
		r.Fatal(err)
	}
	return testbed.Client(r.T, r.bootstrap, kgo.RecordPartitioner(kgo.ManualPartitioner()))
}

func (r *rig) produceTo(client *kgo.Client, partition int32, values ...string) {
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: "in", Partition: partition, Value: []byte(value)})
	}
	if err := client.ProduceSync(r.Context(), records...).FirstErr(); err != nil {
		r.Fatal(err)
	}
}

// The partition with the latest records is larger than the queues, and one partition is empty.
func TestMergeOrdersABackfill(t *testing.T) {
	r := newRig(t)
	client := r.createPartitions(4)
	const records = 600
	padding := strings.Repeat("x", 64<<10)
	var values [3][]string
	for i := range records {
		partition := 1 + i%2
		if i >= records/2 {
			partition = 0
		}
		values[partition] = append(values[partition], fmt.Sprint(i, " ", padding))
	}
	for partition, list := range values {
		r.produceTo(client, int32(partition), list...)
	}
	written := time.Now()
	m := r.startMerging()
	r.await("the sink has caught up", func() bool { return m.caughtUp.After(written) })
	r.locked(func() {
		if len(r.received) != records || len(*m.gaps) > 0 {
			t.Fatalf("got %d records and the gaps %v", len(r.received), *m.gaps)
		}
		for i, value := range r.received {
			if !strings.HasPrefix(value, fmt.Sprint(i, " ")) {
				t.Fatalf("record %d is %.10q", i, value)
			}
		}
	})
}

func TestMergeWaitsForAnOpenTransaction(t *testing.T) {
	r := newRig(t)
	client := r.createPartitions(2)
	writer := testbed.Client(t, r.bootstrap, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionalID("t"))
	if err := writer.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	r.produceTo(client, 1, "1")
	r.produceTo(writer, 1, "2")
	r.produceTo(client, 0, "3")
	r.startMerging("consumer.override.isolation.level", "read_committed")
	r.awaitReceived("1")
	if err := clienttest.End(t.Context(), writer, kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	r.awaitReceived("1", "2", "3")
}

func TestMergeReportsDeletedRecords(t *testing.T) {
	r := newRig(t)
	client := r.createPartitions(2)
	r.produceTo(client, 0, "1", "3", "4")
	r.produceTo(client, 1, "2")
	var before kadm.Offsets
	before.AddOffset("in", 0, 2, -1)
	before.AddOffset("in", 1, 1, -1)
	if _, err := r.admin.DeleteRecords(t.Context(), before); err != nil {
		t.Fatal(err)
	}
	m := r.startMerging()
	r.awaitReceived("4")
	want := []connect.Gap{
		{TopicPartition: connect.TopicPartition{Topic: "in", Partition: 0}, To: 2, Deleted: true},
		{TopicPartition: connect.TopicPartition{Topic: "in", Partition: 1}, To: 1, Deleted: true},
	}
	r.locked(func() {
		slices.SortFunc(*m.gaps, func(a, b connect.Gap) int { return int(a.Partition - b.Partition) })
		if !slices.Equal(*m.gaps, want) {
			t.Errorf("got %v", *m.gaps)
		}
	})
}

// The consumer shows nothing of offsets at the end of a partition that compaction has emptied.
func TestMergeReportsAnEmptyEnd(t *testing.T) {
	r := newRig(t, ottlatest.Property("log.cleaner.backoff.ms", "20"))
	testbed.EndInGap(t, r.bootstrap, &kgo.Record{Topic: "in", Key: []byte("k"), Value: []byte("1")})
	m := r.startMerging("consumer.override.isolation.level", "read_committed")
	r.await("the gap is reported", func() bool { return len(*m.gaps) > 0 })
	r.locked(func() {
		equal(t, *m.gaps, []connect.Gap{{TopicPartition: connect.TopicPartition{Topic: "in"}, From: 1, To: 2}})
	})
}

// await waits for a condition on the state that the rig's lock guards.
func (r *rig) await(what string, condition func() bool) {
	wait.For(r.T, what, func() (err error) {
		r.locked(func() {
			if !condition() {
				err = errors.New("not yet")
			}
		})
		return err
	})
}
