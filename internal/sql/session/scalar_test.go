package session_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/ottlatest"
)

func TestATableOfPlainValues(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	indexed, u := newUsers(t, cluster, index.Config{})
	for i, c := range []struct{ typ, option, first, last, want string }{
		{"bigint", "", "\x00\x00\x00\x00\x00\x00\x00\x01", "\x00\x00\x00\x00\x01\x00\x00\x00", "16777216"},
		{"integer", "", "\x00\x00\x00\x01", "\xff\xff\xff\xfe", "-2"},
		{"double precision", "", "\x00\x00\x00\x00\x00\x00\x00\x00", "\x3f\xf8\x00\x00\x00\x00\x00\x00", "1.5"},
		{"bigint", "", "1", "12345678", "12345678"},
		{"integer", ", value_format = 'binary'", "1234", "0000", "808464432"},
		{"text", "", `"a"`, `"b"`, "b"},
		{"text", "", "a", "1.50", "1.50"},
		{"text", ", value_format = 'text'", `"a"`, `"b"`, `"b"`},
		{"date", "", "2026-11-01", "2026-11-02", "2026-11-02"},
		{"boolean", "", "false", "true", "true"},
	} {
		topic := fmt.Sprint("t", i)
		u.createTopic(topic, 1)
		u.write(topic, "tea", c.first, "gone", c.first, "tea", c.last, "gone", "")
		u.create(fmt.Sprintf("CREATE TABLE %s (k text PRIMARY KEY, v %s) WITH (topic = '%[1]s'%[3]s)",
			topic, c.typ, c.option))
		u.expect("tea|"+c.want, "SELECT * FROM "+topic)
		indexed.expectLookup(c.want, "SELECT v FROM "+topic+" WHERE k = 'tea'")
	}
	u.expect("error 0A000", "INSERT INTO t0 VALUES ('a', 1)")
	u.expect("error 42P16", "CREATE TABLE x (k text PRIMARY KEY) WITH (topic = 't0', value_format = 'text')")

	u.create("CREATE TABLE early (k text PRIMARY KEY, v bigint)")
	u.write("early", "tea", "1")
	if got := u.query("SELECT * FROM early"); !strings.Contains(got, "value_format") {
		t.Errorf("the error does not name the option: %s", got)
	}

	// A record with neither a key nor fields is no row, but one with fields may have replaced any row.
	u.create("CREATE TABLE rows (id int PRIMARY KEY, a int, b int)")
	u.write("rows", "1", `{"a":1}`, "x", "hello")
	u.expect("1", "SELECT a FROM rows")
	u.write("rows", "x", `{"id":1,"a":`)
	u.expect("error 22000", "SELECT a FROM rows")

	startRunner(t, cluster)
	u.create("CREATE MATERIALIZED VIEW total AS SELECT sum(v) AS n FROM t1")
	u.await("-2", "SELECT n FROM total")
}
