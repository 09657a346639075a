package postgres

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

const convertingProperty = "event.converting.failure.handling.mode"

// With the default configuration, the problem of one table stops no other, and the status names it for
// as long as its topic is wrong.
func TestSmokeLastingWarnings(t *testing.T) {
	const slots = 3
	pg := testbed.StartPostgres(t, fmt.Sprint("max_replication_slots=", slots))
	for name, test := range map[string]func(*database){
		"changed_values": changedValues,
		"value_repaired": repairedValue,
		"lost_override":  lostOverride,
		"lost_key":       keyOfDroppedTable,
		"unsent_key":     unsentKey,
		"harmful_setup":  harmfulSetUp,
		"no_free_slot":   noFreeSlot,
		"long_writer":    longTransaction,
		"compacted":      compactedTopic,
	} {
		t.Run(name, func(t *testing.T) {
			pg.Exec("postgres", "CREATE DATABASE "+name)
			// The task of an earlier test may still be ending.
			awaitSQL(t, pg, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)")
			pg.Exec("postgres", "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
			config := configFor(pg, name, "p", name, map[string]string{"status.update.interval.ms": "20"})
			test(&database{T: t, pg: pg, name: name, config: config})
		})
	}
}

// expectWarnings checks the lasting warnings that a new task shows. Each of want is a part of one.
func (d *database) expectWarnings(from connecttest.Offsets, want ...string) connecttest.Offsets {
	d.Helper()
	s := d.start(from)
	wait.Until(d, "the first status", func() bool { return d.host.Progress().Activity != "" })
	var lasting []string
	for _, w := range d.host.Progress().Warnings {
		if strings.Contains(w, "This warning ends") {
			lasting = append(lasting, w)
		}
	}
	matches := len(lasting) == len(want)
	for _, part := range want {
		matches = matches && strings.Contains(strings.Join(lasting, "\n"), part)
	}
	if !matches {
		d.Fatalf("got the warnings %q, want %q", lasting, want)
	}
	return d.stop(s)
}

func changedValues(d *database) {
	d.exec(`CREATE TABLE t (code numeric(3) UNIQUE, n numeric, span interval NOT NULL, list numeric(3)[] NOT NULL);
		ALTER TABLE t REPLICA IDENTITY FULL; CREATE TABLE other (id int PRIMARY KEY); INSERT INTO other VALUES (1)`)
	d.config["event.processing.failure.handling.mode"] = "fail" // Debezium's default, which is about whole rows
	offsets := d.oneByOne(nil, "other r [1] last")
	d.exec("INSERT INTO t VALUES ('NaN', 'Infinity', '1 month', '{NaN}')", "INSERT INTO other VALUES (2)")
	offsets = d.oneByOne(offsets, "t c [null, null, 2629800000000, [null]] n=Infinity span=1 mon list={NaN}",
		"other c [2]")
	// Only the key column has no exact value.
	offsets = d.expectWarnings(offsets,
		"public.t.code are replaced with null: NaN and infinity have no decimal value; set decimal.handling.mode")

	d.config[convertingProperty] = "skip"
	offsets = d.expectWarnings(offsets)
	delete(d.config, convertingProperty)
	d.expectWarnings(offsets)
}

func repairedValue(d *database) {
	const warning = "public.t.n are replaced with null"
	d.exec(signalTable, "CREATE TABLE t (id int PRIMARY KEY, n numeric(3)); INSERT INTO t VALUES (1, 'NaN'), (2, 2)")
	d.config["signal.data.collection"] = "public.signals"
	d.config["skipped.operations"] = "c"
	d.config["message.key.columns"] = "public.t:id,n" // a key has no exact values
	d.exec("ALTER TABLE t REPLICA IDENTITY FULL")
	offsets := d.expectWarnings(d.oneByOne(nil, "t r [1, null] first", "t r [2, 2] last"), warning)
	readAgain := func(data string, want ...string) {
		d.exec(signalSQL("execute-snapshot", `{"data-collections": ["public.t"]`+data+`}`))
		s := d.start(offsets)
		d.expect(s, want...)
		wait.Until(d, "the end of the snapshot", func() bool {
			return !strings.Contains(fmt.Sprint(s.Offsets()), "ottla_incremental")
		})
		offsets = d.stop(s)
	}

	// Neither a snapshot that meets the value again nor one of other rows ends the warning.
	readAgain("", "t r [1, null] incremental", "t r [2, 2] incremental")
	offsets = d.expectWarnings(offsets, warning)
	readAgain(`, "additional-conditions": [{"data-collection": "public.t", "filter": "id = 2"}]`,
		"t r [2, 2] incremental")
	offsets = d.expectWarnings(offsets, warning)
	unrepaired := offsets

	d.config["decimal.handling.mode"] = "string"
	readAgain("", "t r [1, NAN] incremental", "t r [2, 2] incremental")
	offsets = d.expectWarnings(offsets)

	// So does a whole snapshot, but not before its last row.
	d.config["snapshot.mode"] = "always"
	d.config["slot.name"] = "another"
	d.config["skipped.operations"] = "t" // or a truncate event would end the warning
	offsets = d.oneByOne(unrepaired, "t r [1, NAN] first")
	d.config["snapshot.mode"] = "initial"
	if !strings.Contains(fmt.Sprint(offsets), warning) {
		d.Errorf("an incomplete snapshot has ended the warning: %v", offsets)
	}
	d.expectWarnings(d.oneByOne(offsets, "t r [2, 2] last"), "public.t, because changes were lost")
}

func lostOverride(d *database) {
	d.exec("CREATE TABLE t (a int NOT NULL, b int NOT NULL); ALTER TABLE t REPLICA IDENTITY FULL",
		"INSERT INTO t VALUES (1, 1)")
	d.config["message.key.columns"] = "public.t:a,b"
	offsets := d.oneByOne(nil, "t r [1, 1] last")
	d.exec("ALTER TABLE t RENAME b TO c", "INSERT INTO t VALUES (1, 2)")
	s := d.start(offsets)
	d.expectKeys(s, "a=1")
	offsets = d.expectWarnings(d.stop(s), "a key column of public.t was renamed or dropped", "other values")

	// The remedy gives the table another key, and so a truncate event and a snapshot.
	d.config["message.key.columns"] = "public.t:a,b,c"
	s = d.start(offsets)
	d.expectKeys(s, "null", "a=1,c=1", "a=1,c=2")
	d.expectWarnings(d.stop(s))
}

func keyOfDroppedTable(d *database) {
	d.exec("CREATE TABLE t (tenant int, id int, PRIMARY KEY (tenant, id)); ALTER TABLE t REPLICA IDENTITY FULL",
		"INSERT INTO t VALUES (1, 1)")
	offsets := d.oneByOne(nil, "t r [1, 1] last")
	d.exec("ALTER TABLE t RENAME id TO code", "INSERT INTO t VALUES (2, 2)", "DROP TABLE t")
	s := d.start(offsets)
	d.expectKeys(s, "tenant=2")
	offsets = d.expectWarnings(d.stop(s), "the key of earlier changes of public.t is unknown")
	d.config[cdc.DivergenceProperty] = "ignore"
	d.expectWarnings(offsets)
}

// The snapshot and the stream agree on the rest of the key, and the table is not read again for that.
func unsentKey(d *database) {
	d.exec(`CREATE TABLE t (n int, mail text, folded text GENERATED ALWAYS AS (lower(mail)) STORED, PRIMARY KEY (n, folded));
		INSERT INTO t VALUES (1, 'A'); CREATE PUBLICATION unsent_key FOR TABLE t WITH (publish = 'insert, truncate')`)
	if err := connect.Errors(d.problems()); err != nil {
		d.Fatal(err)
	}
	s := d.start(nil)
	d.expectKeys(s, "n=1")
	for n := 2; n < 5; n++ {
		d.exec(fmt.Sprintf("INSERT INTO t VALUES (%d, 'B')", n))
		d.expectKeys(s, fmt.Sprint("n=", n))
		s = d.start(d.stop(s))
	}
	d.expectWarnings(d.stop(s), "changes of public.t have an incomplete key")
}

func harmfulSetUp(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, a int, b int); INSERT INTO t VALUES (1, 1, 1)")
	offsets := d.oneByOne(nil, "t r [1, 1, 1] last")
	d.exec("CREATE PUBLICATION another FOR TABLE t (id, a)", "UPDATE t SET a = 2")
	d.config["replica.identity.autoset.values"] = "public.t:FULL"
	d.expect(d.start(offsets), "t u [1, 2, 1]")
	d.awaitWarning("the database was not changed, because UPDATE or DELETE on public.t would then fail")
}

func noFreeSlot(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE added (id int PRIMARY KEY)",
		"INSERT INTO t VALUES (1); INSERT INTO added VALUES (1)")
	d.config["table.include.list"] = "public.t"
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec("SELECT pg_create_physical_replication_slot(name) FROM unnest('{a,b}'::text[]) name")
	d.config["table.include.list"] = "public.t,public.added"
	s := d.start(offsets)
	d.awaitWarning("for public.added, because its snapshot waits for a free replication slot")
	d.exec("INSERT INTO t VALUES (2)")
	d.expect(s, "t c [2]")
	d.exec("SELECT pg_drop_replication_slot('a')")
	d.expect(s, "added r [1] last")
}

func longTransaction(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE added (id int PRIMARY KEY)",
		"INSERT INTO t VALUES (1); INSERT INTO added VALUES (1)")
	d.config["table.include.list"] = "public.t"
	offsets := d.oneByOne(nil, "t r [1] last")
	writer := must(pgx.Connect(d.Context(), d.pg.URL(d.name)))
	defer closeConn(d.Context(), writer)
	must(writer.Exec(d.Context(), "BEGIN; INSERT INTO t VALUES (3)"))
	d.config["table.include.list"] = "public.t,public.added"
	s := d.start(offsets)
	d.awaitWarning("for public.added, because its snapshot waits for the end of a long transaction")
	d.exec("INSERT INTO t VALUES (2)")
	d.expect(s, "t c [2]")
	awaitSQL(d.T, d.pg, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE temporary)")
	must(writer.Exec(d.Context(), "COMMIT"))
	d.expect(s, "t c [3]", "added r [1] last")
}

func compactedTopic(d *database) {
	d.exec("CREATE TABLE cache (id int PRIMARY KEY); INSERT INTO cache VALUES (1)",
		"CREATE TABLE sparse (code int UNIQUE); ALTER TABLE sparse REPLICA IDENTITY FULL; INSERT INTO sparse VALUES (NULL)",
		"CREATE TABLE partial (n int); CREATE UNIQUE INDEX ON partial (n) WHERE n > 0",
		"ALTER TABLE partial REPLICA IDENTITY FULL")
	bootstrap := ottlatest.NewCluster(d).Bootstrap()[0]
	maps.Copy(d.config, map[string]string{
		"topic.creation.default.partitions":         "1",
		"topic.creation.default.replication.factor": "1",
		"topic.creation.default.cleanup.policy":     "compact",
		cdc.DivergenceProperty:                      "warn",
	})
	worker := workertest.Start(d, testbed.WorkerProperties(bootstrap, "connect"), Plugins())
	worker.Put(d.name, d.config)
	testbed.Consume(d, bootstrap, "p.public.cache", 1)
	d.exec("TRUNCATE cache; INSERT INTO partial VALUES (1); DELETE FROM partial; INSERT INTO cache VALUES (2)")
	// The topic rejects the truncate event, so a repair reads the new row again, and deletes the old one.
	if last := testbed.Consume(d, bootstrap, "p.public.cache", 5)[4]; last.Value != nil {
		d.Errorf("got %s in place of a tombstone", last.Value)
	}
	for _, resource := range []string{"status", "offsets"} {
		wait.For(d, "the warning in the "+resource, func() error {
			var body any
			err := worker.Try("GET", "/connectors/"+d.name+"/"+resource, nil, &body)
			for _, want := range []string{"sparse lacks rows", "partial lacks rows"} {
				if err == nil && !strings.Contains(fmt.Sprint(body), "the topic of public."+want) {
					err = fmt.Errorf("got %v", body)
				}
			}
			return err
		})
	}
}
