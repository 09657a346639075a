package session_test

import (
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/ottlatest"
)

func TestAQueryWaitsForANewView(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	indexed, u := newUsers(t, cluster, index.Config{})
	u.createTopic("t", 3)
	u.createTopic("empty", 2)
	u.create("CREATE TABLE t (id int PRIMARY KEY, k int)",
		"INSERT INTO t (id, k) SELECT n, n % 7 FROM generate_series(1, 700) n",
		"CREATE MATERIALIZED VIEW parts AS SELECT k, count(*) AS n FROM t GROUP BY k")

	u.expect("error 55000", "SELECT * FROM parts")
	var warnings string
	stale := sql.Options{AllowStale: true, Warn: func(text string) { warnings += text }}
	if got := u.queryWith(t.Context(), stale, "SELECT count(*) FROM parts"); got != "0" ||
		!strings.Contains(warnings, "view parts is incomplete: no SQL runner") {
		t.Errorf("the stale rows are %q, with the warnings %q", got, warnings)
	}

	u.create("CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM parts")
	stop := startRunner(t, cluster)
	u.expect("700", "SELECT n FROM total")
	indexed.expect("100", "SELECT n FROM parts WHERE k = 3")

	// The session still has the state of the view that had the name.
	u.create("DROP MATERIALIZED VIEW total")
	indexed.expect("7", "SELECT count(*) FROM parts")
	u.create("CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM empty")
	indexed.expect("0", "SELECT n FROM total")

	stop()
	newUser(t, cluster.Bootstrap()).expect("error 55000: materialized view parts is not updated",
		"SELECT sum(n) FROM parts")
}

func TestANewViewWithAnErrorHasFailedAtOnce(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	startRunner(t, cluster)
	u.createTopic("t", 2)
	u.create("CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 0), (2, 3)",
		"CREATE MATERIALIZED VIEW v AS SELECT id, 6 / n AS part FROM t")
	u.expect("error 55000", "SELECT * FROM v")
	u.await("error: division by zero in 6 / n", "SELECT * FROM v")
	u.create("UPDATE t SET n = 6 WHERE id = 1")
	u.await("1|1\n2|2", "SELECT * FROM v")
}

func TestAReusedLookupWaitsForItsView(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	u, _ := newUsers(t, ottlatest.NewCluster(t), index.Config{})
	u.createTopic("t", 1)
	u.create("CREATE TABLE t (id int PRIMARY KEY, k int)",
		"CREATE MATERIALIZED VIEW parts AS SELECT k, count(*) AS n FROM t GROUP BY k")
	prepared, err := u.Prepare(t.Context(), u.parse("SELECT n FROM parts WHERE k = $1"), sql.Options{})
	u.must(nil, err)
	now := time.Now() // the plan does not expire
	lookUp := func(allowStale bool) string {
		o := sql.Options{AllowStale: allowStale, Now: now}
		return outcome(func(open session.Opener) (session.Result, error) {
			return prepared.Run(t.Context(), []value.Value{value.Int(1)}, o, open)
		})
	}
	for range 2 {
		if got := lookUp(true); got != "" {
			t.Fatalf("the stale rows are %q", got)
		}
	}
	if got := lookUp(false); !strings.HasPrefix(got, "error 55000") {
		t.Errorf("got %q from an incomplete view", got)
	}
}
