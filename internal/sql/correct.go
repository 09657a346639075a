package sql

import (
	"slices"
	"strings"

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
//
// Joins by time are corrected in the same way. A late row only adds pairs to an inner join, so that is corrected even
// where no row may be retracted.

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
	isStated := keep >= 0
	if !isStated {
		keep = defaultCorrections
	}
	switch {
	case q.options.Corrections > 0:
		b.failAs(sqlstate.InvalidParameterValue, s.Name.Span,
			"--corrections applies only to SELECT; a materialized view has the option corrections")
	case keep == 0:
	case !appends:
		q.Retracts = correct(q.root, keep) || q.Retracts
	case !correctInnerJoins(q.root, keep) && isStated:
		b.failAs(sqlstate.InvalidParameterValue, s.Name.Span,
			"the option corrections needs a view that is keyed by its rows: "+
				"remove the option retention, and the columns _key and _timestamp")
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

// correct enables corrections in n and below it, and reports whether they make n retract rows. Below a step
// that cannot take retractions, windows keep their final results.
func correct(n node, keep int64) (retracts bool) {
	switch n := n.(type) {
	case *filter, *project, *unnest, *union, *over, *aging, *repeat, *valuesList:
		for _, input := range inputsOf(n) {
			retracts = correct(*input, keep) || retracts
		}
		return retracts
	case *window:
		n.correction = engine.Correction{Keep: keep, Counted: true}
		if !n.session {
			return correct(n.input, keep)
		}
		// A late row can extend or merge sessions, so they always retract. They take no retractions themselves.
		correctInnerJoins(n.input, keep)
		return true
	case *aggregate:
		return n.correct(keep)
	case *sort:
		return n.correct(keep)
	case *join:
		return n.correct(keep)
	case *temporalJoin:
		return n.correct(keep)
	}
	return false
}

// correctInnerJoins enables the corrections in n and below it that retract no row, and reports whether there are any.
func correctInnerJoins(n node, keep int64) (found bool) {
	for _, j := range nodesOf[*join](n) {
		if j.isInner() && !j.unbounded {
			j.correction = engine.Correction{Keep: keep, Counted: true}
			j.correctsByTime = !j.windowed
			found = true
		}
	}
	return found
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
		correctInnerJoins(s.input, keep)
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
	for side, input := range j.inputs {
		if correct(input, keep) {
			j.retracts[side] = true
			retracts = true
		}
	}
	if !j.unbounded {
		j.correction = engine.Correction{Keep: keep, Counted: !retracts}
		j.correctsByTime = !j.windowed
	}
	j.updating = j.updating || (j.unbounded && retracts)
	return retracts || outer // a late partner replaces an unmatched row
}

func (j *temporalJoin) correct(keep int64) bool {
	j.retracts[left] = correct(j.inputs[left], keep) || j.retracts[left]
	correctInnerJoins(j.inputs[right], keep) // a version cannot be retracted
	j.correction = engine.Correction{Keep: keep, Counted: true}
	j.correctsByTime = true
	return true // a late version replaces the results of an earlier one
}

// changesInOneTask reports whether n is a corrected join by time in which one task emits all changes of a result row.
// That holds if the rows that decide the task never change. The view then needs no keyOwner, which would keep a copy of
// each row for ever.
func changesInOneTask(n node) bool {
	switch n := n.(type) {
	case *filter, *project:
		return changesInOneTask(*inputsOf(n)[0])
	case *join:
		return n.correctsByTime && n.retracts == [2]bool{}
	case *temporalJoin:
		return n.correctsByTime && n.fixedInput() != nil
	}
	return false
}

// fixedInput returns the input at the bottom of a chain of temporal joins, if its rows never change, and they alone
// decide the keys and the times of all these joins. Otherwise it returns nil.
func (j *temporalJoin) fixedInput() node {
	if !j.retracts[left] {
		return j.inputs[left]
	}
	below, isChain := j.inputs[left].(*temporalJoin)
	if !isChain {
		return nil
	}
	input := below.fixedInput()
	if input == nil {
		return nil
	}
	owners := ownersIn(input)
	changes := func(e *expr) bool { return !e.only(func(c *column) bool { return owners[c.owner] }) }
	if changes(j.times[left]) || slices.ContainsFunc(j.keys[left], changes) {
		return nil
	}
	return input
}

// correctedOperator is engine.Join for a join with corrections.
func (j *join) correctedOperator(
	env *engine.Env, spec engine.Joining[value.Row, value.Row, value.Row], out sink,
) (leftSink, rightSink sink) {
	if j.correctsByTime {
		return engine.CorrectedIntervalJoin(env, spec, j.correction, out)
	}
	return engine.CorrectedJoin(env, spec, j.correction, out)
}

// missesLateMatches reports whether a stored plan has a join by time without the corrections that planCorrections would
// give it. The plan does not store the options, so their names in its text count.
func (p *Plan) missesLateMatches() bool {
	text := strings.ToLower(p.source)
	if strings.Contains(text, "corrections") {
		return false
	}
	setsRecord := slices.ContainsFunc(p.output.Columns, func(c TableColumn) bool { return isRecordColumn(c.Name) })
	appends := strings.HasPrefix(text, "insert") || strings.Contains(text, "retention") || setsRecord
	return hasFinalJoin(p.root, p.output.Keyed || !appends)
}

// hasFinalJoin reports whether n or a node below it is a join by time that could have corrections, and has none.
// mayRetract means that the steps above n could take retractions.
func hasFinalJoin(n node, mayRetract bool) (found bool) {
	switch n := n.(type) {
	case *join:
		found = n.times[left] != nil && n.correction.Keep == 0 && (mayRetract || n.isInner())
	case *temporalJoin:
		found = n.correction.Keep == 0 && mayRetract
		return found || hasFinalJoin(n.inputs[left], mayRetract) || hasFinalJoin(n.inputs[right], false)
	case *window:
		mayRetract = mayRetract && !n.session
	case *sort:
		mayRetract = mayRetract && (n.updating || n.correction.Keep > 0)
	}
	return found || slices.ContainsFunc(inputsOf(n), func(input *node) bool { return hasFinalJoin(*input, mayRetract) })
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
