package pgwire_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/sql/pgwire"
)

func TestATransactionReadsItsSnapshot(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t", `{"n":1}`)
	f.topic("later", `{"n":1}`)
	c := logIn(t, urlOf(f.server))
	const count = "SELECT count(*) AS n FROM t"
	c.query("BEGIN ISOLATION LEVEL REPEATABLE READ; "+count, "BEGIN <n:20> (1) SELECT_1 ready:T")
	f.produce("t", `{"n":2}`)
	f.produce("later", `{"n":2}`)
	c.query(count, "<n:20> (1) SELECT_1 ready:T")
	c.query("SELECT count(*) AS n FROM later", "<n:20> (2) SELECT_1 ready:T")
	c.query("DECLARE c CURSOR FOR SELECT n FROM t; FETCH ALL c", "DECLARE_CURSOR <n:20> (1) FETCH_1 ready:T")
	c.query("COPY t TO STDOUT", `CopyOutResponse "1\n" CopyDone COPY_1 ready:T`)
	c.query("RESET ALL; "+count, "RESET <n:20> (1) SELECT_1 ready:T")

	c.query("COMMIT AND CHAIN; "+count, "COMMIT <n:20> (2) SELECT_1 ready:T")
	f.produce("t", `{"n":3}`)
	c.query(count, "<n:20> (2) SELECT_1 ready:T")
	c.query("INSERT INTO t SELECT 4 AS n", "ERROR:25006 ready:E")
	c.query("ROLLBACK; "+count, "ROLLBACK <n:20> (3) SELECT_1 ready:I")

	c.query("SET default_transaction_isolation = serializable", "SET ready:I")
	c.query("BEGIN; SET default_transaction_isolation = 'read committed'; "+count,
		"BEGIN SET <n:20> (3) SELECT_1 ready:T")
	var first kadm.Offsets
	first.AddOffset("t", 0, 1, -1)
	must(kadm.NewClient(f.kafka).DeleteRecords(t.Context(), first))
	c.query(count+" WHERE _offset > 0", "<n:20> (2) SELECT_1 ready:T")
	c.query(count, "ERROR:40001 ready:E")
	c.query("ROLLBACK; BEGIN; SELECT 1 AS n; SET TRANSACTION ISOLATION LEVEL READ COMMITTED",
		"ROLLBACK BEGIN <n:23> (1) SELECT_1 ERROR:25001 ready:E")
}

func TestAnExportedSnapshot(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t", `{"n":1}`)
	exporter := connect(t, urlOf(f.server))
	must(exporter.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM t"))
	var id string
	if err := exporter.QueryRow(t.Context(), "SELECT pg_export_snapshot()").Scan(&id); err != nil {
		t.Fatal(err)
	}
	f.produce("t", `{"n":2}`)
	begin := "BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '" + id + "'"
	c := logIn(t, urlOf(f.server))
	c.query(begin+"; SELECT n FROM t; COMMIT", "BEGIN SET <n:20> (1) SELECT_1 COMMIT ready:I")
	logIn(t, urlOf(f.server)+"?user=bob").query(begin, "BEGIN ERROR:22023 ready:E")
	must(exporter.Exec(t.Context(), "COMMIT"))
	c.query(begin, "BEGIN ERROR:22023 ready:E")
}

func TestNowIsTheStartOfTheTransaction(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	c := logIn(t, urlOf(f.server))
	const sleep = "SELECT pg_sleep(0.002) AS s"
	c.query("BEGIN; "+sleep, "BEGIN <s:2278> () SELECT_1 ready:T")
	c.query("SELECT now() = transaction_timestamp() AND now() < statement_timestamp() AS b",
		"<b:16> (t) SELECT_1 ready:T")
}
