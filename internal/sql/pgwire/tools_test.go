package pgwire_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/sql/pgwire"
)

// The results are those of PostgreSQL 15.
func TestStatementsOfDataTools(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	c := logIn(t, urlOf(f.server))
	c.query(`SELECT 'ab' OPERATOR(pg_catalog.~~) 'a%' AS a, 'ab' !~~ 'a_' AS b, 'ab' ~~* 'A%' AS c,
	                'ab' !~~* ALL (ARRAY['A%', 'x']) AS d, 'ab' !~~ ANY (ARRAY['a%', 'x']) AS e`,
		"<a:16,b:16,c:16,d:16,e:16> (t,f,t,f,t) SELECT_1 ready:I")
	c.query("SELECT k.* FROM unnest(ARRAY[5], ARRAY['x']) WITH ORDINALITY k(a, b, n)",
		"<a:23,b:25,n:20> (5,x,1) SELECT_1 ready:I")
	c.query(`SELECT typname FROM pg_type t WHERE oid = ANY ('{int,int8}'::regtype[])
	         AND EXISTS (SELECT FROM pg_type e WHERE e.oid = t.oid AND e.typlen = 4)`,
		"<typname:19> (int4) SELECT_1 ready:I")
	// Grafana's macros $__timeGroup and $__timeFilter expand to such expressions.
	c.query(`SELECT (floor(extract(epoch from at)/300)*300)::bigint AS "time", count(*) AS n
	         FROM generate_series(TIMESTAMPTZ '1970-01-01 00:00Z', '1970-01-01 01:00Z', '1 minute') AS at
	         WHERE at BETWEEN '1970-01-01T00:03:00.001Z' AND '1970-01-01T00:06:00Z' GROUP BY 1 ORDER BY 1`,
		"<time:20,n:20> (0,1) (300,2) SELECT_2 ready:I")

	const header = `"PGCOPY\n\xff\r\n\x00\x00\x00\x00\x00\x00\x00\x00\x00`
	c.query("COPY (VALUES (7::smallint), (NULL)) TO STDOUT WITH BINARY", "CopyOutResponse "+
		header+`\x00\x01\x00\x00\x00\x02\x00\a" "\x00\x01\xff\xff\xff\xff" "\xff\xff" CopyDone COPY_2 ready:I`)
	c.query(`COPY (SELECT 1 WHERE false) TO STDOUT (FORMAT "binary")`,
		"CopyOutResponse "+header+`\xff\xff" CopyDone COPY_0 ready:I`)

	// pgJDBC sends a date with the offset of its machine.
	conn := connect(t, urlOf(f.server)).PgConn()
	date := [][]byte{[]byte("2024-03-04 +01")}
	result := conn.ExecParams(t.Context(), "SELECT DATE '2024-03-04' = $1", date, nil, nil, nil).Read()
	if result.Err != nil || string(result.Rows[0][0]) != "t" {
		t.Errorf("a date with an offset: got %q, %v", result.Rows, result.Err)
	}

	_, err := pgx.Connect(t.Context(), urlOf(f.server)+"?client_encoding=WIN1252")
	if err == nil || !strings.Contains(err.Error(), "PGCLIENTENCODING=UTF8") {
		t.Errorf("another encoding: got %v", err)
	}
}

func TestNestedFieldsHaveTheTypesOfTheirSchema(t *testing.T) {
	const (
		item = `"type":"struct","fields":[{"field":"sku","type":"string"},
			{"field":"tags","type":"array","items":{"type":"string"}},
			{"field":"amount","type":"bytes","name":"org.apache.kafka.connect.data.Decimal",
			 "parameters":{"scale":"2"}}]`
		line = `{"sku":"pen","tags":["x"],"amount":"ew=="}`
	)
	f := newFixture(t, pgwire.Config{})
	f.topic("t", `{"schema":{"type":"struct","fields":[{"field":"lines","type":"array","items":{`+item+`}},
		{"field":"head","type":"struct","fields":[{"field":"best",`+item+`}]}]},
		"payload":{"lines":[`+line+`],"head":{"best":`+line+`}}}`)
	c := logIn(t, urlOf(f.server))
	for _, query := range []string{
		"SELECT l.sku AS s, l.amount AS a FROM t, unnest(lines) AS l",
		"SELECT l.SKU AS s, sum(l.amount) AS a FROM t, unnest(t.lines) AS l GROUP BY l.SKU",
		"SELECT head.best.sku AS s, head.best.amount AS a FROM t",
		"SELECT lines[1].sku AS s, lines[1].amount AS a FROM t",
		"SELECT b.sku AS s, b.amount AS a FROM (SELECT head.best AS b FROM t) AS inside WHERE b.tags[1] = 'x'",
	} {
		c.query(query, "<s:25,a:1700> (pen,1.23) SELECT_1 ready:I")
	}
	c.query("SELECT tag FROM t, unnest(lines) AS l, unnest(l.tags) AS tag", "<tag:25> (x) SELECT_1 ready:I")
}
