package sqlsuite

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// Report has the outcomes of the queries of a suite.
type Report struct {
	Name     string
	Outcomes []Outcome
	Others   int // see Recording.Others
}

// With returns the outcomes that have a verdict.
func (r Report) With(v Verdict) []Outcome {
	return slices.DeleteFunc(slices.Clone(r.Outcomes), func(o Outcome) bool { return o.Verdict != v })
}

// Summary returns the counts in one line.
func (r Report) Summary() string {
	equal := r.With(Equal)
	bothFail := 0
	for _, o := range equal {
		if o.Query.Answer.Error != "" {
			bothFail++
		}
	}
	return fmt.Sprintf("%s: %d queries, %d equal (%d%%; %d of them errors), %d refused, %d different, "+
		"%d undetermined; %d other statements", r.Name, len(r.Outcomes), len(equal),
		100*len(equal)/max(len(r.Outcomes), 1), bothFail, len(r.With(Refused)), len(r.With(Different)),
		len(r.With(Undetermined)), r.Others)
}

// Log logs the counts and the most frequent refusals, and writes the file of OTTLA_SQL_REPORTS.
func (r Report) Log(tb testing.TB) {
	tb.Helper()
	const shown = 10
	groups := r.refusals()
	var frequent strings.Builder
	for _, group := range groups[:min(shown, len(groups))] {
		fmt.Fprintf(&frequent, "\n%5d %s", len(group), refusalKind(group[0].Detail))
	}
	tb.Log(r.Summary() + frequent.String())
	if dir := os.Getenv("OTTLA_SQL_REPORTS"); dir != "" {
		check(tb, os.MkdirAll(dir, 0o755))
		check(tb, os.WriteFile(filepath.Join(dir, r.Name+".txt"), []byte(r.String()), 0o644))
	}
}

// Check is Log, and fails the test for each query that is different.
func (r Report) Check(tb testing.TB) {
	tb.Helper()
	r.Log(tb)
	for _, o := range r.With(Different) {
		tb.Error(o)
	}
}

// String returns every query that is not equal, and those that were slow.
func (r Report) String() string {
	var text strings.Builder
	fmt.Fprintln(&text, r.Summary())
	section := func(title string, outcomes []Outcome) {
		fmt.Fprintf(&text, "\n== %s (%d)\n", title, len(outcomes))
		for _, o := range outcomes {
			fmt.Fprintln(&text, o)
		}
	}
	section("different", r.With(Different))
	section("undetermined", r.With(Undetermined))
	for _, group := range r.refusals() {
		section("refused: "+refusalKind(group[0].Detail), group)
	}
	fmt.Fprintln(&text, "\n== slow")
	for _, o := range r.Outcomes {
		if o.Took > time.Second/2 {
			fmt.Fprintf(&text, "%s: %v, in PostgreSQL %v\n", o.Query.heading(), o.Took, o.Query.Took)
		}
	}
	return text.String()
}

func (o Outcome) String() string {
	return fmt.Sprintf("%s %.1000s\n    -> %s",
		o.Query.heading(),
		strings.Join(strings.Fields(o.Query.Text), " "),
		strings.ReplaceAll(o.Detail, "\n", "\n    -> "))
}

func (q Query) heading() string { return fmt.Sprintf("%s:%d %s", q.File, q.Line, q.ID()) }

// refusals returns the refused queries grouped by their messages, with the largest group first.
func (r Report) refusals() [][]Outcome {
	groups := map[string][]Outcome{}
	for _, o := range r.With(Refused) {
		kind := refusalKind(o.Detail)
		groups[kind] = append(groups[kind], o)
	}
	return slices.SortedFunc(maps.Values(groups), func(a, b []Outcome) int {
		return cmp.Or(len(b)-len(a), strings.Compare(a[0].Detail, b[0].Detail))
	})
}

var (
	position = regexp.MustCompile(`line \d+, column \d+: `)
	// particular is a quoted text that is not a plain name.
	particular = regexp.MustCompile(`"\w+"|"(\\.|[^"])*"?`)
	plainName  = regexp.MustCompile(`^"[a-zA-Z_]\w*"$`)
)

// refusalKind returns a message without its position, values and advice.
func refusalKind(message string) string {
	message = particular.ReplaceAllStringFunc(position.ReplaceAllString(message, ""), func(quoted string) string {
		if plainName.MatchString(quoted) || len(quoted) <= len(`"->>"`) {
			return quoted
		}
		return "…"
	})
	message, _, _ = strings.Cut(message, "; ")
	return fmt.Sprintf("%.110s", message)
}
