package session_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/ottlatest"
)

func TestATableThatIsCreatedAgainIsEmpty(t *testing.T) {
	t.Parallel()
	indexed, u := newUsers(t, ottlatest.NewCluster(t), index.Config{})
	u.create("CREATE TABLE report (id text, total int)",
		"INSERT INTO report VALUES ('x', 1), ('2', 2)", "DROP TABLE report")
	u.expect("", "SELECT tablename FROM pg_tables WHERE schemaname = 'public'")
	u.expect("error 42P01", "SELECT * FROM report")
	u.expect("error 42P01", "INSERT INTO report (id) VALUES (1)")
	typed := sql.Options{Session: sql.Session{Typed: true}}
	if got := u.queryWith(t.Context(), typed, "DROP TABLE report"); strings.HasPrefix(got, "error") {
		t.Errorf("a tool cannot drop the table again: %s", got)
	}

	// The old rows would not fit the new types.
	u.create("CREATE TABLE report (id int PRIMARY KEY, total int)")
	u.expect("", "SELECT * FROM report")
	u.create("INSERT INTO report VALUES (1, 10)")
	u.expect("1|10", "SELECT * FROM report LIMIT 5")
	indexed.expect("", "SELECT * FROM report WHERE id = 2")
	if plan := indexed.query("EXPLAIN SELECT * FROM report WHERE id = 2"); !strings.Contains(plan, "Look up") {
		t.Errorf("the emptied table has no index: %s", plan)
	}
	u.create("DROP TABLE report", "CREATE TABLE report (total int) WITH (topic = 'report')")
	u.expect("13", "SELECT sum(total) FROM report")

	// The start of a table does not apply to another topic with its name, and neither does the DROP.
	u.create("TRUNCATE report")
	u.deleteTopic("report")
	u.createTopic("report", 1)
	u.write("report", "a", `{"total":5}`)
	u.expect("5", "SELECT * FROM report")

	// The topic of an application stays readable, and only a table that names it gets its rows.
	u.create("DROP TABLE report")
	u.expect("5", "SELECT total FROM report")
	u.create("CREATE TABLE report (total text) WITH (topic = 'report')")
	u.expect("5", "SELECT * FROM report")
	u.create("DROP TABLE report", "CREATE TABLE report (total bigint) WITH (format = 'json')")
	u.expect("", "SELECT * FROM report")

	// An earlier release created this topic for a table, and its entry does not say so.
	configs := map[string]*string{
		"cleanup.policy": new("delete"), "retention.ms": new("-1"), "retention.bytes": new("-1"),
	}
	u.must(u.admin.CreateTopic(t.Context(), 1, -1, configs, "older"))
	u.write("older", "a", `{"n":1}`)
	u.create("CREATE TABLE older (n int)", "DROP TABLE older", "CREATE TABLE older (n int)")
	u.expect("0", "SELECT count(*) FROM older")
}

func TestTheViewsOfAnEmptiedTableNeedARefresh(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	stop := startRunner(t, cluster)
	u.createTopic("t", 3)
	u.create("CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t SELECT generate_series(1, 20) AS id",
		"CREATE MATERIALIZED VIEW parts AS SELECT id % 2 AS k, count(*) AS n FROM t GROUP BY 1",
		"CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM parts")
	u.expect("20", "SELECT * FROM total")
	u.create("INSERT INTO t VALUES (21)")
	u.expect("Materialized view total is up to date.", "REFRESH MATERIALIZED VIEW total")
	u.expect("21", "SELECT * FROM total")

	u.create("TRUNCATE TABLE ONLY t", "INSERT INTO t VALUES (1), (50)")
	u.expect("1\n50", "SELECT * FROM t")
	u.expect("error 55000", "SELECT * FROM total")
	u.await("error: the table t was emptied; run REFRESH MATERIALIZED VIEW parts", "REFRESH MATERIALIZED VIEW total")
	u.expect("Rebuilt materialized view parts.", "REFRESH MATERIALIZED VIEW parts")
	u.expect("0|1\n1|1", "SELECT * FROM parts")
	u.expect("error 55000", "SELECT * FROM total")
	u.expect("Rebuilt materialized view total.", "REFRESH MATERIALIZED VIEW total")
	u.expect("2", "SELECT * FROM total")

	stop()
	u.create("INSERT INTO t VALUES (51)")
	u.expect("error 55000: no SQL runner", "REFRESH MATERIALIZED VIEW parts")
	u.create("DROP TABLE t", "CREATE TABLE t (id int)")
	u.await("error: the table t was emptied", "SELECT * FROM parts")
}

func TestInsertEnforcesNotNull(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.create(`CREATE TABLE t ("id" BIGINT NOT NULL, name TEXT CONSTRAINT c NOT NULL, note TEXT NULL,
		CONSTRAINT t_key PRIMARY KEY (id))`, "INSERT INTO t VALUES (1, 'one')")
	for _, rest := range []string{
		"VALUES (2, 'two'), (3, NULL)", "(id) VALUES (2)", "SELECT 2, note FROM t", "(id, name) SELECT 2, note FROM t",
	} {
		u.expect(`error 23502: null value in column "name"`, "INSERT INTO t "+rest)
	}
	u.createTopic("source", 1)
	got := u.queryWith(t.Context(), sql.Options{Follow: true}, "INSERT INTO t SELECT id, name FROM source")
	if !strings.Contains(got, "NOT NULL is not supported") {
		t.Errorf("a persistent INSERT: %s", got)
	}
	u.expect("1|one|NULL", "SELECT * FROM t")
	u.expect("note",
		"SELECT column_name FROM information_schema.columns WHERE table_name = 't' AND is_nullable = 'YES'")
}

func TestDropTableWarnsOfTheTopicWithItsName(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.create("CREATE TABLE t (n int)", "CREATE TABLE other (n int) WITH (topic = 't')", "CREATE TABLE lost (n int)")
	u.deleteTopic("lost")
	for _, name := range []string{"other", "lost"} {
		if got := u.warnings("DROP TABLE " + name); got != "" {
			t.Errorf("no topic has the name %s, but the warning is %q", name, got)
		}
	}
	if got := u.warnings("DROP TABLE t"); !strings.Contains(got, "`ottla topic delete t`") {
		t.Errorf("the warning is %q", got)
	}
}

func TestAViewCannotTakeTheTopicOfADroppedTable(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.create("CREATE TABLE source (n int)", "CREATE TABLE t (n int)", "DROP TABLE t")
	u.expect("error 42P07", "CREATE MATERIALIZED VIEW t AS SELECT n FROM source")
}
