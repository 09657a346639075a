package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestIncrementalSnapshots(t *testing.T) {
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	runAll := func(t *testing.T, s *server, suffix string) {
		for _, c := range []struct {
			name string
			test func(*database)
		}{
			{"signals", obeysSignals},
			{"keys", resumesAfterEachKey},
			{"held", appliesChangesToChunk},
			{"altered", followsAlteredTable},
			{"locked", waitsForLockAndXA},
			{"unconfirmed", waitsForReplica},
			{"load", readsUnderLoad},
		} {
			name := c.name + suffix
			t.Run(name, func(t *testing.T) { c.test(newDatabase(t, s, bootstrap, name, nil)) })
		}
	}
	t.Run("mariadb", func(t *testing.T) { runAll(t, startMariaDB(t), "_mariadb") })
	t.Run("mysql", func(t *testing.T) {
		s := &server{MySQL: testbed.StartMySQLVersion(t, "8.4", "--gtid-mode=ON", "--enforce-gtid-consistency=ON",
			"--performance-schema=OFF", "--plugin-load-add=semisync_source.so")}
		runAll(t, s, "_gtids")
		s.disableGTIDs()
		runAll(t, s, "_files")
		t.Run("unlocked", func(t *testing.T) { snapshotAwaitsCommit(newDatabase(t, s, bootstrap, "unlocked", nil)) })
	})
}

// enableSignals stores an offset after the existing rows. The records of signals and of all other inserts are skipped.
func (d *database) enableSignals(chunkSize int) {
	d.exec("CREATE TABLE signals (id int AUTO_INCREMENT PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048))",
		"CREATE TABLE ready (id int PRIMARY KEY); INSERT INTO ready VALUES (1)")
	maps.Copy(d.config, map[string]string{
		signalProperty:                     d.name + ".signals",
		"snapshot.include.collection.list": d.name + ".ready",
		"skipped.operations":               "c,t",
		"incremental.snapshot.chunk.size":  fmt.Sprint(chunkSize),
		"connect.keep.alive.interval.ms":   "4000",
	})
	d.expect("ready r [1] last")
}

// signal returns the statement that sends a signal. In its data, DB stands for the database.
func (d *database) signal(kind, data string) string {
	return fmt.Sprintf("INSERT INTO signals (type, data) VALUES ('%s', _utf8mb4 X'%x')",
		kind, strings.ReplaceAll(data, "DB", d.name))
}

func (d *database) execute(table string) string {
	return d.signal("execute-snapshot", `{"data-collections": ["DB.`+table+`"]}`)
}

func (d *database) expectFrom(source *connecttest.Source, want ...string) {
	d.Helper()
	for _, want := range want {
		if got := summary(source.Next()); got != want {
			d.Fatalf("got %s, want %s", got, want)
		}
	}
}

func (d *database) awaitActivity(part string) {
	d.Helper()
	wait.For(d, "the activity has "+part, func() error {
		if p := d.host.Progress(); !strings.Contains(p.Activity, part) {
			return fmt.Errorf("the progress is %+v", p)
		}
		return nil
	})
}

// connect opens one session.
func (d *database) connect() *sql.DB {
	db := must(sql.Open("mysql", d.server.DSN(d.name)))
	db.SetMaxOpenConns(1)
	d.Cleanup(func() { _ = db.Close() })
	return db
}

func obeysSignals(d *database) {
	d.config["table.exclude.list"] = d.name + ".other"
	d.exec("CREATE TABLE a (n int PRIMARY KEY); INSERT INTO a VALUES (1), (2), (5), (9)",
		"CREATE TABLE e (id int PRIMARY KEY); CREATE TABLE other (id int PRIMARY KEY)",
		"CREATE TABLE k (n int NOT NULL, s varchar(1) NOT NULL); INSERT INTO k VALUES (2, 'a'), (1, 'b'), (3, 'B')")
	d.enableSignals(2)
	d.exec(d.signal("execute-snapshot", `{"data-collections": ["DB\\.[ae]", "DB.k"], "surrogate-key": "n",
		"additional-conditions": [{"data-collection": "DB.a", "filter": "n <> 5 -- five"}]}`))
	d.oneByOne("a r [1]", "a r [2]")
	d.exec("INSERT INTO a VALUES (10)") // beyond the last key
	d.oneByOne("a r [9]", "k r [1 b]", "k r [2 a]", "k r [3 B]")

	source := d.start()
	for data, warning := range map[string]string{
		`{`:                                  "invalid data",
		`{"data-collections": ["DB.other"]}`: "not captured: " + d.name + ".other",
		`{"data-collections": ["DB.k"]}`:     "no primary key",
		`{"data-collections": ["DB.k"], "surrogate-key": "s"}`:            "(s) is not unique",
		`{"data-collections": ["DB.a"], "additional-condition": "x = 1"}`: "Unknown column 'x'",
	} {
		d.exec(d.signal("execute-snapshot", data))
		d.awaitWarning(warning)
	}
	d.exec("BEGIN", d.execute("a"), d.execute("ready"), d.signal("pause-snapshot", ""), "COMMIT",
		"UPDATE k SET n = 4 WHERE n = 2")
	d.expectFrom(source, "k u [4 a]")
	d.awaitActivity("a paused incremental snapshot of " + d.name + ".a")
	d.offsets = source.Stop()
	d.exec(d.signal("stop-snapshot", `{"data-collections": ["DB.a"]}`), d.signal("resume-snapshot", ""))
	d.expect("ready r [1]")

	// Debezium's offset has the tables, but no key that can be read.
	d.exec(d.execute("a"))
	d.expect("a r [1]", "a r [2]")
	for partition, text := range d.offsets {
		d.offsets[partition] = regexp.MustCompile(`,"ottla_incremental":".*}"`).ReplaceAllString(text, "")
	}
	d.expect("a r [1]", "a r [2]", "a r [5]")
}

// Each row is read once, whatever the type of the key, although the task restarts after each.
func resumesAfterEachKey(d *database) {
	keys := map[string]string{
		"bigint unsigned":           "1, 9223372036854775808, 18446744073709551615",
		"decimal(30,20)":            "-1, 0.10000000000000000001, 0.10000000000000000002",
		"varchar(5) CHARSET latin1": "'a', 'É', 'F'",
		"char(5) CHARSET utf16":     "'', 'a', 'ü'",
		"varbinary(2)":              "'', 0x80, 0xff00",
		"enum('z', '1', 'a')":       "1, 2, 3",
		"bit(9)":                    "0, 49, 256",
		"timestamp(3)":              "'2020-01-01 00:00:00', '2020-01-01 00:00:00.120', '2020-01-01 00:00:10'",
		"time(1)":                   "'-100:00:00', '-00:00:00.5', '20:00:00'",
	}
	d.config["bigint.unsigned.handling.mode"] = "long"
	var tables []string
	for columnType, values := range keys {
		name := fmt.Sprint("t", len(tables))
		tables = append(tables, name)
		d.exec(fmt.Sprintf("CREATE TABLE %s (n int, g int, k %s, PRIMARY KEY (g, k)) COMMENT %[2]q", name, columnType))
		for i, value := range strings.Split(values, ", ") {
			d.exec(fmt.Sprintf("INSERT INTO %s VALUES (%d, 0, %s)", name, i, value))
		}
	}
	d.enableSignals(1)
	d.exec(d.execute("t."))
	for _, name := range tables {
		for i := range 3 {
			source := d.start()
			if got, want := summary(source.Next()), fmt.Sprintf("%s r [%d ", name, i); !strings.HasPrefix(got, want) {
				d.Fatalf("got %s, want %s…", got, want)
			}
			d.offsets = source.Stop()
		}
	}
}

// The chunk is read after the signal and before the stream has the changes, which are all committed.
func appliesChangesToChunk(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, v int, b text); INSERT INTO t VALUES (1, 0, 'b'), (2, 0, 'b'), (3, 0, 'b')")
	d.enableSignals(10)
	d.config["unavailable.value.placeholder"] = "?"
	d.exec(d.execute("t"), "SET binlog_row_image = NOBLOB; UPDATE t SET v = 1 WHERE id = 1",
		"UPDATE t SET v = 2 WHERE id = 1; DELETE FROM t WHERE id = 2")
	d.expect("t u [1 1 ?]", "t u [1 2 ?]", "t d [2 0 ?]", "t tombstone", "t r [1 2 b]", "t r [3 0 b]")

	// These replace rows without a row event.
	d.exec(d.execute("t"), "UPDATE t SET v = 3 WHERE id = 1; TRUNCATE t; INSERT INTO t VALUES (1, 4, '')")
	d.expect("t u [1 3 b]", "t r [1 4 ]")
}

func followsAlteredTable(d *database) {
	d.exec("CREATE TABLE t (k varchar(1) COLLATE utf8mb4_bin PRIMARY KEY, v int)",
		"INSERT INTO t VALUES ('B', 1), ('C', 2), ('a', 3), ('d', 4)")
	d.enableSignals(1)
	d.exec(d.execute("t"))
	d.expect("t r [B 1]")
	d.exec("ALTER TABLE t DROP v, ADD w int DEFAULT 7")
	d.expect("t r [C 7]")
	// In the new order, an unread row precedes the last one.
	d.exec("ALTER TABLE t MODIFY k varchar(1) COLLATE utf8mb4_general_ci")
	d.expect("t r [a 7]", "t r [B 7]")
	d.exec("DROP TABLE t")
	source := d.start()
	d.awaitWarning("the incremental snapshot of " + d.name + ".t ended early")
	source.Stop()
}

func waitsForLockAndXA(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	d.enableSignals(10)
	source := d.start()
	other := d.connect()
	must(other.Exec("LOCK TABLES t WRITE"))
	d.exec(d.execute("t"))
	d.awaitActivity("waiting for a lock")
	must(other.Exec("UNLOCK TABLES"))
	d.expectFrom(source, "t r [1 0]")

	must(other.Exec("XA START 'x'; UPDATE t SET v = 1; XA END 'x'; XA PREPARE 'x'"))
	d.exec(d.execute("t"))
	d.expectFrom(source, "t r [1 0]")
	d.awaitActivity("holding 1 prepared XA transaction")
	must(other.Exec("XA COMMIT 'x'"))
	d.expectFrom(source, "t u [1 1]")
}

// A transaction that waits for a semisynchronous replica is in the stream, but no query sees it.
func waitsForReplica(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	d.enableSignals(10)
	prefix := "SET GLOBAL rpl_semi_sync_source_"
	if d.server.mariaDB {
		prefix = "SET GLOBAL rpl_semi_sync_master_"
	}
	d.exec(prefix+"wait_point = AFTER_SYNC", prefix+"timeout = 600000", prefix+"enabled = ON")
	var committing sync.WaitGroup
	defer committing.Wait()
	defer d.exec(prefix + "enabled = OFF")
	other := d.connect()
	committing.Go(func() { must(other.Exec("BEGIN; UPDATE t SET v = 1; " + d.execute("t") + "; COMMIT")) })
	source := d.start()
	d.expectFrom(source, "t u [1 1]")
	d.awaitActivity("waiting for a transaction")
	d.exec(prefix + "enabled = OFF")
	d.expectFrom(source, "t r [1 1]")
}

// The position of a snapshot without a lock follows a transaction that is logged, but that no query sees yet.
func snapshotAwaitsCommit(d *database) {
	const prefix = "SET GLOBAL rpl_semi_sync_source_"
	d.exec("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	d.exec(prefix+"wait_point = AFTER_SYNC", prefix+"timeout = 600000", prefix+"enabled = ON")
	var committing sync.WaitGroup
	defer committing.Wait()
	defer d.exec(prefix + "enabled = OFF")
	other := d.connect()
	committing.Go(func() { must(other.Exec("UPDATE t SET v = 1")) })
	const waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%semi-sync%'"
	wait.Until(d, "the update waits for a replica", func() bool { return d.server.value(waiting) == "1" })
	d.config["snapshot.locking.mode"] = "none"
	d.config["snapshot.lock.timeout.ms"] = "100"
	d.expectFailure("logged transactions are not committed yet")
	d.config["snapshot.lock.timeout.ms"] = "600000"
	source := d.start()
	d.awaitActivity("waiting for the transactions that are committing")
	d.exec(prefix + "enabled = OFF")
	d.expectFrom(source, "t r [1 1] last")
}

// Replaying the records gives the table, and no value goes back, while sessions write, the table is altered
// and the task restarts.
func readsUnderLoad(d *database) {
	const rows = 600
	d.exec("CREATE TABLE t (id int PRIMARY KEY, v int)", "INSERT INTO t WITH RECURSIVE n (i) AS "+
		fmt.Sprintf("(SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %d) SELECT i, 0 FROM n", rows))
	d.enableSignals(20)
	d.exec(d.signal("execute-snapshot", `{"data-collections": ["DB.t", "DB.ready"]}`))
	ctx, stopWriting := context.WithCancel(d.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stopWriting()
	for seed := range uint64(2) {
		db := d.connect()
		writers.Go(func() { writeRandomly(ctx, db, rand.New(rand.NewPCG(seed, 0)), rows) })
	}
	replayed := map[int32]int32{}
	read := map[int32]bool{}
	source := d.start()
	for n := 1; ; n++ {
		r := source.Next()
		if text := summary(r); text == "ready r [1]" {
			stopWriting()
			writers.Wait()
			d.exec("DELETE FROM ready")
		} else if text == "ready d [1]" {
			break
		} else if r.Value != nil {
			replay(d, r.Value.(*connect.Struct), replayed, read)
		}
		if n%400 == 0 {
			d.offsets = source.Stop()
			source = d.start()
		}
	}
	stored := map[int32]int32{}
	result := must(d.connect().Query("SELECT id, v FROM t"))
	for result.Next() {
		var id, v int32
		must(0, result.Scan(&id, &v))
		stored[id] = v
	}
	if !maps.Equal(replayed, stored) {
		d.Errorf("the records give %v, and the table has %v", replayed, stored)
	}
}

func writeRandomly(ctx context.Context, db *sql.DB, random *rand.Rand, rows int) {
	const maxStatements = 3000
	for i := 1; i < maxStatements && ctx.Err() == nil; i++ {
		id := 1 + random.IntN(rows)
		statement := fmt.Sprintf("UPDATE t SET v = v + 1 WHERE id IN (%d, %d)", id, id+1)
		switch {
		case i%300 == 50:
			statement = fmt.Sprintf("ALTER TABLE t ADD c%d int FIRST", random.Uint32())
		case i%30 == 0:
			statement = fmt.Sprint("DELETE FROM t WHERE id = ", id)
		}
		_, _ = db.Exec(statement) // a deadlock only leaves out a change
	}
}

// replay applies an event to the values by key. Each row must be read at most once, with its latest value.
func replay(d *database, event *connect.Struct, values map[int32]int32, read map[int32]bool) {
	if event.Get("op") == "d" {
		delete(values, event.Get("before").(*connect.Struct).Get("id").(int32))
		return
	}
	row := event.Get("after").(*connect.Struct)
	id := row.Get("id").(int32)
	v := row.Get("v").(int32)
	if event.Get("op") == "r" {
		if read[id] || v != values[id] || event.Get("source").(*connect.Struct).Get("snapshot") != "incremental" {
			d.Fatalf("row %d is read with %d after %d updates; read before: %t", id, v, values[id], read[id])
		}
		read[id] = true
	}
	values[id] = v
}
