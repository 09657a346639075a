package iceberg

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// A workerRig runs the connector "lake" from the topic "in" to a rig's catalog.
type workerRig struct {
	*rig
	*workertest.Worker
	bootstrap string
	admin     *kadm.Client
}

func startWorker(t *testing.T, more ...connect.Plugins) *workerRig {
	cluster := ottlatest.NewCluster(t,
		ottlatest.Property("group.initial.rebalance.delay.ms", "0"),
		ottlatest.Property("offsets.topic.num.partitions", "1"),
		ottlatest.Property("log.cleaner.backoff.ms", "200"),
		ottlatest.Property("transaction.state.log.num.partitions", "1"),
	)
	w := startWorkerOn(t, cluster, more...)
	_, err := w.admin.CreateTopic(t.Context(), 1, 1, nil, "in")
	must(t, err)
	return w
}

func startWorkerOn(t *testing.T, cluster *ottlatest.Cluster, more ...connect.Plugins) *workerRig {
	w := &workerRig{rig: newRig(t), bootstrap: cluster.Bootstrap()[0]}
	w.admin = kadm.NewClient(testbed.Client(t, w.bootstrap))
	plugins := Plugins()
	plugins.Connectors[0].Validate = nil
	plugins.Connectors[0].Sink = func(
		ctx context.Context, env connect.Env, task connect.SinkTask,
	) (connect.Sink, error) {
		return newSink(ctx, env, task, listingCatalog{w.catalog})
	}
	for _, p := range more {
		plugins = plugins.With(p)
	}
	properties := testbed.WorkerProperties(w.bootstrap, "connect")
	properties["offset.flush.interval.ms"] = "600000"
	properties["ottla.restart.backoff.ms"] = "100"
	for _, kind := range []string{"config", "offset", "status"} {
		properties[kind+".storage.replication.factor"] = "-1"
	}
	w.Worker = workertest.Start(t, properties, plugins)
	return w
}

func connectorProperties(changes ...string) map[string]string {
	return sinkProperties(append([]string{
		"connector.class=io.tabular.iceberg.connect.IcebergSinkConnector",
		"topics=in",
		"key.converter=org.apache.kafka.connect.storage.StringConverter",
		"value.converter=org.apache.kafka.connect.json.JsonConverter",
		"value.converter.schemas.enable=false",
	}, changes...)...)
}

func kafkaRecords(values ...string) (records []*kgo.Record) {
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: "in", Value: []byte(value)})
	}
	return records
}

func (w *workerRig) produce(values ...string) {
	testbed.Produce(w.tb, w.bootstrap, kafkaRecords(values...)...)
}

func (w *workerRig) awaitRows(want ...string) {
	w.tb.Helper()
	wait.For(w.tb, "the table has its rows", func() error {
		loaded, err := w.catalog.LoadTable(w.tb.Context(), iceberg.Identifier{Namespace: []string{"db"}, Name: "t"})
		if err != nil {
			return err
		}
		got, err := appendedRows(w.tb.Context(), loaded, mainBranch)
		if err != nil {
			return err
		}
		return compareRows(got, want)
	})
}

// awaitProgress waits for the task's lag and the group's offset, which is 0 if there is none.
func (w *workerRig) awaitProgress(lag, offset int64) {
	w.tb.Helper()
	wait.For(w.tb, fmt.Sprintf("the lag is %d and the offset %d", lag, offset), func() error {
		tasks := w.Status("lake").Tasks
		if len(tasks) != 1 || tasks[0].Details.Lag == nil || *tasks[0].Details.Lag != lag {
			return fmt.Errorf("status: %+v", tasks)
		}
		offsets, err := w.admin.FetchOffsets(w.tb.Context(), "connect-lake")
		if got := offsets["in"][0].At; err == nil && got != offset {
			return fmt.Errorf("the offset is %d", got)
		}
		return err
	})
}

func (w *workerRig) stopConnector() {
	w.tb.Helper()
	w.Do("PUT", "/connectors/lake/stop", nil, nil)
	wait.For(w.tb, "the connector stops", func() error {
		if status := w.Status("lake"); status.Connector.State != "STOPPED" || len(status.Tasks) > 0 {
			return fmt.Errorf("status: %+v", status)
		}
		return nil
	})
}

func (w *workerRig) restartFromTheBeginning() {
	w.tb.Helper()
	w.stopConnector()
	wait.For(w.tb, "the offsets are reset", func() error {
		return w.Try("DELETE", "/connectors/lake/offsets", nil, nil)
	})
	w.Do("PUT", "/connectors/lake/resume", nil, nil)
}

func TestWorkerCommitsAtAStopAndReportsTheLagUntilThen(t *testing.T) {
	t.Parallel()
	w := startWorker(t)
	w.produce(`{"n":0}`, `{"n":"text"}`)
	testbed.Transact(t, w.bootstrap, kgo.TryAbort, kafkaRecords(`{"n":-1}`)...)
	w.produce(`{"n":1}`)
	w.Put("lake", connectorProperties(
		"errors.tolerance=all",
		"errors.deadletterqueue.topic.name=dead",
		"errors.deadletterqueue.topic.replication.factor=1",
		"errors.deadletterqueue.context.headers.enable=true",
	))
	dead := testbed.Consume(t, w.bootstrap, "dead", 1)[0]
	if headers := fmt.Sprintf("%s", dead.Headers); !strings.Contains(headers, `field "n" of type STRING does not fit`) {
		t.Errorf("headers of the dead letter: %s", headers)
	}
	w.awaitProgress(5, 0)
	w.wantRows("db.t")

	w.Worker.Stop()
	w.wantRows("db.t", "[0]", "[1]")
	offsets, err := w.admin.FetchOffsets(t.Context(), "connect-lake")
	if got := offsets["in"][0].At; err != nil || got != 5 {
		t.Errorf("the offset after the stop is %d, %v", got, err)
	}
}

func TestWorkerAfterAResetAndARollback(t *testing.T) {
	t.Parallel()
	w := startWorker(t)
	w.produce(`{"n":0}`)
	w.Put("lake", connectorProperties(intervalProperty+"=100", maintenanceProperty+"=false"))
	w.awaitRows("[0]")
	first := w.load("db.t").Metadata.Head(mainBranch).ID
	w.produce(`{"n":1}`)
	w.awaitProgress(0, 2)

	w.restartFromTheBeginning()
	w.produce(`{"n":2}`)
	w.awaitProgress(0, 3)
	w.wantRows("db.t", "[0]", "[1]", "[2]")

	w.update(iceberg.Update{
		Action:     iceberg.ActionSetRef,
		RefName:    mainBranch,
		RefType:    iceberg.Branch,
		SnapshotID: &first,
	})
	w.produce(`{"n":3}`)
	wait.For(t, "the task also fails after its restart", func() error {
		tasks := w.Status("lake").Tasks
		if len(tasks) != 1 || tasks[0].Details.Failures < 2 ||
			!strings.Contains(tasks[0].Details.LastError, "rolled back") {
			return fmt.Errorf("status: %+v", tasks)
		}
		return nil
	})
	w.restartFromTheBeginning()
	w.awaitRows("[0]", "[1]", "[2]", "[3]")
}

func TestWorkerCommitsBeforeARebalance(t *testing.T) {
	t.Parallel()
	w := startWorker(t)
	_, err := w.admin.CreatePartitions(t.Context(), 1, "in")
	must(t, err)
	producer := testbed.Client(t, w.bootstrap, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	records := kafkaRecords(`{"n":0}`, `{"n":1}`)
	records[1].Partition = 1
	wait.For(t, "the new partition exists", func() error {
		return producer.ProduceSync(t.Context(), records[1]).FirstErr()
	})
	must(t, producer.ProduceSync(t.Context(), records[0]).FirstErr())
	w.Put("lake", connectorProperties())
	w.awaitProgress(2, 0)

	testbed.Client(t, w.bootstrap, kgo.ConsumerGroup("connect-lake"), kgo.ConsumeTopics("in"))
	w.awaitRows("[0]", "[1]")
}

func TestWorkerWritesTheRecordsThatReuseTruncatedOffsets(t *testing.T) {
	testbed.Require(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t,
		ottlatest.Nodes(testbed.UncleanNodes),
		ottlatest.Property("min.insync.replicas", "1"),
		ottlatest.Property("group.initial.rebalance.delay.ms", "0"),
		ottlatest.Property("offsets.topic.num.partitions", "1"),
	)
	w := startWorkerOn(t, cluster)
	topic := testbed.CreateUncleanTopic(t, cluster, testbed.Client(t, w.bootstrap), "in", "delete")
	w.produce(`{"n":0}`)
	w.Put("lake", connectorProperties(intervalProperty+"=100"))
	w.awaitRows("[0]")
	topic.StopFollower()
	w.produce(`{"n":1}`, `{"n":2}`)
	w.awaitProgress(0, 3)

	// Only the committed epoch shows the next task that the log has changed below its offset.
	w.stopConnector()
	topic.ElectFollower()
	w.produce(`{"n":11}`, `{"n":12}`, `{"n":13}`)
	w.Do("PUT", "/connectors/lake/resume", nil, nil)
	w.awaitRows("[0]", "[1]", "[2]", "[11]", "[12]", "[13]")
	w.awaitIncomplete("has lost offsets 1 to 2 of in-0")
}

func TestWorkerWritesARecreatedTopic(t *testing.T) {
	testbed.Require(t) // the consumer waits for the old topic for a while
	t.Parallel()
	w := startWorker(t)
	w.produce(`{"n":0}`, `{"n":1}`, `{"n":2}`, `{"n":3}`)
	w.Put("lake", connectorProperties(intervalProperty+"=100", lostRecordsProperty+"=continue"))
	w.awaitProgress(0, 4)
	testbed.Recreate(t, w.bootstrap, "in", "delete")
	w.produce(`{"n":10}`, `{"n":11}`)
	w.awaitRows("[0]", "[1]", "[2]", "[3]", "[10]", "[11]")
}
