package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file plans corrections of closed windows. Say a view counts orders by minute, and has written 10 for 12:00. An
// order from 12:00:30 arrives an hour late. Without corrections it is dropped, and the view differs from its SELECT for
// ever. With them, the step has kept the closed window's state, retracts 10 and emits 11.
//
// Every step above must then accept retractions, and the view's topic must be keyed, so that the new row replaces the
// old row. The functions here walk the plan and set these flags; the operators are in package engine.

// defaultCorrections is for how many milliseconds of wall time a closed window of a view can be corrected.
const defaultCorrections = value.Day

// planCorrections lets late rows correct the closed windows of a view, unless its records must be appended. It
// runs after follow, which has planned final results.
func (q *Query) planCorrections(b *binder, s syntax.Statement, outputs []output) {
	setsRecord := slices.ContainsFunc(outputs, func(o output) bool { return isRecordColumn(o.name) })
	// A topic with retention, or whose keys or timestamps the query sets itself, is append-only, and cannot replace a
	// row.
	appends := s.Kind != syntax.CreateView || (!q.Retracts && (q.Settings.Retention > 0 || setsRecord))
	keep := q.Settings.corrections
	switch {
	case q.options.Corrections > 0:
		b.failAs(sqlstate.InvalidParameterValue, s.Name.Span,
			"--corrections applies only to SELECT; a materialized view has the option corrections")
		return
	case keep > 0 && appends:
		b.failAs(sqlstate.InvalidParameterValue, s.Name.Span,
			"the option corrections needs a view that is keyed by its rows: "+
				"remove the option retention, and the columns _key and _timestamp")
		return
	case keep == 0 || appends:
		return
	case keep < 0: // the option is not set
		keep = defaultCorrections
	}
	if correct(q.root, keep) {
		q.Retracts = true
	}
}

func (q *Query) correctsLiveRows() bool { return q.options.Follow && q.options.Corrections > 0 }

// planLiveCorrections is planCorrections for a SELECT with --follow.
func (q *Query) planLiveCorrections() {
	q.Retracts = correct(q.root, q.options.Corrections.Milliseconds()) || q.Retracts
	for _, a := range nodesOf[*aggregate](q.root) {
		// Only the plan of a view merges a session into one row; see groupsBySession. Here its rows are retracted one
		// by one.
		if a.groupsBySession() {
			a.retracts = true
		}
	}
}

// correct enables corrections in n and below it, and reports whether they make n retract rows. It does not
// descend below a step that cannot take retractions, so the windows there keep their final results.
func correct(n node, keep int64) (retracts bool) {
	switch n := n.(type) {
	case *filter, *project, *unnest, *union, *over, *aging, *repeat, *valuesList:
		for _, input := range inputsOf(n) {
			retracts = correct(*input, keep) || retracts
		}
		return retracts
	case *window:
		n.correction = engine.Correction{Keep: keep, Counted: true}
		// A late row can extend or merge sessions, so they always retract. They take no retractions themselves, so
		// their input is not visited.
		return n.session || correct(n.input, keep)
	case *aggregate:
		return n.correct(keep)
	case *sort:
		return n.correct(keep)
	case *join:
		return n.correct(keep)
	}
	return false
}

func (a *aggregate) correct(keep int64) bool {
	changes := correct(a.input, keep)
	if changes && !a.groupsBySession() {
		a.retracts = true
	}
	// An aggregate that does not group by a window never closes its groups, so there is nothing to reopen.
	if a.updating {
		return changes
	}
	// Counted makes the step add its late rows to the query's count of corrections. Only the lowest corrected step does
	// so, or one row would count several times.
	a.correction = engine.Correction{Keep: keep, Counted: !changes}
	return changes || a.retracts || len(a.calls) > 0 // a late row can only add a row to DISTINCT
}

// groupsBySession reports whether each group is exactly one session, whose rows the window step merges into one row. A
// correction retracts that row as a whole, which deletes the group, so the aggregate functions need not support
// retractions.
func (a *aggregate) groupsBySession() bool {
	w := a.panedWindow()
	if w == nil || !w.session || a.updating {
		return false
	}
	notGrouped := func(e *expr) bool { return !slices.ContainsFunc(a.keys, e.equal) }
	splitsSession := func(e *expr) bool {
		ofWindow := e.only(func(c *column) bool { return c.owner == w.id })
		return !ofWindow && !slices.ContainsFunc(w.keys, e.equal)
	}
	return !slices.ContainsFunc(w.keys, notGrouped) && !slices.ContainsFunc(a.keys, splitsSession)
}

func (s *sort) correct(keep int64) bool {
	// With ORDER BY window_end, the order of the records is the result, and a correction would arrive out of order.
	if s.byWindow {
		return false
	}
	changes := correct(s.input, keep)
	s.retracts = s.retracts || changes
	if !s.updating {
		s.correction = engine.Correction{Keep: keep, Counted: !changes}
	}
	// A late row can displace a row or change its rank, even if the input only adds rows.
	return true
}

func (j *join) correct(keep int64) (retracts bool) {
	outer := j.preserved != [2]bool{}
	// An interval join takes no retractions, so the windows below it keep their final results.
	if !j.windowed && !j.unbounded {
		return false
	}
	for side, input := range j.inputs {
		if correct(input, keep) {
			j.retracts[side] = true
			retracts = true
		}
	}
	if j.windowed {
		j.correction = engine.Correction{Keep: keep, Counted: !retracts}
	}
	j.updating = j.updating || (j.unbounded && retracts)
	return retracts || outer // a late partner replaces an unmatched row
}

// correctedOperator is engine.Join for a join on windows that are corrected.
func (j *join) correctedOperator(
	env *engine.Env, spec engine.Joining[value.Row, value.Row, value.Row], out sink,
) (leftSink, rightSink sink) {
	return engine.CorrectedJoin(env, spec, j.correction, out)
}

// describeCorrection returns the clause of EXPLAIN for a step's closed windows.
func describeCorrection(c engine.Correction) string {
	if c.Keep == 0 {
		return ""
	}
	return "; late rows correct it for " + interval(c.Keep)
}

// readsView reports whether the rows of n come from the topic of a materialized view, with no stateful step in between.
// Such rows have event times like any other records.
func readsView(n node) bool {
	switch n := n.(type) {
	case *latest:
		return n.ofView
	case *filter, *project, *unnest:
		return readsView(*inputsOf(n)[0])
	}
	return false
}
