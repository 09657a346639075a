package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

// Say the view SELECT id, 6 / n FROM t meets a row with n = 0. If it stopped, it would never read the update that
// corrects the row. So it writes NULL, goes on, and counts the error; while the count is above 0, the view is reported
// as failed. The row's retraction raises the same error in the same task, and is subtracted, so the view recovers when
// the last such row is gone. A live query whose result changes does the same.
//
// Each change must be counted exactly once, but stateful operators evaluate an expression any number of times. This
// file has the sinks that count before or after such operators.

// countRow adds the errors that a row has just raised to the count, or subtracts them for a retraction.
func (p *problems) countRow(raised int64, retract bool) {
	if p.failing != nil && raised != 0 {
		p.failing.count(raised, retract, p.cause)
	}
}

// reportForGood is report for a problem that belongs to no single row, such as two values that min cannot order. No
// retraction would raise it again, so it counts until the view is created again.
func (p *problems) reportForGood(e *expr, reason error, outcome string, values ...value.Value) {
	if p == nil {
		return
	}
	mark := p.raised
	p.report(e, reason, outcome, values...)
	if p.failing != nil && p.raised != mark {
		p.countRow(1, false)
		p.raised = mark // the operator must not count it as the error of its current row
	}
}

// countingErrors wraps in, the input of a stateful operator. The wrapper evaluates the operator's expressions once for
// each change, only to count their errors.
func (r *run) countingErrors(layout []*column, exprs []*expr, in sink) sink {
	// Without failing, errors end the query or are only warnings, so there is nothing to count.
	if r.problems.failing == nil || !r.problems.mayRaiseAny(exprs...) {
		return in
	}
	// The wrapper has its own problems, because the operator reports the same values as warnings, which must not be
	// counted twice.
	c := r.compiler(layout)
	c.problems = &problems{source: r.query.source, persistent: r.problems.persistent, byKey: map[problemKey]*problem{}}
	c.problems.raises = true
	c.problems.checked = r.problems.checked
	c.problems.failing = r.problems.failing
	fallible, _ := split(exprs, (*expr).mayFail)
	return &errorCounter{sink: in, problems: c.problems, exprs: c.all(fallible)}
}

type errorCounter struct {
	sink
	problems *problems
	exprs    []eval
}

func (e *errorCounter) Push(batch []Change) error {
	for _, c := range batch {
		mark := e.problems.raised
		for _, f := range e.exprs {
			f(c.Value)
		}
		e.problems.countRow(e.problems.raised-mark, c.Retract)
	}
	return e.sink.Push(batch)
}

// countingResults wraps the output of an operator whose rows have the results of aggregates from the index first on. A
// result that has failed, such as a sum that overflows, arrives as a marker (see lost). Only here is it known whether
// the row is added or retracted, so the wrapper counts the error, and replaces the marker with NULL.
func (r *run) countingResults(first int, out sink) sink {
	if r.problems.failing == nil {
		return out
	}
	return &resultCounter{sink: out, failing: r.problems.failing, first: first}
}

type resultCounter struct {
	sink
	failing *failingRows
	first   int
}

func (r *resultCounter) Push(batch []Change) error {
	for i, c := range batch {
		for column := r.first; column < len(c.Value); column++ {
			v := c.Value[column]
			if !isLost(v) {
				continue
			}
			r.failing.count(1, c.Retract, sqlstate.Errorf(sqlstate.DataException, "%s", v.S[len(lostPrefix):]))
			batch[i].Value = slices.Clone(batch[i].Value) // the operator may keep the row
			batch[i].Value[column] = value.Value{}
		}
	}
	return r.sink.Push(batch)
}

// rowArguments returns the expressions that a window function evaluates for each row. An aggregate evaluates its
// arguments only where its FILTER is true.
func rowArguments(call *expr) []*expr {
	if !call.isAggregate() {
		return call.args
	}
	filter := call.args[filterArgument]
	args := slices.Delete(slices.Clone(call.args), filterArgument, filterArgument+1)
	return each(args, func(arg *expr) *expr { return apply("case", arg.span, filter, arg, null(arg.span)) })
}
