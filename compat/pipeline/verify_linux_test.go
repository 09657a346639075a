package pipeline_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A replica is a table of PostgreSQL, its topic, and its copy in another database.
type replica struct {
	*testing.T
	exe      string
	postgres *testbed.Postgres
	broker   *testbed.Broker
	worker   *testbed.Worker
	rows     int
}

const replicaTopic = "shop.public.orders"

func startReplica(t *testing.T) *replica {
	r := &replica{T: t, exe: testbed.Ottla(t), postgres: testbed.StartPostgres(t, "jit=off")}
	r.postgres.Exec("postgres", "CREATE DATABASE shop", "CREATE DATABASE copy")
	r.postgres.Exec("shop", `CREATE TABLE orders (id bigint PRIMARY KEY, name text, total numeric(12,2),
		placed timestamptz DEFAULT now(), paid bool DEFAULT false)`)
	r.grow(1)
	registry := testbed.FreeAddr(t)
	r.broker = testbed.StartBroker(t, r.exe, "num.partitions=2", "group.initial.rebalance.delay.ms=0",
		"ottla.registry.enable=true", "ottla.registry.listener="+registry)
	r.worker = testbed.StartWorker(t, r.exe, testbed.WorkerProperties(r.broker.Addr, "connect"))
	put := func(name string, config map[string]string) {
		maps.Copy(config, map[string]string{
			"value.converter":                     "io.confluent.connect.avro.AvroConverter",
			"value.converter.schema.registry.url": "http://" + registry,
		})
		r.worker.Put(name, config)
	}
	put("shop", map[string]string{
		"connector.class":   "PostgresConnector",
		"database.hostname": r.postgres.Host,
		"database.port":     r.postgres.Port,
		"database.user":     testbed.PostgresUser,
		"database.password": testbed.Password,
		"database.dbname":   "shop",
		"topic.prefix":      "shop",
	})
	put("copy", map[string]string{
		"connector.class":        "io.debezium.connector.jdbc.JdbcSinkConnector",
		"connection.url":         fmt.Sprintf("jdbc:postgresql://%s:%s/copy", r.postgres.Host, r.postgres.Port),
		"connection.username":    testbed.PostgresUser,
		"connection.password":    testbed.Password,
		"topics":                 replicaTopic,
		"collection.name.format": "orders",
		"insert.mode":            "upsert",
		"primary.key.mode":       "record_key",
		"delete.enabled":         "true",
		"truncate.enabled":       "true",
		"schema.evolution":       "basic",
	})
	r.broker.AwaitOffsets(replicaTopic, 1)
	return r
}

func (r *replica) grow(rows int) {
	r.postgres.Exec("shop", fmt.Sprintf(`INSERT INTO orders (id, name, total)
		SELECT n, 'name-' || md5(n::text), n / 100.0 FROM generate_series(%d, %d) n`, r.rows+1, rows))
	r.rows = rows
}

type verifiedTable struct {
	State                                      string
	Equal, Missing, Extra, Different, Changing int
	Keys                                       []struct{ Key, Kind string }
}

// verify runs the command, and checks its exit code and the keys that it lists.
func (r *replica) verify(code int, keys string, args ...string) verifiedTable {
	r.Helper()
	var stderr strings.Builder
	cmd := exec.Command(r.exe, append([]string{"connect", "verify", "--url", r.worker.URL, "-o", "json"}, args...)...)
	cmd.Stderr = &stderr
	started := time.Now()
	out, _ := cmd.Output()
	var table verifiedTable
	err := json.Unmarshal(out, &table)
	if err != nil || cmd.ProcessState.ExitCode() != code || fmt.Sprint(table.Keys) != keys {
		r.Fatalf("verify %s: %v\n%s%s", args, cmd.ProcessState, out, &stderr)
	}
	r.Logf("%d rows, verify %s: %v, %+v", r.rows, args, time.Since(started).Round(100*time.Millisecond), table)
	return table
}

// peakMemory returns the most resident memory, in MB, of a new worker while f runs.
func (r *replica) peakMemory(f func()) int {
	testbed.Stop(r, r.worker.Process)
	r.worker.Start()
	f()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", r.worker.PID()))
	if err != nil {
		r.Fatal(err)
	}
	kilobytes, _ := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
	return kilobytes >> 10
}

// awaitCopy waits until the sink has written all rows.
func (r *replica) awaitCopy() {
	conn, err := pgx.Connect(r.Context(), r.postgres.URL("copy"))
	if err != nil {
		r.Fatal(err)
	}
	defer conn.Close(r.Context())
	const step = 100_000 // each has its own time limit
	for id := min(step, r.rows); id <= r.rows; id += step {
		wait.For(r, "the copy has the rows", func() error {
			return conn.QueryRow(r.Context(), "SELECT id FROM orders WHERE id = $1", id).Scan(new(int64))
		})
	}
}

// underLoad runs f while rows are updated, deleted and inserted.
func (r *replica) underLoad(f func()) {
	ctx, cancel := context.WithCancel(r.Context())
	conn, err := pgx.Connect(ctx, r.postgres.URL("shop"))
	if err != nil {
		r.Fatal(err)
	}
	defer conn.Close(r.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer cancel()
	writer.Go(func() {
		const stride = 7919 // a prime, which spreads the changes over the table
		for i := 0; ctx.Err() == nil; i++ {
			id := 2 + i*stride%(r.rows-1)
			_, err := conn.Exec(r.Context(), fmt.Sprintf(`UPDATE orders SET total = total + 1 WHERE id IN (2, %[1]d);
				DELETE FROM orders WHERE id = -%[1]d - 1; INSERT INTO orders (id) VALUES (-%[1]d) ON CONFLICT DO NOTHING;
				SELECT pg_sleep(0.005)`, id))
			if err != nil {
				r.Error(err)
				return
			}
		}
	})
	f()
}

// corruptTopic writes the first row again with another value.
func (r *replica) corruptTopic() {
	client := testbed.Client(r, r.broker.Addr, kgo.ConsumeTopics(replicaTopic))
	for {
		for _, record := range client.PollFetches(r.Context()).Records() {
			if bytes.HasSuffix(record.Key, []byte(`{"id":1}}`)) {
				wrong := bytes.Replace(record.Value, []byte("name-"), []byte("Name-"), 1)
				testbed.Produce(r, r.broker.Addr, &kgo.Record{Topic: replicaTopic, Key: record.Key, Value: wrong})
				return
			}
		}
	}
}

// With the full suite this has a million rows, and logs its measurements.
func TestSmokeVerifyFindsOneChangedValue(t *testing.T) {
	testbed.Require(t)
	sizes := []int{2000}
	if suite.Full() {
		sizes = []int{100_000, 1_000_000}
	}
	r := startReplica(t)
	const firstRow = "[{id=1 different}]"
	peaks := map[string][]int{}
	for _, rows := range sizes {
		r.grow(rows)
		r.awaitCopy()
		r.postgres.Exec("copy", "UPDATE orders SET total = total + 0.01 WHERE id = 1")
		peaks["copy"] = append(peaks["copy"], r.peakMemory(func() {
			if table := r.verify(1, firstRow, "copy"); table.Equal != rows-1 {
				t.Errorf("got %+v", table)
			}
		}))
		r.corruptTopic() // which also replaces the row of the copy
		peaks["shop"] = append(peaks["shop"], r.peakMemory(func() {
			if table := r.verify(1, firstRow, "shop"); table.Equal != rows-1 {
				t.Errorf("got %+v", table)
			}
		}))
		if rows == sizes[0] {
			r.verify(0, firstRow, "shop", "--repair")
		}
	}
	t.Logf("peak memory of the worker in MB, for %v rows: %v", sizes, peaks)
	for name, peak := range peaks {
		const slackMB = 50 // the store fills its caches, and the garbage collector doubles that
		if peak[len(peak)-1] > peak[0]+slackMB {
			t.Errorf("the memory for %s has grown: %v MB", name, peak)
		}
	}

	r.postgres.Exec("shop", "UPDATE orders SET paid = true WHERE id = 1")
	r.underLoad(func() {
		for _, name := range []string{"shop", "copy"} {
			if table := r.verify(0, "[]", name); table.Equal < r.rows*9/10 {
				t.Errorf("got %+v", table)
			}
		}
	})
}
