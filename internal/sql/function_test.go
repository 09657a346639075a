package sql_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/test/seed"
)

func TestExamplesOfTheReferencePage(t *testing.T) {
	const from = ` FROM (SELECT n::integer AS n, name::text AS name, price::numeric(4,2) AS price FROM t) t`
	data := topics{"t": jsonTopic(`{"n":1,"name":"a","price":2.5}`,
		`{"n":2,"name":"b","price":1.5}`, `{"n":4,"name":"c","price":2}`)}
	for _, section := range function.Table() {
		for _, s := range section.Signatures {
			if s.Doc == "" {
				continue
			}
			r, err := setup{strict: true}.run(t, data, "SELECT "+s.Example+from)
			if err != nil {
				t.Errorf("%s: %v", s.Example, err)
			} else if got := string(value.AppendText(nil, r.changes[0].Value[0])); got != s.Result {
				t.Errorf("%s is %s, want %s", s.Example, got, s.Result)
			}
		}
	}
}

func TestInvalidCalls(t *testing.T) {
	for call, want := range map[string]string{
		`left('a')`:                         "takes 2 arguments, not 1",
		`length(_offset)`:                   "length does not take (bigint)",
		`random()`:                          "a view must compute the same row again",
		`regexp_replace(name,'(','')`:       "invalid pattern",
		`encode(name, 'rot13')`:             "unsupported encoding",
		`lower(name ORDER BY id)`:           "not an aggregate",
		`mode()`:                            "needs WITHIN GROUP",
		`1 = ANY('{a}')`:                    "invalid array",
		`ANY(tags)`:                         "only after a comparison",
		`array_agg(DISTINCT n ORDER BY id)`: "can only have its arguments",
		`percentile_cont(2) WITHIN GROUP (ORDER BY id)`:  "a constant from 0 to 1",
		`percentile_cont(id) WITHIN GROUP (ORDER BY id)`: "a constant from 0 to 1",
	} {
		if _, err := (setup{}).run(t, small, "SELECT "+call+" FROM t"); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", call, err, want)
		}
	}
}

// printed returns the sorted rows that remain after retractions, with all their digits.
func (r *result) printed() (rows []string) {
	for _, c := range r.changes {
		row := (&result{changes: []sql.Change{{Value: c.Value}}}).String()
		if i := slices.Index(rows, row); c.Retract && i >= 0 {
			rows = slices.Delete(rows, i, i+1)
		} else {
			rows = append(rows, row)
		}
	}
	slices.Sort(rows)
	return rows
}

// viewRows runs a query as a view, with restarts, and returns its printed rows.
func viewRows(t *testing.T, data topics, text string, r *rand.Rand) []string {
	t.Helper()
	v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v WITH (partitions = 2) AS "+text)
	must(t, err)
	var names []string
	for _, c := range v.table.Columns {
		names = append(names, c.Name)
	}
	records := topics{"v": v.materialize(t, data, r)}
	return setup{tables: []sql.Table{v.table}}.must(t, records, "SELECT "+strings.Join(names, ", ")+" FROM v").printed()
}

// currentRows is the last record of each id, so an aggregate over it gets retractions.
const currentRows = `(SELECT * FROM (SELECT g, x, s, row_number() OVER (PARTITION BY id ORDER BY seq DESC) AS place
	FROM t) ranked WHERE place = 1) c`

func TestSumAfterCorrection(t *testing.T) {
	data := topics{"t": jsonTopic(
		`{"id":1,"seq":1,"g":"ann","x":0.10}`, `{"id":2,"seq":2,"g":"ann","x":0.20}`,
		`{"id":3,"seq":3,"g":"bob","x":19.99}`, `{"id":4,"seq":4,"g":"bob","x":4000000000000002.5}`,
		`{"id":1,"seq":5,"g":"ann","x":0.0}`,
		`{"id":2,"seq":6,"g":"ann","x":0.0}`,
		`{"id":4,"seq":7,"g":"bob","x":5.00}`,
	)}
	const text = `SELECT g, sum(x) AS a, sum(x::numeric) AS b FROM ` + currentRows + ` GROUP BY g HAVING sum(x) > 0`
	want := []string{`"bob" 24.99 24.99`}
	live := setup{follow: true, batch: 1}.must(t, data, text).printed()
	if view := viewRows(t, data, text, rand.New(rand.NewPCG(1, 1))); !slices.Equal(view, want) ||
		!slices.Equal(live, want) {
		t.Errorf("the view has %q and the live query %q, want %q", view, live, want)
	}
}

// The last digit of every aggregate is the same in a query over history, a live query and a view.
func TestAggregatesDoNotDependOnTheirHistory(t *testing.T) {
	mergeable := []string{
		`sum(x)`, `avg(x)`, `sum(x::numeric)`, `avg(x::numeric(30,2))`, `sum(length(s) * INTERVAL '1 mon 1 day 7 us')`,
		`stddev(x)`, `var_pop(x::numeric)`, `corr(x, length(s))`, `bool_or(x > 90)`, `every(x < 90)`, `any_value(s)`,
		`bit_and(length(s))`, `bit_or(length(s)) FILTER (WHERE x > 0)`, `max(x::numeric)`,
	}
	withSets := append(slices.Clone(mergeable),
		`string_agg(s, ',')`, `string_agg(DISTINCT s, '' ORDER BY s DESC)`, `array_agg(s ORDER BY x DESC)`,
		`json_object_agg(coalesce(s, ''), x)`, `sum(DISTINCT x)`, `mode() WITHIN GROUP (ORDER BY s)`,
		`percentile_cont(ARRAY[0, 0.3, 1]) WITHIN GROUP (ORDER BY x)`,
		`percentile_disc(0.5) WITHIN GROUP (ORDER BY s DESC)`,
	)
	for _, s := range seed.Each(1) {
		r := rand.New(rand.NewPCG(s, 0))
		var values []string
		for seq := range 60 {
			x := []string{
				"null", "1e17", "1e-9", "7", fmt.Sprintf("%d.%d1", r.IntN(200)-100, r.IntN(100)),
			}[min(r.IntN(12), 4)]
			text := []string{"null", `"a"`, `"bb"`, `"ccc"`}[r.IntN(4)]
			values = append(values,
				fmt.Sprintf(`{"id":%d,"seq":%d,"g":%d,"x":%s,"s":%s}`, r.IntN(15), seq, r.IntN(2), x, text))
		}
		data := topics{"t": jsonTopic(values...)}
		for _, calls := range [][]string{mergeable, withSets} {
			list := "g"
			for i, call := range calls {
				list += fmt.Sprintf(", %s AS c%d", call, i)
			}
			for _, from := range []string{
				currentRows + " GROUP BY g",
				"HOP(t, _timestamp, INTERVAL '20 s', INTERVAL '40 s') GROUP BY g, window_end",
				"SESSION(t, _timestamp, INTERVAL '3 s', g) GROUP BY g, window_start, window_end",
			} {
				text := "SELECT " + list + " FROM " + from
				want := setup{}.must(t, data, text).printed()
				for name, got := range map[string][]string{
					"spilled": setup{batch: 7, memory: 2000}.must(t, data, text).printed(),
					"live":    setup{follow: true, batch: 2}.must(t, data, text).printed(),
					"view":    viewRows(t, data, text, r),
				} {
					if !slices.Equal(got, want) || len(want) == 0 {
						t.Errorf("seed %d, %s: %s\n%s", s, name, from, difference(got, want))
					}
				}
			}
		}
	}
}

// A sum of version 1 has only the rounded double, and a reader of that version ignores what follows it.
func TestStoredSumExtendsThatOfVersion1(t *testing.T) {
	stored := func(count int64, sum float64) string {
		row := value.Row{value.Int(count), value.Int(count), value.Int(0), value.Int(0), value.Int(0)}
		return string(value.RowCodec{}.Append(nil, append(row, value.Int(value.Float(sum).N))))
	}
	sum := function.NewIndex()["sum"]
	calls := []*function.Aggregate{sum.NewAggregate(function.Call{Name: "sum", Args: 1, Version1: true})}
	states := make([]function.State, 1)
	must(t, function.DecodeStates(stored(1, 0.1), calls, states))
	calls[0].Update(&states[0], value.Row{value.Float(1e17)}, false, nil)
	data := string(function.AppendStates(nil, calls, states))
	if !strings.HasPrefix(data, stored(2, 1e17)) {
		t.Errorf("the state %q does not start with that of version 1", data)
	}

	must(t, function.DecodeStates(data, calls, states))
	calls[0].Update(&states[0], value.Row{value.Float(1e17)}, true, nil)
	if got, err := calls[0].Result(&states[0], nil); err != nil || got != value.Float(0.1) {
		t.Errorf("got %s, %v; want 0.1", got.Describe(), err)
	}
}
