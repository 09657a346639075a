package sql_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

func payments() topics {
	return topics{"p": jsonTopic(
		`{"id": 1, "amount": 12345678901234567.891, "in": {"fee": 0.12345678901234567891}, "price": 0.1, `+
			`"at": "2026-03-29T00:30:00.000002Z", "day": "2026-01-31"}`,
		`{"id": 2, "amount": 3, "price": 3.0, "at": "2026-03-29T02:30:00.000001+02:00", "day": "2024-02-29"}`,
	)}
}

func TestTypedResults(t *testing.T) {
	for query, want := range map[string]string{
		`SELECT 0.1 + 0.2, 3 / 2.0, 1.50, 10 / 3.0, 2.5::int, 1.5::numeric(10,2) * 3`: `0.3 1.5 1.5 3.3333333333333333 3 4.50`,
		`SELECT _timestamp::text, now()::text, 'at ' || _timestamp FROM p WHERE id = 1`: `"1970-01-01 00:00:00+00" ` +
			`"2030-01-01 00:00:00+00" "at 1970-01-01 00:00:00+00"`,
		`SELECT 0.1::real, 0.1::real::float8, 'abcd'::varchar(2), '{1.5,NULL}'::numeric(4,2)[]`:    `0.1 0.10000000149011612 "ab" [1.50,null]`,
		`SELECT DATE '2026-01-31' + '1 month', TIME '10:00' - '00:30', 'a'::bytea`:                 `"2026-02-28T00:00:00.000Z" "09:30:00" "\\x61"`,
		`SELECT TIMESTAMP '2026-03-29 02:30' AT TIME ZONE 'Europe/Oslo'`:                           `"2026-03-29T01:30:00.000Z"`,
		`SELECT TIMESTAMP '2026-10-25 02:30' AT TIME ZONE 'Europe/Oslo'`:                           `"2026-10-25T01:30:00.000Z"`,
		`SELECT amount::numeric, "in".fee::numeric, ("in"->>'fee')::numeric FROM p WHERE id = '1'`: `12345678901234567.891 0.12345678901234567891 0.12345678901234567891`,
		`SELECT a::numeric FROM (SELECT max(amount) AS a FROM p GROUP BY id) q ORDER BY 1`:         `3; 12345678901234567.891`,
		`SELECT id FROM p WHERE price = 0.1 AND price IN (0.10, 7) AND id IN ('1', '5')`:           `1`,
		`SELECT id FROM p WHERE day::date BETWEEN '2024-01-01' AND '2024-02-29'`:                   `2`,
		`SELECT id, at::timestamp FROM p ORDER BY 2`: `2 ` +
			`"2026-03-29T00:30:00.000001Z"; 1 "2026-03-29T00:30:00.000002Z"`,
		`SELECT a.id FROM p a JOIN p b ON a.price = b.amount::numeric(30,2)`:                                    `2`,
		`SELECT count(*) FROM p a JOIN p b ON a.day::date = b.day::timestamp`:                                   `2`,
		`SELECT '2026-01-01' AS d UNION SELECT DATE '2026-01-01'`:                                               `"2026-01-01"`,
		`SELECT q.x FROM p LEFT JOIN (SELECT 'a' AS x, 1 AS n) q ON p.id = q.n UNION ALL SELECT 'b' ORDER BY 1`: `"a"; "b"; null`,
		`SELECT x / 2 FROM (SELECT 1 AS x UNION ALL SELECT 3.0) q ORDER BY 1`:                                   `0.5; 1.5`,
		`SELECT coalesce(NULL::bigint, '7') + 1, coalesce(NULL::bigint, 'none')`:                                `8 "none"`,
	} {
		r := setup{strict: true}.must(t, payments(), query)
		if r.String() != want || len(r.warnings) > 0 {
			t.Errorf("%s\n got %s %q\nwant %s", query, r, r.warnings, want)
		}
	}
}

// As in PostgreSQL, only the sum of a bigint is a numeric, although all integers are computed with 64 bits.
func TestDivisionOfASumOfIntegers(t *testing.T) {
	const integers = `(VALUES (1), (2)) v(n)`
	for query, want := range map[string]string{
		`SELECT sum(id::int) / 2, sum(id::smallint + 2) / 2, sum(id::bigint) / 2 FROM p`:     `1 3 1.5`,
		`SELECT sum(n * (1 + 2)) / 2, sum(n * 3::bigint) / 2 FROM ` + integers:               `4 4.5`,
		`SELECT sum(x) / 2 FROM (SELECT n * 3 AS x FROM ` + integers + `) q`:                 `4`,
		`SELECT sum(x) / 2 FROM (SELECT abs(n * 3) AS x FROM ` + integers + `) q`:            `4`,
		`SELECT sum(x) / 2 FROM (SELECT mod(n, 5) AS x FROM ` + integers + `) q`:             `1`,
		`SELECT sum(x) / 2 FROM (SELECT n + 1 AS x FROM ` + integers + ` UNION SELECT 4) q`:  `4`,
		`SELECT sum(x) / 2 FROM (SELECT sum(n + 2) AS x FROM ` + integers + ` GROUP BY n) q`: `3.5`,
		`SELECT sum(x) / 2 FROM (SELECT max(n + 2) AS x FROM ` + integers + ` GROUP BY n) q`: `3`,
	} {
		if got := (setup{strict: true}).must(t, payments(), query).String(); got != want {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
}

func TestClausesWithoutEffectAreChecked(t *testing.T) {
	for query, want := range map[string]string{
		`SELECT rank() OVER (ORDER BY id ROWS -1 PRECEDING) FROM p`: "PRECEDING",
		`SELECT * FROM p a NATURAL CROSS JOIN p b`:                  "cannot be NATURAL",
	} {
		_, err := setup{}.run(t, payments(), query)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got the error %v, want one with %q", query, err, want)
		}
	}
}

func TestTypesOfColumns(t *testing.T) {
	statements, err := syntax.Parse(`SELECT id, n, n * 2, d + 1, d - d, d + INTERVAL '1 h', s, s = 'a', NULL::jsonb,
		window_end AT TIME ZONE 'UTC', CASE WHEN id > 1 THEN 1 ELSE 2.5 END, _partition, r * r
		FROM TUMBLE((SELECT id, amount::numeric(30,2) AS n, day::date AS d, day::varchar(10) AS s, price::real AS r,
			_partition, _timestamp FROM p), _timestamp, INTERVAL '1 s')`)
	must(t, err)
	q, err := sql.Prepare(t.Context(), statements[0], sql.Options{Source: &memorySource{topics: payments()}})
	must(t, err)
	defer q.Close()
	var got []string
	for _, c := range q.Columns {
		got = append(got, c.Type.String())
	}
	want := "|numeric(30,2)|numeric|date|integer|timestamp|varchar(10)|boolean|jsonb|timestamp|numeric|integer|real"
	if strings.Join(got, "|") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestViewsKeepTypedValues(t *testing.T) {
	const typed = `SELECT amount, amount::numeric(30,2) AS n, id / 4.0 AS q, at::timestamptz AS at, day::date AS d,
		at::time AS t, day::bytea AS b, price::real AS r, id * INTERVAL '1 mon 25 h' AS i,
		'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid AS u, '{1.50,NULL,2,3}'::numeric[] AS ns,
		'{2026-01-01}'::date[] AS ds FROM p`
	const reading = `SELECT ns[1]::text, ns[4] / 2, ds[1] + 1,
		amount::numeric, n, q, q::text, at::text, d + 1, t + '1 us', b, r::float8, i, u FROM `
	data := payments()
	want := setup{}.must(t, data, reading+"("+typed+") v ORDER BY 1").String()
	for _, text := range []string{typed, "SELECT * FROM (" + typed + ") v ORDER BY n LIMIT 5"} {
		v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v WITH (partitions = 3) AS "+text)
		must(t, err)
		records := v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))
		got := setup{tables: []sql.Table{v.table}}.must(t, topics{"v": records}, reading+"v ORDER BY 1")
		if got.String() != want || len(got.warnings) > 0 {
			t.Errorf("%s\n got %s %q\nwant %s", text, got, got.warnings, want)
		}
		if !slices.ContainsFunc(v.table.Columns, func(c sql.TableColumn) bool { return c.Result == "numeric(30,2)" }) {
			t.Errorf("the columns are %v", v.table.Columns)
		}
	}
}

func TestErrorsHaveStates(t *testing.T) {
	for query, want := range map[string]sqlstate.Code{
		`SELECT FROM FROM`:                   sqlstate.SyntaxError,
		`SELECT nope()`:                      sqlstate.UndefinedFunction,
		`SELECT * FROM nope`:                 sqlstate.UndefinedTable,
		`SELECT nope`:                        sqlstate.UndefinedColumn,
		`SELECT id, count(*) FROM p`:         sqlstate.GroupingError,
		`SELECT 1::money`:                    sqlstate.UndefinedObject,
		`SELECT DATE '2026-02-30'`:           sqlstate.DatetimeFieldOverflow,
		`SELECT DATE 'soon'`:                 sqlstate.InvalidDatetimeFormat,
		`SELECT 1 = 'x'`:                     sqlstate.InvalidTextRepresentation,
		`SELECT 1 = DATE '2026-01-01'`:       sqlstate.UndefinedFunction,
		`SELECT now() + now()`:               sqlstate.UndefinedFunction,
		`SELECT true::date`:                  sqlstate.CannotCoerce,
		`SELECT 1 WHERE 1`:                   sqlstate.DatatypeMismatch,
		`SELECT now() AT TIME ZONE 'Mars'`:   sqlstate.InvalidParameterValue,
		`SELECT 1.0 / (id - 1) FROM p`:       sqlstate.DivisionByZero,
		`SELECT amount::numeric(4,2) FROM p`: sqlstate.NumericValueOutOfRange,
		`SELECT 1e999 * 1e999`:               sqlstate.NumericValueOutOfRange,
		`SELECT day::uuid FROM p`:            sqlstate.InvalidTextRepresentation,
	} {
		if _, err := (setup{strict: true}).run(t, payments(), query); sql.StateOf(err) != want {
			t.Errorf("%s\n got %s: %v\nwant %s", query, sql.StateOf(err), err, want)
		}
	}
}

func TestViewsKeepTypedValuesInObjectsAndRecords(t *testing.T) {
	const day = `{"field":"day","type":"int32","name":"io.debezium.time.Date"}`
	fields := day + "," + decimalField("total", 10, 2) + `,{"field":"o","type":"struct","fields":[` + day + `]},` +
		`{"field":"list","type":"array","items":{"type":"struct","fields":[` + day + `]}}`
	data := topics{"t": jsonTopic(
		withSchema(fields, `{"mail":"a@b","day":1,"total":"BOI=","o":{"day":2},"list":[null,{"day":3}]}`))}
	const reading = `SELECT day + 1, total * 2, o.day + 1, (o->'day') + 1, list[2].day + 1 FROM `
	const want = `"1970-01-03" 25.00 "1970-01-04" "1970-01-04" "1970-01-05"`
	for _, text := range []string{`SELECT * FROM t`, `SELECT day, total, o, list FROM t`, `SELECT DISTINCT * FROM t`} {
		v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS "+text)
		must(t, err)
		written := topics{"v": v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))}
		for _, from := range []string{"v", "(SELECT DISTINCT * FROM v) d"} {
			got := setup{tables: []sql.Table{v.table}}.must(t, written, reading+from)
			if got.String() != want || len(got.warnings) > 0 {
				t.Errorf("%s, from %s\n got %s %q\nwant %s", text, from, got, got.warnings, want)
			}
		}
	}
}

func TestRecordWithKindsIsPrintedAsItWasWritten(t *testing.T) {
	const written = `{"d":3,"n":1.50,"at":"2026-11-01T10:00:00.000Z","o":{"i":"1 day"}}`
	records := jsonTopic(written)
	kinds := `{"d":"double","n":"numeric:2","at":"timestamp","o":{"i":"interval"}}`
	records[0].Headers = []kgo.RecordHeader{{Key: sql.KindsHeader, Value: []byte(kinds)}}
	got := setup{}.must(t, topics{"t": records}, `SELECT *, d / 2 FROM (SELECT DISTINCT * FROM t) s`)
	if got.String() != written+" 1.5" {
		t.Errorf("got %s", got)
	}
}

// The rows are those that PostgreSQL returns.
func TestConstantsComparedWithJSONAreJSON(t *testing.T) {
	const values = `(VALUES (1, '1'::jsonb), (2, '"1"'::jsonb), (3, 'true'::jsonb), (4, '"a"'::jsonb),
		(5, '{"a": 1}'::jsonb)) v(id, j)`
	for condition, want := range map[string]string{
		`j = '1'`:                     `1`,
		`'1' = j`:                     `1`,
		`j = '"1"'`:                   `2`,
		`j = '"1"'::jsonb`:            `2`,
		`j = 'true'`:                  `3`,
		`j = '"a"'`:                   `4`,
		`j = '{"a":1}'`:               `5`,
		`j IN ('"1"', '"a"')`:         `2; 4`,
		`j IS NOT DISTINCT FROM '1'`:  `1`,
		`j IS DISTINCT FROM '"true"'`: `1; 2; 3; 4; 5`,
	} {
		query := `SELECT id FROM ` + values + ` WHERE ` + condition + ` ORDER BY id`
		if got := (setup{}).must(t, payments(), query).String(); got != want {
			t.Errorf("%s: got %s, want %s", condition, got, want)
		}
	}
}
