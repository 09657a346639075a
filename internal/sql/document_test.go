package sql_test

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql"
)

func documentTable(t *testing.T) (topics, sql.Table) {
	data := topics{"users": keyedTopic(
		`1|{"id": 1, "prefs": {"theme": null, "price": 1.50}, "tags": [10, 20]}`,
		`2|{"id": 2, "prefs": {"theme": "dark"}, "tags": []}`,
		`3|{"id": 3, "prefs": {}}`,
	)}
	table, _, err := createTable(t, data, "CREATE TABLE users (id int PRIMARY KEY, prefs jsonb, tags jsonb)")
	must(t, err)
	return data, table
}

// Each query also runs live and as a view.
func TestDocuments(t *testing.T) {
	data, table := documentTable(t)
	for text, want := range map[string]string{
		`SELECT id FROM users WHERE prefs->'theme' = 'null'::jsonb`:                     `1`,
		`SELECT id FROM users WHERE prefs->'theme' IS NULL`:                             `3`,
		`SELECT id FROM users WHERE prefs->'theme' <> '"dark"'::jsonb`:                  `1`,
		`SELECT tags[0]::int AS a, tags[1]::int AS b FROM users WHERE id = 1`:           `10 20`,
		`SELECT (tags || '[30]')::text AS a FROM users WHERE id = 1`:                    `"[10, 20, 30]"`,
		`SELECT jsonb_typeof('[7]') AS a, prefs->>'price' AS b FROM users WHERE id = 1`: `"array" "1.50"`,
		`SELECT coalesce(prefs->'theme', 'none') AS a FROM users WHERE id = 1`:          `"none"`,
		`SELECT cardinality(coalesce(tags, ARRAY[])) AS a FROM users WHERE id = 3`:      `0`,
		`SELECT ARRAY[id, 2]::text AS a FROM users WHERE id = 1`:                        `"{1,2}"`,
		`SELECT key, value::text AS v FROM users, jsonb_each(prefs) WHERE id = 1`:       `"price" "1.50"; "theme" "null"`,
		`SELECT sum(e::int) AS a FROM users, jsonb_array_elements(tags) e`:              `30`,
		`SELECT sum((prefs->'price') * 2) AS a, count(prefs->'theme') AS b FROM users`:  `3 2`,
	} {
		if got, warnings := tableRows(
			t, data, table, text, rand.New(rand.NewPCG(1, 1)),
		); got != want || warnings != "" {
			t.Errorf("%s\n got %s %s\nwant %s", text, got, warnings, want)
		}
	}
}

func TestViewKeepsJSONNullAndDigits(t *testing.T) {
	data, table := documentTable(t)
	v, err := planView(t, data, []sql.Table{table},
		"CREATE MATERIALIZED VIEW v AS SELECT id, prefs->'theme' AS theme, prefs->'price' AS price FROM users")
	must(t, err)
	records := topics{"v": v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))}
	got := setup{tables: []sql.Table{v.table}}.must(t, records, "SELECT theme::text, price::text FROM v ORDER BY id")
	if want := `"null" "1.50"; "\"dark\"" null; null null`; got.String() != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestJSONNullOfAChangeEventIsNotNULL(t *testing.T) {
	const field = `{"field":"doc","type":"string","optional":true,"name":"io.debezium.data.Json"}`
	rows := []string{`{"id":0,"doc":"null"}`, `{"id":1,"doc":null}`, `{"id":2,"doc":"{\"a\": null}"}`}
	for name, line := range map[string]func(id int) string{
		"schema":    func(id int) string { return eventWithSchema(id, field, "c", rows[id]) },
		"no schema": func(id int) string { return event(id, "c", "null", rows[id]) },
		"unwrapped": func(id int) string { return idKey(id) + "|" + withSchema(idField+","+field, rows[id]) },
	} {
		data := topics{"t": keyedTopic(line(0), line(1), line(2))}
		table, _, err := createTable(t, data,
			"CREATE TABLE t (id int PRIMARY KEY, doc jsonb) WITH (format = 'debezium')")
		must(t, err)
		got, _ := tableRows(t, data, table, "SELECT id, jsonb_typeof(doc) AS kind FROM t", rand.New(rand.NewPCG(1, 1)))
		if want := `0 "null"; 1 null; 2 "object"`; got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

// Each query also runs live and as a view.
func TestRowOfNULLsIsNotMissing(t *testing.T) {
	data, table := documentTable(t)
	const blank = `(SELECT prefs->>'none' AS x FROM users WHERE id = 3) r`
	const total = `(SELECT max(id) AS x FROM users WHERE id = u.id + 5) r`
	for from, want := range map[string]string{
		`users u JOIN ` + blank + ` ON u.id = 1`:                      `1 "{\"x\":null}"`,
		`users u LEFT JOIN ` + blank + ` ON u.id = 1`:                 `1 "{\"x\":null}"; 2 null`,
		blank + ` RIGHT JOIN users u ON u.id = 1`:                     `1 "{\"x\":null}"; 2 null`,
		`users u LEFT JOIN LATERAL ` + total + ` ON u.id = 1`:         `1 "{\"x\":null}"; 2 null`,
		`users u LEFT JOIN jsonb_to_record(prefs) r(x int) ON id = 1`: `1 "{\"x\":null}"; 2 null`,
	} {
		text := "SELECT u.id, to_json(r)::text AS j FROM " + from + " WHERE u.id < 3"
		if got, _ := tableRows(t, data, table, text, rand.New(rand.NewPCG(1, 1))); got != want {
			t.Errorf("%s\n got %s\nwant %s", from, got, want)
		}
	}
}

// A comparison of all pairs would take many minutes, and could not be canceled.
func TestSearchesInLongLists(t *testing.T) {
	const lists = ` FROM (SELECT array_agg(i) AS a, array_agg(-i) AS b, array_agg(i::text) AS names,
		jsonb_object_agg(i, 1) AS o, jsonb_agg(jsonb_build_array(i)) AS nested FROM generate_series(1, 60000) i) t`
	got := setup{strict: true}.must(t, nil,
		"SELECT a @> a, a && b, to_jsonb(a) @> to_jsonb(a), o @> o, o ?& names, (o - names)::text"+lists)
	if want := `true false true true true "{}"`; got.String() != want {
		t.Errorf("got %s, want %s", got, want)
	}
	_, err := setup{strict: true}.run(t, nil, "SELECT nested @> nested"+lists)
	if err == nil || !strings.Contains(err.Error(), "too many objects or arrays") {
		t.Errorf("got the error %v", err)
	}
}

// lookupSource notes whether a query has asked for a lookup.
type lookupSource struct {
	memorySource
	asked bool
}

func (s *lookupSource) Open(ctx context.Context, req sql.Request) (sql.Reader, error) {
	s.asked = s.asked || req.Lookup != nil
	return s.memorySource.Open(ctx, req)
}

func TestLookupByAJSONKey(t *testing.T) {
	data, table := documentTable(t)
	v, err := planView(t, data, []sql.Table{table},
		"CREATE MATERIALIZED VIEW v AS SELECT prefs->'theme' AS theme, count(*) AS n FROM users GROUP BY 1")
	must(t, err)
	data["v"] = v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))
	for condition, want := range map[string]bool{
		`= '"dark"'`: true, `IN ('1', '2')`: true, `= 1`: true, `= 'null'`: false,
	} {
		source := &lookupSource{memorySource: memorySource{topics: data}}
		must(t, runOnce(t.Context(), "SELECT n FROM v WHERE theme "+condition, sql.Options{
			Source: source,
			Tables: func(context.Context, []string) ([]sql.Table, error) { return []sql.Table{v.table}, nil },
		}))
		if source.asked != want {
			t.Errorf("%s: a lookup is %v, want %v", condition, source.asked, want)
		}
	}
	// The group of JSON's null is not that of NULL.
	got := setup{tables: []sql.Table{v.table}}.must(t, data, "SELECT theme::text, n FROM v ORDER BY v.theme")
	if want := `"null" 1; "\"dark\"" 1; null 1`; got.String() != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
