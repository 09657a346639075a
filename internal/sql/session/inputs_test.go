package session_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/ottlatest"
)

// withSchemaID is the prefix of a serializer, for the schema 1.
const withSchemaID = "\x00\x00\x00\x00\x01"

func missingRegistry(decode.Lookup) (*decode.Codec, error) {
	return nil, sql.NoRegistry(errors.New("connection refused"))
}

func TestOnlyAQueryThatNeedsTheRegistryFailsWithoutIt(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	for _, topic := range []string{"pay", "copy", "longs", "keys"} {
		u.createTopic(topic, 1)
	}
	u.create("CREATE TABLE paid (id int PRIMARY KEY) WITH (topic = 'pay')",
		"CREATE TABLE keyed (id int PRIMARY KEY, n int) WITH (topic = 'keys')",
		"CREATE TABLE numbered (id bigint PRIMARY KEY, n int) WITH (topic = 'longs')")
	u.write("pay", withSchemaID+"\x02", withSchemaID+"\x02")
	u.write("keys", withSchemaID+"\x02", `{"n":1}`)
	u.write("longs", withSchemaID+"\x00\x00\x00", `{"n":1}`)

	for _, registry := range []decode.Registry{missingRegistry, nil} {
		o := sql.Options{Registry: registry}
		for _, text := range []string{
			"INSERT INTO copy SELECT id FROM pay",
			"SELECT count(*) FROM pay WHERE id > 0",
			"SELECT * FROM pay",
			"SELECT _key.id FROM keys",
			"SELECT count(*) FROM paid",
			"SELECT count(*) FROM keyed",
		} {
			if got := u.queryWith(t.Context(), o, text); !strings.Contains(got, sql.ErrRegistry.Error()) {
				t.Errorf("%s: got %q", text, got)
			}
		}
		for text, want := range map[string]string{
			"SELECT count(*) FROM copy":                            "0",
			"SELECT count(*), count(_key), count(_value) FROM pay": "1|1|1",
			"SELECT n FROM keys":                                   "1",
			"SELECT * FROM numbered":                               "16777216|1",
		} {
			if got := u.queryWith(t.Context(), o, text); got != want {
				t.Errorf("%s: got %q, want %q", text, got, want)
			}
		}
		o.AllowStale = true
		if got := u.queryWith(t.Context(), o, "SELECT id FROM pay"); got != "NULL" {
			t.Errorf("the stale rows are %q", got)
		}
	}
	u.write("copy", "", "\x00\x00\x00\x00\x00\x00\x00\x07", "", `{"id":1}`)
	// No schema has the ID 0, so the first record is only undecodable, and a condition can exclude it.
	u.expect("1", "SELECT count(id) FROM copy WHERE _value LIKE '{%'")
}

func TestAViewWaitsForTheRegistry(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	var isUp atomic.Bool
	registry := func(lookup decode.Lookup) (*decode.Codec, error) {
		if !isUp.Load() {
			return missingRegistry(lookup)
		}
		asJSON := func(data []byte) ([]byte, *decode.Schema, error) { return data, nil, nil }
		return &decode.Codec{Format: decode.Protobuf, Decode: asJSON}, nil
	}
	r, err := runner.Start(runner.Config{
		Client:   []kgo.Opt{kgo.SeedBrokers(cluster.Bootstrap()...)},
		StateDir: t.TempDir(),
		Memory:   32 << 20,
		Registry: registry,
		Log:      slog.New(slog.DiscardHandler),
	})
	u.must(nil, err)
	defer r.Close(context.Background())
	u.createTopic("t", 1)
	u.write("t", "", `{"n":1}`)
	u.create("CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM t",
		"CREATE MATERIALIZED VIEW twice AS SELECT 2 * n AS n FROM total")
	u.await("2", "SELECT n FROM twice")

	u.write("t", "", withSchemaID+`{"n":2}`)
	awaitResult(t, u.Session, "SHOW QUERIES", "total view waiting", "twice view waiting")
	u.await("error: it is waiting for the schema registry", "SELECT n FROM twice")
	isUp.Store(true)
	u.await("6", "SELECT n FROM twice")
	u.expect("0", "SELECT count(*) FROM "+catalog.ReportTopic+` WHERE queries::text LIKE '%"failed"%'`)
}

func TestAStaleTopicFailsItsTableAndViews(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	indexed, u := newUsers(t, cluster, index.Config{})
	startRunner(t, cluster)
	u.createTopic("events", 1)
	u.createTopic("copy", 1)
	u.create("CREATE TABLE t (id int PRIMARY KEY) WITH (topic = 'events')", "INSERT INTO t VALUES (1)",
		"CREATE MATERIALIZED VIEW ids AS SELECT id FROM t",
		"CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM ids")
	u.await("1", "SELECT n FROM total")
	indexed.expect("1", "SELECT id FROM t WHERE id = 1")
	mark := func(m stale.Mark) {
		u.must(operation.Call[struct{}](t.Context(), u.client, stale.ChangeOperation, stale.Marks{"events": m}))
	}

	mark(stale.Mark{Connector: "shop", Namespace: "public", Table: "t", Cause: stale.Suspended})
	const suspended = `error: connector "shop" has suspended the table "public.t"`
	u.await(suspended, "SELECT id FROM t")
	indexed.await(suspended, "SELECT id FROM t WHERE id = 1")
	u.expect("error 55000", "INSERT INTO copy SELECT id FROM t")
	u.create("CREATE MATERIALIZED VIEW later AS SELECT id FROM t")
	u.expect("error 55000", "SELECT id FROM later")
	u.await(suspended, "SELECT n FROM total")
	u.expect("1", "SELECT count(*) FROM events") // the topic's records are what they are
	if got := u.queryWith(t.Context(), sql.Options{AllowStale: true}, "SELECT id FROM t"); got != "1" {
		t.Errorf("the stale rows are %q", got)
	}

	u.create("INSERT INTO t VALUES (2)")
	mark(stale.Mark{})
	u.await("1\n2", "SELECT id FROM t")
	u.await("2", "SELECT n FROM total")
}
