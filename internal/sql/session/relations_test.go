package session_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestCatalogShowsSamplesAndFollowsACLs(t *testing.T) {
	cluster := ottlatest.NewCluster(t,
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("allow.everyone.if.no.acl.found", "true"),
	)
	u := newUser(t, cluster.Bootstrap())
	u.Owner = "alice"
	for topic, values := range map[string][]string{
		"events": {
			`{"n":1,"x":1,"mixed":1,"_key":1}`, `not JSON`, `{"n":2,"x":0.5,"mixed":"a","never":null}`,
			`{"wide":12345678901234567891}`,
		},
		"lines":  {`plain text`},
		"secret": {`{"salary":1}`},
	} {
		u.createTopic(topic, 1)
		for _, v := range values {
			u.must(nil, u.client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte(v)}).FirstErr())
		}
	}
	u.createTopic("sales", 1)
	u.expect("Inserted 1 row into sales.", `INSERT INTO sales (price, at) VALUES (0.1, now())`)
	const columns = `SELECT table_name, string_agg(column_name || ' ' || udt_name, ', ' ORDER BY ordinal_position)
		FROM information_schema.columns WHERE table_schema = 'public' GROUP BY 1`
	const readable = "events|n int8, x float8, mixed jsonb, never jsonb, wide numeric\nlines|_value text\n" +
		"sales|price numeric, at timestamptz"
	u.expect(readable+"\nsecret|salary int8", columns)
	u.expect("alice", `SELECT current_user`)

	typed := sql.Options{Session: sql.Session{Typed: true}}
	for query, want := range map[string]string{
		`SELECT max(wide) FROM events WHERE _offset <> 1`:                          "12345678901234567891",
		`SELECT sum(price) * 3 FROM sales`:                                         "0.3",
		`SELECT * FROM lines`:                                                      "plain text",
		`SELECT x / 2, _offset, absent FROM events WHERE n = '1' AND _offset <> 1`: "0.5|0|NULL",
	} {
		if got := u.queryWith(t.Context(), typed, query); got != want {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}

	// The first ACL of a topic takes away all that it does not allow. The cached sample must not be shown.
	const tables = `SELECT tablename, has_table_privilege(tablename, 'SELECT') FROM pg_tables WHERE schemaname = 'public'`
	acl := kadm.NewACLs().Topics("secret").ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe)
	u.must(u.admin.CreateACLs(t.Context(), acl.Allow("User:ANONYMOUS")))
	wait.Until(u.t, "the loss of Read", func() bool {
		return u.query(tables) == "events|true\nlines|true\nsales|true\nsecret|false"
	})
	u.expect(readable, columns)

	u.must(u.admin.CreateACLs(t.Context(), acl.Deny("User:ANONYMOUS")))
	wait.Until(u.t, "the loss of Describe", func() bool {
		return u.query(tables) == "events|true\nlines|true\nsales|true"
	})
	u.expect("NULL", `SELECT to_regclass('secret')`)
}

func TestAVeryWideTopicHasAllItsFields(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("t", 1)
	record := []byte(`{"o":{"n":7}`)
	for i := range 3000 {
		record = fmt.Appendf(record, `,"c%d":%[1]d`, i)
	}
	u.must(nil, u.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: append(record, '}')}).FirstErr())
	for query, want := range map[string]string{
		"SELECT c1, c2999, o.n, absent FROM t": "1|2999|7|NULL",
		"SELECT * FROM t":                      "too many columns",
	} {
		got := u.queryWith(t.Context(), sql.Options{Session: sql.Session{Typed: true}}, query)
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %.200s, want %s", query, got, want)
		}
	}
}

func TestSampledTypesChangeNoValue(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("t", 1)
	for _, v := range []string{
		`{"n":1,"x":9,"s":"250.50","at":"2026-11-01T12:00:00+02:00","long":0.1}`,
		`{"n":2,"x":9.5,"s":"7","at":"2026-11-01T11:00:00Z","long":0.12345678901234567891}`,
	} {
		u.must(nil, u.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(v)}).FirstErr())
	}
	for query, want := range map[string]string{
		"SELECT sum(n / 2), sum(x / 2), count(*) / 3 FROM t":                "1.5|9.25|0",
		"SELECT sum(s), sum(long) FROM t WHERE s > 5":                       "257.5|0.22345678901234567891",
		"SELECT n FROM t WHERE at > TIMESTAMPTZ '2026-11-01 10:30'":         "2",
		"SELECT extract(hour FROM at::timestamp)::int FROM t WHERE n = '1'": "10",
	} {
		for _, typed := range []bool{false, true} {
			if got := u.queryWith(t.Context(), sql.Options{Session: sql.Session{Typed: typed}}, query); got != want {
				t.Errorf("%s, with sampled types: %t: got %s, want %s", query, typed, got, want)
			}
		}
	}
}

func TestAStarOfSampledFieldsPassesARecordThatIsNoObject(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("t", 1)
	u.write("t", "a", `{"n":1}`, "b", "plain text")
	for query, want := range map[string]string{
		"SELECT * FROM t": "1\nNULL",
		"SELECT _key, * FROM t ORDER BY _offset DESC LIMIT 1": "b|NULL",
		"SELECT n FROM t":             "error 22000",
		"SELECT * FROM t WHERE n > 0": "error 22000",
		"SELECT * FROM t ORDER BY n":  "error 22000",
		"SELECT DISTINCT * FROM t":    "error 22000",
	} {
		got := u.queryWith(t.Context(), sql.Options{Session: sql.Session{Typed: true}}, query)
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
}
