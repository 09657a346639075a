package sql_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// spelledTable has the table t, whose column s has the text of a document.
func spelledTable(t *testing.T, text string) (topics, []sql.Table) {
	t.Helper()
	data := topics{"t": keyedTopic(`1|{"id":1,"s":` + quoted(text) + `}`)}
	table, _, err := createTable(t, data, "CREATE TABLE t (id int PRIMARY KEY, s text)")
	must(t, err)
	return data, []sql.Table{table}
}

func quoted(text string) string { return string(value.AppendQuoted(nil, text)) }

// addView adds a view, with its records, to the topics and the tables.
func addView(t *testing.T, data topics, tables []sql.Table, name, text string) []sql.Table {
	t.Helper()
	v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW "+name+" AS "+text)
	must(t, err)
	data[name] = v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))
	return append(tables, v.table)
}

func TestViewsKeepTheSpellingOfJSON(t *testing.T) {
	for _, text := range []string{
		`{"b" : 1,  "b": [1.50, "\u00e9\/"]}`, " [1,\n 2]\n", `"\u0041"`, ` "a"`, `"*"`, `1e3`, `1.50`, `-0`, `0.00001`,
		`1e999`, `null`, ` null `, `true`,
	} {
		data, tables := spelledTable(t, text)
		tables = addView(t, data, tables, "v", "SELECT id, s::json AS j, NULL::json AS n FROM t")
		tables = addView(t, data, tables, "w", "SELECT id, j, n FROM v")
		for _, from := range []string{"v", "w"} {
			got := setup{tables: tables}.must(t, data, "SELECT j::text, n::text FROM "+from)
			if want := quoted(text) + " null"; got.String() != want {
				t.Errorf("from %s: got %s, want %s", from, got, want)
			}
		}
	}
}

func TestViewKeepsTheSpellingInArraysOfJSON(t *testing.T) {
	data, tables := spelledTable(t, `{"a" : 1}`)
	tables = addView(t, data, tables, "v",
		`SELECT id, ARRAY[s::json, NULL, 'null'::json, ' "\u0041"'::json, ' [ ] '::json] AS a FROM t`)
	got := setup{tables: tables}.must(t, data, "SELECT e::text FROM v, unnest(a) e")
	if want := `"{\"a\" : 1}"; null; "null"; " \"\\u0041\""; " [ ] "`; got.String() != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Each query also runs live and as a view.
func TestEqualJSONHasAnySpelling(t *testing.T) {
	data := topics{"t": keyedTopic(`1|{"id":1,"j":"\u0041","o":{"a":"\u0041"}}`, `2|{"id":2,"j":"A","o":{"a":"A"}}`)}
	table, _, err := createTable(t, data, "CREATE TABLE t (id int PRIMARY KEY, j json, o json)")
	must(t, err)
	for text, want := range map[string]string{
		`SELECT j::text AS a, (o->'a')::text AS b FROM t WHERE id = 1`:        `"\"\\u0041\"" "\"\\u0041\""`,
		`SELECT j::text AS a FROM t WHERE id = 1 GROUP BY id`:                 `"\"\\u0041\""`,
		`SELECT o->'a' AS a, count(*) AS n FROM t GROUP BY 1`:                 `"A" 2`,
		`SELECT count(DISTINCT j) AS n FROM t`:                                `1`,
		`SELECT id FROM t WHERE j = 'A' AND o->'a' = '"A"'`:                   `1; 2`,
		`SELECT id FROM t WHERE o->'a' IS NOT DISTINCT FROM '"A"'`:            `1; 2`,
		`SELECT j FROM t WHERE id = 1 INTERSECT SELECT j FROM t WHERE id > 1`: `"A"`,
	} {
		if got, _ := tableRows(t, data, table, text, rand.New(rand.NewPCG(1, 1))); got != want {
			t.Errorf("%s\n got %s\nwant %s", text, got, want)
		}
	}
}

func TestChangeEventsKeepTheSpellingOfJSON(t *testing.T) {
	const field = `{"field":"doc","type":"string","optional":true,"name":"io.debezium.data.Json"}`
	for _, text := range []string{` {"a" : 1} `, `"\u0041"`, `1e3`, `null`} {
		row := `{"id":1,"doc":` + quoted(text) + `}`
		for _, line := range []string{eventWithSchema(1, field, "c", row), event(1, "c", "null", row)} {
			data := topics{"t": keyedTopic(line)}
			table, _, err := createTable(t, data,
				"CREATE TABLE t (id int PRIMARY KEY, doc json) WITH (format = 'debezium')")
			must(t, err)
			got, _ := tableRows(t, data, table, "SELECT doc::text AS a FROM t", rand.New(rand.NewPCG(1, 1)))
			if got != quoted(text) {
				t.Errorf("%s: got %s", line, got)
			}
		}
	}
}

func TestChangeEventsKeepTheSpellingInArraysOfJSON(t *testing.T) {
	const field = `{"field":"docs","type":"array","optional":true,` +
		`"items":{"type":"string","optional":true,"name":"io.debezium.data.Json"}}`
	const row = `{"id":1,"docs":[" {\"a\" : 1} ",null,"null","1e3 "]}`
	for _, line := range []string{eventWithSchema(1, field, "c", row), event(1, "c", "null", row)} {
		data := topics{"t": keyedTopic(line)}
		table, _, err := createTable(t, data,
			"CREATE TABLE t (id int PRIMARY KEY, docs json[]) WITH (format = 'debezium')")
		must(t, err)
		got, _ := tableRows(t, data, table, "SELECT docs::text AS a FROM t", rand.New(rand.NewPCG(1, 1)))
		if want := quoted(`{" {\"a\" : 1} ",NULL,"null","1e3 "}`); got != want {
			t.Errorf("%s\n got %s\nwant %s", line, got, want)
		}
	}
}

func TestRecordsKeepANegativeZero(t *testing.T) {
	data, tables := spelledTable(t, "-0")
	tables = addView(t, data, tables, "v",
		"SELECT id, s::float8 AS d, s::real AS r, ARRAY[s::real] AS rs, ARRAY[s::float8] AS ds FROM t")
	data["records"] = data["v"]
	tables = addView(t, data, tables, "w", "SELECT * FROM records")
	for _, from := range []string{"v", "w"} {
		got := setup{tables: tables}.must(t, data, "SELECT d::text, r::text, rs[1]::text, ds[1]::text FROM "+from)
		if want := `"-0" "-0" "-0" "-0"`; got.String() != want {
			t.Errorf("from %s: got %s, want %s", from, got, want)
		}
	}
}

// insertedRecords collects the records of an INSERT.
type insertedRecords struct {
	encoder *sql.Encoder
	records []*kgo.Record
}

func (*insertedRecords) Flush() error { return nil }

func (o *insertedRecords) Write(rows []sql.Change) error {
	for _, c := range rows {
		e := o.encoder.Encode(c.Value)
		r := &kgo.Record{Key: slices.Clone(e.Key), Value: slices.Clone(e.Value), Offset: int64(len(o.records))}
		r.Headers = []kgo.RecordHeader{{Key: sql.KindsHeader, Value: slices.Clone(e.Kinds)}}
		o.records = append(o.records, r)
	}
	return nil
}

func TestInsertedValuesKeepTheirText(t *testing.T) {
	for _, key := range []string{"", "PRIMARY KEY"} {
		data := topics{"t": nil}
		tables := []sql.Table{declare(t, "t", "CREATE TABLE t (id int "+key+", d float8, r real, j json, b json)")}
		statements, err := syntax.Parse(`INSERT INTO t VALUES (1, '-0', '-0', ' "\u0041"', '{"b":1,"a":2}'::jsonb)`)
		must(t, err)
		q, err := sql.Prepare(t.Context(), statements[0], sql.Options{
			Source: &memorySource{topics: data}, Memory: 1 << 20, Warn: func(w string) { t.Error(w) },
			Tables: func(context.Context, []string) ([]sql.Table, error) { return tables, nil },
		})
		must(t, err)
		out := &insertedRecords{encoder: sql.NewEncoder(q.Columns)}
		must(t, q.Run(t.Context(), out))
		q.Close()
		data["t"] = out.records
		got := setup{tables: tables}.must(t, data, "SELECT d::text, r::text, j::text, b::text FROM t")
		if want := `"-0" "-0" " \"\\u0041\"" "{\"a\": 2, \"b\": 1}"`; got.String() != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestStoredPlanKeepsJSONWithoutSpelling(t *testing.T) {
	asReleased := strings.NewReplacer(`"json -\u003e 3"`, `"-\u003e 2"`, `"json_extract_path 3"`,
		`"json_extract_path 2"`, ` 3"`, `"`, `"spelled":true,`, "")
	for _, c := range []struct{ item, now, released string }{
		{`s::json`, `{"a": "\u0041", "n": 0.00001}`, `{"a":"A","n":0.00001}`},
		{`(s::json->'a')::text`, `"\"\\u0041\""`, `"\"A\""`},
		{`json_extract_path(s::json, 'a')::text`, `"\"\\u0041\""`, `"\"A\""`},
		{`s::json->>'n'`, `"0.00001"`, `"1e-05"`},
	} {
		data, tables := spelledTable(t, `{"a": "\u0041", "n": 0.00001}`)
		v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v AS SELECT "+c.item+" AS a FROM t")
		must(t, err)
		released := v
		released.Plan = []byte(asReleased.Replace(string(v.Plan)))
		for want, v := range map[string]view{c.now: v, c.released: released} {
			records := v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))
			if got := string(records[0].Value); got != `{"a":`+want+`}` {
				t.Errorf("%s: got %s, want %s", c.item, got, want)
			}
		}
	}
}

func TestAnArrayOfJSONArraysHasOneDimension(t *testing.T) {
	got := setup{}.must(t, topics{}, `SELECT array_dims(a), array_ndims(a), array_length(a, 1), array_length(a, 2)
		FROM (SELECT ARRAY['[1]'::json, '[2]'] AS a) q`)
	if want := `"[1:2]" 1 2 null`; got.String() != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
