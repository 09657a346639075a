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
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// onEachVersion runs a test on the oldest and the newest release that are tested. Outside a full run it
// uses only the oldest, which Debian 12 packages, so that no second server is installed.
func onEachVersion(t *testing.T, test func(t *testing.T, pg *testbed.Postgres)) {
	settings := []string{"autovacuum=off", "deadlock_timeout=100ms"}
	t.Run("15", func(t *testing.T) { test(t, testbed.StartPostgresVersion(t, "15", settings...)) })
	if suite.Full() {
		t.Run("newest", func(t *testing.T) { test(t, testbed.StartNewestPostgres(t, settings...)) })
	}
}

// runInDatabases runs each test in a new database of its name.
func runInDatabases(t *testing.T, tests map[string]func(*database)) {
	onEachVersion(t, func(t *testing.T, pg *testbed.Postgres) { runOn(t, pg, tests) })
}

// runOn is runInDatabases for one server.
func runOn(t *testing.T, pg *testbed.Postgres, tests map[string]func(*database)) {
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			pg.Exec("postgres", "CREATE DATABASE "+name)
			config := configFor(pg, name, "p", name, map[string]string{"status.update.interval.ms": "20"})
			test(&database{T: t, pg: pg, name: name, config: config})
		})
	}
}

// Schema changes and publications lose no row, give none a wrong key, and make no write fail.
func TestMigrations(t *testing.T) {
	runInDatabases(t, map[string]func(*database){
		"deferrable_key":     deferrableKey,
		"generated_identity": generatedIdentity,
		"harmful_identity":   harmfulIdentity,
		"inheriting_table":   inheritingTable,
		"blocked_addition":   blockedAddition,
		"added_partition":    addedPartition,
		"added_without_data": addedWithoutData,
		"added_unreadable":   addedUnreadable,
		"recreated_table":    recreatedTable,
		"attached_partition": attachedPartition,
		"replaced_table":     replacedTable,
		"exact_copy":         exactCopy,
		"later_tables":       laterTables,
		"lost_key":           lostKey,
		"lost_key_filtered":  lostKeyFiltered,
		"keyless_partition":  keylessPartition,
		"autoset_partition":  autosetPartition,
		"removed_partition":  removedPartition,
		"later_row_filter":   laterRowFilter,
		"families":           familiesInSnapshot,
		"reports":            reportedColumns,
		"later_partitions":   laterPartitions,
		"renamed_key":        renamedKey,
		"changed_key":        changedKey,
		"unknown_key":        unknownKey,
		"renamed_override":   renamedOverride,
		"unique_indexes":     uniqueIndexes,
		"computed":           computedColumns,
		"computed_batches":   computedInBatches,
		"generated_column":   generatedColumn,
		"generated_key":      generatedKey,
		"column_list":        columnList,
		"partition_list":     partitionList,
	})
}

// keyText returns a record's key with its names.
func keyText(r connect.SourceRecord) string {
	key, _ := r.Key.(*connect.Struct)
	if key == nil {
		return "null"
	}
	var fields []string
	for i, f := range key.Schema.Fields {
		fields = append(fields, fmt.Sprint(f.Name, when(f.Schema.Optional, "?"), "=", key.Values[i]))
	}
	return strings.Join(fields, ",")
}

func (d *database) expectKeys(s *connecttest.Source, want ...string) {
	d.Helper()
	for _, w := range want {
		if r := s.Next(); keyText(r) != w {
			d.Fatalf("got the key %s in %s, want %s", keyText(r), brief(r), w)
		}
	}
}

func (d *database) rejects(want string) {
	d.Helper()
	if err := connect.Errors(d.problems()); err == nil || !strings.Contains(err.Error(), want) {
		d.Fatalf("validation returned %v, want an error with %q", err, want)
	}
	d.fails(nil, want)
}

func deferrableKey(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE seats (place int PRIMARY KEY DEFERRABLE); INSERT INTO seats VALUES (1)")
	d.config["table.include.list"] = "public.t"
	d.config[autocreateProperty] = "all_tables"
	d.rejects("not captured (public.seats)")
	d.config["table.include.list"] = "public.seats"
	d.config["publication.autocreate.mode"] = "filtered"
	d.rejects(`"public"."seats"`)
	d.exec("UPDATE seats SET place = 2")
	d.fix(d.problem(false, "would make UPDATE and DELETE fail"))
	d.expect(d.start(nil), "seats r [2] last")
	d.exec("UPDATE seats SET place = 3")
}

func generatedIdentity(d *database) {
	d.exec(`CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
		CREATE TABLE posts (n int, twice int GENERATED ALWAYS AS (2 * n) STORED); ALTER TABLE posts REPLICA IDENTITY FULL`)
	d.config["table.include.list"] = "public.t"
	d.config[autocreateProperty] = "all_tables"
	if d.pg.Version >= 18 {
		d.exec(
			"CREATE TABLE virtual (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (2 * id)); ALTER TABLE virtual REPLICA IDENTITY FULL")
		d.rejects("not captured (public.virtual)")
		d.exec("UPDATE virtual SET id = 1; ALTER TABLE virtual REPLICA IDENTITY DEFAULT")
	}
	d.oneByOne(nil, "t r [1] last")
	d.exec("UPDATE posts SET n = 1; DELETE FROM posts")
}

// A replica identity can break a table through any publication, not only the connector's.
func harmfulIdentity(d *database) {
	d.exec(`CREATE TABLE t (id int PRIMARY KEY, a int, b int); CREATE PUBLICATION another FOR TABLE t (id, a);
		CREATE PUBLICATION harmful_identity FOR TABLE t`)
	d.config["replica.identity.autoset.values"] = "public.t:NOTHING"
	d.rejects("would make UPDATE and DELETE fail on public.t")
	d.config["replica.identity.autoset.values"] = "public.t:FULL"
	d.fails(nil, "the database was not changed, because UPDATE or DELETE on public.t would then fail")
	d.exec("UPDATE t SET a = 1; DELETE FROM t")
}

func inheritingTable(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE child () INHERITS (t); INSERT INTO t VALUES (1)")
	d.config["table.include.list"] = "public.t"
	d.config["publication.autocreate.mode"] = "filtered"
	d.oneByOne(nil, "t r [1] last")
	d.exec("UPDATE t SET id = 2; DELETE FROM child")
}

// A running task leaves out a table that it would break, and adds it with its rows once it can.
func blockedAddition(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	d.config["publication.autocreate.mode"] = "filtered"
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec("CREATE TABLE later AS SELECT 1 AS id")
	s := d.start(offsets)
	d.awaitWarning(
		`lacks captured tables, so their changes are not sent; exclude them, or run: ALTER TABLE "public"."later"`)
	d.exec("UPDATE later SET id = 2", "ALTER TABLE later ADD PRIMARY KEY (id)")
	d.expect(s, "later r [2] last")
	d.exec("DELETE FROM later")
	d.expect(s, "later d [2]")
}

const monthlyTable = `CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id);
	CREATE TABLE t_1 PARTITION OF t FOR VALUES FROM (10) TO (20); INSERT INTO t VALUES (10)`

const secondMonth = "CREATE TABLE t_2 PARTITION OF t FOR VALUES FROM (20) TO (30); INSERT INTO t VALUES (20), (21), (22)"

func addedPartition(d *database) {
	d.exec(monthlyTable)
	d.config["table.include.list"] = `public.t_\d+`
	d.config["publication.autocreate.mode"] = "filtered"
	offsets := d.oneByOne(nil, "t_1 r [10] last")
	d.exec(secondMonth)
	offsets = d.oneByOne(offsets, "t_2 r [20] first")
	d.exec("DELETE FROM t WHERE id = 21")
	offsets = d.oneByOne(offsets, "t_2 d [21]", "t_2 tombstone", "t_2 r [22] last")
	d.exec("INSERT INTO t VALUES (23)")
	offsets = d.oneByOne(offsets, "t_2 c [23]")

	// An offset of Debezium or of an earlier release does not list the tables.
	for partition, text := range offsets {
		o := parseOffset(d.T, text)
		o.topicMap = nil
		o.timeline = nil
		offsets[partition] = string(must(o.MarshalJSON()))
	}
	d.exec("CREATE TABLE t_3 PARTITION OF t DEFAULT; INSERT INTO t VALUES (30)")
	d.oneByOne(offsets, "t_3 r [30] last")
}

// Without snapshots, the first rows of a new table are changes, but those of an old one are not.
func addedWithoutData(d *database) {
	d.exec(monthlyTable, "CREATE TABLE old (id int PRIMARY KEY); INSERT INTO old VALUES (1)")
	d.config["table.include.list"] = `public.t_\d+`
	d.config["publication.autocreate.mode"] = "filtered"
	d.config["snapshot.mode"] = "no_data"
	s := d.start(nil)
	awaitStreaming(d.T, d.pg, d.name)
	offsets := d.stop(s)
	d.exec(secondMonth)
	d.config["table.include.list"] = `public.old,public.t_\d+`
	d.expect(d.start(offsets), "t_2 r [20] first", "t_2 r [21] true", "t_2 r [22] last")
}

func addedUnreadable(d *database) {
	d.exec(`CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); CREATE PUBLICATION added_unreadable FOR TABLE t;
		CREATE ROLE limited LOGIN REPLICATION PASSWORD 'limited'; GRANT SELECT ON t TO limited`)
	d.config["database.user"] = "limited"
	d.config["database.password"] = "limited"
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec(
		"CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1); ALTER PUBLICATION added_unreadable ADD TABLE u")
	s := d.start(offsets)
	const grant = `GRANT SELECT ON "public"."u" TO "limited";`
	d.awaitWarning("read them; run: " + grant)
	offsets = d.stop(s)
	d.exec(grant)
	d.oneByOne(offsets, "u r [1] last")
}

func recreatedTable(d *database) {
	const create = "DROP TABLE IF EXISTS t; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES "
	d.exec(create + "(1)")
	d.config["skipped.operations"] = "t"
	d.config["publication.autocreate.mode"] = "filtered"
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec(create + "(2)")
	offsets = d.oneByOne(offsets, "t r [2] last")
	s := d.start(offsets) // the warning outlasts a restart
	d.awaitWarning("the topic may differ from the table for public.t, because the table was replaced")
	d.awaitWarning("ottla connect snapshot")
	offsets = d.stop(s)
	delete(d.config, "skipped.operations")
	d.config["ottla.repair.mode"] = "auto" // without a worker, a truncate event stands in for the sweep
	s = d.start(offsets)
	d.expect(s, "t t", "t r [2] incremental")
	wait.Until(d, "the end of the warning", func() bool { return len(d.host.Progress().Warnings) == 0 })
}

// Only the partition that came with rows is read.
func attachedPartition(d *database) {
	d.exec(monthlyTable)
	d.config["table.include.list"] = "public.t"
	d.config["publication.autocreate.mode"] = "filtered"
	d.config["publish.via.partition.root"] = "true"
	offsets := d.oneByOne(nil, "t r [10] last")
	d.exec(secondMonth, `CREATE TABLE t_3 (id int PRIMARY KEY); INSERT INTO t_3 VALUES (30), (31);
		ALTER TABLE t ATTACH PARTITION t_3 FOR VALUES FROM (30) TO (40)`)
	offsets = d.oneByOne(offsets, "t c [20]", "t c [21]", "t c [22]", "t r [30] first", "t r [31] last")
	d.exec("INSERT INTO t VALUES (32)")
	d.oneByOne(offsets, "t c [32]")
}

func replacedTable(d *database) {
	d.exec("CREATE TABLE t (a int, b int, PRIMARY KEY (b, a)); ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 1)")
	d.config["table.include.list"] = "public.t"
	offsets := d.oneByOne(nil, "t r [1, 1] last")
	d.exec("INSERT INTO t VALUES (2, 3); DELETE FROM t WHERE a = 1",
		"ALTER TABLE t REPLICA IDENTITY DEFAULT; INSERT INTO t VALUES (4, 5)",
		"CREATE TABLE copy (LIKE t INCLUDING ALL); INSERT INTO copy VALUES (6, 7); DROP TABLE t; ALTER TABLE copy RENAME TO t")
	d.expectKeys(d.start(offsets), "b=3,a=2", "b=1,a=1", "b=1,a=1", "b=5,a=4", "null", "b=7,a=6")
}

// Only a copy with other rows gets a truncate event and a snapshot.
func exactCopy(d *database) {
	const swap = `CREATE TABLE copy (LIKE t INCLUDING ALL); INSERT INTO copy %s; DROP TABLE t;
		ALTER TABLE copy RENAME TO t; ALTER TABLE t REPLICA IDENTITY FULL`
	d.exec("CREATE TABLE t (id int PRIMARY KEY, v text); ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 'a')")
	d.config["table.include.list"] = "public.t"
	offsets := d.oneByOne(nil, "t r [1, a] last")
	d.exec("INSERT INTO t VALUES (2, 'b'); UPDATE t SET v = 'c' WHERE id = 1", fmt.Sprintf(swap, "TABLE t"))
	offsets = d.oneByOne(offsets, "t c [2, b]", "t u [1, a] [1, c]")
	s := d.start(offsets)
	d.awaitSynced(s, "t")
	d.exec("INSERT INTO t VALUES (3, 'd')")
	d.expect(s, "t c [3, d]")
	offsets = d.stop(s)
	d.exec(fmt.Sprintf(swap, "SELECT id, replace(v, 'b', 'x') FROM t"))
	d.oneByOne(offsets, "t t", "t r [1, c] first", "t r [2, x] true", "t r [3, d] last")
}

// awaitSynced waits until the offset says that a topic equals the table that has its name now.
func (d *database) awaitSynced(s *connecttest.Source, table string) {
	d.Helper()
	conn := must(pgx.Connect(d.Context(), d.pg.URL(d.name)))
	defer closeConn(d.Context(), conn)
	var oid uint32
	must(0, conn.QueryRow(d.Context(), "SELECT $1::regclass::oid", table).Scan(&oid))
	d.awaitTopic(s, table, func(topic topicState) bool { return topic.OID == oid && !topic.mayDiffer() })
}

// awaitTopic waits until the offset has no snapshot, and a matching state for a table's topic.
func (d *database) awaitTopic(s *connecttest.Source, table string, match func(topicState) bool) {
	d.Helper()
	wait.Within(d, testbed.Timeout, "the topic is settled", func() error {
		for _, text := range s.Offsets() {
			o := parseOffset(d.T, text)
			if match(o.topicMap.Topics["public."+table]) && o.snapshot == nil {
				return nil
			}
		}
		return fmt.Errorf("the offsets are %v", s.Offsets())
	})
}

// With the default publication, tables that are created later accept all writes and lose no row.
func laterTables(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec("CREATE TABLE keyless (n int); INSERT INTO keyless VALUES (1); UPDATE keyless SET n = 2",
		"CREATE TABLE inserted (id int PRIMARY KEY); INSERT INTO inserted VALUES (1)",
		"CREATE TABLE deleted (id int PRIMARY KEY); INSERT INTO deleted VALUES (1), (2); DELETE FROM deleted WHERE id = 1")
	s := d.start(offsets)
	d.expect(s, "keyless c [1]", "inserted c [1]", "deleted c [1]", "deleted c [2]", "deleted t", "deleted r [2] last")
	d.awaitWarning(`updates and deletes are not sent; exclude them, or run: ALTER TABLE "public"."keyless"`)
	d.exec("DELETE FROM keyless", "DELETE FROM inserted")
	d.expect(s, "inserted d [1]")
}

// A partition is published by an entry of its own, so that none is published without a replica identity,
// and none misses changes while it is detached.
func laterPartitions(d *database) {
	d.exec(`CREATE TABLE t (n int) PARTITION BY LIST (n); CREATE TABLE t_1 PARTITION OF t FOR VALUES IN (1);
		ALTER TABLE t_1 REPLICA IDENTITY FULL; INSERT INTO t VALUES (1)`)
	offsets := d.oneByOne(nil, "t_1 r [1] last")
	d.exec("CREATE TABLE t_2 PARTITION OF t FOR VALUES IN (2); DELETE FROM t_2",
		"ALTER TABLE t_2 REPLICA IDENTITY FULL; INSERT INTO t VALUES (2)")
	s := d.start(offsets)
	d.expect(s, "t_2 c [2]")
	d.exec("ALTER TABLE t DETACH PARTITION t_2; DELETE FROM t_2; ALTER TABLE t ATTACH PARTITION t_2 FOR VALUES IN (2)")
	d.expect(s, "t_2 d [2]")
}

// The insert publication does not override a row filter of the named one.
func laterRowFilter(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec("ALTER PUBLICATION later_row_filter SET TABLE t WHERE (id < 100)", "INSERT INTO t VALUES (200), (2)")
	d.expect(d.start(offsets), "t c [2]", "t t", "t r [1] first", "t r [2] last")
}

// The stream of a root shows nothing when a partition takes rows away.
func removedPartition(d *database) {
	d.exec(monthlyTable)
	d.config["table.include.list"] = "public.t"
	d.config["publish.via.partition.root"] = "true"
	offsets := d.oneByOne(nil, "t r [10] last")
	d.exec(secondMonth, "DROP TABLE t_2")
	offsets = d.oneByOne(offsets, "t c [20]", "t c [21]", "t c [22]", "t t", "t r [10] last")
	d.exec("TRUNCATE t_1", "INSERT INTO t VALUES (11)")
	offsets = d.oneByOne(offsets, "t c [11]", "t t", "t r [11] last")

	// The stream does show the truncation of the root, so only the attached partition is read.
	d.exec("TRUNCATE t", "INSERT INTO t VALUES (12)", `CREATE TABLE t_3 (id int PRIMARY KEY);
		INSERT INTO t_3 VALUES (30); ALTER TABLE t ATTACH PARTITION t_3 DEFAULT`)
	d.oneByOne(offsets, "t t", "t c [12]", "t r [30] last")
}

// A row is only in the topic that gets its changes.
func familiesInSnapshot(d *database) {
	d.exec(monthlyTable, `CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (PRIMARY KEY (id)) INHERITS (parent);
		INSERT INTO parent VALUES (1); INSERT INTO child VALUES (2)`)
	d.expect(d.start(nil), "child r [2] first", "parent r [1] last_in_data_collection", "t_1 r [10] last")
}

func renamedKey(d *database) {
	d.exec(
		"CREATE TABLE t (x text, tenant int, id int, PRIMARY KEY (id, tenant)); ALTER TABLE t REPLICA IDENTITY FULL; " +
			"INSERT INTO t VALUES ('', 1, 2)")
	d.config["skipped.operations"] = "none"
	offsets := d.oneByOne(nil, "t r [, 1, 2] last")
	d.exec("DELETE FROM t; ALTER TABLE t RENAME id TO second", "INSERT INTO t VALUES ('', 1, 3)",
		"ALTER TABLE t RENAME second TO third; ALTER TABLE t DROP x")
	s := d.start(offsets)
	d.expectKeys(s, "id=2,tenant=1", "id=2,tenant=1", "second=3,tenant=1")
	d.expect(s, "t t")
	d.expectKeys(s, "third=3,tenant=1")
}

// With REPLICA IDENTITY FULL, the stream does not show which of two keys a change had.
func changedKey(d *database) {
	d.exec("CREATE TABLE t (a int, b int, PRIMARY KEY (a, b)); ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 1)")
	offsets := d.oneByOne(nil, "t r [1, 1] last")
	d.exec("INSERT INTO t VALUES (1, 2)", "DELETE FROM t WHERE b = 1",
		"ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (a)", "UPDATE t SET b = 3")
	d.expectKeys(d.start(offsets), "a=1,b=2", "a=1,b=1", "a=1,b=1", "a=1", "null", "a=1")
}

func unknownKey(d *database) {
	d.exec(
		"CREATE TABLE t (id int PRIMARY KEY, n int); ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 1)")
	offsets := d.oneByOne(nil, "t r [1, 1] last")
	d.exec("ALTER TABLE t RENAME id TO code", "INSERT INTO t VALUES (2, 2)", "DROP TABLE t")
	d.config[cdc.DivergenceProperty] = "fail"
	offsets = d.fails(offsets, "which of the columns (code, n) are its key (id); name them in message.key.columns")
	d.config["message.key.columns"] = "public.t:code"
	d.expectKeys(d.start(offsets), "code?=2")
}

func renamedOverride(d *database) {
	d.exec("CREATE TABLE t (a int NOT NULL, b int NOT NULL); ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 1)")
	d.config["message.key.columns"] = "public.t:a,b"
	offsets := d.oneByOne(nil, "t r [1, 1] last")
	d.exec("ALTER TABLE t RENAME b TO c", "INSERT INTO t VALUES (1, 2)")
	d.config[cdc.DivergenceProperty] = "fail"
	offsets = d.fails(offsets, "a key column of public.t was renamed or dropped")
	d.config["message.key.columns"] = "public.t:a,b,c"
	d.expectKeys(d.start(offsets), "a=1,c=2")
}

func uniqueIndexes(d *database) {
	d.exec(`CREATE TABLE a (mail text NOT NULL, active bool); CREATE UNIQUE INDEX ON a (mail) WHERE active; INSERT INTO a VALUES ('m', true), ('m', false);
		CREATE TABLE b (code int UNIQUE); INSERT INTO b VALUES (1), (NULL);
		CREATE TABLE c (x int UNIQUE, y int NOT NULL UNIQUE); ALTER TABLE c REPLICA IDENTITY USING INDEX c_y_key; INSERT INTO c VALUES (1, 2)`)
	d.config["replica.identity.autoset.values"] = "public.[ab]:FULL"
	s := d.start(nil)
	d.expectKeys(s, "null", "null", "code?=1", "null", "y=2")
	d.exec("INSERT INTO a VALUES ('m', false)", "UPDATE b SET code = 2 WHERE code IS NULL",
		"UPDATE b SET code = NULL WHERE code = 1", "DELETE FROM c")
	d.expectKeys(s, "null", "code?=2", "code?=1", "code?=1", "null", "y=2")
}

func generatedColumn(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, n int, total int GENERATED ALWAYS AS (n * 10) STORED); INSERT INTO t VALUES (1, 1)")
	want := []string{"t r [1, 1, 10] last", "t u [1, 5, 50]"}
	if d.pg.Version < 18 {
		d.config[generatedProperty] = "omit"
		want = []string{"t r [1, 1] last", "t u [1, 5]"}
		d.problem(true, "records lack the generated columns public.t.total")
	}
	offsets := d.oneByOne(nil, want[0])
	d.exec("UPDATE t SET n = 5")
	d.oneByOne(offsets, want[1])
}

func generatedKey(d *database) {
	const create = "CREATE TABLE users (n int, mail text, folded text GENERATED ALWAYS AS (lower(mail)) STORED, PRIMARY KEY (n, folded));"
	const insert = "INSERT INTO users VALUES (1, 'A')"
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec(create + insert)
	if d.pg.Version >= 18 {
		d.expectKeys(d.start(offsets), "n=1,folded=a")
		return
	}
	const want = "the publication does not send its key column folded"
	d.config[cdc.DivergenceProperty] = "fail"
	d.fails(offsets, want)
	d.config["slot.name"] = "another"
	d.rejects(want)
}

// Every kind of snapshot follows the publication, and a start keeps its restrictions.
func columnList(d *database) {
	d.exec(signalTable, `CREATE TABLE t (id int PRIMARY KEY, name text, secret text); INSERT INTO t VALUES (1, 'a', 's'), (200, 'b', 's');
		CREATE PUBLICATION column_list FOR TABLE t (id, name) WHERE (id < 100)`)
	maps.Copy(d.config, map[string]string{
		"publication.autocreate.mode": "filtered",
		"signal.data.collection":      "public.signals",
		"skipped.operations":          "c",
	})
	s := d.start(nil)
	d.expect(s, "t r [1, a] last")
	d.exec(signalSQL("execute-snapshot", `{"data-collections": ["public.t"]}`))
	d.expect(s, "t r [1, a] incremental")
	d.exec("UPDATE t SET name = 'c' WHERE id = 200", "UPDATE t SET name = 'c'")
	d.expect(s, "t u [1, c]")
}

// No relative of a restricted table reveals its rows.
func partitionList(d *database) {
	d.exec(`CREATE TABLE t (id int PRIMARY KEY, secret text) PARTITION BY RANGE (id); CREATE TABLE t_1 PARTITION OF t DEFAULT;
		INSERT INTO t VALUES (1, 's'), (200, 's');
		CREATE PUBLICATION root FOR TABLE t (id) WHERE (id < 100) WITH (publish_via_partition_root = true);
		CREATE PUBLICATION leaf FOR TABLE t_1 (id) WHERE (id < 100)`)
	d.config["publication.name"] = "root"
	d.oneByOne(nil, "t r [1] last")
	d.config["publication.name"] = "leaf"
	d.oneByOne(nil, "t_1 r [1] last")
}

func TestFailover(t *testing.T) {
	onEachVersion(t, func(t *testing.T, pg *testbed.Postgres) {
		d := &database{T: t, pg: pg, name: "postgres", config: configFor(pg, "postgres", "p", "postgres", nil)}
		d.config["table.include.list"] = "public.t"
		d.config["status.update.interval.ms"] = "20"
		d.exec(
			"CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE other (id serial PRIMARY KEY); INSERT INTO t VALUES (0)")
		const fill = "INSERT INTO other SELECT FROM generate_series(1, 500)"
		offsets := d.oneByOne(nil, "t r [0] last")

		// The standby lacks only WAL of other tables. New rows get positions below the offset.
		pg.CopyToStandby()
		d.exec(fill, "CREATE TABLE reached AS SELECT pg_current_wal_lsn() AS at")
		s := d.start(offsets)
		awaitSQL(t, pg, "(SELECT confirmed_flush_lsn >= at FROM pg_replication_slots, reached)")
		offsets = d.stop(s)
		pg.FailOver()
		d.exec("INSERT INTO t VALUES (1)", fill, fill, "INSERT INTO t VALUES (2)")
		offsets = d.oneByOne(offsets, "t c [1]", "t c [2]")

		// It lacks a transaction of which the topic has a part.
		pg.CopyToStandby()
		d.exec("INSERT INTO t VALUES (3), (4)")
		offsets = d.oneByOne(offsets, "t c [3]")
		pg.FailOver()
		d.exec("DELETE FROM t WHERE id > 0", fill)
		d.fails(offsets, "changes may be missing: the server left timeline 2")
		d.config["snapshot.mode"] = "when_needed"
		d.config["skipped.operations"] = "none"
		offsets = d.oneByOne(offsets, "t t", "t r [0] last")

		// Another cluster has a slot of the same name.
		d.config["snapshot.mode"] = "initial"
		for partition, text := range offsets {
			offsets[partition] = strings.Replace(text, `"ottla_system":"`, `"ottla_system":"1`, 1)
		}
		d.fails(offsets, "but the server is the system")
	})
}

// A promotion does not close the connection, so the task must notice the new timeline by itself.
func TestStandbyIsPromoted(t *testing.T) {
	pg := testbed.StartNewestPostgres(t)
	d := &database{T: t, pg: pg, name: "postgres", config: configFor(pg, "postgres", "p", "postgres", nil)}
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0)")
	offsets := d.oneByOne(nil, "t r [0] last")
	d.exec("INSERT INTO t VALUES (1)")
	pg.RestartAsStandby()
	s := d.start(offsets)
	d.expect(s, "t c [1]")
	d.exec("SELECT pg_promote()", "INSERT INTO t VALUES (2)")
	d.expect(s, "t c [2]")
	offsets = d.stop(s)
	d.exec("INSERT INTO t VALUES (3)")
	d.oneByOne(offsets, "t c [3]")
}
