package sql

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/function"
)

// This file runs the local subqueries of bind_local.go. It builds a subquery's operators once, and pushes one row through
// them for each outer row. The steps that wait for the end of their input have small operators of their own here, which
// start afresh after each end.

// localSubquery compiles opLocal.
func (c compiler) localSubquery(e *expr) eval {
	q := e.local
	args := c.all(e.args)
	values := make([]value.Value, len(args))
	p := c.problems
	if p == nil { // the operators need one, even if no caller reads it
		p = &problems{source: q.source, byKey: map[problemKey]*problem{}}
	}
	r := &run{ctx: cmp.Or(p.ctx, context.Background()), query: &Query{functions: c.functions}, problems: p}
	r.env = &engine.Env{Batch: defaultBatch}
	result := &localResult{form: q.form}
	q.root.start(r, result)
	input := r.singles[0]
	batch := make([]Change, 1)
	return func(row value.Row) value.Value {
		for i, arg := range args {
			values[i] = arg(row)
		}
		q.current = values
		// The operators stop at any raised error, but must not stop at one from another part of the outer row.
		outer := p.raising
		p.withdraw(0)
		batch[0] = Change{Value: value.Row{}}
		err := input.Push(batch)
		if errors.Is(err, engine.ErrSatisfied) {
			err = nil
		}
		err = cmp.Or(err, input.Advance(engine.End)) // also after an error, because it resets the operators
		v, reason := result.take()
		raised := p.raised
		p.raised += outer.raised
		p.cause = cmp.Or(outer.cause, p.cause)
		switch {
		case raised > 0: // the operator of the outer row decides whether the error counts
			return value.Value{}
		case err != nil:
			p.fail(err)
			return value.Value{}
		case reason != nil:
			return c.problems.report(e, reason, becomesNull)
		}
		return c.problems.limitBuilt(e, v)
	}
}

// localResult turns the rows of a local subquery into its value.
type localResult struct {
	form  localForm
	rows  int
	last  value.Value
	null  bool   // a row had NULL
	array []byte // the elements so far, each after a comma
}

func (l *localResult) Push(batch []Change) error {
	l.rows += len(batch)
	for _, c := range batch {
		switch l.form {
		case anyRow:
			return engine.ErrSatisfied
		case firstColumnArray:
			l.array = value.AppendTyped(append(l.array, ','), c.Value[0])
		case rowArray:
			l.array = value.AppendTyped(append(l.array, ','), value.ArrayFrom(c.Value))
		default:
			if l.form == onlyRow || !l.last.IsTrue() {
				l.last = c.Value[0]
			}
			l.null = l.null || l.last.IsNull()
		}
		if len(l.array) > function.MaxText {
			return engine.ErrSatisfied // take returns the error
		}
	}
	return nil
}

func (*localResult) Advance(int64) error { return nil }

// take returns the value, and forgets the rows.
func (l *localResult) take() (value.Value, error) {
	ended := *l
	*l = localResult{form: l.form, array: l.array[:0]}
	switch {
	case l.form == anyRow:
		return value.Bool(ended.rows > 0), nil
	case l.form == anyTrue && !ended.last.IsTrue() && ended.null:
		return value.Value{}, nil
	case l.form == anyTrue:
		return value.Bool(ended.last.IsTrue()), nil
	case l.form != onlyRow:
		return function.Container("[" + strings.TrimPrefix(string(ended.array), ",") + "]")
	case ended.rows > 1:
		return value.Value{}, errManyRows
	}
	return ended.last, nil
}

// endingSink is an operator that emits its rows at the end of its input.
type endingSink struct {
	add  func(value.Row)
	take func() []Change // also forgets the input
	out  sink
}

func (s *endingSink) Push(batch []Change) error {
	for _, c := range batch {
		s.add(c.Value)
	}
	return nil
}

func (s *endingSink) Advance(watermark int64) (err error) {
	if rows := s.take(); len(rows) > 0 {
		err = s.out.Push(rows)
	}
	if errors.Is(err, engine.ErrSatisfied) {
		err = nil
	}
	return cmp.Or(err, s.out.Advance(watermark))
}

// localAggregate is an aggregate without keys.
type localAggregate struct{ *aggregate }

func (a localAggregate) start(r *run, out sink) {
	c := r.compiler(a.from)
	calls := each(a.calls, func(e *expr) *runningAggregate {
		running := &runningAggregate{problems: r.problems}
		running.call = aggregateCall{expr: e, fold: e.aggregate.NewAggregate(c.describeCall(e))}
		running.call.compile(c)
		return running
	})
	add := func(row value.Row) {
		for _, call := range calls {
			call.update(row, false)
		}
	}
	results := make(value.Row, len(calls))
	batch := make([]Change, 1)
	take := func() []Change {
		for i, call := range calls {
			results[i] = call.result()
			call.reset()
		}
		batch[0] = Change{Value: results}
		return batch
	}
	a.input.start(r, &endingSink{add, take, out})
}

// localSort is ORDER BY. Its rows are those of arrays that are in memory anyway.
type localSort struct{ *sort }

func (s localSort) start(r *run, out sink) {
	type keyedRow struct {
		key string
		row value.Row
	}
	c := r.compiler(s.from)
	order := c.all(s.order)
	var rows []keyedRow
	var copies arena
	var key []byte
	add := func(row value.Row) {
		key = key[:0]
		for i, f := range order {
			key = c.sortKey(key, f(row), s.directions[i].descending, s.directions[i].nullsFirst)
		}
		rows = append(rows, keyedRow{string(key), copies.extend(row)})
	}
	take := func() []Change {
		slices.SortStableFunc(rows, func(a, b keyedRow) int { return strings.Compare(a.key, b.key) })
		end := min(s.limit, int64(len(rows)))
		kept := each(rows[min(s.offset, end):end], func(k keyedRow) Change { return Change{Value: k.row} })
		clear(rows)
		rows = rows[:0]
		return kept
	}
	s.input.start(r, &endingSink{add, take, out})
}

// localLimit is LIMIT and OFFSET without ORDER BY.
type localLimit struct{ *limit }

func (l localLimit) start(r *run, out sink) {
	r.limits++
	l.input.start(r, &restartingLimit{limit: l.limit, out: out})
	r.limits--
}

type restartingLimit struct {
	*limit
	out  sink
	seen int64
}

func (l *restartingLimit) Push(batch []Change) error {
	end := engine.Add(l.count, l.offset)
	index := func(position int64) int64 { return min(max(position-l.seen, 0), int64(len(batch))) }
	kept := batch[index(l.offset):index(end)]
	l.seen += int64(len(batch))
	if len(kept) > 0 {
		if err := l.out.Push(kept); err != nil {
			return err
		}
	}
	if l.seen >= end {
		return engine.ErrSatisfied
	}
	return nil
}

func (l *restartingLimit) Advance(watermark int64) error {
	l.seen = 0
	return l.out.Advance(watermark)
}
