package workcheck

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/text/finding"
)

// ConnectorProblems returns the problems of a connector whose status is from a worker's REST interface, except those
// that the nodes have reported. config is nil if it is not known.
func ConnectorProblems(
	s connectstatus.Status, config map[string]string, reported []condition.Entry, now time.Time,
) (problems []finding.Finding) {
	for _, f := range judgeConnector(s, config, now) {
		// One observation cannot show whether a task keeps restarting, so any restart is worth a warning.
		if f.State == condition.Working && f.crashes > 0 && f.Kind != condition.Table {
			const format = "it has restarted after a failure (%d in all); the last error was: %s"
			f = f.with(condition.Degraded, fmt.Sprintf(format, f.crashes, f.lastError), "")
		}
		if problem, ok := f.problem(); ok && !slices.ContainsFunc(reported, f.isReportedAs) {
			problems = append(problems, problem)
		}
	}
	for _, stated := range s.Connector.Details.EarlierDefaults {
		problems = append(problems, finding.Finding{
			Level: finding.Warn,
			What:  "connector " + s.Name + " keeps the default of an earlier release: " + stated,
			Fix:   "remove the property from its config",
		})
	}
	return problems
}

// QueryProblems returns the problems of persistent queries, for a cluster whose nodes report none.
func QueryProblems(queries []session.Query) (problems []finding.Finding) {
	for _, q := range queries {
		if problem, ok := judgeQuery(q).problem(); ok {
			problems = append(problems, problem)
		}
	}
	return problems
}

// OutdatedQueries returns a warning for each persistent query whose stored plan has a fault that is now corrected. The
// nodes do not report these, because the query runs as it always has.
func OutdatedQueries(queries []session.Query) (warnings []finding.Finding) {
	functions := function.NewIndex()
	for _, q := range queries {
		plan, err := sql.DecodePlanWith(q.Plan, functions)
		if err != nil || q.Dropping { // a runner reports a plan that it cannot read
			continue
		}
		faults := plan.CorrectedFaults()
		if len(q.Doubts) > 0 { // the plan does not show collations that it lacks
			faults = append(faults, "it or an input view compares text by its bytes, unlike the captured database")
		}
		if len(faults) == 0 {
			continue
		}
		kind := "materialized view"
		fix := "drop it and create it again"
		if q.Kind == catalog.Insert {
			kind = "query"
			fix += ", with a condition on _offset that skips the rows that it has written"
		}
		warnings = append(warnings, finding.Finding{
			Level: finding.Warn,
			What:  kind + " " + q.Name + " keeps the plan of an earlier release: " + strings.Join(faults, "; "),
			Fix:   fix,
		})
	}
	return warnings
}

// problem returns what a single observation shows. A handover is then only a warning, because it may have just begun.
func (f assessment) problem() (finding.Finding, bool) {
	problem, isProblem := f.Condition()
	problem.Fix = f.Fix // the usual fix refers to `ottla cluster health`, which does not show this part
	if f.grace == handoverGrace {
		problem.Level = finding.Warn
	}
	return problem, isProblem
}

// isReportedAs reports whether a node's part is the same one, and at least as bad as the assessment.
func (f assessment) isReportedAs(p condition.Entry) bool {
	same := p.Kind == f.Kind && (p.Name == f.Name || strings.HasPrefix(p.Name, f.Name+"@"))
	return same && (p.State == condition.Failed || p.State == f.State)
}
