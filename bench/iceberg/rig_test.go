package iceberg_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

// A rig is a broker that also serves the catalog, with its warehouse in a local directory.
type rig struct {
	b         *testing.B
	exe       string
	broker    *testbed.Broker
	catalog   testbed.REST
	warehouse string
	names     int // how many have been given to workers and connectors
}

// worker is a Connect worker of either kind.
type worker struct {
	name    string
	rest    testbed.REST
	process *process.Process
}

func startRig(b *testing.B) *rig {
	testbed.Require(b)
	b.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	addr := testbed.FreeAddr(b)
	r := &rig{
		b:         b,
		exe:       testbed.Ottla(b),
		catalog:   testbed.REST{TB: b, URL: "http://" + addr},
		warehouse: b.TempDir(),
	}
	r.broker = testbed.StartBroker(b, r.exe,
		"num.partitions=4",
		"ottla.iceberg.listener="+addr,
		"ottla.iceberg.warehouse=file://"+r.warehouse,
		"ottla.connect.allowed.paths="+r.warehouse,
	)
	return r
}

func (r *rig) newName() string {
	r.names++
	return "run" + strconv.Itoa(r.names)
}

func (r *rig) startOttla() worker {
	props := testbed.WorkerProperties(r.broker.Addr, r.newName())
	props["ottla.connect.allowed.paths"] = r.warehouse
	w := testbed.StartWorker(r.b, r.exe, props)
	return worker{"Ottla", w.REST, w.Process}
}

// produce writes orders as JSON without schemas. The first records have each key once, and the
// others have random keys.
func (r *rig) produce(topic string, records, keys int) {
	client, err := kgo.NewClient(kgo.SeedBrokers(r.broker.Addr), kgo.AllowAutoTopicCreation())
	r.check(err)
	defer client.Close()
	random := rand.New(rand.NewPCG(1, 2))
	promise := kgo.AbortingFirstErrPromise(client)
	for i := range records {
		id := i
		if i >= keys {
			id = random.IntN(keys)
		}
		record := &kgo.Record{Topic: topic, Key: fmt.Appendf(nil, `{"id":%d}`, id), Value: order(id, random)}
		client.Produce(context.Background(), record, promise.Promise())
	}
	r.check(promise.Err())
}

// order returns a row of ten columns and about 200 bytes.
func order(id int, random *rand.Rand) []byte {
	const (
		stores    = 1000
		customers = 100_000
		epochMs   = 1_700_000_000_000
	)
	states := []string{"new", "paid", "shipped", "returned"}
	customer := random.IntN(customers)
	return fmt.Appendf(nil,
		`{"id":%d,"store":%d,"customer":%d,"mail":"customer%d@example.com","state":%q,"quantity":%d,`+
			`"price":%d.%02d,"gift":%t,"created":%d,"token":"%016x%016x"}`,
		id, random.IntN(stores), customer, customer, states[random.IntN(len(states))], 1+random.IntN(9),
		random.IntN(500), 1+random.IntN(99), random.IntN(10) == 0, epochMs+id*7, random.Uint64(), random.Uint64(),
	)
}

type result struct {
	rate       float64 // records per CPU second of the worker
	tableBytes int64
}

// copyTopic runs a connector with one task until its new table has all records, as so many rows.
func (r *rig) copyTopic(w worker, topic string, rows int, properties map[string]string) result {
	name := r.newName()
	config := map[string]string{
		"connector.class":                    "org.apache.iceberg.connect.IcebergSinkConnector",
		"tasks.max":                          "1",
		"topics":                             topic,
		"key.converter":                      "org.apache.kafka.connect.json.JsonConverter",
		"key.converter.schemas.enable":       "false",
		"value.converter":                    "org.apache.kafka.connect.json.JsonConverter",
		"value.converter.schemas.enable":     "false",
		"iceberg.catalog.type":               "rest",
		"iceberg.catalog.uri":                r.catalog.URL,
		"iceberg.tables":                     "bench." + name,
		"iceberg.tables.auto-create-enabled": "true",
		"iceberg.control.commit.interval-ms": "3000",
	}
	if w.name == "Java" {
		config["iceberg.hadoop.fs.file.impl"] = "org.apache.hadoop.fs.RawLocalFileSystem" // writes no checksum files
		config["iceberg.control.commit.timeout-ms"] = "3000"
	}
	maps.Copy(config, properties)

	start := r.cpu(w)
	w.rest.Put(name, config)
	records := r.awaitCommittedOffsets(w, name, topic)
	var summary map[string]int64
	w.process.Await(r.b, "the table has all rows", func() (err error) {
		summary, err = r.summary(name)
		// With upserts the totals do not give the rows, because they include deletes of files that were merged.
		if live := cmp.Or(summary["ottla.rows"], summary["total-records"]); err == nil && live != int64(rows) {
			err = fmt.Errorf("it has %d of %d", live, rows)
		}
		return err
	})
	cpu := r.cpu(w) - start
	w.rest.Do("DELETE", "/connectors/"+name, nil, nil)
	return result{rate: float64(records) / cpu.Seconds(), tableBytes: summary["total-files-size"]}
}

// awaitCommittedOffsets waits until a connector has committed all records of a topic, and returns their
// number. It queries the broker, because requests to the worker would add to its CPU time.
func (r *rig) awaitCommittedOffsets(w worker, connector, topic string) int64 {
	records := r.broker.AwaitOffsets(topic, 1)
	client, err := kgo.NewClient(kgo.SeedBrokers(r.broker.Addr))
	r.check(err)
	defer client.Close()
	// Each commit has its own timeout.
	for committed := int64(0); committed < records; {
		before := committed
		w.process.Await(r.b, "the connector commits more offsets", func() error {
			offsets, err := kadm.NewClient(client).FetchOffsets(r.b.Context(), "connect-"+connector)
			committed = 0
			offsets.Each(func(o kadm.OffsetResponse) { committed += o.At })
			if err == nil && committed <= before {
				err = fmt.Errorf("it has committed %d of %d", committed, records)
			}
			return err
		})
	}
	return records
}

// summary returns the numbers in the summary of a table's current snapshot.
func (r *rig) summary(table string) (map[string]int64, error) {
	var response struct {
		Metadata struct {
			Current   int64 `json:"current-snapshot-id"`
			Snapshots []struct {
				ID      int64 `json:"snapshot-id"`
				Summary map[string]string
			}
		}
	}
	if err := r.catalog.Try("GET", "/v1/namespaces/bench/tables/"+table, nil, &response); err != nil {
		return nil, err
	}
	numbers := map[string]int64{}
	for _, snapshot := range response.Metadata.Snapshots {
		if snapshot.ID != response.Metadata.Current {
			continue
		}
		for name, text := range snapshot.Summary {
			numbers[name], _ = strconv.ParseInt(text, 10, 64)
		}
	}
	return numbers, nil
}

func (r *rig) cpu(w worker) time.Duration {
	usage, err := load.Processes(w.process.PID())
	r.check(err)
	return usage.CPU
}

// peakMemory returns the largest resident size that the worker's process has had, in bytes.
func (r *rig) peakMemory(w worker) int64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", w.process.PID()))
	match := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(status)
	if match == nil {
		r.b.Fatalf("no peak memory in /proc, which only Linux has: %v", err)
	}
	kB, err := strconv.ParseInt(string(match[1]), 10, 64)
	r.check(err)
	return kB << 10
}

func (r *rig) check(err error) {
	r.b.Helper()
	if err != nil {
		r.b.Fatal(err)
	}
}
