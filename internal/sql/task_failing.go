package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

// A view counts the errors that its current rows have raised. An expression raises the same errors for a row and for
// its retraction, and both reach the same task, so the count returns to 0 when the last such row is gone. Operators
// with state evaluate expressions any number of times, so only the places that see each change once count. A live query
// whose result changes does the same.

// countRow counts the errors that a row has just raised.
func (p *problems) countRow(raised int64, retract bool) {
	if p.failing != nil && raised != 0 {
		p.failing.count(raised, retract, p.cause)
	}
}

// countingErrors returns the input of an operator that cannot count the errors of its expressions itself.
func (r *run) countingErrors(layout []*column, exprs []*expr, in sink) sink {
	if r.problems.failing == nil || !r.problems.watches(exprs...) {
		return in
	}
	// The operator reports the problems as bad values, which must not be counted twice.
	c := r.compiler(layout)
	c.problems = &problems{source: r.query.source, persistent: r.problems.persistent, byKey: map[problemKey]*problem{}}
	c.problems.raises = true
	c.problems.failing = r.problems.failing
	fallible, _ := split(exprs, (*expr).mayRaise)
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

// countingResults returns the output of an operator whose rows have the results of aggregates from an index on. In a
// view, a result that has raised an error is a lost value until it is known whether its row is added or retracted.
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

// rowArguments returns what a call of a window function evaluates for each row.
func rowArguments(call *expr) []*expr {
	if !call.isAggregate() {
		return call.args
	}
	filter := call.args[filterArgument]
	args := slices.Delete(slices.Clone(call.args), filterArgument, filterArgument+1)
	return each(args, func(arg *expr) *expr { return apply("case", arg.span, filter, arg, null(arg.span)) })
}

// mayRaiseIn reports whether an expression of n, or of a step below it, may raise an error.
func mayRaiseIn(n node) (found bool) {
	walk(n, func(n node) {
		_, fields := n.stored()
		for _, field := range fields {
			var exprs []*expr
			switch p := field.(type) {
			case *[]*expr:
				exprs = *p
			case *[][]*expr:
				exprs = slices.Concat(*p...)
			case **expr:
				exprs = []*expr{*p}
			}
			found = found || slices.ContainsFunc(exprs, func(e *expr) bool { return e != nil && e.mayRaise() })
		}
	})
	return found
}
