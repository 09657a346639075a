package mysql

import (
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/debezium"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

func TestOperation(t *testing.T) {
	s := startServer(t)
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	run := func(name string, test func(*database)) {
		t.Run(name, func(t *testing.T) { test(newDatabase(t, s, bootstrap, name, nil)) })
	}
	positional := func(suffix string) {
		run("every_record"+suffix, resumesAfterEveryRecord)
		run("snapshot"+suffix, resumesSnapshot)
		run("purged"+suffix, failsAfterPurge)
	}
	positional("_gtids")
	run("online", followsOnlineChange)
	run("replaced", noticesReplacedTable)
	run("xa", warnsOfPreparedXA)
	run("hidden", capturesHiddenColumns)
	run("masked", rejectsRevealingMasks)
	run("history", checksHistory)
	run("definitions", checksDefinitions)
	run("sessions", reportsSessionSettings)
	run("validation", validates)
	run("tls", verifiesCertificate)
	run("silence", timesOut)
	run("large", streamsLargeTransactions)
	run("exactly_once", exactlyOnce)
	s.disableGTIDs()
	positional("_files")
	run("never", startsAtOldestLog)
}

func resumesAfterEveryRecord(d *database) {
	d.exec("CREATE TABLE a (id int PRIMARY KEY, x int); CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (0)")
	d.oneByOne("b r [0] last")
	d.config["provide.transaction.metadata"] = "true"
	d.config["include.schema.changes"] = "true"
	for i, compression := range []string{"OFF", "ON"} {
		d.exec("SET binlog_transaction_compression = "+compression,
			fmt.Sprintf("BEGIN; INSERT INTO a VALUES (1, %d), (2, NULL); UPDATE a SET id = 3 WHERE id = 2; DELETE FROM a; COMMIT", i))
		d.oneByOne("BEGIN <nil>", fmt.Sprintf("a c [1 %d]", i), "a c [2 <nil>]", "a d [2 <nil>]", "a tombstone",
			"a c [3 <nil>]", fmt.Sprintf("a d [1 %d]", i), "a tombstone", "a d [3 <nil>]", "a tombstone", "END 6")
	}
	d.config[divergenceProperty] = "warn" // so that no snapshot follows the swap
	// Applying the swap twice, or not at all, would give the rows the other table's columns.
	d.exec("FLUSH BINARY LOGS; RENAME TABLE a TO c, b TO a, c TO b; INSERT INTO a VALUES (1); " +
		"CREATE TABLE n AS SELECT id FROM a WHERE id = 1; INSERT INTO b VALUES (5, 6)")
	d.oneByOne("RENAME TABLE a TO c", "RENAME TABLE b TO a", "RENAME TABLE c TO b", "BEGIN <nil>", "a c [1]", "END 1",
		"BEGIN <nil>", "CREATE TABLE `n` (\n  `id` int NOT NULL\n) START TRANSACTION", "n c [1]", "END 1",
		"BEGIN <nil>", "b c [5 6]", "END 1")
	d.exec("XA START 'x'; INSERT INTO a VALUES (8), (9); XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'; INSERT INTO a VALUES (10)")
	d.oneByOne("BEGIN <nil>", "a c [8]", "a c [9]", "END 2", "BEGIN <nil>", "a c [10]")
}

func resumesSnapshot(d *database) {
	d.exec(
		"CREATE TABLE a (s varchar(5) CHARSET latin1, d decimal(3,1), b varbinary(2), t datetime(1), PRIMARY KEY (s, "+
			"d, b, t)); CREATE TABLE b (id int PRIMARY KEY)",
		"INSERT INTO a VALUES ('a', -1.5, 0xff, '1970-01-01 00:00:01'), ('É', 2, 0x80, '1970-01-01'), ('É', 2, "+
			"0x81, '1970-01-01'), ('É', 2, 0x81, '1970-01-01 00:00:00.5'), ('É', 10, '', '1970-01-01'), ('f', 0, '', '1970-01-01')",
		"CREATE TABLE c (n int); INSERT INTO b VALUES (1), (2), (3), (4); INSERT INTO c VALUES (1), (2)",
	)
	d.oneByOne("a r [a -1.5 [255] 1000]", "a r [É 2.0 [128] 0]", "a r [É 2.0 [129] 0]", "a r [É 2.0 [129] 500]",
		"a r [É 10.0 [] 0]", "a r [f 0.0 [] 0]", "b r [1]", "b r [2]")
	d.exec("DELETE FROM b WHERE id IN (1, 3); INSERT INTO b VALUES (0), (5); ALTER TABLE c ADD m int DEFAULT 7")
	d.oneByOne("b d [1]", "b tombstone", "b d [3]", "b tombstone", "b c [0]", "b c [5]", "b r [4]", "b r [5]",
		"c r [1 7]")
	if p := d.host.Progress(); p.Activity != "snapshot of "+d.name+".c" || p.Unit != "rows" {
		d.Errorf("the progress is %+v", p)
	}
	// After this, an unread table would precede the cursor.
	d.config[divergenceProperty] = "warn" // the two tables have different keys
	d.exec("DROP TABLE a; RENAME TABLE c TO a")
	d.expect("a r [1 7]", "a r [2 7]", "b r [0]", "b r [2]", "b r [4]", "b r [5] last")
	d.exec("INSERT INTO b VALUES (6)")
	d.expect("b c [6]")
}

// purge deletes all binary logs. The server keeps those that a closing connection still reads.
func (d *database) purge() {
	d.server.awaitReplicas(d.T, 0)
	d.exec("FLUSH BINARY LOGS")
	// MariaDB also keeps a file until the transactions in it are on disk.
	wait.For(d, "one binary log is left", func() error {
		d.exec("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
		c := must(dial(d.Context(), d.env()))
		defer c.close()
		if files := must(c.query("SHOW BINARY LOGS")); len(files) > 1 {
			return fmt.Errorf("the server has %v", files)
		}
		return nil
	})
}

func (d *database) awaitWarning(part string) {
	d.Helper()
	wait.For(d, "the status has a warning with "+part, func() error {
		if warnings := d.host.Progress().Warnings; !strings.Contains(strings.Join(warnings, "\n"), part) {
			return fmt.Errorf("the warnings are %q", warnings)
		}
		return nil
	})
}

func failsAfterPurge(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	d.expect("t r [1] last")
	d.exec("INSERT INTO t VALUES (2)")
	d.purge()
	d.expectFailure("purged", "snapshot.mode=when_needed")
	d.config["snapshot.mode"] = "when_needed"
	d.expect("t r [1]", "t r [2] last")
	d.awaitWarning("took a new snapshot")
	d.config["snapshot.mode"] = "initial"
	for partition, text := range d.offsets { // another server's offset
		d.offsets[partition] = strings.ReplaceAll(text, d.server.value("SELECT @@server_uuid"),
			"00000000-0000-0000-0000-000000000001")
	}
	d.expectFailure("00000000-0000-0000-0000-000000000001", "snapshot.mode=when_needed")
}

func checksHistory(d *database) {
	d.config[historyPrefix+"store.only.captured.tables.ddl"] = "true"
	d.config["table.include.list"] = "history.t"
	d.exec("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	d.expect("t r [1] last")
	cl := must(kgo.NewClient(kgo.SeedBrokers(d.config[historyPrefix+"kafka.bootstrap.servers"])))
	defer cl.Close()
	admin := kadm.NewClient(cl)
	topic := d.config[historyPrefix+"kafka.topic"]
	for _, c := range must(admin.DescribeTopicConfigs(d.Context(), topic))[0].Configs {
		if (c.Key == "retention.ms" || c.Key == "retention.bytes") && c.MaybeValue() != "-1" {
			d.Errorf("the history has %s=%s", c.Key, c.MaybeValue())
		}
	}
	must(admin.AlterTopicConfigs(d.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: new("86400000")}},
		topic))
	d.exec("INSERT INTO u VALUES (2)")
	d.config["table.include.list"] = "history.t,history.u"
	d.config[inconsistencyProperty] = "fail"
	d.expectFailure("unknown table history.u", "remove "+inconsistencyProperty)
	d.awaitWarning("ottla config set topic history-history")
	recoverFor := func(record string) {
		d.config["snapshot.mode"] = "recovery"
		d.expect(record)
		d.config["snapshot.mode"] = "initial"
	}
	recoverFor("u c [2]")
	d.exec("INSERT INTO u VALUES (3), (4), (5), (6), (7)")
	d.expect("u c [3]")
	must(admin.DeleteRecords(d.Context(), kadm.Offsets{topic: {0: {Topic: topic, At: 1}}}))
	d.expectFailure("have been deleted", "snapshot.mode=recovery")
	recoverFor("u c [4]")
	d.expect("u c [5]")
	d.config[historyPrefix+"kafka.topic"] = "history-other"
	d.expectFailure("has no records", "snapshot.mode=recovery")
	recoverFor("u c [6]")
	d.expect("u c [7]")
}

func checksDefinitions(d *database) {
	d.config["table.exclude.list"] = "definitions.other"
	d.exec("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE other (id int); INSERT INTO t VALUES (1)")
	d.expect("t r [1] last")
	d.exec("SET sql_log_bin = 0; ALTER TABLE other ADD x int; ALTER TABLE t ADD x int; SET sql_log_bin = 1; " +
		"ALTER TABLE other DROP x; ALTER TABLE t DROP x; INSERT INTO t VALUES (2)")
	d.config[unparseableProperty] = "false"
	d.expectFailure("cannot apply the DDL statement", "definitions.t has no column x", "remove "+unparseableProperty)
	d.config[unparseableProperty] = "true"
	d.expect("t c [2]")
	d.exec(
		"SET NAMES latin1, sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'",
		"CREATE TABLE \"l\" (e enum('\xe9', 'a\\')) COLLATE latin1_bin; ALTER TABLE l CHARSET koi8r, ADD k char(1)",
		"INSERT INTO l VALUES (1, 0xc1), (2, NULL)",
	)
	d.oneByOne("l c [é а]", `l c [a\ <nil>]`)
	d.exec("SET sql_log_bin = 0; ALTER TABLE t MODIFY id bigint; SET sql_log_bin = 1; INSERT INTO t VALUES (3)")
	d.config[inconsistencyProperty] = "fail"
	d.expectFailure("schema mismatch in table definitions.t", "column id is known as INT")
}

func reportsSessionSettings(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, n int, b text, j json); INSERT INTO t VALUES (1, 1, 'b', NULL)")
	d.expect("t r [1 1 b <nil>] last")
	d.exec("SET binlog_format = STATEMENT; UPDATE t SET n = 2 WHERE b <> 'records_1'")
	d.exec("SET binlog_row_image = NOBLOB; UPDATE t SET n = 3")
	d.config["unavailable.value.placeholder"] = "?"
	source := d.start()
	if r := source.Next(); summary(r) != "t u [1 3 ? <nil>]" || !r.NeedsHistory {
		d.Errorf("got %s with NeedsHistory=%t", summary(r), r.NeedsHistory)
	}
	d.awaitWarning("logged as statements")
	d.awaitWarning("STATEMENT or MIXED may have changed rows of sessions.t")
	d.offsets = source.Stop()
	d.exec("SET binlog_row_image = MINIMAL; UPDATE t SET n = 4")
	d.config[processingProperty] = "fail"
	d.expectFailure("lacks column n", "SET PERSIST binlog_row_image = 'FULL';")
	d.config[processingProperty] = "warn"
	d.exec(`UPDATE t SET j = JSON_OBJECT('a', 1, 'pad', REPEAT('x', 70000))`)
	d.expect(`t u [1 4 b {"a":1,"pad":"` + strings.Repeat("x", 39))
	d.config[processingProperty] = "fail"
	d.exec("SET binlog_row_value_options = PARTIAL_JSON; UPDATE t SET j = JSON_SET(j, '$.a', 2)")
	d.expectFailure("partial JSON updates are not supported")
}

// validates runs the SQL that each problem names, and expects that to fix it.
func rejectsRevealingMasks(d *database) {
	d.exec("CREATE TABLE t (email varchar(9) PRIMARY KEY, secret text); CREATE TABLE u (id int PRIMARY KEY)",
		"INSERT INTO t VALUES ('a', 'b')")
	for column, want := range map[string]string{"email": "keys have its clear values", "secrte": "matches no column"} {
		d.config["column.mask.with.1.chars"] = "masked.t." + column
		if err := connect.Errors(validate(d.Context(), d.env())); err == nil || !strings.Contains(err.Error(), want) {
			d.Errorf("a mask of %s gives %v", column, err)
		}
	}
	d.config["column.mask.with.1.chars"] = "masked.t.secret"
	d.expect("t r [a *] last")
	d.exec("ALTER TABLE t CHANGE secret token text; INSERT INTO t VALUES ('c', 'd'); INSERT INTO u VALUES (1)")
	d.expect("u c [1]")
}

func validates(d *database) {
	d.exec(
		"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); CREATE USER weak IDENTIFIED BY 'secret'; GRANT INSERT ON t TO weak",
		"SET GLOBAL binlog_format = STATEMENT, GLOBAL binlog_row_image = MINIMAL, GLOBAL binlog_row_value_options = PARTIAL_JSON",
	)
	d.config["database.user"] = "weak"
	d.config["database.password"] = "wrong-secret"
	if problems := validate(d.Context(), d.env()); len(problems) != 1 || problems[0].Property != "database.user" ||
		strings.Contains(problems[0].Message, "wrong-secret") {
		d.Errorf("a wrong password gives %v", problems)
	}
	d.config["database.password"] = "secret"
	problems := validate(d.Context(), d.env())
	if len(problems) != 7 {
		d.Errorf("got %d problems, want 7: %v", len(problems), problems)
	}
	d.expectFailure("binlog_format is STATEMENT", "GRANT REPLICATION SLAVE")
	for _, p := range problems {
		_, remedy, _ := strings.Cut(p.Message, "run: ")
		statement, _, _ := strings.Cut(remedy, ";")
		d.exec(statement)
	}
	if problems := validate(d.Context(), d.env()); len(problems) > 0 {
		d.Errorf("problems remain: %v", problems)
	}
	d.exec("REVOKE RELOAD, LOCK TABLES ON *.* FROM weak")
	d.expectFailure("cannot lock the tables", "GRANT RELOAD")
	d.exec("GRANT LOCK TABLES ON validation.* TO weak")
	d.expect("t r [1] last")
	d.config["table.include.list"] = "validation.t,t"
	d.config["database.server.id"] = "1"
	text := fmt.Sprint(validate(d.Context(), d.env()))
	if !strings.Contains(text, "server's own ID") || !strings.Contains(text, "expression 2 matches no table") {
		d.Errorf("got the problems %s", text)
	}
}

func verifiesCertificate(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY)")
	ca := filepath.Join(d.TempDir(), "ca.pem")
	must(0, os.WriteFile(ca, must(os.ReadFile(filepath.Join(d.server.value("SELECT @@datadir"), "ca.pem"))), 0o600))
	for _, c := range []struct{ mode, truststore, want string }{
		{"disabled", "", ""},
		{"required", "", ""},
		{"verify_ca", "", "unknown authority"},
		{"verify_ca", ca, ""},
		{"verify_identity", ca, "x509"},
	} {
		d.config["database.ssl.mode"] = c.mode
		d.config["database.ssl.truststore"] = c.truststore
		problems := validate(d.Context(), d.env())
		if (len(problems) == 0) != (c.want == "") || !strings.Contains(fmt.Sprint(problems), c.want) {
			d.Errorf("%+v: got the problems %v", c, problems)
		}
	}
}

// muted drops what is written once it is set.
type muted struct {
	io.Writer
	set *atomic.Bool
}

func (m muted) Write(b []byte) (int, error) {
	if m.set.Load() {
		return len(b), nil
	}
	return m.Writer.Write(b)
}

// timesOut connects through a proxy that goes silent.
func timesOut(d *database) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	var silent atomic.Bool
	go func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			out := must(net.Dial("tcp", net.JoinHostPort(d.server.Host, d.server.Port)))
			go func() { _, _ = io.Copy(muted{in, &silent}, out) }()
			go func() {
				_, _ = io.Copy(out, in)
				_ = in.Close()
				_ = out.Close()
			}()
		}
	}()
	d.exec("CREATE TABLE t (id int AUTO_INCREMENT PRIMARY KEY)")
	_, d.config["database.port"], _ = net.SplitHostPort(listener.Addr().String())
	maps.Copy(d.config, map[string]string{
		"connect.keep.alive.interval.ms": "3000",
		"heartbeat.interval.ms":          "3600000",
		"heartbeat.action.query":         "INSERT INTO silence.t VALUES ()",
	})
	source := d.start()
	got := []string{summary(source.Next()), summary(source.Next())}
	if !slices.Equal(got, []string{"heartbeat", "t c [1]"}) {
		d.Errorf("got %v", got)
	}
	silent.Store(true)
	_, err := source.Wait()
	if err == nil || !strings.Contains(err.Error(), "sent nothing for 3s (connect.keep.alive.interval.ms)") {
		d.Errorf("got the error %v", err)
	}
}

// streamsLargeTransactions checks the live heap in the middle of 100 MB of rows.
func streamsLargeTransactions(d *database) {
	const (
		rows  = 1000
		size  = 100_000
		limit = 30 << 20
	)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	d.config["database.ssl.mode"] = "disabled"
	d.exec("CREATE TABLE t (id int PRIMARY KEY, b longblob)", fmt.Sprintf(
		"INSERT INTO t WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %d) SELECT i, REPEAT('x', %d) FROM n",
		rows, size))
	before := heap()
	source := d.start()
	length := func() int {
		value := source.Next().Value.(*connect.Struct)
		return len(value.Get("after").(*connect.Struct).Get("b").([]byte))
	}
	for _, phase := range []string{"snapshot", "compressed transaction"} {
		for i := range rows {
			if n := length(); n < size {
				d.Fatalf("%s: row %d has %d bytes", phase, i, n)
			}
			if i == rows/2 {
				grown := heap() - before
				d.Logf("%s: the heap has grown by %d bytes", phase, grown)
				if grown > limit {
					d.Fail()
				}
			}
		}
		if phase == "snapshot" {
			d.exec("SET binlog_transaction_compression = ON; UPDATE t SET b = CONCAT(b, 'y')")
		}
	}
	d.exec("INSERT INTO t VALUES (0, REPEAT('z', 17000000))") // two packets
	if n := length(); n != 17_000_000 {
		d.Errorf("got %d bytes", n)
	}
}

func startsAtOldestLog(d *database) {
	d.purge()
	d.config["snapshot.mode"] = "never"
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")
	d.oneByOne("t c [1]", "t c [2]")
	d.config["snapshot.mode"] = "initial_only"
	d.config["snapshot.locking.mode"] = "none"
	d.offsets = nil
	d.oneByOne("t r [1]", "t r [2] last")
	if records, err := d.start().Wait(); len(records) > 0 || err != nil {
		d.Errorf("a complete snapshot gives %d more records and the error %v", len(records), err)
	}
}

// A worker with exactly-once delivery writes each row once, although the server is killed. The
// configuration has the names from before Debezium 2.0.
func exactlyOnce(d *database) {
	const rows = 1000
	insert := func(round int) {
		d.exec(fmt.Sprintf(
			"INSERT INTO t WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %d) SELECT i + %d FROM n",
			rows, round*rows))
	}
	d.exec("CREATE TABLE t (id int PRIMARY KEY)")
	insert(0)
	bootstrap := d.config[historyPrefix+"kafka.bootstrap.servers"]
	props := testbed.WorkerProperties(bootstrap, "connect")
	props["exactly.once.source.support"] = "enabled"
	maps.DeleteFunc(d.config, func(name, _ string) bool {
		return strings.HasPrefix(name, historyPrefix) || name == "topic.prefix" || name == "database.include.list"
	})
	maps.Copy(d.config, map[string]string{
		"database.server.name":           "p",
		"database.history.kafka.topic":   "p-history",
		"database.whitelist":             d.name,
		"table.whitelist":                d.name + ".t",
		"exactly.once.support":           "required",
		"transforms":                     "unwrap",
		"transforms.unwrap.type":         "io.debezium.transforms.ExtractNewRecordState",
		"value.converter":                "org.apache.kafka.connect.json.JsonConverter",
		"value.converter.schemas.enable": "false",
	})
	workertest.Start(d, props, Plugins().With(debezium.Plugins())).Put(d.name, d.config)
	topic := "p." + d.name + ".t"
	testbed.Consume(d, bootstrap, topic, 1)
	insert(1)
	d.exec("FLUSH ENGINE LOGS")
	d.server.Stop()
	d.server.Start()
	insert(2)
	for i, r := range testbed.Consume(d, bootstrap, topic, 3*rows) {
		if want := fmt.Sprintf(`{"id":%d}`, i+1); string(r.Value) != want {
			d.Fatalf("got the record %s, want %s", r.Value, want)
		}
	}
}
