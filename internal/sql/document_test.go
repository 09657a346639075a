package sql_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine/driver"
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

// A release stored these operations under the names that now lack the suffix.
func TestStoredPlanKeepsReleasedFunctions(t *testing.T) {
	data := topics{"t": jsonTopic(`{"o":{"a":null,"b":[1, 2]}}`)}
	v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS SELECT o->'a' IS NULL AS a, o->>'b' AS b FROM t")
	must(t, err)
	released := v
	released.Plan = []byte(strings.ReplaceAll(string(v.Plan), ` 2"`, `"`))
	var got []string
	for _, v := range []view{v, released} {
		d := v.start(t, driver.Config{})
		write(t, d, "t", data["t"][0])
		must(t, d.End())
		got = append(got, string(read(d, "v")[0].Value))
	}
	if want := []string{`{"a":false,"b":"[1, 2]"}`, `{"a":true,"b":"[1,2]"}`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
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
