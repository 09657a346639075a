package postgres

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect/debezium"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// repairRig is a new connector with the default configuration, on a worker.
type repairRig struct {
	*database
	bootstrap string
	admin     *kadm.Client
	worker    *workertest.Worker
	conn      *pgx.Conn
}

func newRepairRig(t *testing.T, setUp string, properties map[string]string) *repairRig {
	t.Parallel()
	pg := testbed.StartPostgres(t)
	config := configFor(pg, "postgres", "p", "repair", map[string]string{
		"status.update.interval.ms": "20", "incremental.snapshot.chunk.size": "2",
		"value.converter": "JsonConverter", "value.converter.schemas.enable": "false",
	})
	maps.Copy(config, properties)
	r := &repairRig{
		database:  &database{T: t, pg: pg, name: "postgres", config: config},
		bootstrap: ottlatest.NewCluster(t).Bootstrap()[0],
		conn:      must(pgx.Connect(t.Context(), pg.URL("postgres"))),
	}
	t.Cleanup(func() { closeConn(t.Context(), r.conn) })
	r.admin = kadm.NewClient(must(kgo.NewClient(kgo.SeedBrokers(r.bootstrap))))
	t.Cleanup(r.admin.Close)
	r.exec(setUp)
	plugins := Plugins().With(debezium.Plugins())
	r.worker = workertest.Start(t, testbed.WorkerProperties(r.bootstrap, "connect"), plugins)
	r.worker.Put("c", config)
	awaitStreaming(t, pg, "repair")
	return r
}

// behind runs statements while the connector is paused.
func (r *repairRig) behind(statements ...string) {
	r.worker.Do("PUT", "/connectors/c/pause", nil, nil)
	awaitSQL(r.T, r.pg, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)")
	r.exec(statements...)
	r.worker.Do("PUT", "/connectors/c/resume", nil, nil)
}

// replay returns the rows of a copy of a table, and the operations of the topic. Like Kafka Connect's Iceberg sink,
// the copy ignores tombstones and truncate events, and identifies a row by the text of its column id.
func (r *repairRig) replay(table string) (rows []string, operations string) {
	topic := "p.public." + table
	ends, _ := r.admin.ListEndOffsets(r.Context(), topic) // a missing topic has no records
	copied := map[string]string{}
	for _, record := range testbed.Consume(r, r.bootstrap, topic, int(ends[topic][0].Offset)) {
		var event struct {
			Op            string
			Before, After map[string]any
		}
		_ = json.Unmarshal(record.Value, &event) // fails for a tombstone
		operations += event.Op
		if event.After != nil {
			copied[fmt.Sprint(event.After["id"])] = fmt.Sprint(event.After)
		} else if event.Op == "d" {
			delete(copied, fmt.Sprint(event.Before["id"]))
		}
	}
	return slices.Sorted(maps.Values(copied)), operations
}

// expectEqual waits until the copies equal their tables, and the status is clean.
func (r *repairRig) expectEqual(tables ...string) {
	r.Helper()
	r.expectRows(tables...)
	r.expectStatus("[] []")
}

func (r *repairRig) expectRows(tables ...string) {
	r.Helper()
	for _, table := range tables {
		wait.For(r, "the copy of "+table, func() error {
			var want []string
			rows, _ := r.conn.Query(r.Context(), "SELECT to_json(t) FROM "+table+" t") // CollectRows returns the error
			for _, row := range must(pgx.CollectRows(rows, pgx.RowTo[map[string]any])) {
				want = append(want, fmt.Sprint(row))
			}
			if got, operations := r.replay(table); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
				return fmt.Errorf("got %q from the events %s, want %q", got, operations, want)
			}
			return nil
		})
	}
}

func (r *repairRig) expectStatus(want string) {
	r.Helper()
	wait.For(r, "the status "+want, func() error {
		tasks := r.worker.Status("c").Tasks
		if len(tasks) == 0 || tasks[0].State.State != "RUNNING" {
			return fmt.Errorf("the tasks are %+v", tasks)
		}
		if got := fmt.Sprint(tasks[0].Details.Tables, tasks[0].Details.Warnings); !strings.Contains(got, want) {
			return errors.New(got)
		}
		return nil
	})
}

func (r *repairRig) snapshot(tables ...string) {
	r.worker.Do("POST", "/connectors/c/snapshot", map[string]any{"tables": tables}, nil)
}

// migrations change rows without events, each in the table of its name. $ stands for that table.
func migrations() map[string]string {
	return map[string]string{
		"converted":     "ALTER TABLE $ ALTER n TYPE bigint USING n * 100; INSERT INTO $ VALUES (9, 700)",
		"same_type":     "ALTER TABLE $ ALTER n TYPE int USING n + 1",
		"with_default":  "ALTER TABLE $ ADD m int DEFAULT 7; ALTER TABLE $ ALTER m DROP DEFAULT",
		"with_identity": "ALTER TABLE $ ADD m int GENERATED ALWAYS AS IDENTITY",
		"renamed":       "ALTER TABLE $ RENAME n TO m",
		"renamed_back":  "ALTER TABLE $ RENAME n TO m; UPDATE $ SET m = 0; ALTER TABLE $ RENAME m TO n",
		"added_again":   "ALTER TABLE $ DROP n; ALTER TABLE $ ADD n int",
		"shifted_key":   "INSERT INTO $ VALUES (9, 9); ALTER TABLE $ ALTER id TYPE int USING id + 100",
		"text_key":      "ALTER TABLE $ ALTER id TYPE text",
		"swapped": `CREATE TABLE other.$ (LIKE $ INCLUDING ALL); INSERT INTO other.$ VALUES (2, 0), (8, 8);
			DROP TABLE $; ALTER TABLE other.$ SET SCHEMA public`,
		"swapped_full": "DROP TABLE $; CREATE TABLE $ (id int PRIMARY KEY); ALTER TABLE $ REPLICA IDENTITY FULL",
		"label":        "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'",
		"parted":       "ALTER TABLE $ DETACH PARTITION other.low",
	}
}

// After statements that give no events, a copy that only follows events equals its table.
func TestSmokeRepairs(t *testing.T) {
	const create = "CREATE TABLE $ (id int PRIMARY KEY, n int); INSERT INTO $ VALUES (1, 1), (2, 2), (3, 3);"
	setUp := `CREATE SCHEMA other; CREATE TYPE mood AS ENUM ('sad');
		CREATE TABLE label (id int PRIMARY KEY, n mood); INSERT INTO label VALUES (1, 'sad');
		CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
		CREATE TABLE other.low PARTITION OF parted FOR VALUES FROM (0) TO (2);
		CREATE TABLE other.high PARTITION OF parted DEFAULT; INSERT INTO parted VALUES (1), (2);
		CREATE TYPE size AS ENUM ('s'); CREATE TABLE harmless (id int PRIMARY KEY, s size, v varchar(5), w int);
		INSERT INTO harmless VALUES (1, 's', 'v');`
	var statements []string
	for table, migration := range migrations() {
		if table != "label" && table != "parted" {
			setUp += strings.ReplaceAll(create, "$", table)
		}
		statements = append(statements, strings.ReplaceAll(migration, "$", table))
	}
	setUp += "ALTER TABLE swapped_full REPLICA IDENTITY FULL"
	statements = append(statements, "VACUUM FULL harmless", "ALTER TYPE size ADD VALUE 'm'")
	tables := slices.Collect(maps.Keys(migrations()))

	for _, name := range []string{"streaming", "behind"} {
		t.Run(name, func(t *testing.T) {
			r := newRepairRig(t, setUp, map[string]string{
				"schema.include.list": "public", "publish.via.partition.root": "true",
			})
			r.expectEqual(tables...)
			run := map[string]func(...string){"streaming": r.exec, "behind": r.behind}[name]
			run(statements...)
			r.expectEqual(tables...)

			r.behind(`ALTER TABLE harmless ALTER v TYPE text, ADD m int, ALTER s SET NOT NULL;
				ALTER TABLE harmless ALTER m SET DEFAULT 1`, "ALTER TABLE renamed RENAME m TO n")
			r.expectEqual("renamed")
			r.behind("ALTER TABLE harmless DROP w", "ALTER TABLE renamed RENAME n TO m")
			r.expectEqual("renamed")
			if _, operations := r.replay("harmless"); operations != "r" {
				t.Errorf("a table whose values are unchanged has the events %s", operations)
			}
			if v := r.worker.Verify("c", false); v.State != connectstatus.VerifyEqual {
				t.Errorf("the verification has the result %+v", v)
			}
		})
	}
}

func TestSmokeRequestedRepairs(t *testing.T) {
	r := newRepairRig(t, `CREATE TABLE t (id int PRIMARY KEY, amount int); INSERT INTO t VALUES (1, 5), (2, 6);
		CREATE TABLE empty (id int PRIMARY KEY);
		CREATE TABLE keyless (id int); ALTER TABLE keyless REPLICA IDENTITY FULL; INSERT INTO keyless VALUES (1);
		CREATE TABLE bad (id int, n numeric(3), PRIMARY KEY (id, n))`,
		map[string]string{"ottla.repair.mode": "manual", unknownsAsTextProperty: "false"})
	r.expectEqual("t")
	r.exec("ALTER TABLE empty ADD n int DEFAULT 1", "ALTER TABLE t ALTER amount TYPE bigint USING amount * 100",
		"INSERT INTO t VALUES (3, 700)")
	r.expectStatus("[] [the topic of public.t may have other values than the table in (amount)")
	r.expectStatus("`ottla connect snapshot c public.t`")
	r.snapshot()
	r.expectEqual("t")
	if _, operations := r.replay("keyless"); operations != "rtr" {
		t.Errorf("the table without a key has the events %s", operations)
	}

	// Neither a value nor a key that the records cannot have stops the other tables.
	r.exec("INSERT INTO bad VALUES (1, 'NaN')", "ALTER TABLE empty ALTER id TYPE pg_lsn USING '0/0'",
		"INSERT INTO empty VALUES ('0/1')", "INSERT INTO t VALUES (4, 4)")
	r.expectStatus("public.bad is suspended: cannot convert the change of public.bad")
	r.behind("DELETE FROM t WHERE id = 1")
	r.expectStatus("public.empty is suspended: unsupported type pg_lsn of key column")
	r.exec("DELETE FROM bad", "ALTER TABLE bad ALTER n TYPE int USING 0", "INSERT INTO bad VALUES (2, 2)",
		"ALTER TABLE empty ALTER id TYPE text", "INSERT INTO empty VALUES ('x')", "INSERT INTO t VALUES (5, 5)")
	r.expectRows("t") // the delete has NaN in its key too, and would suspend the table again after the request
	r.snapshot("bad", "empty")
	r.expectEqual("t", "bad", "empty")
}

// These statements leave little in the catalog, and none of them happens while the connector looks.
func TestSmokeRepairsOfRewrites(t *testing.T) {
	r := newRepairRig(t, `CREATE SCHEMA other;
		CREATE TABLE loaded (id int PRIMARY KEY); INSERT INTO loaded VALUES (1), (2);
		CREATE TABLE reloaded (id int PRIMARY KEY); INSERT INTO reloaded VALUES (1);
		CREATE TABLE at_once (id int PRIMARY KEY); INSERT INTO at_once VALUES (1);
		CREATE TABLE vacuumed (id int PRIMARY KEY); INSERT INTO vacuumed VALUES (1);
		CREATE TABLE truncated (id int PRIMARY KEY); INSERT INTO truncated VALUES (1);
		CREATE TABLE parted (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
		CREATE TABLE other.part PARTITION OF parted DEFAULT; INSERT INTO parted VALUES (1, 1)`,
		map[string]string{
			"schema.include.list": "public", "publish.via.partition.root": "true",
			"publication.autocreate.mode": "all_tables", "skipped.operations": "t",
		})
	r.expectEqual("loaded", "parted")
	r.behind("VACUUM FULL vacuumed", "TRUNCATE truncated; INSERT INTO truncated VALUES (2)",
		"ALTER TABLE loaded SET UNLOGGED", "UPDATE loaded SET id = id * 3", "ALTER TABLE loaded SET LOGGED",
		"TRUNCATE reloaded", "ALTER TABLE reloaded SET UNLOGGED", "INSERT INTO reloaded VALUES (1), (2)",
		"ALTER TABLE reloaded SET LOGGED",
		`BEGIN; TRUNCATE at_once; ALTER TABLE at_once SET UNLOGGED; INSERT INTO at_once VALUES (1), (2);
			ALTER TABLE at_once SET LOGGED; COMMIT`,
		"CREATE UNLOGGED TABLE born (id int PRIMARY KEY); INSERT INTO born VALUES (1)", "ALTER TABLE born SET LOGGED",
		"CREATE TABLE emptied (id int PRIMARY KEY)", "TRUNCATE emptied; INSERT INTO emptied VALUES (1)",
		"ALTER TABLE parted ALTER n TYPE int USING n + 1", "INSERT INTO parted VALUES (2, 0)")
	r.expectEqual("loaded", "reloaded", "at_once", "born", "parted")
	for table, want := range map[string]string{"vacuumed": "r", "truncated": "rc", "emptied": "c"} {
		if _, operations := r.replay(table); operations != want {
			t.Errorf("%s has the events %s, want %s", table, operations, want)
		}
	}
}

// A new connector repairs what a deferrable key does to a topic, and suspends a table before it writes a wrong record.
func TestSmokeWrongRecordsAreRepairedOrNotWritten(t *testing.T) {
	r := newRepairRig(t, `CREATE TABLE shifted (id int PRIMARY KEY DEFERRABLE, n int);
		CREATE TABLE replaced (id int PRIMARY KEY DEFERRABLE INITIALLY DEFERRED, n int);
		CREATE TABLE moved (id int PRIMARY KEY DEFERRABLE, n int);
		ALTER TABLE shifted REPLICA IDENTITY FULL; ALTER TABLE replaced REPLICA IDENTITY FULL;
		ALTER TABLE moved REPLICA IDENTITY FULL; INSERT INTO shifted VALUES (1, 1), (2, 2);
		INSERT INTO replaced VALUES (1, 1); INSERT INTO moved VALUES (1, 1), (2, 2);
		CREATE TABLE early (id int PRIMARY KEY, n numeric); INSERT INTO early VALUES (1, 'NaN');
		CREATE TABLE late (id int PRIMARY KEY, n numeric);
		ALTER TABLE early REPLICA IDENTITY FULL; ALTER TABLE late REPLICA IDENTITY FULL;
		CREATE TABLE coded (id int PRIMARY KEY, code int NOT NULL); INSERT INTO coded VALUES (1, 0), (2, 7);
		CREATE TABLE "заказы" (id int PRIMARY KEY); INSERT INTO "заказы" VALUES (1);
		CREATE TABLE "товары" (id int PRIMARY KEY); INSERT INTO "товары" VALUES (2)`,
		map[string]string{
			"message.key.columns": "public.coded:code;public.(early|late):id,n", // a key has no exact values
			"errors.tolerance":    "all", "ottla.exact.values": "true",
		})
	r.exec("INSERT INTO late VALUES (1, 'NaN')", "DELETE FROM coded WHERE id = 2", "UPDATE moved SET id = id + 10")
	for _, want := range []string{
		"public.early is suspended: cannot convert row 1 of the snapshot of public.early: column n",
		"public.late is suspended: cannot convert the change of public.late",
		"public.coded is suspended: the replica identity of public.coded lacks a key column",
	} {
		r.expectStatus(want)
	}
	r.exec("UPDATE early SET n = NULL", "UPDATE late SET n = NULL", "ALTER TABLE coded REPLICA IDENTITY FULL",
		"UPDATE shifted SET id = id + 1",
		"BEGIN; INSERT INTO replaced VALUES (1, 2); DELETE FROM replaced WHERE n = 1; COMMIT",
		"INSERT INTO moved VALUES (3, 3)")
	testbed.Consume(r, r.bootstrap, "p.public.moved", 9) // the stream has passed the corrections
	r.worker.Do("POST", "/connectors/c/tasks/0/restart", nil, nil)
	r.expectEqual("shifted", "replaced", "moved", "early", "late", "coded")
	r.exec(`ALTER TABLE "товары" ALTER id TYPE int USING id + 1`, `INSERT INTO "товары" VALUES (4)`)
	const suffixed = "______-6ba7cab1"
	wait.Until(t, "the repair of the topic with a suffix", func() bool {
		rows, _ := r.replay(suffixed)
		return fmt.Sprint(rows) == "[map[id:3] map[id:4]]"
	})
	for table, want := range map[string]string{"moved": "rrdcdcc", "early": "r", "______-cb8a6005": "r"} {
		if _, operations := r.replay(table); operations != want {
			t.Errorf("%s has the events %s, want %s", table, operations, want)
		}
	}
}

func TestSmokeKeyOutlastsItsDefault(t *testing.T) {
	r := newRepairRig(t, "CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1)",
		map[string]string{"key.converter": "JsonConverter", "key.converter.schemas.enable": "true"})
	r.expectEqual("t")
	r.behind("ALTER TABLE t ALTER id DROP DEFAULT", "UPDATE t SET n = 2")
	r.expectEqual("t")
	if records := testbed.Consume(r, r.bootstrap, "p.public.t", 2); string(records[0].Key) != string(records[1].Key) {
		t.Errorf("a row has the keys %s and %s", records[0].Key, records[1].Key)
	}
}

func TestSmokeOutboxIsNotReadAgain(t *testing.T) {
	r := newRepairRig(t, `CREATE SCHEMA other; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
		CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text DEFAULT 'x', aggregateid text, payload text)
			PARTITION BY RANGE (id);
		CREATE TABLE other.low PARTITION OF outbox FOR VALUES FROM (0) TO (2);
		CREATE TABLE other.high PARTITION OF outbox DEFAULT; INSERT INTO outbox VALUES (1), (2)`,
		map[string]string{
			"schema.include.list": "public", "publish.via.partition.root": "true",
			"transforms": "o", "transforms.o.type": "io.debezium.transforms.outbox.EventRouter",
			"transforms.o.predicate": "o", "predicates": "o",
			"predicates.o.type": "TopicNameMatches", "predicates.o.pattern": ".*outbox",
		})
	r.expectEqual("t")
	r.behind("DROP TABLE other.low", "ALTER TABLE outbox ADD n int DEFAULT 1", "ALTER TABLE t ADD n int DEFAULT 1")
	r.expectEqual("t")
	if end := must(r.admin.ListEndOffsets(t.Context(), "outbox.event.x"))["outbox.event.x"][0].Offset; end != 2 {
		t.Errorf("two rows gave %d messages", end)
	}
}

// The stream has the rows that a policy hides from queries, so nothing may remove them from the topic.
func TestSmokeHiddenRowsAreKept(t *testing.T) {
	r := newRepairRig(t, `CREATE ROLE capture LOGIN REPLICATION PASSWORD '`+testbed.Password+`';
		CREATE TABLE t (id int PRIMARY KEY); GRANT SELECT ON t TO capture; CREATE PUBLICATION repair FOR TABLE t;
		ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY few ON t USING (id < 2)`,
		map[string]string{"database.user": "capture", "publication.autocreate.mode": "disabled"})
	r.exec("INSERT INTO t VALUES (1), (2)")
	testbed.Consume(r, r.bootstrap, "p.public.t", 2)
	r.behind("ALTER PUBLICATION repair DROP TABLE t; ALTER PUBLICATION repair ADD TABLE t")
	testbed.Consume(r, r.bootstrap, "p.public.t", 3)
	if _, operations := r.replay("t"); operations != "ccr" {
		t.Fatalf("got the events %s", operations)
	}
	r.expectStatus("row-level security may hide its rows")
}

func TestSmokeDescribedTopicsHaveTheirSuffixes(t *testing.T) {
	r := newRepairRig(t, `CREATE TABLE "订单" (id int PRIMARY KEY); CREATE TABLE "客户" (id int PRIMARY KEY);
		INSERT INTO "订单" VALUES (1)`, nil)
	describe := func(connector string) (topics []string) {
		config := maps.Clone(r.config)
		config["name"] = connector
		config["slot.name"] = "other"
		var response struct{ Tables []struct{ Topic string } }
		r.worker.Do("PUT", "/connector-plugins/PostgresConnector/config/validate?tables=true", config, &response)
		for _, table := range response.Tables {
			topics = append(topics, table.Topic)
		}
		return topics
	}
	if topics := describe("new"); len(topics) != 2 || topics[0] == topics[1] {
		t.Errorf("a new connector would have the topics %q", topics)
	}

	// Only the offset shows that the remaining table has a suffix.
	r.exec(`DROP TABLE "客户"`)
	wait.For(t, "the topic is the one with the row", func() error {
		topics := describe("c")
		ends, _ := r.admin.ListEndOffsets(t.Context(), topics...) // a missing topic has no records
		if len(topics) != 1 || ends[topics[0]][0].Offset != 1 {
			return fmt.Errorf("got the topics %q", topics)
		}
		return nil
	})
	if topics := describe("new"); !slices.Equal(topics, []string{"p.public.__"}) {
		t.Errorf("a new connector would have the topics %q", topics)
	}
}
