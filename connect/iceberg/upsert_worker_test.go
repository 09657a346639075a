package iceberg

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

func (w *workerRig) tryLoad() (*iceberg.Table, error) {
	return w.catalog.LoadTable(w.tb.Context(), iceberg.Identifier{Namespace: []string{"db"}, Name: "t"})
}

func (w *workerRig) awaitLive(want ...string) {
	w.tb.Helper()
	wait.For(w.tb, "the table has its rows", func() error {
		loaded, err := w.tryLoad()
		if err != nil {
			return err
		}
		var got []string
		err = eachLiveRow(w.tb.Context(), loaded, func(row liveRow) { got = append(got, fmt.Sprint(row.values)) })
		return errors.Join(err, compareRows(got, want))
	})
}

func (w *workerRig) awaitFailure(connector, cause string) {
	w.tb.Helper()
	wait.For(w.tb, "the task fails", func() error {
		if status := fmt.Sprintf("%+v", w.Status(connector)); !strings.Contains(status, cause) {
			return errors.New(status)
		}
		return nil
	})
}

// producer returns a function that writes a record with a timestamp in seconds. An empty value is a tombstone.
func (w *workerRig) producer() func(partition int32, second time.Duration, key, value string) {
	base := time.Now().Add(-time.Hour)
	client := testbed.Client(w.tb, w.bootstrap, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	return func(partition int32, second time.Duration, key, value string) {
		record := &kgo.Record{Topic: "in", Partition: partition, Key: []byte(key)}
		record.Timestamp = base.Add(second * time.Second)
		if value != "" {
			record.Value = []byte(value)
		}
		must(w.tb, client.ProduceSync(w.tb.Context(), record).FirstErr())
	}
}

func TestUpsertWorkerMergesPartitionsAndStopsAtLostRecords(t *testing.T) {
	t.Parallel()
	w := startWorker(t)
	produce := w.producer()
	_, err := w.admin.UpdatePartitions(t.Context(), 3, "in")
	must(t, err)
	w.create("_key string", "v string", "large string")
	produce(0, 3, "a", `{"v":"new","large":"`+unavailable+`"}`)
	produce(0, 4, "b", "")
	produce(1, 1, "a", `{"v":"old","large":"kept"}`)
	produce(1, 2, "b", `{"v":"old","large":"x"}`)
	properties := connectorProperties(upsertProperty+"=true", intervalProperty+"=0", "tasks.max=3")
	w.Put("lake", properties)
	w.awaitLive("[a new kept]")
	if tasks := w.Status("lake").Tasks; len(tasks) != 1 {
		t.Errorf("got %d tasks", len(tasks))
	}

	w.stopConnector()
	produce(0, 6, "c", `{"v":"new","large":"x"}`)
	produce(2, 5, "c", "")
	w.Do("PUT", "/connectors/lake/resume", nil, nil)
	w.awaitLive("[a new kept]", "[c new x]")

	w.stopConnector()
	produce(0, 7, "a", "")
	produce(0, 8, "d", `{"v":"new","large":"x"}`)
	var before kadm.Offsets
	before.AddOffset("in", 0, 4, -1)
	_, err = w.admin.DeleteRecords(t.Context(), before)
	must(t, err)
	w.Do("PUT", "/connectors/lake/resume", nil, nil)
	w.awaitLastingFailure("offsets 3 to 3 of in-0 were deleted")
	w.wantLive("db.t", "[a new kept]", "[c new x]")

	properties[lostRecordsProperty] = "continue"
	w.Put("lake", properties)
	w.awaitLive("[a new kept]", "[c new x]", "[d new x]")
}

func TestUpsertWorkerStopsAtACompactionGapAfterALongAbsence(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	w := startWorker(t)
	produce := w.producer()
	produce(0, 1, "a", `{"v":1}`)
	w.Put("lake", connectorProperties(upsertProperty+"=true", intervalProperty+"=0"))
	w.awaitLive("[a 1]")
	w.stopConnector()

	produce(0, 2, "a", `{"v":2}`)
	produce(0, 3, "a", "")
	var configs []kadm.AlterConfig
	for name, value := range map[string]string{
		"cleanup.policy":            "compact",
		"delete.retention.ms":       "1",
		"min.cleanable.dirty.ratio": "0",
		"segment.ms":                "60000",
	} {
		configs = append(configs, kadm.AlterConfig{Name: name, Value: &value})
	}
	_, err := w.admin.AlterTopicConfigs(t.Context(), configs, "in")
	must(t, err)
	produce(0, 1000, "b", `{"v":2}`) // its timestamp starts a new segment
	wait.For(t, "the topic is compacted", func() error {
		if first := testbed.Consume(t, w.bootstrap, "in", 1)[0]; first.Offset < 2 {
			return fmt.Errorf("the first offset is %d", first.Offset)
		}
		return nil
	})
	w.Do("PUT", "/connectors/lake/resume", nil, nil)
	w.awaitLastingFailure("may differ from its topic")
}

func TestUpsertWorkerIgnoresALateChangeAfterARestart(t *testing.T) {
	t.Parallel()
	w := startWorker(t)
	_, err := w.admin.UpdatePartitions(t.Context(), 2, "in")
	must(t, err)
	produce := w.producer()
	produce(0, 10, "a", `{"v":"new"}`)
	produce(0, 11, "b", "")
	w.Put("lake", connectorProperties(upsertProperty+"=true", intervalProperty+"=0"))
	w.awaitProgress(0, 2)

	w.stopConnector()
	produce(1, 1, "a", `{"v":"old"}`)
	produce(1, 2, "b", `{"v":"old"}`)
	produce(1, 3, "c", `{"v":"only"}`)
	w.resumeConnector()
	w.awaitLive("[a new]", "[c only]")

	w.stopConnector()
	w.deleteRecords(0, 2)
	produce(1, 4, "b", `{"v":"old"}`)
	w.resumeConnector()
	w.awaitLastingFailure("no longer has")
	w.wantLive("db.t", "[a new]", "[c only]")
}
