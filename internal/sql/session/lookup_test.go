package session_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func skipIfShort(t *testing.T) {
	t.Helper()
	suite.Slow(t)
}

// newStore returns indexes in a temporary directory.
func newStore(t *testing.T, cfg index.Config) *index.Store {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = t.TempDir()
	}
	store := index.NewStore(cfg)
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return store
}

// newUsers returns a user who has indexes, and one who scans.
func newUsers(t *testing.T, cluster *ottlatest.Cluster, cfg index.Config) (indexed, scanning *user) {
	t.Helper()
	indexed = newUser(t, cluster.Bootstrap())
	indexed.Indexes = newStore(t, cfg)
	return indexed, newUser(t, cluster.Bootstrap())
}

// write writes keys and values to partition 0. An empty value is a tombstone.
func (u *user) write(topic string, keysAndValues ...string) {
	u.t.Helper()
	var records []*kgo.Record
	for i := 0; i < len(keysAndValues); i += 2 {
		r := &kgo.Record{Topic: topic, Key: []byte(keysAndValues[i])}
		if text := keysAndValues[i+1]; text != "" {
			r.Value = []byte(text)
		}
		records = append(records, r)
	}
	u.must(nil, u.client.ProduceSync(u.t.Context(), records...).FirstErr())
}

// expectLookup is expect for a query that must use an index.
func (u *user) expectLookup(want, text string, params ...value.Value) {
	u.t.Helper()
	u.expect(want, text, params...)
	if plan := u.query("EXPLAIN "+text, params...); !strings.Contains(plan, "Look up") {
		u.t.Errorf("%s uses no index:\n%s\n%s", text, plan, u.warnings(text, params...))
	}
}

func (u *user) warnings(text string, params ...value.Value) (all string) {
	u.t.Helper()
	u.queryWith(u.t.Context(), sql.Options{Warn: func(w string) { all += w }}, text, params...)
	return all
}

func (u *user) deleteTopic(name string) {
	u.t.Helper()
	u.must(u.admin.DeleteTopic(u.t.Context(), name))
	wait.Until(u.t, "the deletion of "+name, func() bool {
		return strings.HasPrefix(u.query("SELECT 1 FROM "+name), "error 42P01")
	})
	u.client.PurgeTopicsFromClient(name)
}

func TestLookupsFollowDefinitions(t *testing.T) {
	u, other := newUsers(t, ottlatest.NewCluster(t), index.Config{})
	other.createTopic("t", 1)
	other.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int)`)
	for _, row := range []string{`{"id": 1, "n": 10}`, `{"id": 2, "n": 1}`} {
		other.write("t", row, row) // the key has either primary key
	}
	u.expectLookup("1|10", `SELECT * FROM t WHERE id = $1`, value.Int(1))

	// The topic is the same, but another user gives the table another key.
	other.expect("Dropped table t.", `DROP TABLE t`)
	other.expect("Created table t.", `CREATE TABLE t (n int PRIMARY KEY, id int) WITH (topic = 't')`)
	u.expect("10|1", `SELECT * FROM t WHERE id = 1`)
	u.expectLookup("1|2", `SELECT * FROM t WHERE n = 1`)

	other.write("t", `{"id": 2, "n": 1}`, `{"id": "x", "n": 1}`)
	u.expect("error 22000", `SELECT * FROM t WHERE n = 1`)
	u.nullOnError = true
	u.expectLookup("1|2", `SELECT * FROM t WHERE n = 1`)
	if got := u.warnings(`SELECT * FROM t WHERE n = 1`); !strings.Contains(got, "the record was skipped") {
		t.Errorf("a broken record: got the warnings %q", got)
	}

	other.deleteTopic("t")
	u.expect("error 42P01", `SELECT * FROM t WHERE n = 1`)
}

func TestAPreparedLookupUsesEachValueAndTheCurrentTable(t *testing.T) {
	u, other := newUsers(t, ottlatest.NewCluster(t), index.Config{})
	other.createTopic("t", 1)
	other.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int, c char(2))`)
	other.expect("Inserted 2 rows into t.", `INSERT INTO t VALUES (1, 10, 'a'), (2, 20, 'b')`)
	prepare := func(text string) func(want string, params ...value.Value) {
		prepared, err := u.Prepare(t.Context(), u.parse(text), sql.Options{})
		u.must(nil, err)
		return func(want string, params ...value.Value) {
			t.Helper()
			got := outcome(func(open session.Opener) (session.Result, error) {
				return prepared.Run(t.Context(), params, sql.Options{}, open)
			})
			if code, _, _ := strings.Cut(got, ":"); code != want {
				t.Errorf("%s %v: got %q, want %q", text, params, got, want)
			}
		}
	}
	simple := prepare(`SELECT n FROM t WHERE id = $1 AND n > $2 LIMIT 1`)
	padded := prepare(`SELECT n FROM t WHERE id >= $1 AND c = $2`)
	for range 2 {
		simple("", value.Value{}, value.Int(0))
		simple("10", value.Int(1), value.Int(0))
		simple("20", value.String("2"), value.Int(0))
		simple("", value.Int(2), value.Int(20))
		simple("error 22P02", value.String("x"), value.Int(0))
		padded("10", value.Int(1), value.String("a"))
		padded("20", value.Int(1), value.String("b"))
	}
	simple("10", value.Int(1), value.Int(0))
	other.expect("Dropped table t.", `DROP TABLE t`)
	other.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n numeric(3,1)) WITH (topic = 't')`)
	simple("10.0", value.Int(1), value.Int(0))
}

func TestLookupsAndCachedTablesNeedRead(t *testing.T) {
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
	store := newStore(t, index.Config{})
	login := func(name string) *user {
		u := newUser(t, cluster.Bootstrap(), kgo.SASL(plain.Auth{User: name, Pass: "test"}.AsMechanism()))
		u.Indexes = store
		return u
	}
	admin := login("admin")
	guest := login("guest")
	acl := func(topic string, op kadm.ACLOperation) *kadm.ACLBuilder {
		return kadm.NewACLs().Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).
			Allow("User:guest").AllowHosts("*").Operations(op)
	}
	// awaitRead waits for the broker without a lookup, so that the first lookup after a change is checked.
	awaitRead := func(allowed bool) {
		wait.Until(guest.t, "the ACL", func() bool { return (guest.query(`SELECT count(*) FROM t`) == "1") == allowed })
	}
	const lookup = `SELECT n FROM t WHERE id = 1`
	cached := newCache(t, roomyPool)
	expectDenied := func(when string) {
		admin.expectCached(cached, "7", `SELECT n FROM t`)
		if got := guest.queryWith(t.Context(), cached, `SELECT n FROM t`); !strings.HasPrefix(got, "error") {
			t.Errorf("%s: the cached table: got %q", when, got)
		}
		for _, text := range []string{lookup, "EXPLAIN " + lookup, `SELECT n FROM t WHERE id = 2`} {
			if got := guest.query(text); !strings.HasPrefix(got, "error") && !strings.Contains(got, "Scan t") {
				t.Errorf("%s: %s: got %q", when, text, got)
			}
		}
	}

	admin.createTopic("t", 1)
	admin.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int)`)
	admin.write("t", "1", `{"id": 1, "n": 7}`)
	admin.expectLookup("7", lookup)
	admin.must(admin.admin.CreateACLs(t.Context(), acl("_ottla_sql", kadm.OpRead)))
	expectDenied("without ACLs")
	admin.must(admin.admin.CreateACLs(t.Context(), acl("t", kadm.OpDescribe)))
	wait.Until(guest.t, "the ACL", func() bool { return strings.Contains(guest.query(`SHOW TABLES`), "t|table") })
	expectDenied("with Describe")

	admin.must(admin.admin.CreateACLs(t.Context(), acl("t", kadm.OpRead)))
	awaitRead(true)
	guest.expectLookup("7", lookup)
	admin.must(admin.admin.DeleteACLs(t.Context(), acl("t", kadm.OpRead)))
	awaitRead(false)
	admin.expectLookup("7", lookup)
	expectDenied("after the revocation")
}

func TestConcurrentLookupsSeeEarlierWrites(t *testing.T) {
	skipIfShort(t)
	cluster := ottlatest.NewCluster(t)
	u, other := newUsers(t, cluster, index.Config{})
	u.createTopic("t", 2)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int)`)
	other.Indexes = u.Indexes
	var writers sync.WaitGroup
	for id, w := range []*user{u, u, u, u, other, other} {
		writers.Go(func() {
			for n := range 20 {
				r := &kgo.Record{Topic: "t", Key: fmt.Append(nil, id), Value: fmt.Appendf(nil, `{"n": %d}`, n)}
				if err := w.client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
					t.Error(err)
				}
				w.expect(fmt.Sprint(n), fmt.Sprint(`SELECT n FROM t WHERE id = `, id))
			}
		})
	}
	writers.Wait()
	for n := range 5 {
		u.expect("Inserted 1 row into t.", `INSERT INTO t VALUES (9, $1) ON CONFLICT (id) DO UPDATE SET n = $1`,
			value.Int(int64(n)))
		u.expectLookup(fmt.Sprint(n), `SELECT n FROM t WHERE id = 9`)
	}
}

func TestLookupsInViews(t *testing.T) {
	skipIfShort(t)
	cluster := ottlatest.NewCluster(t, ottlatest.Property("group.initial.rebalance.delay.ms", "0"))
	u, scanning := newUsers(t, cluster, index.Config{})
	r, err := runner.Start(runner.Config{
		Client:   []kgo.Opt{kgo.SeedBrokers(cluster.Bootstrap()...)},
		StateDir: t.TempDir(),
		Memory:   8 << 20,
		Log:      slog.New(slog.DiscardHandler),
	})
	u.must(nil, err)
	defer func() { u.must(nil, r.Close(context.Background())) }()
	u.createTopic("t", 2)
	u.write("t", "a", `{"k": 1}`, "b", `{"k": 1}`, "c", `{"k": 2}`)

	// Each type is in the key, and the view is created again under one name.
	for _, keys := range [][]string{
		{"k", "k::text", "k::numeric(5,2) / 3", "(k / 10.0)::real", "k::double precision / 3", "k = 1", "k::char(3)"},
		{
			"to_timestamp(k + 0.000001)", "date '2026-01-01' + k::int", "k::int * interval '1 month'",
			"md5(k::text)::uuid", "k::text::bytea", "time '01:00' + k::int * interval '1 s'", "NULL::int",
		},
	} {
		var columns, groups, conditions []string
		for i, key := range keys {
			columns = append(columns, fmt.Sprintf("%s AS c%d", key, i))
			groups = append(groups, fmt.Sprint(i+1))
			if !strings.HasPrefix(key, "NULL") {
				conditions = append(conditions, fmt.Sprintf("c%d = (%s)", i, strings.Replace(key, "k", "1", 1)))
			}
		}
		scanning.expect("Created materialized view v.", fmt.Sprintf(
			`CREATE MATERIALIZED VIEW v AS SELECT %s, count(*) AS n FROM t GROUP BY %s`,
			strings.Join(columns, ", "), strings.Join(groups, ", ")))
		wait.Until(u.t, "the view", func() bool { return scanning.query(`SELECT n FROM v`) == "1\n2" })
		u.expectLookup("2", `SELECT n FROM v WHERE `+strings.Join(conditions, " AND "))
		u.expectLookup("1", `SELECT n FROM v WHERE `+strings.Replace(conditions[0], "=", ">", 1))
		scanning.expect("Dropped materialized view v.", `DROP MATERIALIZED VIEW v`)
		u.expect("error 42P01", `SELECT n FROM v WHERE `+conditions[0])
	}
}

func TestLookupsAndCachedTablesAfterALogTruncation(t *testing.T) {
	skipIfShort(t)
	cluster := ottlatest.NewCluster(t, ottlatest.Nodes(testbed.UncleanNodes),
		ottlatest.Property("min.insync.replicas", "1"))
	u, _ := newUsers(t, cluster, index.Config{})
	topic := testbed.CreateUncleanTopic(t, cluster, u.client, "t", "compact")
	u.write("t", "1", `{"n": 1}`)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int)`)
	topic.StopFollower()
	u.write("t", "1", `{"n": 2}`, "2", `{"n": 2}`)
	u.expectLookup("1|2\n2|2", `SELECT * FROM t WHERE id > 0`)
	cached := newCache(t, roomyPool)
	u.expectCached(cached, "1|2\n2|2", `SELECT * FROM t`)
	topic.ElectFollower()
	u.write("t", "3", `{"n": 3}`, "3", `{"n": 3}`)
	u.expectCached(cached, "1|1\n3|3", `SELECT * FROM t`) // the log ends where it did before
	u.write("t", "4", `{"n": 3}`)
	u.expectLookup("1|1\n3|3\n4|3", `SELECT * FROM t WHERE id > 0`)
}

func TestLookupsAndCachedTablesAfterATombstoneHasExpired(t *testing.T) {
	skipIfShort(t)
	cluster := ottlatest.NewCluster(t, ottlatest.Property("log.cleaner.backoff.ms", "20"))
	u, scanning := newUsers(t, cluster, index.Config{})
	u.must(u.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{
		"cleanup.policy":            new("compact"),
		"segment.ms":                new("1"),
		"delete.retention.ms":       new("0"),
		"min.cleanable.dirty.ratio": new("0"),
	}, "raw"))
	u.write("raw", "1", `{"n": 1}`)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int) WITH (topic = 'raw')`)
	u.write("raw", "0", `{"n": 0}`)
	u.expectLookup("1", `SELECT n FROM t WHERE id = 1`)
	cached := newCache(t, roomyPool)
	u.expectCached(cached, "0\n1", `SELECT n FROM t`)
	u.write("raw", "1", "")
	wait.Until(u.t, "compaction", func() bool {
		u.write("raw", "2", `{"n": 2}`)
		return scanning.query(`SELECT count(*) FROM raw WHERE _key = '1'`) == "0"
	})
	u.expectLookup("", `SELECT n FROM t WHERE id = 1`)
	u.expectCached(cached, "0\n2", `SELECT n FROM t`)
}

func TestATopicIsScannedIfItsIndexIsUnavailable(t *testing.T) {
	skipIfShort(t)
	cluster := ottlatest.NewCluster(t)
	const limit = 256 << 10
	u, blocked := newUsers(t, cluster, index.Config{Memory: 1 << 20, Disk: limit})
	u.createTopic("t", 1)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, digest text)`)
	u.expect("Inserted 1 row into t.", `INSERT INTO t VALUES (0, 'zero')`)
	const lookup = `SELECT digest FROM t WHERE id = 0`
	u.expectLookup("zero", lookup)

	file := filepath.Join(t.TempDir(), "file")
	u.must(nil, os.WriteFile(file, nil, 0o600))
	blocked.Indexes = newStore(t, index.Config{Dir: file})
	blocked.expect("zero", lookup)
	if got := blocked.warnings(lookup); !strings.Contains(got, "the directory of the indexes has failed") {
		t.Errorf("without a directory: got the warnings %q", got)
	}

	numbers := "ARRAY[" + strings.Repeat("0,", 299) + "0]"
	u.expect("Inserted 90000 rows into t.", fmt.Sprintf(`INSERT INTO t
		SELECT a * 1000 + b AS id, md5((a * 1000 + b)::text) AS digest
		FROM unnest(%[1]s) WITH ORDINALITY AS x(i, a), unnest(%[1]s) WITH ORDINALITY AS y(j, b)`, numbers))
	u.expect("zero", lookup)
	if got := u.warnings(lookup); !strings.Contains(got, fmt.Sprintf("limit of %d bytes", limit)) {
		t.Errorf("beyond the limit: got the warnings %q", got)
	}
}
