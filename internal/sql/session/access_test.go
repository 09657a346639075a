package session_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestQueryFailsWithoutReadOnTheCatalog(t *testing.T) {
	cluster := ottlatest.NewCluster(t,
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("allow.everyone.if.no.acl.found", "true"),
	)
	command := newUser(t, cluster.Bootstrap())
	listener := newUser(t, cluster.Bootstrap())
	listener.Indexes = index.NewStore(index.Config{Dir: t.TempDir()})
	t.Cleanup(func() { listener.must(nil, listener.Indexes.Close()) })

	const query = `SELECT n FROM t WHERE id = 1`
	check := func(when, wantRows string, wantWarning bool) {
		t.Helper()
		for _, u := range []*user{command, listener} {
			u.allowStale = wantWarning
			wait.Until(u.t, "the rows "+when, func() bool { return u.query(query) == wantRows })
			got := u.warnings(query)
			if strings.Contains(got, "needs Read on the topic "+catalog.Topic) != wantWarning {
				t.Errorf("%s: got the warnings %q", when, got)
			}
			u.allowStale = false
			if wantWarning {
				u.expect("error 42501: cannot tell whether t is a declared table", query)
			}
			if got := u.warnings(`SELECT 1`); got != "" {
				t.Errorf("%s: a query without a topic got the warnings %q", when, got)
			}
		}
	}
	command.createTopic("t", 1)
	command.expect("Inserted 2 rows into t.", `INSERT INTO t (id, n) VALUES (1, 1), (1, 2)`)
	check("without a catalog", "1\n2", false)

	command.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int)`)
	check("with Read", "2", false)
	command.write("t", `{"id":2}`, `{"id":2,"n":3}`)
	command.createTopic("events", 1)
	command.write("events", "ann", `{"n":1}`, "ann", `{"n":2}`)
	compacted := map[string]*string{"cleanup.policy": new("compact")}
	command.must(command.admin.CreateTopic(t.Context(), 1, -1, compacted, "latest"))

	// The first ACL of a topic takes away all that it does not allow.
	acl := kadm.NewACLs().Topics(catalog.Topic).ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe)
	command.must(command.admin.CreateACLs(t.Context(), acl.Allow("User:ANONYMOUS")))
	check("with only Describe", "1\n2", true)
	for _, change := range []string{
		`UPDATE t SET n = 0`, `DELETE FROM T`, `INSERT INTO t VALUES (1, 0)`, `INSERT INTO t (id, n) VALUES (1, 0)`,
	} {
		command.expect("error 42501: permission denied: t ", change)
	}

	command.must(command.admin.CreateACLs(t.Context(), acl.Deny("User:ANONYMOUS")))
	wait.Until(command.t, "the loss of Describe", func() bool {
		return strings.HasPrefix(command.query(`SELECT 1 FROM `+catalog.Topic), "error 42P01")
	})
	check("without Describe", "1\n2", true)
	command.expect("3", "SELECT sum(n) FROM events")
	command.expect("error 42501: cannot tell whether latest is a declared table", "SELECT count(*) FROM latest")
}

func TestCreatingAViewNamesTheMissingRight(t *testing.T) {
	cluster := ottlatest.NewCluster(t,
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("allow.everyone.if.no.acl.found", "true"),
	)
	u := newUser(t, cluster.Bootstrap())
	u.createTopic("t", 1)
	u.createTopic("probe", 1)
	// Create on the cluster would allow any topic.
	acl := kadm.NewACLs().Clusters().Topics("hidden", catalog.ReportTopic, "probe").Operations(kadm.OpAll)
	u.must(u.admin.CreateACLs(t.Context(), acl.ResourcePatternType(kadm.ACLPatternLiteral).Deny("User:ANONYMOUS")))
	wait.Until(t, "the ACLs", func() bool { return strings.HasPrefix(u.query("SELECT 1 FROM probe"), "error") })
	const query = " AS SELECT count(*) AS n FROM t"
	u.expect("error 42501: permission denied: a materialized view needs Create and Delete on its topic hidden",
		"CREATE MATERIALIZED VIEW hidden"+query)
	u.expect("error 42501: permission denied: creating views, persistent queries and tables needs All on the topics",
		"CREATE MATERIALIZED VIEW v"+query)
}
