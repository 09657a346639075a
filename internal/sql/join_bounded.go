package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// This file builds the operator of a join in a query that ends. join_index.go tells it how to find the partners of a
// row by conditions other than equalities, and join_reduce.go which pairs the step above can do without.

type joining = engine.Joining[value.Row, value.Row, value.Row]

// boundedOperator returns the counterpart of engine.Join. It uses only the sides of its engine.Joining.
func (j *join) boundedOperator(r *run) func(*engine.Env, joining, sink) (sink, sink) {
	return func(env *engine.Env, spec joining, out sink) (sink, sink) {
		sides := [2]engine.BoundedSide[value.Row]{{JoinSide: spec.Left}, {JoinSide: spec.Right}}
		reduced := r.reductions[j]
		lookups := j.lookupsFor(j.conds)
		for side := range sides {
			switch {
			case reduced == nil && j.times[left] != nil && !areNarrow(lookups):
				sides[side].Spans = j.timeSpans(side, sides[side].JoinSide)
			case lookups != nil:
				sides[side].Spans = j.compileSpans(r, side, lookups)
				sides[side].ManySpans = len(lookups) > 1 || lookups[0].hasArrayOn(side)
			}
		}
		if reduced != nil {
			sides[reduced.side].Reduction = &reduced.Reduction
		}
		if reduced != nil && reduced.Summarize != nil {
			sides[reduced.side].Codec = summaryCodec{value.RowCodec{Width: len(j.from[reduced.side]) + 1}}
		}
		return engine.BoundedJoin(env, sides[left], sides[right], j.boundedCombiner(r), out)
	}
}

// boundedCombiner returns a function that overwrites a row with a pair, and tests the conditions. One more value
// follows the columns of the pair: the summary of a reduced row, or NULL.
func (j *join) boundedCombiner(r *run) func(result, a, b *value.Row) bool {
	leftWidth := len(j.from[left])
	width := leftWidth + len(j.from[right])
	matches := r.compiler(slices.Concat(j.from[:]...)).condition(j.conds...)
	return func(result, a, b *value.Row) bool {
		if *result == nil {
			*result = make(value.Row, width, width+1)
		}
		row := *result
		summary := &row[:width+1][width]
		*summary = value.Value{}
		fillSide(row[:leftWidth], a, summary)
		fillSide(row[leftWidth:], b, summary)
		return a == nil || b == nil || matches(row) // ON does not apply to a padded row
	}
}

func fillSide(columns value.Row, from *value.Row, summary *value.Value) {
	if from == nil {
		clear(columns)
	} else if copy(columns, *from) < len(*from) {
		*summary = (*from)[len(columns)]
	}
}
