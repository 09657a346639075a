package pgwire_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

func TestDefinitionsAreNeverSaidToBeUndone(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	c := logIn(t, urlOf(f.server))
	c.query("BEGIN; SAVEPOINT a; CREATE TABLE t (n int); INSERT INTO t VALUES (1)",
		"BEGIN SAVEPOINT WARNING:01000 NOTICE:00000 CREATE_TABLE INSERT_0_1 ready:T")
	c.query("SAVEPOINT b; ROLLBACK TO b; ROLLBACK TO a", "SAVEPOINT ROLLBACK ERROR:0A000 ready:E")
	c.query("COMMIT", "ERROR:0A000 ready:I")
	c.query("BEGIN; DROP TABLE IF EXISTS u; ROLLBACK", "BEGIN NOTICE:00000 DROP_TABLE ROLLBACK ready:I")

	c.query("TRUNCATE t; INSERT INTO t VALUES (2); SHOW nothing", "NOTICE:00000 TRUNCATE_TABLE INSERT_0_1")
	if _, detail := c.next(); !strings.Contains(detail, "the changes of 1 statement remain") {
		t.Errorf("the error of an implicit transaction is %q", detail)
	}
	c.expect("ready:I")
	f.expectRows(0)
	c.query("INSERT INTO t VALUES (3); TRUNCATE t; INSERT INTO t VALUES (4)",
		"INSERT_0_1 NOTICE:00000 TRUNCATE_TABLE INSERT_0_1 ready:I")
	f.expectRows(1)
	c.query("SET TIME ZONE 'PST'", "ERROR:22023 ready:I")
	c.query("SET TIME ZONE INTERVAL '+00:00' HOUR TO MINUTE; SET ottla.grase = 1", "SET ERROR:42704 ready:I")
}

func TestStatementsOfOttla(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t", `{"n":1}`)
	f.topic("copies")
	conn := connect(t, urlOf(f.server))
	for _, c := range []struct{ statement, tag string }{
		{"CREATE TABLE t (n int)", "CREATE TABLE"},
		{"CREATE MATERIALIZED VIEW v AS SELECT count(*) FROM t", "CREATE MATERIALIZED VIEW"},
		{"SET ottla.follow = on", "SET"},
		{"INSERT INTO copies SELECT n FROM t", "INSERT 0 0"},
		{"SHOW QUERIES", "SELECT 2"},
		{"SHOW TABLES", "SELECT 3"},
		{"DESCRIBE t", "SELECT"},
		{"EXPLAIN SELECT n FROM t", "EXPLAIN"},
		{"DROP TABLE t", "DROP TABLE"},
	} {
		rows, _ := conn.Query(t.Context(), c.statement)
		for rows.Next() {
			must(rows.Values())
		}
		if tag := rows.CommandTag().String(); rows.Err() != nil || !strings.HasPrefix(tag, c.tag) {
			t.Errorf("%s: got %q (%v), want %q", c.statement, tag, rows.Err(), c.tag)
		}
	}
}

func TestValueThatTheSampleLacks(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t", `{"n":1}`, `{"n":1.5}`)
	f.produce("t", slices.Repeat([]string{`{"n":1}`}, 1000)...)
	c := logIn(t, urlOf(f.server))
	c.query("SELECT * FROM t", "<n:20> (1) ERROR:42804 ready:I")
	c.query("SELECT n::text AS n FROM t LIMIT 2", "<n:25> (1) (1.5) SELECT_2 ready:I")
}

func TestAnErrorInAnExpressionCanBeNull(t *testing.T) {
	conn := connect(t, urlOf(newFixture(t, pgwire.Config{}).server))
	var n *int64
	err := conn.QueryRow(t.Context(), "SELECT 6 / 0").Scan(&n)
	if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "22012" {
		t.Errorf("got the error %v", err)
	}
	must(conn.Exec(t.Context(), "SET ottla.null_on_error = on"))
	if err := conn.QueryRow(t.Context(), "SELECT 6 / 0").Scan(&n); err != nil || n != nil {
		t.Errorf("with the setting, got %v and %v", n, err)
	}
}

func TestIntegerThatHasOutgrownAView(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t")
	conn := connect(t, urlOf(f.server))
	must(conn.Exec(t.Context(), "CREATE TABLE t (n int)"))
	must(conn.Exec(t.Context(), "CREATE MATERIALIZED VIEW v AS SELECT n * n AS n FROM t"))
	f.produce("v", `{"n":4294967296}`) // in place of a runner
	must(conn.Exec(t.Context(), "SET ottla.allow_stale = on"))
	var n int64
	err := conn.QueryRow(t.Context(), "SELECT n FROM v").Scan(&n)
	if err == nil || !strings.Contains(err.Error(), "the type integer cannot hold") {
		t.Errorf("got %d and %v", n, err)
	}
	if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || !strings.Contains(fmt.Sprint(*refused), "to bigint") {
		t.Errorf("%#v has no remedy", err)
	}
	if err := conn.QueryRow(t.Context(), "SELECT n::bigint FROM v").Scan(&n); err != nil || n != 1<<32 {
		t.Errorf("with a cast, got %d and %v", n, err)
	}
}

func TestInsertedValuesKeepTheirTypes(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t")
	c := logIn(t, urlOf(f.server))
	c.query("INSERT INTO t (price, at) VALUES (12.50, '2026-11-01 10:00:00Z'::timestamptz)", "INSERT_0_1 ready:I")
	c.query("SELECT * FROM t", "<price:1700,at:1184> (12.50,2026-11-01_10:00:00+00) SELECT_1 ready:I")
}

func TestPreparedStatementWhoseColumnsChange(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t", `{"a":1,"b":2}`)
	c := logIn(t, urlOf(f.server))
	c.query("PREPARE p AS SELECT * FROM t", "PREPARE ready:I")
	c.query("CREATE TABLE t (b int)", "NOTICE:00000 CREATE_TABLE ready:I")
	c.send(bind("", "p"), execute("", 0), &pgproto3.Sync{})
	c.expect("BindComplete ERROR:0A000 ready:I")
}

func (f fixture) cancel(key pgproto3.CancelRequest) {
	c := dial(f.T, f.server)
	c.send(&key)
	c.expect("closed")
}

func TestSubscriptions(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t", `{"n":1}`)
	direct := logIn(t, urlOf(f.server))
	copied := logIn(t, urlOf(f.server))
	cursor := logIn(t, urlOf(f.server))
	direct.query("SUBSCRIBE t", "<_op:25,n:20> (+,1)")
	copied.query("COPY (SUBSCRIBE (SELECT count(*) FROM t)) TO STDOUT", `CopyOutResponse "+\t1\n"`)
	cursor.query("BEGIN; DECLARE c CURSOR FOR SUBSCRIBE TO t", "BEGIN DECLARE_CURSOR ready:T")
	cursor.query("FETCH ALL c", "<_op:25,n:20> (+,1) FETCH_1 ready:T")
	cursor.query("FETCH 5 c WITH (timeout = '0s')", "<_op:25,n:20> FETCH_0 ready:T")

	wrongKey := direct.key
	wrongKey.SecretKey = []byte{^direct.key.SecretKey[0], 0, 0, 0}
	f.cancel(wrongKey)
	f.produce("t", `{"n":2}`)
	direct.expect("(+,2)")
	copied.expect(`"-\t1\n" "+\t2\n"`)
	cursor.query("FETCH 1 c WITH (timeout = '1 minute')", "<_op:25,n:20> (+,2) FETCH_1 ready:T")

	f.cancel(direct.key)
	direct.expect("ERROR:57014 ready:I")
	direct.query("SET statement_timeout = '50ms'; SUBSCRIBE (SELECT n FROM t WHERE n > 9)", "SET")
	for word := ""; word != "ERROR:57014"; word, _ = direct.next() {
		if word == "closed" {
			t.Fatal("statement_timeout did not end the subscription")
		}
	}
	f.server.Close()
	copied.expect("FATAL:57P01 closed")
	cursor.expect("FATAL:57P01 closed")
}

func TestSlowAndVanishedClients(t *testing.T) {
	suite.Slow(t)
	f := newFixture(t, pgwire.Config{MaxConnections: 2})
	const rows = 300 // 30 MB, more than the sockets buffer
	f.topic("t", slices.Repeat([]string{fmt.Sprintf(`{"n":1,"s":"%s"}`, strings.Repeat("x", 100_000))}, rows)...)
	slow := logIn(t, urlOf(f.server))
	slow.query("SUBSCRIBE (SELECT s FROM t)", "<_op:25,s:25>")
	other := logIn(t, urlOf(f.server))
	other.query("SELECT count(*) AS n FROM t", fmt.Sprintf("<n:20> (%d) SELECT_1 ready:I", rows))
	for i := range rows {
		if word, detail := slow.next(); !strings.HasPrefix(word, "(+,xxx") {
			t.Fatalf("row %d is %.40s %s", i, word, detail)
		}
	}

	slow.Close() // while its subscription has nothing to send
	wait.For(t, "a free connection", func() error {
		c := dial(t, f.server)
		defer c.Close()
		c.send(startup())
		if word, detail := c.next(); word != "AuthenticationOk" {
			return fmt.Errorf("%s %s", word, detail)
		}
		return nil
	})
}

func TestLimits(t *testing.T) {
	f := newFixture(t, pgwire.Config{QueryMemory: 1, SpillDir: t.TempDir(), SpillBytes: 1, MaxConnections: 1})
	f.topic("t", `{"n":1}`, `{"n":2}`)
	c := logIn(t, urlOf(f.server))
	c.query("SELECT n FROM t ORDER BY n", "<n:20> ERROR:53400 ready:I")

	second := dial(t, f.server)
	second.send(startup())
	second.expect("FATAL:53300 closed")

	const maxCursors = 16
	declare := func(i int) string { return fmt.Sprintf("DECLARE c%d CURSOR WITH HOLD FOR SELECT 1", i) }
	for i := range maxCursors {
		c.query(declare(i), "DECLARE_CURSOR ready:I")
	}
	c.query(declare(maxCursors), "ERROR:54000 ready:I")
	c.query("CLOSE c0; "+declare(maxCursors), "CLOSE_CURSOR DECLARE_CURSOR ready:I")
}

func TestTimeLimitSparesSubscriptions(t *testing.T) {
	const limit = 300 * time.Millisecond
	suite.Slow(t)
	f := newFixture(t, pgwire.Config{QueryTimeout: limit})
	f.topic("t", slices.Repeat([]string{`{"n":1}`}, 2000)...)
	c := logIn(t, urlOf(f.server))
	c.query("SUBSCRIBE (SELECT n FROM t WHERE n = 2)", "<_op:25,n:20>")
	other := logIn(t, urlOf(f.server))
	other.query("SELECT count(*) AS n FROM t a JOIN t b USING (n) JOIN t c USING (n)", "<n:20> ERROR:57014 ready:I")
	f.produce("t", `{"n":2}`)
	c.expect("(+,2)")
}
