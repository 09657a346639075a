package sql_test

import (
	"context"
	"testing"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

const (
	shadowing  = `{"b":1,"a":2,"c":[{"x":1,"\u0078":1.50},null],"a":"3"}`
	unshadowed = `{"b":1,"c":[{"x":1.50},null],"a":"3"}`
)

func TestResultsAndViewsHaveNoShadowedMembersOfJSONB(t *testing.T) {
	const nested = `[{"x":1,"x":2}]`
	for _, c := range []struct{ document, item, want string }{
		{shadowing, "s::jsonb", unshadowed},
		{shadowing, "s::json::jsonb", unshadowed},
		{shadowing, "ARRAY[s::jsonb, NULL]", "[" + unshadowed + ",null]"},
		{shadowing, "jsonb_build_object('d', s::json)", `{"d":` + unshadowed + "}"},
		{nested, "s::jsonb", `[{"x":2}]`},
		{nested, "s::json", nested},
		{`{"b":{"a":1},"a":1e2}`, "s::jsonb", `{"b":{"a":1},"a":1e2}`},
	} {
		data, tables := spelledTable(t, c.document)
		query := "SELECT " + c.item + " AS a FROM t"
		if got := (setup{tables: tables}).must(t, data, query).String(); got != c.want {
			t.Errorf("%s: got %s, want %s", c.item, got, c.want)
		}
		addView(t, data, tables, "v", query)
		if got := string(data["v"][0].Value); got != `{"a":`+c.want+"}" {
			t.Errorf("a view of %s: got %s, want %s", c.item, got, c.want)
		}
	}
}

func TestInsertWritesNoShadowedMembersOfJSONB(t *testing.T) {
	tables := []sql.Table{declare(t, "t", "CREATE TABLE t (a jsonb, b text, c text, d text)")}
	statements, err := syntax.Parse(
		"INSERT INTO t VALUES ('" + shadowing + `'::json, '{"b":1,"a":2,"a":3}'::jsonb, '{"a":2, "a":3}'::json, ` +
			`'{"id":"abc"}'::jsonb->'id')`)
	must(t, err)
	q, err := sql.Prepare(t.Context(), statements[0], sql.Options{
		Source: &memorySource{topics: topics{"t": nil}},
		Memory: 1 << 20,
		Tables: func(context.Context, []string) ([]sql.Table, error) { return tables, nil },
	})
	must(t, err)
	defer q.Close()
	out := &insertedRecords{encoder: sql.NewEncoder(q.Columns)}
	must(t, q.Run(t.Context(), out))
	want := `{"a":` + unshadowed + `,"b":` + quoted(`{"a": 3, "b": 1}`) + `,"c":` + quoted(`{"a":2, "a":3}`) +
		`,"d":"abc"}`
	if got := string(out.records[0].Value); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
