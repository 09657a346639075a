package sql_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/text/errcode"
)

// A gap fails what reads its column, and only until a later record fills it.
func TestGapsOfAChangeTable(t *testing.T) {
	const (
		double   = `{"field":"x","type":"double","optional":true}`
		day      = `{"field":"x","type":"int32","optional":true,"name":"io.debezium.time.Date"}`
		clock    = `{"field":"x","type":"int64","optional":true,"name":"io.debezium.time.MicroTime"}`
		text     = `{"field":"x","type":"string","optional":true}`
		other    = `{"field":"y","type":"double","optional":true}`
		filled   = other + `,{"field":"x","type":"int32","optional":true,"default":5}`
		required = other + `,{"field":"x","type":"int32"}`
	)
	row := func(id int, fields, members string) string {
		return eventWithSchema(id, fields, "u", fmt.Sprintf(`{"id":%d,%s}`, id, members))
	}
	schemaless := func(id, x int) string { return event(id, "u", "null", fmt.Sprintf(`{"id":%d,"x":%d}`, id, x)) }
	for _, c := range []struct {
		name, columns string
		gap           string
		fields        string // of the later records
		advice        string
	}{
		{name: "NaN", gap: row(1, double, `"x":"NaN"`), fields: double, advice: "declare it as text"},
		{name: "infinity", gap: row(1, day, `"x":2146033979`), fields: day, advice: "declare it as text"},
		{name: "BC", gap: row(1, day, `"x":-735160`), fields: day, advice: "years 1 to 9999"},
		{name: "BC without a schema", columns: "(id int, x date)", gap: schemaless(1, -735160), advice: "1 to 9999"},
		{name: "25 hours", gap: row(1, clock, `"x":90000000000`), fields: clock, advice: "as interval"},
		{name: "negative time", columns: "(id int, x time)", gap: schemaless(1, -1), advice: "as interval"},
		{name: "another type", gap: row(1, text, `"x":"a"`), fields: double, advice: "if its type has changed"},
		{name: "added with a default", gap: row(1, other, `"y":1`), fields: filled, advice: "incremental snapshot"},
		{name: "added as NOT NULL", gap: row(1, other, `"y":1`), fields: required, advice: "incremental snapshot"},
		{name: "declared", columns: "(id int, x int)", gap: row(1, other, `"y":1`), fields: filled, advice: "default"},
		{name: "renamed", gap: row(1, other, `"y":1`), fields: double, advice: "renamed"},
		{name: "TOAST", gap: row(1, text, `"x":"__debezium_unavailable_value"`), fields: text, advice: "column x unch"},
	} {
		t.Run(c.name, func(t *testing.T) {
			lines := []string{c.gap, row(2, c.fields, `"x":7`), row(1, c.fields, `"x":7`)}
			if c.fields == "" {
				lines = []string{c.gap, schemaless(2, 7), schemaless(1, 7)}
			}
			all := keyedTopic(lines...)
			data := topics{"t": all[:2]}
			table, _, err := createTable(t, data, "CREATE TABLE t "+c.columns+" WITH (format = 'debezium')")
			must(t, err)
			tables := []sql.Table{table}
			names := func(cause any) bool {
				text := fmt.Sprint(cause)
				return strings.Contains(text, "topic t, row (1)") && strings.Contains(text, c.advice)
			}
			const counted = `SELECT count(x) AS n FROM t`
			for _, s := range []setup{{tables: tables}, {tables: tables, follow: true, history: 2}} {
				if got, err := s.run(t, data, counted); !names(err) {
					t.Errorf("with --follow %t: got %v and %v", s.follow, got, err)
				}
			}
			r := rand.New(rand.NewPCG(1, 1))
			if rows, warnings := tableRows(t, data, table, `SELECT id FROM t`, r); rows != "1; 2" || warnings != "" {
				t.Errorf("without the column: got %s and %s", rows, warnings)
			}
			if rows, warnings := tableRows(t, topics{"t": all}, table, counted, r); rows != "2" || warnings != "" {
				t.Errorf("after an update: got %s and %s", rows, warnings)
			}

			v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v AS "+counted)
			must(t, err)
			plan, err := sql.DecodePlan(v.Plan)
			must(t, err)
			var gap string
			options := sql.TaskOptions{Warn: func(string) {}, Gap: func(_ any, err error) { gap = textOfGap(err) }}
			d, err := driver.New(plan.Topology(options), driver.Config{DefaultPartitions: 1})
			must(t, err)
			defer d.Close()
			for i, record := range all {
				write(t, d, "t", record)
				must(t, d.Commit())
				must(t, d.Restart())
				if isFilled := i == len(all)-1; isFilled && gap != "" || !isFilled && !names(gap) {
					t.Errorf("after record %d, the view reports %q", i, gap)
				}
			}
		})
	}
}

func TestTextColumnShowsWhatSQLCannotHold(t *testing.T) {
	const fields = `{"field":"x","type":"double"},{"field":"day","type":"int32","name":"io.debezium.time.Date"}`
	data := topics{"t": keyedTopic(
		eventWithSchema(1, fields, "c", `{"id":1,"x":"NaN","day":2146033979}`),
		eventWithSchema(2, fields, "c", `{"id":2,"x":0.5,"day":1}`),
	)}
	table, _, err := createTable(t, data, `CREATE TABLE t (id int, x text, day text) WITH (format = 'debezium')`)
	must(t, err)
	const text = `SELECT x, day, nullif(day, 'infinity')::date + 1 AS next FROM t`
	const want = `"0.5" "1970-01-02" "1970-01-03"; "NaN" "infinity" null`
	if rows, _ := tableRows(t, data, table, text, rand.New(rand.NewPCG(1, 1))); rows != want {
		t.Errorf("got %s", rows)
	}
}

func TestDefaultThatAColumnGetsLaterIsNoGap(t *testing.T) {
	const (
		without     = `{"field":"y","type":"int32","optional":true}`
		nullable    = without + `,{"field":"x","type":"int32","optional":true}`
		withDefault = without + `,{"field":"x","type":"int32","optional":true,"default":5}`
	)
	for name, c := range map[string]struct {
		schemas []string // of one new row each
		isGap   bool
	}{
		"set later":               {schemas: []string{without, nullable, withDefault}},
		"dropped and set again":   {schemas: []string{without, withDefault, nullable, withDefault}, isGap: true},
		"of a column added again": {schemas: []string{without, nullable, without, withDefault}, isGap: true},
	} {
		var lines []string
		for id, fields := range c.schemas {
			lines = append(lines, eventWithSchema(id, fields, "c", fmt.Sprintf(`{"id":%d,"y":1,"x":7}`, id)))
		}
		lines[0] = eventWithSchema(0, without, "c", `{"id":0,"y":1}`)
		data := topics{"t": keyedTopic(lines...)}
		table, _, err := createTable(t, data, "CREATE TABLE t WITH (format = 'debezium')")
		must(t, err)
		tables := []sql.Table{table}
		const text = "SELECT count(x) AS n FROM t"
		for _, s := range []setup{{tables: tables}, {tables: tables, follow: true, history: len(lines)}} {
			if got, err := s.run(t, data, text); (err != nil) != c.isGap {
				t.Errorf("%s, with --follow %t: got %v and %v", name, s.follow, got, err)
			}
		}
		v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v AS "+text)
		must(t, err)
		if expectsGap := strings.Contains(string(v.Plan), `"filled":["id","x"]`); expectsGap != c.isGap {
			t.Errorf("%s: the plan is %s", name, v.Plan)
		}
	}
}

func TestDroppedColumnIsAGapOfAView(t *testing.T) {
	const (
		without = `{"field":"y","type":"int32","optional":true}`
		with    = without + `,{"field":"x","type":"int32","optional":true}`
	)
	all := keyedTopic(
		eventWithSchema(1, without, "c", `{"id":1,"y":1}`), // from before the column was added
		eventWithSchema(2, with, "c", `{"id":2,"y":1,"x":7}`),
		eventWithSchema(3, without, "c", `{"id":3,"y":1}`),
	)
	data := topics{"t": all[:2]}
	table, _, err := createTable(t, data, "CREATE TABLE t WITH (format = 'debezium')")
	must(t, err)
	for _, column := range []string{"x", "y"} {
		text := "SELECT sum(" + column + ") AS n FROM t"
		v, err := planView(t, data, []sql.Table{table}, "CREATE MATERIALIZED VIEW v AS "+text)
		must(t, err)
		plan, err := sql.DecodePlan(v.Plan)
		must(t, err)
		plan.SetColumnTimes(nil, all[1].Timestamp.UnixMilli())
		var gap string
		options := sql.TaskOptions{Warn: func(string) {}, Gap: func(_ any, err error) { gap = textOfGap(err) }}
		d, err := driver.New(plan.Topology(options), driver.Config{DefaultPartitions: 1})
		must(t, err)
		defer d.Close()
		for i, record := range all {
			write(t, d, "t", record)
			must(t, d.Commit())
			if isGap := i == 2 && column == "x"; isGap != strings.Contains(gap, "no longer has the column x") {
				t.Errorf("%s: after record %d, the view reports %q", text, i, gap)
			}
		}
	}
}

func TestTimeWithTimeZoneIsAGapUnlessItIsDeclared(t *testing.T) {
	const field = `{"field":"x","type":"string","optional":true,"name":"io.debezium.time.ZonedTime"}`
	data := topics{"t": keyedTopic(eventWithSchema(1, field, "c", `{"id":1,"x":"23:30:00Z"}`))}
	for _, c := range []struct{ columns, selected, want string }{
		{selected: "x", want: "declare it as time"},
		{selected: "id", want: "1 <nil>"},
		{columns: "(id int, x time)", selected: "x", want: `"23:30:00" <nil>`},
	} {
		table, _, err := createTable(t, data, "CREATE TABLE t "+c.columns+" WITH (format = 'debezium')")
		must(t, err)
		rows, err := setup{tables: []sql.Table{table}}.run(t, data, "SELECT "+c.selected+" FROM t")
		if got := fmt.Sprintf("%v %v", rows, err); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestValueThatAPlainTableLacksIsAnError(t *testing.T) {
	data := topics{"a": {keyedRow(1, `"k":1,"v":"__debezium_unavailable_value"`, 0)}}
	s := setup{tables: keyedTables(t, "a")}
	s.must(t, data, "SELECT k FROM a")
	if got, err := s.run(t, data, "SELECT v FROM a"); err == nil || !strings.Contains(err.Error(), "TOAST") {
		t.Errorf("got %s and %v", got, err)
	}
}

func TestABrokenRecordWithAKeyIsAGap(t *testing.T) {
	const debezium = " WITH (format = 'debezium')"
	plainRow := func(id int) string { return fmt.Sprintf(`%d|{"id":%d,"n":1}`, id, id) }
	eventRow := func(id int) string { return event(id, "u", "null", fmt.Sprintf(`{"id":%d,"n":1}`, id)) }
	for _, c := range []struct {
		options, broken string
		row             func(id int) string
	}{
		{"", `1|{"id":1,"n":`, plainRow},
		{"", `1|text`, plainRow},
		{"", `NULL|{"id":1,"n":"x"}`, plainRow},
		{debezium, event(1, "u", "null", "null"), eventRow},
	} {
		all := keyedTopic(c.row(1), c.row(2), c.broken, c.row(1))
		broken := topics{"t": all[:3]}
		table, _, err := createTable(t, topics{"t": all[:2]}, "CREATE TABLE t (id int PRIMARY KEY, n int)"+c.options)
		must(t, err)
		s := setup{tables: []sql.Table{table}}
		const cause = "the record at offset 2 of t-0 is broken"
		for _, text := range []string{"SELECT count(*) AS n FROM t", "SELECT id FROM t WHERE n IS NULL"} {
			if _, err := s.run(t, broken, text); !strings.Contains(fmt.Sprint(err), cause) {
				t.Errorf("%s after %s: got the error %v", text, c.broken, err)
			}
			s.must(t, topics{"t": all}, text)
			setup{tables: s.tables, lenient: true}.must(t, broken, text)
			live := setup{tables: s.tables, follow: true, batch: 1}
			if _, err := live.run(t, broken, text); !strings.Contains(fmt.Sprint(err), cause) {
				t.Errorf("%s after %s, with --follow: got the error %v", text, c.broken, err)
			}
			live.must(t, topics{"t": all}, text)
			got := failureOfView(t, s, text, broken, topics{"t": all[3:]})
			if !strings.Contains(got[0], cause) || got[1] != "" {
				t.Errorf("%s after %s: the view has the failures %q", text, c.broken, got)
			}
		}
	}
}

func TestAViewFailsWhileALargeValueIsMissing(t *testing.T) {
	all := keyedTopic(`1|{"id":1,"s":"__debezium_unavailable_value"}`, `1|{"id":1,"s":"a"}`)
	table, _, err := createTable(t, topics{"t": all[1:]}, "CREATE TABLE t (id int PRIMARY KEY, s text)")
	must(t, err)
	s := setup{tables: []sql.Table{table}}
	got := failureOfView(t, s, "SELECT * FROM t", topics{"t": all[:1]}, topics{"t": all[1:]})
	if !strings.Contains(got[0], "TOAST") || got[1] != "" {
		t.Errorf("the view has the failures %q", got)
	}
}

// textOfGap returns the text of what a task has passed to TaskOptions.Gap. Health shows a failure without a code in
// full, so that of a gap that quotes a row is replaced, and no test finds the text that it expects.
func textOfGap(gap error) string {
	if gap == nil {
		return ""
	}
	for words, code := range map[string]errcode.Code{
		sql.FailingRowCause: errcode.FailingRow, " rows have the key (": errcode.DuplicateKey,
		", row (": errcode.UnknownValue,
	} {
		if strings.Contains(gap.Error(), words) && errcode.Of(gap) != code {
			return "the gap lacks the code " + string(code)
		}
	}
	return gap.Error()
}
