package session_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func (u *user) create(statements ...string) {
	u.t.Helper()
	for _, text := range statements {
		if got := u.query(text); strings.HasPrefix(got, "error") {
			u.t.Fatalf("%s: %s", text, got)
		}
	}
}

// firstRows is an output that reports that a query has started.
type firstRows chan struct{}

func (firstRows) Flush() error { return nil }

func (c firstRows) Write([]sql.Change) error {
	select {
	case c <- struct{}{}:
	default:
	}
	return nil
}

func TestAViewFailsWhileARowIsTooLarge(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	indexed, u := newUsers(t, cluster, index.Config{})
	stop := startRunner(t, cluster)
	u.createTopic("t", 2)
	u.create("CREATE TABLE t (id int PRIMARY KEY, body text)",
		"CREATE MATERIALIZED VIEW doubled AS SELECT id, body || body AS body FROM t",
		"CREATE MATERIALIZED VIEW sizes AS SELECT id, length(body) AS size FROM doubled",
		"CREATE MATERIALIZED VIEW total AS SELECT sum(size) AS size FROM sizes",
		"CREATE MATERIALIZED VIEW grouped AS SELECT body || body AS body, count(*) AS n FROM t GROUP BY 1")
	put := func(id string, size int) { u.write("t", id, `{"id":`+id+`,"body":"`+strings.Repeat("x", size)+`"}`) }
	put("1", 1)
	put("2", 400_000)
	put("2", 400_001)
	u.await("800004", "SELECT size FROM total")

	started := make(firstRows, 1)
	ended := make(chan error, 1)
	live := u.parse("SELECT * FROM total")
	go func() {
		open := func([]sql.Column, bool) (sql.Output, error) { return started, nil }
		_, err := u.Run(t.Context(), live, sql.Options{Follow: true}, open)
		ended <- err
	}()
	<-started
	put("2", 600_000)
	const tooLarge = "error: lacks a row or a group that has more than"
	u.await(tooLarge, "SELECT id FROM doubled")
	u.await(tooLarge, "SELECT n FROM grouped")
	u.await("error: its input, the view sizes, has failed: its input, the view doubled", "SELECT * FROM total")
	u.expect("error 55000", "INSERT INTO t (id) SELECT id + 9 FROM sizes")
	indexed.await(tooLarge, "SELECT size FROM sizes WHERE id = 1")
	indexed.expect("error 55000", "SELECT size FROM sizes WHERE id = 1") // with the kept definitions
	if got := u.queryWith(t.Context(), sql.Options{AllowStale: true}, "SELECT id FROM doubled"); got != "1" {
		t.Errorf("the stale rows are %q", got)
	}
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "view total has failed") {
		t.Errorf("the live query ended with %v", err)
	}

	stop()
	stopped := u.query("SELECT max(_offset) FROM " + catalog.ReportTopic)
	startRunner(t, cluster)
	put("1", 2)
	wait.Until(t, "the next row", func() bool {
		return u.queryWith(t.Context(), sql.Options{AllowStale: true}, "SELECT * FROM total") == "4"
	})
	awaitResult(t, u.Session, "SHOW QUERIES", "doubled view failed", "total view failed")
	// In none of the new runner's reports have fewer than the two views failed.
	u.await("2", `SELECT min(length(queries::text) - length(replace(queries::text, '"failed"', '"faile"'))) FROM `+
		catalog.ReportTopic+" WHERE _offset > "+stopped)

	put("2", 3)
	u.await("10", "SELECT size FROM total")
	u.await("xxxxxx|1\nxxxx|1", "SELECT * FROM grouped")
}

func TestAViewFailsIfItsInputIsCreatedAgain(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	stop := startRunner(t, cluster)
	u.createTopic("t", 1)
	const view = "CREATE MATERIALIZED VIEW v AS SELECT count(*) AS n FROM t"
	u.create("CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1), (2)", view)
	u.await("2", "SELECT n FROM v")
	stop()
	u.deleteTopic("t")
	u.createTopic("t", 1)
	u.create("INSERT INTO t VALUES (3)")
	startRunner(t, cluster)
	u.await("error: topic t was deleted and created again, and the view still has the rows of the old one; "+
		"if the topic was deleted by mistake, run `ottla topic undelete t`", "SELECT n FROM v")
	u.create("DROP MATERIALIZED VIEW v", view)
	u.await("1", "SELECT n FROM v")
}

func TestAUserWithReadOnAViewAlone(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t,
		ottlatest.Property("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
		ottlatest.Property("inter.broker.listener.name", "PLAINTEXT"),
		ottlatest.Property("sasl.enabled.mechanisms", "PLAIN"),
		ottlatest.Property("sasl.mechanism.inter.broker.protocol", "PLAIN"),
		ottlatest.Property("listener.name.plaintext.plain.sasl.jaas.config",
			`org.apache.kafka.common.security.plain.PlainLoginModule required `+
				`username="admin" password="test" user_admin="test" user_guest="test";`),
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("super.users", "User:admin;User:ANONYMOUS"))
	login := func(name string) kgo.Opt { return kgo.SASL(plain.Auth{User: name, Pass: "test"}.AsMechanism()) }
	admin := newUser(t, cluster.Bootstrap(), login("admin"))
	command := newUser(t, cluster.Bootstrap(), login("guest"))
	listener := newUser(t, cluster.Bootstrap(), login("guest"))
	listener.Indexes = newStore(t, index.Config{})
	listener.Observer = &session.Session{Connect: admin.Connect, Timeout: admin.Timeout}
	startRunner(t, cluster, login("admin"))
	admin.createTopic("t", 1)
	admin.create("CREATE TABLE t (id int PRIMARY KEY, price numeric(6,2), weight float8)",
		"CREATE MATERIALIZED VIEW v AS SELECT id, price, weight FROM t",
		"INSERT INTO t VALUES (1, 1, 1), (2, 0.10, 3), (3, 7, 7)")
	admin.await("3", "SELECT count(*) FROM v")
	admin.write("t", "1", `{"id":1,"price":0.2,"weight":4}`, "3", "")
	const query = "SELECT sum(price), sum(weight) / 2 FROM v"
	admin.await("0.30|3.5", query)

	acl := kadm.NewACLs().Topics("v").ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead)
	admin.must(admin.admin.CreateACLs(t.Context(), acl.Allow("User:guest").AllowHosts("*")))
	command.await("error: cannot tell whether a view has failed: that needs", query)
	command.allowStale = true
	command.await("0.30|3.5", query)
	listener.expect("0.30|3.5", query)
	if got := command.warnings(query); !strings.HasPrefix(got, "cannot tell whether a view has failed: that needs") {
		t.Errorf("without an observer, the warnings are %q", got)
	}
	if got := listener.warnings(query); got != "" {
		t.Errorf("with an observer, the warnings are %q", got)
	}
	admin.create("CREATE VIEW plain AS SELECT * FROM v", "CREATE TABLE emptied (n int)", "TRUNCATE emptied")
	command.await("error: a plain view or a declared table needs Read on the topic _ottla_sql", "SELECT * FROM plain")
	admin.must(admin.admin.CreateACLs(t.Context(), acl.Topics("emptied")))
	listener.await("error: table emptied has been emptied", "SELECT * FROM emptied")
	command.expect("error 42501", "TRUNCATE emptied")

	admin.deleteTopic("t")
	listener.await("error: view v has failed, so its rows may be wrong or missing; SHOW QUERIES shows", query)
}

func TestAViewStaysFailedWithoutARunner(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	// As an earlier release has created it.
	former := map[string]*string{"retention.ms": new("600000"), "message.timestamp.type": new("LogAppendTime")}
	u.must(u.admin.CreateTopic(t.Context(), 1, -1, former, catalog.ReportTopic))
	stop := startRunner(t, cluster)
	u.createTopic("t", 1)
	u.create("CREATE TABLE t (id int PRIMARY KEY, body text)",
		"CREATE MATERIALIZED VIEW doubled AS SELECT id, body || body AS body FROM t",
		"CREATE MATERIALIZED VIEW sizes AS SELECT id, length(body) AS size FROM doubled",
		"CREATE MATERIALIZED VIEW ids AS SELECT count(*) AS n FROM t",
		"INSERT INTO t VALUES (1, repeat('x', 600000))")
	u.await("error: lacks a row", "SELECT id FROM doubled")
	u.await("1", "SELECT n FROM ids")
	stop()

	later := newUser(t, cluster.Bootstrap())
	later.expect("error 55000", "SELECT id FROM doubled")
	later.expect("error 55000", "SELECT id FROM sizes")
	later.expect("error 55000: materialized view ids is not updated", "SELECT n FROM ids")
	if got := later.queryWith(t.Context(), sql.Options{AllowStale: true}, "SELECT count(*) FROM sizes"); got != "0" {
		t.Errorf("the stale rows are %q", got)
	}
	described, err := u.admin.DescribeTopicConfigs(t.Context(), catalog.ReportTopic)
	u.must(nil, err)
	for _, c := range described[0].Configs {
		if c.Key == "retention.ms" && c.MaybeValue() != "-1" {
			t.Errorf("the last reports expire after %s ms", c.MaybeValue())
		}
	}
}
