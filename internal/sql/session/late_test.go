package session_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestReadsFailAfterADroppedRowUntilTheLossIsAccepted(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	stop := startRunner(t, cluster)
	u.createTopic("t", 1)
	put := func(day string) { u.write("t", "k", `{"at":"2020-01-`+day+`T12:00:00Z"}`) }
	put("10")
	put("20")
	u.create("CREATE MATERIALIZED VIEW days WITH (corrections = 0, idle = 0) AS "+
		"SELECT window_start AS day, count(*) AS n FROM TUMBLE(t, at, INTERVAL '1 day') GROUP BY 1",
		"CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM days")
	const all = "SELECT sum(n) FROM days"
	const recent = all + " WHERE day > '2020-01-05'"
	u.await("1", "SELECT n FROM total")

	put("03")
	u.await("error: the rows of days with day at 2020-01-03", all)
	u.await("error: -ottla-late has the late rows. To go on without them, run ALTER MATERIALIZED VIEW days ACCEPT LOSS",
		"SELECT n FROM total")
	u.expect("1", recent)
	if got := u.queryWith(t.Context(), sql.Options{AllowStale: true}, all); got != "1" {
		t.Errorf("the stale result is %q", got)
	}
	awaitResult(t, u.Session, "SHOW QUERIES", "days view running", "days ACCEPT LOSS")

	stop()
	later := newUser(t, cluster.Bootstrap())
	later.expect("error 55000", all)
	later.expect("error 55000", "SELECT n FROM total")
	later.expect("error 55000", "ALTER MATERIALIZED VIEW total ACCEPT LOSS")
	startRunner(t, cluster)
	put("21")
	wait.Until(t, "the next day", func() bool { return later.query(recent) == "2" })
	later.expect("error 55000", all)

	later.create("ALTER MATERIALIZED VIEW days ACCEPT LOSS")
	later.expect("2", all)
	later.await("2", "SELECT n FROM total")
	put("11")
	later.await("error: with day at 2020-01-11", all)
	if got := later.query(all + " WHERE day < '2020-01-11'"); strings.HasPrefix(got, "error") {
		t.Errorf("the accepted loss still fails a query: %s", got)
	}
}

func TestReadsFailAfterABrokenRecordUntilTheLossIsAccepted(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for name, declaration := range map[string]string{
		"table": "CREATE TABLE t (id int PRIMARY KEY, n int) WITH (topic = 't')",
		"topic": "",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := ottlatest.NewCluster(t)
			u := newUser(t, cluster.Bootstrap())
			startRunner(t, cluster)
			u.createTopic("t", 1)
			u.write("t", "1", `{"id":1,"n":1}`)
			if declaration != "" {
				u.create(declaration)
			}
			const query = " AS SELECT sum(n) AS n, count(*) AS c FROM t"
			u.create("CREATE MATERIALIZED VIEW v"+query,
				"CREATE MATERIALIZED VIEW lenient WITH (null_on_error = true)"+query)
			u.await("1", "SELECT n FROM v")

			u.write("t", "no number", `{"id":1,"n`, "2", `{"id":2,"n":2}`)
			u.await("3", "SELECT n FROM lenient")
			u.await("error: materialized view v has skipped broken records", "SELECT n FROM v")
			u.await("error: offset 1", "SELECT n FROM v")
			u.create("ALTER MATERIALIZED VIEW v ACCEPT LOSS")
			u.await("3|2", "SELECT n, c FROM v")

			u.write("t", "no number", `{"id":2,"n`)
			u.await("error: offset 3", "SELECT n FROM v")

			if declaration == "" { // the error of a row is no loss
				u.write("t", "3", `{"id":3,"n":"n/a"}`)
				u.await("error: invalid number", "SELECT n FROM v")
				if got := u.query("ALTER MATERIALIZED VIEW v ACCEPT LOSS"); !strings.Contains(got, "stays failed") {
					t.Errorf("ACCEPT LOSS of a failed view: %s", got)
				}
			}
		})
	}
}

func TestReadsOfTheTargetOfAnInsertFailAfterADroppedRow(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	indexed, u := newUsers(t, cluster, index.Config{})
	startRunner(t, cluster)
	u.createTopic("t", 1)
	u.createTopic("days", 1)
	u.write("t", "k", `{"at":"2020-01-10T12:00:00Z"}`, "k", `{"at":"2020-01-20T12:00:00Z"}`)
	const insert = "INSERT INTO days SELECT window_start AS day, count(*) AS n " +
		"FROM TUMBLE(t, at, INTERVAL '1 day') GROUP BY 1"
	if got := u.queryWith(t.Context(), sql.Options{Follow: true}, insert); strings.HasPrefix(got, "error") {
		t.Fatal(got)
	}
	u.await("1", "SELECT sum(n) FROM days")
	u.write("t", "k", `{"at":"2020-01-10T13:00:00Z"}`)
	u.await("error: run ALTER QUERY insert_", "SELECT sum(n) FROM days")
	indexed.await("error: the rows of days with day at 2020-01-10", "SELECT sum(n) FROM days")

	queries, err := u.Queries(t.Context())
	u.must(nil, err)
	u.create(queries[0].LateLoss().AcceptStatement())
	u.expect("1", "SELECT sum(n) FROM days")
}

func TestAnInsertIsNotCreatedTwice(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	startRunner(t, cluster)
	u.createTopic("t", 1)
	u.createTopic("copy", 1)
	u.write("t", "k", `{"n":1}`)
	const insert = "INSERT INTO copy SELECT n FROM t"
	follow := func(text string, isRefused bool) {
		t.Helper()
		got := u.queryWith(t.Context(), sql.Options{Follow: true}, text)
		if strings.HasPrefix(got, "error") != isRefused || isRefused && !strings.Contains(got, "a second time") {
			t.Fatalf("%s: %s", text, got)
		}
	}
	drop := func() {
		queries, err := u.Queries(t.Context())
		u.must(nil, err)
		u.create("DROP QUERY " + queries[0].Name)
	}
	follow(insert, false)
	u.await("1", "SELECT count(*) FROM copy")
	follow(insert, true)
	drop()
	follow(insert, true)

	u.write("t", "k", `{"n":2}`)
	follow(insert+" WHERE _offset > 0", false)
	u.await("1\n2", "SELECT n FROM copy")
	drop()
	u.deleteTopic("copy")
	u.createTopic("copy", 1)
	u.write("copy", "k", `{"n":0}`)
	follow(insert, false)
}
