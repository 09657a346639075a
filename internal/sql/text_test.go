package sql_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/sql"
)

const (
	statusField = `{"field":"e","type":"string","optional":true,"name":"io.debezium.data.Enum",` +
		`"parameters":{"allowed":"new,paid,it's done"}}`
	charField = `{"field":%q,"type":"string","optional":true,"parameters":` +
		`{"__debezium.source.column.type":"BPCHAR","__debezium.source.column.length":"%d"}}`

	textTable = `CREATE TYPE status AS ENUM ('new', 'paid', 'it''s done');
		CREATE TABLE r (id int, e status, c char(4), d char(2), s text);
		INSERT INTO r VALUES (1, 'paid', 'ab', 'ab', 'ab'), (2, 'it''s done', 'a', 'b', 'a '), (3, 'new', 'abcd', 'a', 'x'),
			(4, NULL, NULL, '', 'b'), (5, 'paid', 'ab', 'ë', 'ab  ')`
)

// textRows returns the change events of textTable.
func textRows(t *testing.T) (topics, []sql.Table) {
	fields := statusField + "," + fmt.Sprintf(charField, "c", 4) + "," + fmt.Sprintf(charField, "d", 2) +
		`,{"field":"s","type":"string"}`
	var lines []string
	for i, members := range []string{
		`"e":"paid","c":"ab  ","d":"ab","s":"ab"`, `"e":"it's done","c":"a   ","d":"b ","s":"a "`,
		`"e":"new","c":"abcd","d":"a ","s":"x"`, `"e":null,"c":null,"d":"  ","s":"b"`,
		`"e":"paid","c":"ab  ","d":"ë ","s":"ab  "`,
	} {
		lines = append(lines, eventWithSchema(i+1, fields, "c", fmt.Sprintf(`{"id":%d,%s}`, i+1, members)))
	}
	data := topics{"r": keyedTopic(lines...)}
	table, _, err := createTable(t, data, `CREATE TABLE r WITH (format = 'debezium')`)
	must(t, err)
	return data, []sql.Table{table}
}

const textQueries = `
SELECT id, e > 'new', e BETWEEN 'new' AND 'paid', e = 'paid', e::text < 'o', greatest(e, 'paid'), least(e, 'paid') FROM r
SELECT e FROM r ORDER BY e LIMIT 1
SELECT e, count(*) FROM r GROUP BY e ORDER BY e DESC NULLS LAST LIMIT 1
SELECT DISTINCT coalesce(e, 'paid') AS x FROM r ORDER BY x LIMIT 1
SELECT min(e), max(e), string_agg(id::text, '' ORDER BY e, id), max(e) FILTER (WHERE id < 2) FROM r
SELECT mode() WITHIN GROUP (ORDER BY e), percentile_disc(0.1) WITHIN GROUP (ORDER BY e) FROM r WHERE id < 4
SELECT id, rank() OVER (ORDER BY e), max(e) OVER (ORDER BY id), lag(id) OVER (ORDER BY e, id) FROM r
SELECT DISTINCT ON (id % 2) id FROM r ORDER BY id % 2, e DESC NULLS LAST, id
SELECT id, e >= ALL (SELECT e FROM r WHERE id < 4), (SELECT min(e) FROM r x WHERE x.e > r.e) FROM r
SELECT a.id, b.id FROM r a JOIN r b ON (a.e, a.id) < (b.e, b.id)
SELECT e FROM (SELECT e FROM r UNION SELECT 'new' FROM r) u ORDER BY e LIMIT 2
SELECT id, c, c = 'ab', c = 'ab     ', c <> 'abcde', c IN ('a', 'abcd '), c > 'ab', c <= 'ab ', nullif(c, 'a') FROM r
SELECT id, c = d, c = s, c = s::varchar, c < d, c IS DISTINCT FROM d, c = ANY ('{a,x}'), c = ANY (ARRAY['ab']) FROM r
SELECT id, c || '|', c::text, length(c), upper(c), concat(c, '|'), octet_length(c), right(c, 1), md5(c) FROM r
SELECT id, c LIKE 'ab', c LIKE 'ab%', c ~ 'b$', s LIKE c, s::char(3), c::char(1), c::varchar, 'abc'::char FROM r
SELECT id, coalesce(c, 'x'), coalesce(c, d), coalesce(s, c), CASE c WHEN 'ab' THEN 1 END FROM r
SELECT count(*) FROM r GROUP BY coalesce(c, 'ab')
SELECT c, count(*), min(d), string_agg(d, '|' ORDER BY d), count(DISTINCT coalesce(c, 'ab')) FROM r GROUP BY c
SELECT count(*) FROM (SELECT c FROM r UNION SELECT d FROM r) u
SELECT a.id, b.id FROM r a JOIN r b ON a.c = b.d
SELECT id, c IN (SELECT d FROM r), c > ALL (SELECT d FROM r WHERE id < 2) FROM r`

func TestEnumsAndCharsMatchPostgres(t *testing.T) {
	conn := startPostgres(t)
	_, err := conn.PgConn().Exec(t.Context(), textTable).ReadAll()
	must(t, err)
	data, tables := textRows(t)
	for text := range strings.SplitSeq(strings.TrimSpace(textQueries), "\n") {
		var want []string
		rows, err := conn.Query(t.Context(), text)
		must(t, err)
		for rows.Next() {
			values, err := rows.Values()
			must(t, err)
			want = append(want, canonicalRow(values))
		}
		must(t, rows.Err())
		slices.Sort(want)
		got, err := setup{tables: tables, strict: true}.run(t, data, text)
		if err != nil {
			t.Errorf("%s\n%v", text, err)
		} else if got := got.rows(t, false); !slices.Equal(got, want) {
			t.Errorf("%s\n%s", text, difference(got, want))
		}
	}
}

func TestViewsKeepEnumsAndChars(t *testing.T) {
	data, tables := textRows(t)
	v, err := planView(t, data, tables, `CREATE MATERIALIZED VIEW v AS SELECT c, max(e) AS e FROM r GROUP BY c`)
	must(t, err)
	written := topics{"v": v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))}
	got := setup{tables: []sql.Table{v.table}}.must(t, written, `SELECT e, c = 'ab' FROM v ORDER BY e LIMIT 3`)
	if want := `"new" false; "paid" true; "it's done" false`; got.String() != want {
		t.Errorf("got %s, want %s", got, want)
	}

	d := v.start(t, driver.Config{})
	write(t, d, "r", keyedTopic(eventWithSchema(1, statusField, "c", `{"id":1,"e":"added"}`))[0])
	if err := d.Commit(); !strings.Contains(fmt.Sprint(err), "create the view or the declared table again") {
		t.Errorf("with a new label: got %v", err)
	}
}

func TestDeclaredEnum(t *testing.T) {
	data := topics{"t": jsonTopic(`{"e":"b"}`, `{"e":"a'"}`)}
	table, _, err := createTable(t, data, `CREATE TABLE t (e enum('b', '', 'a'''))`)
	must(t, err)
	for text, want := range map[string]string{
		`SELECT e FROM t ORDER BY e`:                   `"b"; "a'"`,
		`SELECT e FROM t WHERE e = 'later'`:            ``,
		`SELECT coalesce(e, 'none') FROM t ORDER BY 1`: `"a'"; "b"`,
		`SELECT e FROM t WHERE e < 'later'`:            `"later" is not a label of enum('b','','a''')`,
		`SELECT e < ANY ('{b}') FROM t`:                `not supported`,
		`SELECT 'a'::enum(1)`:                          `a label in single quotes`,
		`SELECT 'a'::enum`:                             `expected labels`,
	} {
		got, err := setup{tables: []sql.Table{table}}.run(t, data, text)
		if err == nil && got.String() != want || err != nil && (want == "" || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s\ngot %v, %v\nwant %s", text, got, err, want)
		}
	}
}
