package sql_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine/driver"
)

// A release stored these operations under the names that now lack the suffix.
func TestStoredPlanKeepsReleasedFunctions(t *testing.T) {
	data := topics{"t": jsonTopic(`{"o":{"a":null,"b":[1, 2]},"n":2000000000,"day":"2026-03-01","s":" {} "}`)}
	for _, c := range []struct{ item, now, released string }{
		{`o->'a' IS NULL`, `false`, `true`},
		{`length(day::text) * 2000000000`, `null`, `20000000000`},
		{`ARRAY[s::text]::json[]::text`, `"{\" {} \"}"`, `"{\"{}\"}"`},
		{`(n * 2)::int`, `4000000000`, `4000000000`},
		{`o->>'b'`, `"[1, 2]"`, `"[1,2]"`},
		{`to_char(n::float8 / 3, 'FM999999999.00000000')`, `"666666666.666667"`, `"666666666.66666700"`},
		{`to_date(day, 'YYYY - MM - DD')`, `"2026-03-01"`, `null`},
	} {
		v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS SELECT "+c.item+" AS a FROM t")
		must(t, err)
		released := v
		names := strings.NewReplacer(` 2"`, `"`, ` within integer"`, `"`, `parse spaced`, `parse`)
		released.Plan = []byte(names.Replace(string(v.Plan)))
		for want, v := range map[string]view{c.now: v, c.released: released} {
			d := v.start(t, driver.Config{})
			write(t, d, "t", data["t"][0])
			must(t, d.End())
			if got := string(read(d, "v")[0].Value); got != `{"a":`+want+`}` {
				t.Errorf("%s: got %s, want %s", c.item, got, want)
			}
		}
	}
}

func TestStoredPlanKeepsTheReleasedCastToArraysOfJSONB(t *testing.T) {
	data := topics{"t": jsonTopic(`{"s":" true"}`)}
	v, err := planView(t, data, nil,
		"CREATE MATERIALIZED VIEW v AS SELECT ARRAY[s::text]::jsonb[] = ARRAY['true'::jsonb] AS a FROM t")
	must(t, err)
	// A release parsed the elements as json, and left it at that.
	released, err := planView(t, data, nil,
		"CREATE MATERIALIZED VIEW v AS SELECT ARRAY[s::text]::json[] = ARRAY['true'::jsonb] AS a FROM t")
	must(t, err)
	released.Plan = []byte(strings.ReplaceAll(string(released.Plan), "parse spaced", "parse"))
	for want, v := range map[string]view{`{"a":true}`: v, `{"a":false}`: released} {
		d := v.start(t, driver.Config{})
		write(t, d, "t", data["t"][0])
		must(t, d.End())
		if got := string(read(d, "v")[0].Value); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestViewComparesWithTheEpochOfToday(t *testing.T) {
	_, err := planView(t, topics{"t": nil}, nil,
		"CREATE MATERIALIZED VIEW v AS SELECT id FROM t WHERE seconds > extract(epoch FROM current_date)")
	must(t, err)
}

// Stored plans have the suffix on some calls of functions whose results have never changed.
func TestStoredPlanMayHaveTheSuffixOnAnUnchangedFunction(t *testing.T) {
	data := topics{"t": jsonTopic(`{"s":"aaa"}`)}
	v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS SELECT regexp_count(s, 'a', 2) AS a FROM t")
	must(t, err)
	if !strings.Contains(string(v.Plan), `"regexp_count`) {
		t.Fatalf("the plan lacks the call: %s", v.Plan)
	}
	v.Plan = []byte(strings.ReplaceAll(string(v.Plan), `"regexp_count`, `"regexp_count 2`))
	d := v.start(t, driver.Config{})
	write(t, d, "t", data["t"][0])
	must(t, d.End())
	if got := string(read(d, "v")[0].Value); got != `{"a":2}` {
		t.Errorf("got %s", got)
	}
}
