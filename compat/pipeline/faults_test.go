package pipeline_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const topic = "shop.public.orders"

// pipeline copies the table orders from one PostgreSQL server to another: change capture, Avro with
// the registry in the broker's process, and the JDBC sink.
type pipeline struct {
	t              *testing.T
	source, target *testbed.Postgres
	broker         *testbed.Broker
	worker         *testbed.Worker
	records        int64 // what the topic must hold at least, once the source has caught up
}

// A million rows are inserted and updated, and a third of them deleted. Each fault strikes while
// records are in flight, and the source database keeps changing while the failed part is down.
func TestMillionRowsThroughFaults(t *testing.T) {
	const rows int64 = 1_000_000
	tenth := rows / 10
	p := startPipeline(t, 3*tenth)
	killWorker := func() (restart func()) {
		p.worker.Kill()
		return p.worker.Start
	}
	killBroker := func() (restart func()) {
		p.broker.Kill()
		return p.broker.Start
	}
	stopTarget := func() (restart func()) {
		p.target.Stop()
		return func() {
			p.awaitFailure("target")
			p.target.Start()
		}
	}

	t.Logf("kill -9 of the worker at offset %d of a snapshot of %d rows",
		p.broker.AwaitOffsets(topic, tenth/2), p.records)
	killWorker()()
	for _, phase := range []struct {
		fault    string
		inject   func() (restart func())
		change   func(from, to int64)
		from, to int64
	}{
		{"kill -9 of the broker", killBroker, p.insert, 3 * tenth, 7 * tenth},
		{"a crash of the target", stopTarget, p.insert, 7 * tenth, rows},
		{"kill -9 of the worker", killWorker, p.update, 0, 4 * tenth},
		{"a crash of the target", stopTarget, p.update, 4 * tenth, 7 * tenth},
		{"kill -9 of the broker", killBroker, p.update, 7 * tenth, rows},
		{"kill -9 of the worker", killWorker, p.delete, 0, 5 * tenth},
		{"kill -9 of the broker", killBroker, p.delete, 5 * tenth, rows},
	} {
		before := p.broker.AwaitOffsets(topic, p.records)
		middle := (phase.from + phase.to) / 2
		written := p.records
		phase.change(phase.from, middle)
		at := p.broker.AwaitOffsets(topic, before+(p.records-written)/4)
		restart := phase.inject()
		t.Logf("%s at offset %d, after %d changes", phase.fault, at, p.records)
		phase.change(middle, phase.to)
		restart()
	}
	// Changes are applied in order for each key, so the tables are equal only when all have arrived.
	want := p.digest(p.source)
	if left := rows - rows/3; want.rows != left {
		t.Fatalf("the source has %d rows, want %d", want.rows, left)
	}
	end := p.broker.AwaitOffsets(topic, p.records)
	p.awaitSink()
	const digestInterval = 2 * time.Second // a digest reads the whole table
	err := wait.Every(t.Context(), digestInterval, testbed.Timeout, func() error {
		if got := p.digest(p.target); got != want {
			return fmt.Errorf("the target has %+v, the source %+v", got, want)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d rows are equal after %d changes in at least %d records", want.rows, p.records, end)
}

func startPipeline(t *testing.T, rows int64) *pipeline {
	t.Helper()
	testbed.Require(t)
	exe := testbed.Ottla(t)
	registry := testbed.FreeAddr(t)
	p := &pipeline{t: t, source: testbed.StartPostgres(t), target: testbed.StartPostgres(t)}
	p.broker = testbed.StartBroker(t, exe, "num.partitions=3", "ottla.registry.enable=true",
		"ottla.registry.listener="+registry)
	props := testbed.WorkerProperties(p.broker.Addr, "connect")
	props["ottla.restart.backoff.max.ms"] = "2000"
	for _, part := range []string{"key", "value"} {
		props[part+".converter"] = "io.confluent.connect.avro.AvroConverter"
		props[part+".converter.schema.registry.url"] = "http://" + registry
	}
	p.worker = testbed.StartWorker(t, exe, props)

	p.source.Exec("postgres",
		"CREATE TABLE orders (id int8 PRIMARY KEY, version int NOT NULL, price numeric(12,2), note text, paid bool, at timestamptz)")
	p.insert(0, rows)
	p.put("source", map[string]string{
		"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "topic.prefix": "shop",
		"database.hostname": p.source.Host, "database.port": p.source.Port, "database.dbname": "postgres",
		"database.user": testbed.PostgresUser, "database.password": testbed.Password,
	})
	p.put("target", map[string]string{
		"connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector", "topics": topic,
		"connection.url":      "jdbc:postgresql://" + p.target.Host + ":" + p.target.Port + "/postgres",
		"connection.username": testbed.PostgresUser, "connection.password": testbed.Password,
		"collection.name.format": "orders", "schema.evolution": "basic",
		"insert.mode": "upsert", "primary.key.mode": "record_key", "delete.enabled": "true",
		"truncate.enabled": "true",
	})
	return p
}

func (p *pipeline) put(name string, config map[string]string) {
	p.t.Helper()
	p.worker.Do("PUT", "/connectors/"+name+"/config", config, nil)
}

// insert, update and delete change the rows whose IDs are above from and at most to.
func (p *pipeline) insert(from, to int64) {
	p.records += to - from
	p.change(from, to, `INSERT INTO orders SELECT i, 1, i / 7.0, CASE WHEN i %% 5 > 0 THEN 'ü "' || md5(i::text) END, i %% 2 = 0,
		timestamptz '2026-01-01 00:00Z' + i * interval '1.000001 s' FROM generate_series(%d + 1, %d) i`)
}

func (p *pipeline) update(from, to int64) {
	p.records += to - from
	p.change(from, to, `UPDATE orders SET version = version + 1, price = -price, paid = NOT paid,
		note = CASE WHEN id %% 7 > 0 THEN id || '''s' END WHERE id > %d AND id <= %d`)
}

func (p *pipeline) delete(from, to int64) {
	p.records += 2 * (to/3 - from/3) // each with a tombstone
	p.change(from, to, "DELETE FROM orders WHERE id > %d AND id <= %d AND id %% 3 = 0")
}

// change uses transactions that are large enough for a fault to strike inside one.
func (p *pipeline) change(from, to int64, format string) {
	p.t.Helper()
	const perTransaction = 25_000
	var statements []string
	for ; from < to; from += perTransaction {
		statements = append(statements, fmt.Sprintf(format, from, min(from+perTransaction, to)))
	}
	p.source.Exec("postgres", statements...)
}

type taskStatus struct {
	State, Trace string
	Ottla        struct{ Records, Lag int64 }
}

func (p *pipeline) status(connector string) (taskStatus, error) {
	var status taskStatus
	err := p.worker.Try("GET", "/connectors/"+connector+"/tasks/0/status", nil, &status)
	return status, err
}

// awaitFailure waits until the status shows that a connector cannot work.
func (p *pipeline) awaitFailure(connector string) {
	p.t.Helper()
	wait.Within(p.t, testbed.Timeout, "the status shows the outage", func() error {
		status, err := p.status(connector)
		if err == nil && (status.State != "FAILED" || status.Trace == "") {
			err = fmt.Errorf("it is %+v", status)
		}
		return err
	})
}

// awaitSink waits until the sink has no lag. The timeout applies to each step forward.
func (p *pipeline) awaitSink() {
	p.t.Helper()
	for last, done := int64(-1), false; !done; {
		wait.Within(p.t, testbed.Timeout, "the sink makes progress", func() error {
			status, err := p.status("target")
			done = status.State == "RUNNING" && status.Ottla.Lag == 0 && status.Ottla.Records > 0
			if err == nil && !done && status.Ottla.Records == last {
				err = fmt.Errorf("its status is %+v", status)
			}
			last = status.Ottla.Records
			return err
		})
	}
}

// tableDigest is the number of rows and the sum of a 64-bit hash of each.
type tableDigest struct {
	rows int64
	hash string
}

func (p *pipeline) digest(db *testbed.Postgres) (d tableDigest) {
	p.t.Helper()
	conn, err := pgx.Connect(p.t.Context(), db.URL("postgres"))
	if err != nil {
		p.t.Fatal(err)
	}
	defer conn.Close(p.t.Context())
	const query = `SELECT count(*), coalesce(sum(hashtextextended(row(id, version, price::numeric(12,2), note, paid, ` +
		`at)::text, 0)), 0)::text FROM orders`
	if err := conn.QueryRow(p.t.Context(), query).Scan(&d.rows, &d.hash); err != nil {
		p.t.Fatal(err)
	}
	return d
}
