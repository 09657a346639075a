package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// aging is the plan node that lets a materialized view change as time passes. With WHERE at > now() - INTERVAL '1
// hour', a row must leave the view after an hour, although no record arrives then.
//
// The node appends the result of each comparison with now(), called a test, to the row as a column. It finds the time
// at which a result will change by binary search over the wall time. engine.Age stores the row until that time, and
// then retracts it and emits the new version. binder.followClock adds the node.
type aging struct {
	base
	input   node
	now     *column // stands for the wall time in the tests
	tests   []*expr
	columns []*column // of the tests
	uneven  unevenness
	from    []*column
}

// unevenness lists the reasons why a time that is computed from now() can briefly move backwards.
type unevenness struct {
	Months bool `json:"months,omitempty"` // a month before March 30 and 31 is the same day
	Zones  bool `json:"zones,omitempty"`  // clocks are set back
}

// limits describes how a time computed from now() can move backwards. It is monotonic within each aligned interval of
// step milliseconds, and is behind an earlier value for at most lag. Both are 0 if it is always monotonic.
func (u unevenness) limits() (step, lag int64) {
	const quarterHour = value.Hour / 4
	switch {
	case u.Months && u.Zones:
		return quarterHour, 4 * value.Day
	case u.Months:
		// A month before March 28, 29, 30 and 31 can be February 28 each time, so that day repeats for four days.
		return value.Day, 4 * value.Day
	case u.Zones:
		return quarterHour, 3 * value.Hour
	}
	return 0, 0
}

func (a *aging) add(test *expr) *expr {
	result := a.columnFor(test)
	a.tests = append(a.tests, test)
	a.columns = append(a.columns, result)
	return ref(result, test.span)
}

func (a *aging) push(conds []*expr) node {
	below, above := split(conds, a.below)
	a.input = a.input.push(below)
	return filtered(a, above)
}

func (a *aging) follow(b *binder) bool {
	a.input.follow(b)
	// Rows are retracted as time passes, even if the input only adds rows.
	return true
}

func (*aging) bound(*expr, bool) (int64, bool) { return 0, false }

func (a *aging) prune(needed []*column) []*column {
	// No input produces the column now. The operator supplies the time for each evaluation.
	needed = slices.DeleteFunc(withColumns(a.inherited(needed), a.tests...), func(c *column) bool { return c == a.now })
	a.input = exactLayout(a.input)
	a.from = a.input.prune(needed)
	return slices.Concat(a.from, a.columns)
}

func (a *aging) describe(q *Query) (string, []node) {
	return "Follow the clock for " + q.text(", ", a.tests) + "; state: the rows for which that will change",
		[]node{a.input}
}

func (a *aging) start(r *run, out sink) {
	layout := append(slices.Clone(a.from), a.now)
	tests := r.compiler(layout).all(a.tests)
	// The search evaluates the tests at times that never appear in a result, so it must not report their problems.
	probes := r.quietCompiler(layout).all(a.tests)
	timed := make(value.Row, len(layout))
	at := func(test eval, row value.Row, now int64) value.Value {
		timed[copy(timed, row)] = value.Time(now)
		return test(timed)
	}
	var rows arena
	in, tick := engine.Age(r.stateOf(&a.base), engine.Aging[value.Row]{
		Now:   r.task.ctx.Now,
		Codec: value.RowCodec{Width: len(a.from)},
		Equal: slices.Equal[value.Row],
		At: func(row value.Row, now int64) value.Row {
			result := rows.new(len(row) + len(tests))
			copy(result, row)
			for i, test := range tests {
				result[len(row)+i] = at(test, row, now)
			}
			return result
		},
		Next: func(row value.Row, now int64) int64 {
			next := engine.End
			for _, test := range probes {
				current := at(test, row, now)
				changed := func(t int64) bool { return at(test, row, t) != current }
				next = min(next, a.uneven.nextCheck(now, changed))
			}
			return next
		},
	}, out)
	r.task.tickers = append(r.task.tickers, tick)
	// The operator evaluates a test many times for one row, so errors are counted before it, once for each row. Only
	// the operands without now() are counted; the other operands are the same for all rows.
	var operands []*expr
	for _, test := range a.tests {
		ofRow, _ := split(test.args, func(e *expr) bool { return e.only(func(c *column) bool { return c != a.now }) })
		operands = append(operands, ofRow...)
	}
	a.input.start(r, r.countingErrors(a.from, operands, in))
}

// FollowsClock reports whether the plan compares rows with now(), so that its result can change without a record.
func (p *Plan) FollowsClock() bool { return len(nodesOf[*aging](p.root)) > 0 }

// lastWallTime, in the year 2248, ends the search. A test that changes only later is treated as constant.
const lastWallTime = 1 << 43

// nextCheck returns the next time at which a test must be evaluated again, or engine.End for never. changed is false at
// all times between now and the result.
func (u unevenness) nextCheck(now int64, changed func(int64) bool) int64 {
	next := firstChange(now, lastWallTime, changed)
	step, lag := u.limits()
	if step == 0 {
		return next
	}
	// The binary search assumes a single change, so it may miss an earlier change by up to lag. Check again that much
	// earlier.
	if engine.Add(next, -lag) > now && !changed(now-lag) {
		return engine.Add(next, -lag)
	}
	// Near its change, the test may change several times, so check it in each step.
	stepEnd := now - now%step + step
	return min(firstChange(now, stepEnd-1, changed), stepEnd)
}

// firstChange returns the first time in (from, to] from which changed is true, or engine.End.
func firstChange(from, to int64, changed func(int64) bool) int64 {
	if from >= to || !changed(to) {
		return engine.End
	}
	for to-from > 1 {
		if middle := from + (to-from)/2; changed(middle) {
			to = middle
		} else {
			from = middle
		}
	}
	return to
}

func (a *aging) stored() (string, fields) {
	return "aging", fields{
		"input":  &a.input,
		"store":  &a.store,
		"now":    &a.now,
		"tests":  &a.tests,
		"uneven": &a.uneven,
		"from":   &a.from,
	}
}
