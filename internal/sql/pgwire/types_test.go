package pgwire_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/pgwire"
)

func TestAViewHasTheSameTypesBeforeAndAfterItsFirstRow(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("clicks", `{"id":1,"page":"/","n":1,"at":{"x":0.5},"tags":["a"]}`)
	f.topic("empty")
	conn := connect(t, urlOf(f.server))
	must(conn.Exec(t.Context(), "SET ottla.allow_stale = on"))
	for i, c := range []struct{ query, row, types, text string }{
		{
			"SELECT id, page, max(n) AS n FROM clicks WHERE n > 9 GROUP BY 1, 2", `{"id":2,"page":"/tea","n":9.5}`,
			"[bigint text numeric]", "[2 /tea 9.5]",
		},
		{
			"SELECT at.x, at, tag FROM clicks, unnest(tags) AS tag", `{"x":2,"at":{"x":2},"tag":"b"}`,
			"[double precision jsonb text]", `[2 {"x": 2} b]`,
		},
		{
			"SELECT page, sum(n), min(n) FROM empty GROUP BY 1", `{"page":"/tea","sum":2,"min":2}`,
			"[text numeric text]", "[/tea 2 2]",
		},
		{"SELECT * FROM clicks", `{"id":1,"page":"p"}`, "[numeric text numeric jsonb jsonb]", "[1 p   ]"},
	} {
		name := fmt.Sprint("v", i)
		must(conn.Exec(t.Context(), "CREATE MATERIALIZED VIEW "+name+" AS "+c.query))
		read := func() (description, text string) {
			result := conn.PgConn().ExecParams(t.Context(), "SELECT * FROM "+name, nil, nil, nil, nil)
			description = fmt.Sprint(result.FieldDescriptions())
			rows := result.Read()
			var types string
			err := conn.QueryRow(t.Context(), "SELECT string_agg(data_type, ' ' ORDER BY ordinal_position) "+
				"FROM information_schema.columns WHERE table_name = $1", name).Scan(&types)
			if rows.Err != nil || err != nil || "["+types+"]" != c.types {
				t.Errorf("%s: the catalog has [%s] (%v, %v), want %s", c.query, types, rows.Err, err, c.types)
			}
			return description, fmt.Sprintf("%s", rows.Rows)
		}
		before, _ := read()
		record := &kgo.Record{Topic: name, Key: []byte("k"), Value: []byte(c.row)} // in place of a runner
		must(0, f.kafka.ProduceSync(t.Context(), record).FirstErr())
		if after, text := read(); after != before || text != "["+c.text+"]" {
			t.Errorf("%s: got %s with %s, want %s with %s", c.query, text, after, c.text, before)
		}
	}
}

func TestASharedSampleFollowsItsTopic(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t", `{"n":1}`)
	c := logIn(t, urlOf(f.server))
	c.query("SELECT * FROM t LIMIT 0", "<n:20> SELECT_0 ready:I")
	f.produce("t", `{"n":1.5}`)
	f.produce("t", `{"s":"a"}`)
	c.query("SELECT s FROM t WHERE _offset = 2", "<s:25> (a) SELECT_1 ready:I")

	must(kadm.NewClient(f.kafka).DeleteTopic(t.Context(), "t"))
	f.kafka.PurgeTopicsFromClient("t")
	f.topic("t", `{"b":true}`)
	c.query("SELECT * FROM t", "<b:16> (t) SELECT_1 ready:I")
}
