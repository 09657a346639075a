package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// This file keeps a query that ends from building all pairs of a join on an inequality if the step above needs few of
// them. Both of these become a join on b.at < a.at, with about n²/2 pairs:
//
//	SELECT (SELECT count(*) FROM t b WHERE b.at < a.at) FROM t a
//	SELECT * FROM t a, LATERAL (SELECT * FROM t b WHERE b.at < a.at ORDER BY b.at DESC LIMIT 1) x
//
// The step above treats all pairs of a row of a alike, apart from their values of b. So wherever many rows of b match,
// a few can stand for them: for a top-N their first N, and for an aggregate one row that carries the partial state of
// all, its summary. The operator keeps these rows in its index; see engine.Reduction.

// reduction tells a join how to reduce the rows of one side.
type reduction struct {
	engine.Reduction[value.Row]
	side int
}

// maxReducedLimit is the largest top-N for which rows are reduced. The index keeps that many for each subtree.
const maxReducedLimit = 100

// reducibleSide returns the side of the join that has all columns of values, if the other side has all columns of keys.
// It reports false unless the spans of the rows decide which of them match.
func (j *join) reducibleSide(keys, values []*expr) (int, bool) {
	if l := j.lookupFor(j.conds); !l.compares() || l.unused > 0 {
		return 0, false
	}
	// In the join of a subquery, the subquery's own rows are on the left.
	for side := range j.inputs {
		_, otherValues := split(values, j.on(side))
		_, otherKeys := split(keys, j.on(1-side))
		if len(otherValues)+len(otherKeys) == 0 && !j.preserved[side] {
			return side, true
		}
	}
	return 0, false
}

func (r *run) reduceJoin(j *join, by *reduction) {
	if r.reductions == nil {
		r.reductions = map[*join]*reduction{}
	}
	r.reductions[j] = by
}

// joinBelow returns the join whose rows reach n through projections, or nil, and rewrites exprs in terms of these rows.
func joinBelow(n node, exprs []*expr) (*join, []*expr) {
	for {
		p, ok := n.(*project)
		// A projection that can fail must still see all rows.
		if !ok || slices.ContainsFunc(p.pruned, (*expr).needsGuard) {
			j, _ := n.(*join)
			return j, exprs
		}
		exprs = substituteAll(exprs, p.columns, p.exprs)
		// Substitution through nested subqueries can double the size at each level.
		if slices.ContainsFunc(exprs, func(e *expr) bool { return e.size > maxDeferredSize }) {
			return nil, nil
		}
		n = p.input
	}
}

// reduceJoin lets a join below a top-N leave out pairs that cannot be among the first.
func (s *sort) reduceJoin(r *run) {
	if !r.env.Bounded || s.ranking != engine.RowNumber || s.limit > maxReducedLimit {
		return
	}
	j, exprs := joinBelow(s.input, slices.Concat(s.partition, s.order))
	if j == nil {
		return
	}
	order := exprs[len(s.partition):]
	side, ok := j.reducibleSide(exprs[:len(s.partition)], order)
	if !ok {
		return
	}
	by := &reduction{side: side}
	by.Order = r.quietCompiler(j.from[side]).orderKey(order, s.directions)
	by.Limit = int(s.limit)
	r.reduceJoin(j, by)
}

// reduceJoin lets a join below the aggregate replace rows with their summaries, which spec then merges. f is the
// aggregate's aggregator, whose calls must need no sets.
func (a *aggregate) reduceJoin(r *run, f *aggregator, spec *aggregation) {
	j, ok := a.input.(*join)
	if !ok {
		return
	}
	side, ok := j.reducibleSide(a.keys, a.calls)
	if !ok {
		return
	}
	// The join puts the summary after the columns of a pair.
	spec.Add = func(acc *accumulator, c Change, _ *engine.Sets) (int, error) {
		return f.addReduced(acc, c.Value, c.Value[:len(a.from)+1][len(a.from)])
	}
	partial := newAggregator(r, j.from[side], nil, nil, a.calls, nil)
	at := len(j.from[side])
	by := &reduction{side: side}
	by.Summarize = func(rows []value.Row) value.Row {
		acc := partial.empty()
		for _, row := range rows {
			if _, err := partial.addReduced(&acc, row, row[at]); err != nil {
				r.problems.fail(err)
			}
		}
		rows[0][at] = value.Binary(string(partial.appendSlots(nil, acc.slots)))
		return rows[0]
	}
	r.reduceJoin(j, by)
}

// addReduced adds a row to a group or, unless it is NULL, the row's summary.
func (f *aggregator) addReduced(acc *accumulator, row value.Row, summary value.Value) (grown int, err error) {
	if summary.IsNull() {
		return f.add(acc, Change{Value: row}, nil)
	}
	f.summary = slices.Grow(f.summary[:0], len(f.calls))[:len(f.calls)]
	err = f.decodeSlots(summary.S, f.summary)
	return f.merge(acc, f.summary), err
}

// summaryCodec stores rows whose last value is a summary. A row that comes from the input lacks it, and gets NULL.
type summaryCodec struct{ value.RowCodec }

func (c summaryCodec) Append(dst []byte, row value.Row) []byte {
	dst = c.RowCodec.Append(dst, row)
	if len(row) < c.Width {
		dst = value.Append(dst, value.Value{})
	}
	return dst
}
