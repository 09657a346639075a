package postgres

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const signalTable = "CREATE TABLE signals (id serial PRIMARY KEY, type text NOT NULL, data text)"

func signalSQL(kind, data string) string {
	return fmt.Sprintf("INSERT INTO signals (type, data) VALUES ('%s', %s);", kind, literal(data))
}

// startWithSignals starts a task without a snapshot. It skips inserts, and so the records of the signals.
func (d *database) startWithSignals(chunkSize string) *connecttest.Source {
	maps.Copy(d.config, map[string]string{
		"signal.data.collection":          "public.signals",
		"table.include.list":              `public\..`,
		"snapshot.mode":                   "no_data",
		"skipped.operations":              "c",
		"incremental.snapshot.chunk.size": chunkSize,
	})
	s := d.start(nil)
	awaitStreaming(d.T, d.pg, d.name)
	return s
}

func signals(d *database) {
	d.exec(`CREATE TABLE a (n int, s text, PRIMARY KEY (s, n)); INSERT INTO a VALUES (1, 'it''s'), (10, 'a'), (9, 'a'), (5, 'b'); CREATE TABLE e (id int PRIMARY KEY);
		CREATE TABLE k (n int NOT NULL); ALTER TABLE k REPLICA IDENTITY FULL; INSERT INTO k VALUES (2), (1); CREATE TABLE other (id int PRIMARY KEY)`)
	d.config["signal.data.collection"] = "public.signals"
	d.fix(d.problem(true, "does not exist"))
	d.exec("DROP TABLE signals", signalTable)
	offsets := d.stop(d.startWithSignals("2"))
	d.exec(signalSQL("execute-snapshot", `{"data-collections": ["public\\.[ae]", "\"public\".\"k\""], "surrogate-key": "n",
		"additional-conditions": [{"data-collection": "public.a", "filter": "n <> 5 -- five"}]}`))
	offsets = d.oneByOne(offsets, "a r [9, a] incremental", "a r [10, a] incremental")
	d.exec("INSERT INTO a VALUES (1, 'later')")
	offsets = d.oneByOne(offsets, "a r [1, it's] incremental", "k r [1] incremental", "k r [2] incremental")

	s := d.start(offsets)
	for data, warning := range map[string]string{
		`{`:  "invalid data",
		`{}`: "data-collections is missing",
		`{"data-collections": ["public.a"], "type": "blocking"}`:                                      `"blocking" is not supported`,
		`{"data-collections": ["public.other"]}`:                                                      "not captured: public.other",
		`{"data-collections": ["public.k"]}`:                                                          "no primary key",
		`{"data-collections": ["public.a"], "additional-condition": "nextval('signals_id_seq') > 0"}`: "read-only transaction",
	} {
		d.exec(signalSQL("execute-snapshot", data))
		d.awaitWarning(warning)
	}
	d.exec(signalSQL("execute-snapshot", `{"data-collections": ["public.a", "public.k"], "surrogate-key": "n"}`)+
		signalSQL("pause-snapshot", ""), "UPDATE k SET n = 3 WHERE n = 2")
	d.expect(s, "k u [2] [3]")
	offsets = d.stop(s)
	delete(d.config, "skipped.operations")
	d.exec(signalSQL("stop-snapshot", `{"data-collections": ["public.a"]}`), signalSQL("resume-snapshot", ""))
	offsets = d.oneByOne(offsets, `signals c [10, stop-snapshot, {"data-collections": ["public.a"]}]`,
		"signals c [11, resume-snapshot, ]", "k r [1] incremental", "k r [3] incremental")
	d.exec("DELETE FROM k WHERE n = 1")
	d.oneByOne(offsets, "k d [1]")
}

// The chunk is read after the signal and before the stream has the changes, which are all committed.
func changesInChunk(d *database) {
	d.exec(signalTable,
		"CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT i, 0 FROM generate_series(1, 4) i")
	offsets := d.stop(d.startWithSignals("10"))
	d.exec(signalSQL("execute-snapshot", `{"data-collections": ["public.t"]}`), "UPDATE t SET v = 1 WHERE id = 1",
		"UPDATE t SET v = 2 WHERE id = 1", "DELETE FROM t WHERE id = 2")
	d.expect(d.start(offsets), "t u [1, 1]", "t u [1, 2]", "t d [2, null]", "t tombstone", "t r [1, 2] incremental",
		"t r [3, 0] incremental", "t r [4, 0] incremental")
}

// The stream is behind, and its updates precede statements that replace rows without an update.
func rewritesBeforeChunk(d *database) {
	d.exec(signalTable, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	offsets := d.stop(d.startWithSignals("10"))
	execute := signalSQL("execute-snapshot", `{"data-collections": ["public.t"]}`)
	d.exec(execute, "UPDATE t SET v = 1", "TRUNCATE t", "INSERT INTO t VALUES (1, 2)")
	s := d.start(offsets)
	d.expect(s, "t u [1, 1]", "t t", "t r [1, 2] incremental")
	offsets = d.stop(s)
	d.exec(execute, "UPDATE t SET v = 3", "ALTER TABLE t ALTER v TYPE int USING v * 100")
	d.expect(d.start(offsets), "t u [1, 3]", "t r [1, 300] incremental")
}

// A snapshot that would miss rows has a warning.
func gapsInChunks(d *database) {
	d.exec(
		signalTable,
		"CREATE TABLE k (n int NOT NULL); ALTER TABLE k REPLICA IDENTITY FULL; INSERT INTO k VALUES (1), (2), (2)",
		"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); ALTER TABLE t ENABLE ROW LEVEL SECURITY",
		"CREATE ROLE chunk_reader LOGIN REPLICATION PASSWORD 'reader'; GRANT SELECT ON k, t TO chunk_reader; "+
			"CREATE PUBLICATION everything FOR ALL TABLES",
	)
	maps.Copy(d.config, map[string]string{
		"database.user": "chunk_reader", "database.password": "reader", "publication.name": "everything",
	})
	d.startWithSignals("2")
	d.exec(signalSQL("execute-snapshot", `{"data-collections": ["public.k", "public.t"], "surrogate-key": "n"}`))
	d.awaitWarning("its key (n) is not unique")
	d.awaitWarning("row-level security may hide rows of public.t")
}

// The offset has a request for a table that the filters no longer select.
func excludedRequest(d *database) {
	d.exec(signalTable,
		"CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); INSERT INTO a VALUES (1), (2); INSERT INTO b VALUES (3)")
	offsets := d.stop(d.startWithSignals("10"))
	d.exec(signalSQL("execute-snapshot", `{"data-collections": ["public.a", "public.b"]}`))
	offsets = d.oneByOne(offsets, "a r [1] incremental")
	d.config["table.include.list"] = "public.b"
	d.expect(d.start(offsets), "b r [3] incremental")
	d.awaitWarning("no longer captured")
}

func lockedChunk(d *database) {
	d.exec(signalTable, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	s := d.startWithSignals("10")
	conn := must(pgx.Connect(d.Context(), d.pg.URL(d.name)))
	defer closeConn(d.Context(), conn)
	must(conn.Exec(d.Context(), "BEGIN; LOCK t"))
	d.exec(signalSQL("execute-snapshot", `{"data-collections": ["public.t"]}`))
	wait.For(d, "the status to name the lock", func() error {
		if activity := d.host.Progress().Activity; !strings.Contains(activity, "waiting for a lock") {
			return fmt.Errorf("the activity is %q", activity)
		}
		return nil
	})
	must(conn.Exec(d.Context(), "COMMIT"))
	d.expect(s, "t r [1] incremental")
}

// Without the sort key in the replica identity, an update does not show which key its row had.
func TestChunkIsReadAgainAfterUnknownKey(t *testing.T) {
	rel := relation{columns: []attribute{{name: "id"}, {name: "code", inIdentity: true}}}
	n := chunkReader{
		table: &table{relation: rel, columns: make([]column, 2)},
		chunk: &chunk{Chunk: incremental.Chunk[[]byte]{Key: []string{"id"}, Limit: 1}},
	}
	row := incremental.Row[[]byte]{Values: [][]byte{[]byte("1"), []byte("a")}}
	n.chunk.Add(incremental.Identity([]string{"1"}), row, 0)
	n.apply(rel, cdc.Update, nil, &tuple{values: [][]byte{[]byte("2"), []byte("a")}})
	if n.chunk != nil {
		t.Error("the chunk still has the row under its old key")
	}
}

// A transaction that waits for a synchronous standby is in the stream, but no query sees it.
func invisibleTransaction(d *database) {
	d.exec(signalTable, `CREATE TABLE t (id int PRIMARY KEY, v int, large text); ALTER TABLE t ALTER large SET STORAGE EXTERNAL;
		INSERT INTO t VALUES (1, 0, repeat('x', 3000)), (2, 0, '')`, "ALTER DATABASE "+d.name+
		" SET synchronous_commit = local")
	d.config[autocreateProperty] = "all_tables" // a new table's first transaction has more than inserts
	offsets := d.stop(d.startWithSignals("10"))
	d.exec("ALTER SYSTEM SET synchronous_standby_names = 'absent'", "SELECT pg_reload_conf()")
	defer d.exec("ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")
	const waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
	// commit returns when the statements are committed but invisible. Its result makes them visible.
	commit := func(statements string) (release func()) {
		conn := must(pgx.Connect(d.Context(), d.pg.URL(d.name)))
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = conn.Exec(d.Context(), "SET synchronous_commit = on;"+statements)
			closeConn(d.Context(), conn)
		}()
		awaitSQL(d.T, d.pg, "EXISTS (SELECT "+waiting+")")
		return func() {
			d.exec("SELECT pg_cancel_backend(pid) " + waiting)
			<-done
		}
	}
	d.exec("CHECKPOINT") // whose process activates the setting
	execute := signalSQL("execute-snapshot", `{"data-collections": ["public.t"]}`)
	large := strings.Repeat("x", 3000)

	// It follows the signal, so it is applied to the chunk, which keeps the large value.
	d.exec(execute)
	release := commit("UPDATE t SET v = 1 WHERE id = 1; DELETE FROM t WHERE id = 2")
	s := d.start(offsets)
	d.expect(s, "t u [1, 1, __debezium_unavailable_value]",
		"t d [2, null, null]", "t tombstone", "t r [1, 1, "+large+"] incremental")
	release()

	// It precedes the signal, so the chunk waits while the stream continues.
	release = commit("UPDATE t SET v = 2, large = ''")
	d.exec(execute, "SELECT pg_logical_emit_message(true, 'x', 'y')")
	d.expect(s, "t u [1, 2, ]", "message m")
	d.exec("SELECT pg_logical_emit_message(true, 'x', 'y')")
	d.expect(s, "message m")
	release()
	d.expect(s, "t r [1, 2, ] incremental")

	// It creates a table, whose key only the catalog has.
	release = commit(`CREATE TABLE u (id int PRIMARY KEY); ALTER TABLE u REPLICA IDENTITY FULL;
		INSERT INTO u VALUES (1); DELETE FROM u`)
	awaitSQL(d.T, d.pg, "EXISTS (SELECT FROM pg_stat_activity WHERE query LIKE 'SELECT txid_snapshot_xmax(s)%')")
	release()
	d.expectKeys(s, "id=1")
}

// Each row gets one r, and its values never go back, while a writer updates all rows.
func chunksUnderLoad(d *database) {
	const rows = 300
	d.exec(signalTable, fmt.Sprintf("CREATE TABLE t (id int PRIMARY KEY, v int, large text); "+
		"INSERT INTO t SELECT i, 0, repeat('x', 100000 * (i / 200)) FROM generate_series(1, %d) i", rows))
	s := d.startWithSignals("64")
	writer := must(pgx.Connect(d.Context(), d.pg.URL(d.name)))
	stopped := make(chan struct{})
	ctx, cancel := context.WithCancel(d.Context())
	defer func() {
		cancel()
		<-stopped
		closeConn(ctx, writer)
	}()
	d.exec(signalSQL("execute-snapshot", `{"data-collections": ["public.t"]}`))
	go func() {
		defer close(stopped)
		for i := 0; i < 2000 && ctx.Err() == nil; i++ {
			_, _ = writer.Exec(ctx, "UPDATE t SET v = v + 1 WHERE id = $1", i*7%rows+1)
		}
	}()
	values := map[int32]int32{}
	for read := int32(0); read < rows; {
		envelope := s.Next().Value.(*connect.Struct)
		row := envelope.Get("after").(*connect.Struct)
		isRead := envelope.Get("op") == "r"
		id := row.Get("id").(int32)
		v := row.Get("v").(int32)
		if isRead {
			read++
		} else {
			values[id]++
		}
		if v != values[id] || isRead && id != read {
			d.Fatalf("got %s of row %d with the value %d, after %d updates and %d rows",
				envelope.Get("op"), id, v, values[id], read)
		}
	}
}

// compareIncremental compares the records of a signal and of its snapshot with Debezium's.
func compareIncremental(t *testing.T, pg *testbed.Postgres, java, ours side) {
	var got [2][]string
	for i, s := range []side{java, ours} {
		name := "signal_" + s.name
		pg.Exec("postgres", "DROP DATABASE IF EXISTS signaled WITH (FORCE)", "CREATE DATABASE signaled")
		pg.Exec(
			"signaled",
			"CREATE TABLE signals (id text PRIMARY KEY, type text NOT NULL, data text); INSERT INTO signals VALUES ('0', 'log', '{}')",
			"CREATE TABLE t (id int PRIMARY KEY, n numeric(5,2)); INSERT INTO t VALUES (1, 1.5), (2, NULL), (3, 3)",
		)
		s.Do("PUT", "/connectors/signaled/config", configFor(pg, "signaled", "signaled", name, map[string]string{
			"signal.data.collection":          "public.signals",
			"table.include.list":              "public.t",
			"incremental.snapshot.chunk.size": "2",
		}), nil)
		awaitStreaming(t, pg, name)
		pg.Exec("signaled",
			`INSERT INTO signals VALUES ('1', 'execute-snapshot', '{"data-collections": ["public.t"]}')`)
		for _, r := range append(
			testbed.Consume(t, s.bootstrap, "signaled.public.t", 6),
			testbed.Consume(t, s.bootstrap, "signaled.public.signals", 1)[:1]...,
		) {
			got[i] = append(got[i], withoutPositions(stable(r)))
		}
		s.Do("DELETE", "/connectors/signaled", nil, nil)
		awaitSQL(t, pg, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE active AND slot_name = '"+name+"')")
	}
	for i, want := range got[0] {
		if got[1][i] != want {
			t.Errorf("record %d:\nDebezium %s\nOttla    %s",
				i, want[strings.LastIndex(want, `"payload"`):], got[1][i][strings.LastIndex(got[1][i], `"payload"`):])
		}
	}
}

// withoutPositions removes what differs between two databases.
func withoutPositions(text string) string {
	return regexp.MustCompile(`"(ts_ms|ts_us|ts_ns|txId|lsn)":\d+|"sequence":"[^\]]*\]"`).ReplaceAllString(text, "…")
}
