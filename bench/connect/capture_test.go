// Package connect_test measures PostgreSQL change capture in an Ottla worker and in Apache Kafka
// Connect with Debezium, on the same table and broker. It also compares the copy of a database with pg_dump.
// These are Go benchmarks because they start their servers with internal/test/testbed.
// bench/README.md has the commands.
package connect_test

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/test/testbed"
)

const (
	rows   = 100_000
	rounds = 10 // the first ones warm up the JVM

	columns = "id int8 PRIMARY KEY, n int, price numeric(12,2), name text, mail varchar(60), ok bool, " +
		"at timestamptz, day date, u uuid, doc jsonb"
)

// worker is a Connect worker of either kind.
type worker struct {
	name string
	rest testbed.REST
	pid  int
}

type rig struct {
	b      *testing.B
	pg     *testbed.Postgres
	broker *testbed.Broker
	runs   int
}

// BenchmarkCapture prints a row for each run: a snapshot, then an update of every row in
// transactions of 1,000 rows. The workers alternate, and each keeps running between its rounds.
func BenchmarkCapture(b *testing.B) {
	testbed.Require(b)
	exe := testbed.Ottla(b)
	g := &rig{b: b, pg: testbed.StartPostgres(b)}
	g.broker = testbed.StartBroker(b, exe, "log.segment.bytes=134217728", "log.retention.bytes=134217728",
		"log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=0", "log.initial.task.delay.ms=0")

	ottla := testbed.StartWorker(b, exe, testbed.WorkerProperties(g.broker.Addr, "ottla"))
	props := testbed.WorkerProperties(g.broker.Addr, "java")
	// The collector is that of Kafka's start script. The default batch would hold only three records.
	props["jvm"] = "-Xms256m -Xmx512m -XX:+UseG1GC -XX:MaxGCPauseMillis=20"
	props["producer.batch.size"] = "524288"
	java := testbed.StartJavaConnect(b, props, testbed.DebeziumPostgres)
	workers := []worker{{"Ottla", ottla.REST, ottla.PID()}, {"Java", java.REST, java.PID()}}

	fmt.Println("| Worker | Rows | Snapshot, rows per CPU second | Stream, rows per CPU second | Peak memory so far |")
	fmt.Println("|---|---|---|---|---|")
	g.createTable(rows)
	for range rounds {
		for _, w := range workers {
			g.run(w, rows)
		}
	}
	g.createTable(10 * rows)
	g.run(workers[0], 10*rows)
}

func (g *rig) createTable(rows int64) {
	g.pg.Exec("postgres", "DROP TABLE IF EXISTS t",
		"CREATE TABLE t ("+columns+")",
		fmt.Sprintf(`INSERT INTO t SELECT i, i, i / 7.0, md5(i::text), i || '@example.com', true, now(), now(), `+
			`gen_random_uuid(), '{"a": 1}' FROM generate_series(1, %d) i`, rows))
}

func (g *rig) run(w worker, rows int64) {
	g.runs++
	name := "run" + strconv.Itoa(g.runs)
	topic := name + ".public.t"

	start := g.cpu(w)
	w.rest.Put(name, map[string]string{
		"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
		"database.hostname": g.pg.Host, "database.port": g.pg.Port, "database.dbname": "postgres",
		"database.user": testbed.PostgresUser, "database.password": testbed.Password,
		"topic.prefix": name, "slot.name": name,
	})
	g.broker.AwaitOffsets(topic, rows)
	afterSnapshot := g.cpu(w)

	var updates []string
	for id := int64(0); id < rows; id += 1000 {
		updates = append(updates, fmt.Sprintf("UPDATE t SET n = n + 1 WHERE id > %d AND id <= %d", id, id+1000))
	}
	g.pg.Exec("postgres", updates...)
	if records := g.broker.AwaitOffsets(topic, 2*rows); records != 2*rows {
		g.b.Fatalf("%s wrote %d records, want %d", w.name, records, 2*rows)
	}
	afterStream := g.cpu(w)

	fmt.Printf("| %s | %d | %.0f | %.0f | %d MB |\n", w.name, rows, float64(rows)/(afterSnapshot-start).Seconds(),
		float64(rows)/(afterStream-afterSnapshot).Seconds(), peakMemory(g.b, w.pid)/1e6)
	w.rest.Do("DELETE", "/connectors/"+name, nil, nil)
	g.pg.Exec("postgres", fmt.Sprintf(`DO $$ BEGIN
		WHILE (SELECT active FROM pg_replication_slots WHERE slot_name = '%[1]s') LOOP PERFORM pg_sleep(0.1); END LOOP;
		PERFORM pg_drop_replication_slot('%[1]s'); END $$`, name))
}

func (g *rig) cpu(w worker) time.Duration {
	usage, err := load.Processes(w.pid)
	if err != nil {
		g.b.Fatal(err)
	}
	return usage.CPU
}

// peakMemory returns the largest resident size that a process has had, in bytes.
func peakMemory(b *testing.B, pid int) int64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	m := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(status)
	if m == nil {
		b.Fatalf("no peak memory in /proc, which only Linux has: %v", err)
	}
	kB, _ := strconv.ParseInt(string(m[1]), 10, 64) // digits
	return kB << 10
}
