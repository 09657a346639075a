package sql_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
)

// valuesOfV returns the topic t with a record for each word, which is the JSON of the field v.
func valuesOfV(words string) topics {
	var records []string
	for _, word := range strings.Fields(words) {
		records = append(records, `{"v":`+word+`}`)
	}
	return topics{"t": jsonTopic(records...)}
}

func TestUntypedValuesCountAsTheyAreMeant(t *testing.T) {
	const times = `1793527200 1793527200000 "1793527200000" 1793527200000000 1793527200000000000 "2026-11-01T12:00:00+02:00"`
	longList := strings.Repeat("100, ", 20)
	for _, c := range []struct{ values, query, want string }{
		{`100 "250.50" 7`, `SELECT sum(v), round(avg(v), 2), count(*) FILTER (WHERE v > 50) FROM t`, `357.5 119.17 2`},
		{
			`1 "10" 9`,
			`SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY v), max(abs(v)), max(greatest(v, 2)) FROM t`,
			`9 10 10`,
		},
		{
			`5 "5" "05" "x" [5]`,
			`SELECT count(*) FILTER (WHERE v = 5), count(*) FILTER (WHERE v NOT IN (5, 6)) FROM t`,
			`3 2`,
		},
		{`[9,"10","8"]`, `SELECT greatest(v[1], v[2]), least(v[1], v[3]), least(v[2], v[3]) FROM t`, `10 8 "10"`},
		{`"x" "5" 5 "6"`, `SELECT count(*) FROM t WHERE v NOT IN (` + longList + `5)`, `2`},
		{`"x" "5"`, `SELECT count(*) FROM t WHERE v NOT IN (` + longList + `NULL)`, `0`},
		{
			`"2026-13-45" "2026-11-02"`,
			`SELECT count(*) FROM t WHERE v IN (` + strings.Repeat("'2026-11-01', ", 20) + `'2026-11-02')`,
			`1`,
		},
		{`5 "5" "x"`, `SELECT count(nullif(v, 5)), count(*) FILTER (WHERE v IS DISTINCT FROM 5) FROM t`, `1 1`},
		{
			`"1.10" "1.1" "007" "7"`,
			`SELECT count(DISTINCT v), max(v), count(*) FILTER (WHERE v = '7') FROM t`,
			`4 "7" 1`,
		},
		{`"1.10" "1.1" "007" "7"`, `SELECT count(*) FROM t a JOIN t b ON a.v = b.v`, `4`},
		{`5 "5" "x"`, `SELECT count(*) FROM t a JOIN t b ON a.v = b.v`, `5`},
		{`5 "5" "05" null`, `SELECT count(*) FROM t a JOIN t b ON a.v IS NOT DISTINCT FROM b.v`, `8`},
		{`5 "5" "05"`, `SELECT count(*) FROM t a JOIN t b ON a.v = b.v OR a._offset = b._offset`, `7`},
		{`"1" "2"`, `SELECT count(*) FROM t WHERE _offset IN (SELECT v FROM t)`, `1`},
		{`"9" "10"`, `SELECT count(*) FROM t WHERE _offset + 10 > ALL (SELECT v FROM t)`, `1`},
		{`"9" 10 "30"`, `SELECT max(n) FROM (SELECT count(*) OVER (ORDER BY v RANGE 1 PRECEDING) AS n FROM t) q`, `2`},
		{`5 "n/a"`, `SELECT count(*) FROM (SELECT DISTINCT v FROM t) q`, `2`},
		{`5 "n/a"`, `SELECT count(*) FROM t WHERE v > 1 AND v <> 'n/a'`, `1`},
		{
			`true "true" 1 "no"`,
			`SELECT count(*) FILTER (WHERE v), count(*) FILTER (WHERE v = false), bool_or(v) FROM t`,
			`3 1 true`,
		},

		{`9`, `SELECT v / 2, div(v, 2), v::int / 2, 9 / 2, v / 3, (v / 10 + 0.1) * 3 FROM t`, `4.5 4 4 4 3 3`},
		{`0.1 0.2`, `SELECT sum(v), avg(v), min(v + 0.2), max(v * 3), min(0.3 / v) FROM t`, `0.3 0.15 0.3 0.6 1.5`},
		{`19.99 19.99 19.99 0.001 2`, `SELECT sum(v) FROM t`, `61.971`},
		{
			`12345678901234567.89 0.01`,
			`SELECT sum(v), max(v), max(v + 1) FROM t`,
			`12345678901234567.9 12345678901234567.89 12345678901234568.89`,
		},
		{`0.1 0.10000000000000000001`, `SELECT count(DISTINCT v), count(*) FILTER (WHERE v > 0.1) FROM t`, `2 1`},
		{
			`[0.10000000000000000001]`,
			`SELECT v[1], e FROM t, unnest(t.v) e`,
			`0.10000000000000000001 0.10000000000000000001`,
		},

		{times, `SELECT count(*) FROM TUMBLE(t, v, INTERVAL '1 s') GROUP BY window_end`, `6`},
		{
			times,
			`SELECT count(DISTINCT v::timestamp), min(v::date), min(to_char(v, 'YYYY')) FROM t`,
			`1 "2026-11-01" "2026"`,
		},
		{
			times,
			`SELECT count(*) FROM t WHERE v = '2026-11-01 10:00' AND v + INTERVAL '1 h' < now() AND extract(hour FROM v) = 10`,
			`6`,
		},
		{times, `SELECT count(*) FROM t a JOIN t b ON b.v BETWEEN a.v AND a.v + INTERVAL '1 s'`, `36`},
		{`100000`, `SELECT v::timestamp FROM t`, `"1970-01-01T00:01:40.000Z"`},
		{`0 null`, `SELECT count(*) FROM SESSION(t, v, INTERVAL '1 s') WHERE v IS NOT NULL GROUP BY window_end`, `1`},
	} {
		data := valuesOfV(c.values)
		r, err := setup{}.run(t, data, c.query)
		if err != nil || r.String() != c.want || len(r.warnings) > 0 {
			t.Errorf("%s over %s\n got %v, %v\nwant %s", c.query, c.values, r, err, c.want)
			continue
		}
		got, _, ok := asView(t, data, c.query, rand.New(rand.NewPCG(1, 1)))
		if ok && !slices.Equal(got, r.rows(t, false)) {
			t.Errorf("%s over %s\n got %s as a view, want %s", c.query, c.values, got, c.want)
		}
	}
}

func TestUntypedTimesAreInTheSessionsZone(t *testing.T) {
	zone, err := value.ParseSessionZone("Asia/Tokyo")
	must(t, err)
	data := valuesOfV(`"2026-11-01T19:00:00" "2026-11-01T10:00:00Z" 1793527200`)
	const query = `SELECT count(*) FROM t WHERE v = '2026-11-01 19:00' AND extract(hour FROM v + INTERVAL '1 day') = 19`
	if got := (setup{zone: zone}).must(t, data, query).String(); got != "3" {
		t.Errorf("got %s", got)
	}
}

// A problemCase provokes one kind of problem.
type problemCase struct {
	data  topics
	query string // which can be a view
	// message is in the error of the query and of its view. If it is empty, harmless says why there is no error.
	message, harmless string
}

func withRecord(r *kgo.Record) topics {
	r.Offset = 1
	return topics{"t": append(valuesOfV("1")["t"], r)}
}

const byTwoRules = "different order as numbers and as text"

// problemCases has the cases of each reason in problem.go, and of each kind of bad record in decode.go.
func problemCases() map[string][]problemCase {
	const (
		sum     = `SELECT sum(v) AS a FROM t`
		windows = `SELECT count(*) AS a FROM TUMBLE(t, v, INTERVAL '1 s') GROUP BY window_end`
		mixed   = `mixed kinds of values in `
	)
	five := valuesOfV(`5 "5.0"`)
	undecodable := []byte("\x00\x00\x00\x00\x00\x00\x00\x07")
	return map[string][]problemCase{
		"errKind": {
			{data: valuesOfV(`"x"`), query: `SELECT v + 1 AS a FROM t`, message: `v + 1 (text "x", bigint 1)`},
			{data: valuesOfV(`5`), query: `SELECT e FROM t, unnest(t.v) e`, message: `(bigint 5)`},
			{data: valuesOfV(`1.5`), query: `SELECT bit_or(v) AS a FROM t`, message: `bit_or(v) (double 1.5)`},
			{
				data:    valuesOfV(`3`),
				query:   `SELECT substr('abc', v / 2 + 1) AS a FROM t`,
				message: `double 2.5); / keeps the fraction of a field without a type, so write div(a, b)`,
			},
		},
		"errCast": {{data: valuesOfV(`"x"`), query: `SELECT v::int AS a FROM t`, message: `v::int (text "x")`}},
		"errNoNumber": {
			{data: valuesOfV(`1 "n/a"`), query: sum, message: `invalid number in v (text "n/a"); exclude such values`},
			{data: valuesOfV(`true`), query: `SELECT sum(v) OVER () AS a FROM t`, message: `invalid number in v`},
		},
		"errNoBoolean": {{data: valuesOfV(`2`), query: `SELECT v FROM t WHERE v`, message: `in v (bigint 2)`}},
		"errNoTime": {
			{data: valuesOfV(`"soon"`), query: windows, message: `invalid time in v (text "soon")`},
			{
				data:    valuesOfV(`"soon"`),
				query:   `SELECT a.v FROM t a JOIN t b ON b.v BETWEEN a.v AND a.v + INTERVAL '1 s'`,
				message: `(text "soon")`,
			},
		},
		"errEpochUnit": {{data: valuesOfV(`500000000`), query: windows, message: "convert seconds with to_timestamp"}},
		"errNullTime": {
			{data: valuesOfV(`0 null`), query: windows, message: "missing time in v; exclude such rows"},
			{
				data:    valuesOfV(`null`),
				query:   `SELECT v FROM SESSION(t, v::timestamp, INTERVAL '1 s')`,
				message: "missing time",
			},
		},
		"errIncomparable": {
			{data: valuesOfV(`"x"`), query: `SELECT v FROM t WHERE v > 5`, message: `v > 5 (text "x", bigint 5)`},
			{data: five, query: `SELECT max(v) AS a FROM t`, message: "cast the field with ::numeric"},
			{
				data:    valuesOfV(`{"a":10,"b":"9"} {"a":10,"b":"10"}`),
				query:   `SELECT v FROM t x WHERE x.v.a > ALL (SELECT y.v.b FROM t y)`,
				message: "different kinds",
			},
		},
		"errMixedKinds": {
			{
				data:    five,
				query:   `SELECT v FROM t GROUP BY v`,
				message: mixed + `v (bigint 5, text "5.0"); cast the field`,
			},
			{data: five, query: `SELECT v FROM t ORDER BY v LIMIT 1`, message: mixed},
			{data: five, query: `SELECT count(DISTINCT v) AS a FROM t`, message: mixed},
			{data: five, query: `SELECT array_agg(1 ORDER BY v) AS a FROM t`, message: mixed},
			{data: five, query: `SELECT count(*) OVER (PARTITION BY v) AS a FROM t`, message: mixed},
			{data: five, query: `SELECT DISTINCT ON (v) v FROM t`, message: mixed},
			{data: five, query: `SELECT v FROM SESSION(t, _timestamp, INTERVAL '1 s', v)`, message: mixed},
			{data: five, query: `SELECT a.v FROM t a JOIN t b ON a.v = b.v`, message: mixed},
			{data: valuesOfV(`"0"`), query: `SELECT v FROM t EXCEPT SELECT _offset FROM t`, message: mixed},
			{
				data:    valuesOfV(`1793527200 "2026-11-01T12:00:00Z"`),
				query:   `SELECT v FROM t ORDER BY v LIMIT 1`,
				message: mixed,
			},
			{data: valuesOfV(`true "true"`), query: `SELECT DISTINCT v FROM t`, message: mixed},
		},
		"errNumberText": {
			{data: valuesOfV(`100 "250.50"`), query: `SELECT v FROM t WHERE v > '50'`, message: byTwoRules},
			{data: valuesOfV(`"250.50" 100`), query: `SELECT '50' <= v AS a FROM t`, message: byTwoRules},
			{
				data:    valuesOfV(`{"price":10,"cost":9} {"price":"10","cost":"9"}`),
				query:   `SELECT count(*) AS a FROM t WHERE t.v.price > t.v.cost`,
				message: byTwoRules,
			},
			{data: valuesOfV(`100 "60"`), query: `SELECT v FROM t WHERE v > '50'`, harmless: "both rules agree"},
			{data: valuesOfV(`100 "250"`), query: `SELECT v FROM t WHERE v::text > '50'`, harmless: "it is cast"},
		},
		"errSeconds": {{data: valuesOfV(`1793527200`), query: windows, harmless: "only earlier plans have it"}},
		"errTextOrder": {{
			data:     valuesOfV(`"2026-11-01T01:00Z"`),
			query:    `SELECT v::text > '2026-11-01 02:00' AS a FROM t`,
			harmless: "as in PostgreSQL",
		}},
		"errIndex": {{data: valuesOfV(`[1]`), query: `SELECT v[0] AS a FROM t`, harmless: "as in PostgreSQL"}},
		"errNullKey": {{
			data:     valuesOfV(`1`),
			query:    sum,
			harmless: "such a record is no row; see TestDeclaredTable",
		}},

		"tombstone": {{data: withRecord(&kgo.Record{}), query: windows, harmless: "it has no fields to lose"}},
		"notObject": {
			{
				data:    withRecord(&kgo.Record{Value: []byte(`{"v":2`)}),
				query:   sum + ` WHERE v > 0`,
				message: "offset 1 of partition 0",
			},
			{
				data:     withRecord(&kgo.Record{Value: []byte(`{"v":2`)}),
				query:    sum + ` WHERE _offset <> 1`,
				harmless: "it is excluded",
			},
			{
				data:     withRecord(&kgo.Record{Value: []byte(`text`)}),
				query:    `SELECT _value AS a FROM t`,
				harmless: "it reads no field",
			},
		},
		"undecodable": {{
			data:    withRecord(&kgo.Record{Value: undecodable}),
			query:   sum,
			message: "cannot be decoded",
		}},
		"undecodableKey": {{
			data:    withRecord(&kgo.Record{Key: undecodable}),
			query:   `SELECT _key.id FROM t`,
			message: "in _key",
		}},
		"viewChange": {{
			data: withRecord(&kgo.Record{
				Value:   []byte(`{"v":2}`),
				Headers: []kgo.RecordHeader{{Key: "ottla.view"}},
			}),
			query:   sum,
			message: "changes of a materialized view",
		}},
	}
}

// problemKinds returns the names of the errors in problem.go, and of the constants before badKinds in decode.go.
func problemKinds(t *testing.T) (kinds []string) {
	t.Helper()
	for file, member := range map[string]string{"problem.go": "errKind", "decode.go": "badKinds"} {
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		must(t, err)
		for _, decl := range parsed.Decls {
			var names []string
			ast.Inspect(decl, func(n ast.Node) bool {
				if spec, ok := n.(*ast.ValueSpec); ok {
					names = append(names, spec.Names[0].Name)
				}
				return true
			})
			if slices.Contains(names, member) {
				kinds = append(kinds, names...)
			}
		}
	}
	return slices.DeleteFunc(kinds, func(name string) bool { return name == "badKinds" })
}

func TestNoKindOfProblemLeavesAWrongResult(t *testing.T) {
	cases := problemCases()
	kinds := problemKinds(t)
	if len(kinds) != len(cases) {
		t.Errorf("there are %d kinds of problems, but cases for %d", len(kinds), len(cases))
	}
	for _, kind := range kinds {
		if len(cases[kind]) == 0 {
			t.Errorf("%s has no case", kind)
		}
		for _, c := range cases[kind] {
			_, err := setup{}.run(t, c.data, c.query)
			// The second step is only a restart, which the failure must outlast.
			ofView := failureOfView(t, setup{}, c.query, c.data, topics{})[1]
			for reader, got := range map[string]string{"query": textOfGap(err), "view": ofView} {
				if !strings.Contains(got, c.message) || c.harmless != "" && got != "" {
					t.Errorf("%s, as a %s: %s\n got %s\nwant %s", kind, reader, c.query, got, c.message)
				}
			}
			if kind == "viewChange" { // a query needs allow_stale instead
				continue
			}
			r, lenientErr := setup{lenient: true}.run(t, c.data, c.query)
			failure := failureOfView(t, setup{lenient: true}, c.query, c.data)[0]
			// Values of mixed kinds have no order with null_on_error either, so their error must not offer it.
			if kind == "errMixedKinds" || lenientErr != nil {
				isMix := kind == "errMixedKinds" || kind == "errIncomparable" || kind == "errNumberText"
				if !isMix || lenientErr == nil || strings.Contains(textOfGap(err)+failure, "null_on_error") ||
					failure == "" && kind != "errNumberText" { // a view has NULL for that comparison
					t.Errorf("%s with null_on_error: %s\nhas the error %v and the failure %q",
						kind, c.query, lenientErr, failure)
				}
				continue
			}
			if c.harmless == "" && len(r.warnings) == 0 || failure != "" {
				t.Errorf("%s with null_on_error: %s\nhas the warnings %q and the failure %q",
					kind, c.query, r.warnings, failure)
			}
		}
	}
}

func TestNullOnErrorGivesNoMaximumOfMixedKinds(t *testing.T) {
	data := valuesOfV(`5 "900" 7`)
	for _, query := range []string{`SELECT max(v) AS a FROM t`, `SELECT v FROM t ORDER BY v DESC LIMIT 1`} {
		if _, err := (setup{lenient: true}).run(t, data, query); err == nil {
			t.Errorf("%s has no error", query)
		}
	}
	setup{lenient: true}.must(t, data, `SELECT max(v::numeric) AS a FROM t`)
}

func TestAViewOfATopicDoesNotAskToCorrectARow(t *testing.T) {
	got := failureOfView(t, setup{}, `SELECT sum(v) AS a FROM t`, valuesOfV(`1 "n/a"`))[0]
	if !strings.Contains(got, "create the view again") || strings.Contains(got, "delete") {
		t.Errorf("the failure is %q", got)
	}
}

func TestIsJSONExcludesBrokenRecords(t *testing.T) {
	data := topics{"t": keyedTopic(`1|{"a":1}`, `2|{"a":2`, `3|[1]`, `4|7`)}
	for query, want := range map[string]string{
		`SELECT sum(a) FROM t WHERE _value IS JSON OBJECT`:              "[1]",
		`SELECT sum(a) FROM t WHERE _offset NOT IN (1, 2, 3)`:           "[1]",
		`SELECT _offset FROM t WHERE _value IS NOT JSON`:                "[1]",
		`SELECT _offset FROM t WHERE _value IS JSON ARRAY`:              "[2]",
		`SELECT _offset FROM t WHERE _value IS JSON SCALAR`:             "[3]",
		`SELECT count(*) FROM t WHERE _value IS JSON VALUE`:             "[3]",
		`SELECT (NULL IS JSON) IS NULL AND '"a"'::jsonb IS JSON SCALAR`: "[true]",
	} {
		r := setup{}.must(t, data, query)
		if got := fmt.Sprint(r.rows(t, false)); got != want || len(r.warnings) > 0 {
			t.Errorf("%s: got %s and the warnings %q, want %s", query, got, r.warnings, want)
		}
	}
}

func TestAViewRecoversWhenItsKeysHaveOneKindAgain(t *testing.T) {
	rows := keyedTopic(`1|{"id":1,"j":{"v":5}}`, `2|{"id":2,"j":{"v":"5"}}`, `2|{"id":2,"j":{"v":6}}`)
	table, _, err := createTable(t, topics{"t": rows}, "CREATE TABLE t (id int PRIMARY KEY, j jsonb)")
	must(t, err)
	got := failureOfView(t, setup{tables: []sql.Table{table}},
		"SELECT count(*) AS n FROM t GROUP BY coalesce(j->'v', 0)",
		topics{"t": rows[:1]}, topics{"t": rows[1:2]}, topics{"t": rows[2:]})
	if got[0] != "" || !strings.Contains(got[1], "mixed kinds") || got[2] != "" {
		t.Errorf("got %q", got)
	}
}

func TestAQueryOrdersByOneRule(t *testing.T) {
	const first = `(SELECT x FROM unnest(v) x ORDER BY x LIMIT 1)`
	for _, c := range []struct{ values, query, want string }{
		{`100 "60"`, `SELECT count(*) FROM t WHERE v > '50'`, "2"},
		{`"100" "60"`, `SELECT count(*) FROM t WHERE v > '50'`, "1"},
		{`5 "2026-11-01"`, `SELECT count(DISTINCT v) FROM t`, "2"},
		// The second condition withdraws the error of the first row.
		{`[9,"10"] [9,"10",11]`, `SELECT v FROM t WHERE ` + first + ` > 9 AND 6 / cardinality(v) = 2`, ""},
	} {
		got, err := setup{}.run(t, valuesOfV(c.values), c.query)
		if c.want == "" && !strings.Contains(textOfGap(err), "mixed kinds") ||
			c.want != "" && (err != nil || got.String() != c.want) {
			t.Errorf("%s over %s: got %v, %v", c.query, c.values, got, err)
		}
	}
}

func TestALiveQueryThatRetractsOrdersByOneRule(t *testing.T) {
	_, err := setup{follow: true, history: 2}.run(t, valuesOfV(`100 "250.50"`), `SELECT count(*) FROM t WHERE v > '50'`)
	if !strings.Contains(textOfGap(err), byTwoRules) {
		t.Errorf("got %v", err)
	}
}

func TestASubqueryMatchesANumberWithItsText(t *testing.T) {
	const (
		mixed    = `5 "5" 6 "x"`
		versions = `"7" "1.10" "1.1"`
		from     = ` FROM t y WHERE y.v = x.v)`
	)
	for _, c := range []struct{ values, query, want string }{
		{mixed, `SELECT count(*) FROM t WHERE _offset + 5 IN (SELECT v FROM t)`, "2"},
		{mixed, `SELECT count(*) FROM t WHERE v IN (SELECT v FROM t)`, "4"},
		{mixed, `SELECT count(*) FROM t WHERE v NOT IN (SELECT v FROM t WHERE _offset < 2)`, "2"},
		{mixed, `SELECT count(*) FROM t x WHERE EXISTS (SELECT 1` + from, "4"},
		{mixed, `SELECT sum((SELECT count(*)` + from + `) FROM t x`, "6"},
		{`5 "5" 6`, `SELECT sum((SELECT count(*) FROM t y WHERE y._offset + 4 < x.v)) FROM t x`, "4"},
		{
			`5 "5"`,
			`SELECT sum((SELECT y._offset FROM t y WHERE y._offset < x.v ORDER BY 1 DESC LIMIT 1)) FROM t x`,
			"2",
		},
		{`5 "5"`, `SELECT DISTINCT c FROM t x, LATERAL (SELECT x.v AS c FROM t y WHERE y._offset < x.v) q`, ""},
		{versions, `SELECT count(*) FROM t WHERE v IN (SELECT v FROM t WHERE _offset < 2)`, "2"},
		{`5 "5.0"`, `SELECT count(*) FROM t WHERE v IN (SELECT v FROM t)`, ""},
		{mixed, `SELECT count(*) FROM t WHERE v IN (SELECT v FROM t GROUP BY v HAVING count(*) > 1)`, ""},
	} {
		for _, s := range setups {
			got, err := s.run(t, valuesOfV(c.values), c.query)
			if c.want == "" && !strings.Contains(textOfGap(err), "mixed kinds") ||
				c.want != "" && (err != nil || got.String() != c.want) {
				t.Errorf("%s over %s: got %v, %v", c.query, c.values, got, err)
				break
			}
		}
	}
}

func TestARecordsTimestampMayComeFromSeconds(t *testing.T) {
	data := valuesOfV(`1793527200`)
	v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS SELECT v AS _timestamp, 1 AS a FROM t")
	must(t, err)
	if got := v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))[0].Timestamp; got.Unix() != 1793527200 {
		t.Errorf("got %v", got)
	}
}

func TestALimitEndsBeforeABadRecord(t *testing.T) {
	if got := (setup{}).must(t, small, "SELECT id FROM t LIMIT 2").String(); got != "1; 2" {
		t.Errorf("got %s", got)
	}
}

// The plan is that of release 1.1.0 for SELECT v / 2 AS a FROM t WHERE v > 1.
func TestStoredPlanKeepsItsRulesForUntypedFields(t *testing.T) {
	const plan = `{"version":2,"text":"v","columns":[{"path":[{"name":"v"}]},{}],"steps":[
		{"kind":"scan","topic":"t","layout":[0],"decodes":true,"nested_kinds":true},
		{"kind":"filter","input":0,"layout":[0],"conditions":[
			{"op":">","args":[{"op":"column","column":0},{"op":"constant","value":"AgI="}]}]},
		{"kind":"project","input":1,"columns":[1],"from":[0],"layout":[1],"values":[
			{"op":"/","args":[{"op":"column","column":0},{"op":"constant","value":"AgQ="}]}]}],
		"output":{"topic":"v","columns":[{"name":"a"}]},"raises":true}`
	v := view{Plan: []byte(plan), table: sql.Table{Topic: "v"}, inputs: []string{"t"}}
	got := show(v.materialize(t, valuesOfV(`9 "8" "x"`), rand.New(rand.NewPCG(1, 1))))
	if faults := correctedFaults(t, plan); got != `={"a":4}` || !strings.Contains(faults, "fields without a type") {
		t.Errorf("got %s, and the faults %q", got, faults)
	}
}

func TestAPlanOverDeclaredTypesRunsOnEarlierRunners(t *testing.T) {
	data, tables := guardedTables(t)
	v, err := planView(t, data, tables,
		"CREATE MATERIALIZED VIEW v AS SELECT s, sum(n / 2) AS a FROM t JOIN u USING (id) WHERE n > 0 GROUP BY s")
	must(t, err)
	if plan := string(v.Plan); strings.Contains(plan, `"check`) || strings.Contains(plan, `"as `) {
		t.Errorf("the plan is %s", plan)
	}
}
