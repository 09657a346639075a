package sqlsuite

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/pgcatalog"
)

// Verdict is how Ottla's answer to a query relates to PostgreSQL's.
type Verdict string

// The verdicts.
const (
	// Equal means the same types and rows, or an error on both sides.
	Equal Verdict = "equal"
	// Refused means an error only in Ottla, or that Ottla cannot hold a table that the query needs.
	Refused Verdict = "refused"
	// Different means other types or rows, rows where PostgreSQL has an error, a panic or a hang.
	Different Verdict = "different"
	// Undetermined means other rows, where SQL allows more than one answer.
	Undetermined Verdict = "undetermined"
)

// Outcome is the verdict on a query.
type Outcome struct {
	Query   Query
	Verdict Verdict
	Detail  string // the error or the difference
	Took    time.Duration
}

// mirror is a table in Ottla, or the reason why it cannot be one.
type mirror struct {
	table   sql.Table
	records []*kgo.Record
	err     error
}

// Compare runs the queries of a recording in Ottla. undetermined has the IDs of further queries with more than one
// right answer, which the recording has not recognized.
func Compare(tb testing.TB, recording *Recording, undetermined ...string) Report {
	tb.Helper()
	selected, err := regexp.Compile(os.Getenv("OTTLA_SQL_MATCH"))
	check(tb, err)
	r := runner{functions: function.NewIndex(), tempDir: tb.TempDir(), timeout: 30 * time.Second}

	report := Report{Name: recording.Name, Others: recording.Others}
	mirrors := make([]*mirror, len(recording.Tables))
	for _, q := range recording.Queries {
		if !selected.MatchString(q.heading() + " " + q.Text) {
			continue
		}
		q.Undetermined = q.Undetermined || slices.Contains(undetermined, q.ID())
		var tables []*mirror
		var lacking error
		for _, i := range q.Tables {
			if mirrors[i] == nil {
				mirrors[i] = r.mirror(tb, recording.Tables[i])
			}
			if mirrors[i].err == nil {
				tables = append(tables, mirrors[i])
			}
			lacking = cmp.Or(lacking, mirrors[i].err)
		}

		start := time.Now()
		got, err := r.run(tb.Context(), q, tables)
		o := Outcome{Query: q, Took: time.Since(start)}
		o.Verdict, o.Detail = judge(q, got, err)
		// Without an error, the name of the table was only that of a column or an alias.
		if lacking != nil && err != nil && o.Verdict != Different {
			o.Verdict = Refused
			o.Detail = "cannot mirror a table: " + firstLine(lacking.Error())
		}
		report.Outcomes = append(report.Outcomes, o)
	}
	return report
}

// mirror checks that Ottla reads the rows of a table back as they are.
func (r runner) mirror(tb testing.TB, t Table) *mirror {
	tb.Helper()
	m := &mirror{}
	m.table, m.records, m.err = t.Mirror()
	if m.err != nil {
		return m
	}
	r.timeout = time.Hour // the size of a table is no fault
	var got Answer
	got, m.err = r.run(tb.Context(), Query{Text: "SELECT * FROM " + pgx.Identifier{t.Name}.Sanitize()}, []*mirror{m})
	if errors.Is(m.err, errFault) {
		tb.Errorf("table %s: %v", t.Name, m.err)
	}
	if m.err == nil && !slices.EqualFunc(got.Rows, t.Rows, slices.Equal) {
		m.err = fmt.Errorf("%s reads back as %s", t.Name, difference(lines(got.Rows, nil), lines(t.Rows, nil)))
	}
	return m
}

func judge(q Query, got Answer, err error) (_ Verdict, detail string) {
	want := q.Answer
	switch {
	case errors.Is(err, errFault):
		return Different, err.Error()
	case err != nil && want.Error != "":
		return Equal, ""
	case err != nil:
		return Refused, firstLine(err.Error())
	case want.Error != "":
		return Different, fmt.Sprintf("no error: got %.200q, want %q",
			lines(got.Rows[:min(2, len(got.Rows))], nil), want.Error)
	}
	var differences []string
	sameTypes := slices.Equal(got.Types, want.Types)
	if !sameTypes {
		differences = append(differences, fmt.Sprintf("types: got %s, want %s", typeNames(got), typeNames(want)))
	}
	gotLines := lines(got.Rows, q.Runs)
	wantLines := lines(want.Rows, q.Runs)
	if !slices.Equal(gotLines, wantLines) {
		differences = append(differences, "rows: "+difference(gotLines, wantLines))
	}
	switch detail = strings.Join(differences, "\n"); {
	case detail == "":
		return Equal, ""
	case q.Undetermined && sameTypes:
		return Undetermined, detail
	}
	return Different, detail
}

func typeNames(a Answer) string {
	names := make([]string, len(a.Types))
	for i, oid := range a.Types {
		names[i] = fmt.Sprint("OID ", oid)
		if t, ok := pgcatalog.TypeOfOID(oid); ok {
			names[i] = t.String()
		}
	}
	return "(" + strings.Join(names, ", ") + ")"
}

// lines returns the text of each row, sorted within each run.
func lines(rows [][]string, runs []int) []string {
	all := make([]string, len(rows))
	for i, row := range rows {
		all[i] = rowText(row)
	}
	rest := all
	for _, length := range runs {
		length = min(length, len(rest))
		slices.Sort(rest[:length])
		rest = rest[length:]
	}
	return all
}

// cellSeparator is not valid UTF-8, so no cell contains it.
const cellSeparator = "\xff"

func rowText(row []string) string { return strings.Join(row, cellSeparator) }

func difference(got, want []string) string {
	i := 0
	for i < len(got) && i < len(want) && got[i] == want[i] {
		i++
	}
	show := func(all []string) string {
		if i >= len(all) {
			return "none"
		}
		return strings.NewReplacer(cellSeparator, " | ", Null, "∅", "\n", `\n`).Replace(all[i])
	}
	return fmt.Sprintf("%d rows, want %d; row %d: got «%.300s», want «%.300s»",
		len(got), len(want), i+1, show(got), show(want))
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}
