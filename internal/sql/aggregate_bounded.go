package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// This file adapts GROUP BY to a query that ends. No row is retracted there, and each result is needed once. So
// DISTINCT, lists and percentiles only collect their values, all accumulators can be merged, and the groups can share
// their allocations because they all end together.

// collect changes the description of the aggregate's operator for a query that ends.
func (a *aggregate) collect(r *run, f *aggregator, spec *aggregation) {
	groups := groupArena{aggregator: f}
	spec.New = groups.new
	spec.Merge = func(into, from *accumulator) { f.merge(into, from.slots) }
	if slices.ContainsFunc(a.calls, a.needsSet) {
		f.sets.collecting = f.calls
		f.sharePercentiles()
		spec.ResultWithSets = f.resultWithSets
		spec.Spill = f.spill
	} else {
		a.reduceJoin(r, f, spec)
	}
}

// sharePercentiles lets several percentiles of one argument, such as p50, p95 and p99, collect its values only once.
func (f *aggregator) sharePercentiles() {
	// The first argument is the fraction. If it is NULL, the call skips all rows.
	hasFraction := func(call aggregateCall) bool { return !call.args[0].val.IsNull() }
	for i, call := range f.calls {
		for _, first := range f.calls[:i] {
			if first.op == call.op && hasFraction(call) && hasFraction(first) &&
				slices.EqualFunc(call.args[1:], first.args[1:], (*expr).equal) && call.fold.ShareValues(first.fold) {
				break
			}
		}
	}
}

func (f *aggregator) spill(acc *accumulator, sets *engine.Sets) error {
	f.sets.use(sets)
	for i := range acc.slots {
		f.sets.call = i
		f.folds[i].Spill(&acc.slots[i], &f.sets)
	}
	return f.sets.err
}

// groupArena allocates accumulators in chunks.
type groupArena struct {
	*aggregator
	accumulators []accumulator
	slots        []slot
	keys         strings.Builder
	chunk        int // the groups of the last chunk; it doubles, so that a few groups take little memory
}

// new is aggregator.empty.
func (g *groupArena) new(value.Row) *accumulator {
	const maxChunk = 128
	width := len(g.calls)
	g.buf = value.RowCodec{}.Append(g.buf[:0], g.key)
	if len(g.accumulators) == 0 {
		g.chunk = min(max(2*g.chunk, 1), maxChunk)
		g.accumulators = make([]accumulator, g.chunk)
		g.slots = make([]slot, g.chunk*width)
	}
	if g.keys.Cap()-g.keys.Len() < len(g.buf) {
		g.keys = strings.Builder{}
		g.keys.Grow(max(len(g.buf), g.chunk*min(len(g.buf), maxChunk)))
	}
	start := g.keys.Len()
	g.keys.Write(g.buf)

	acc := &g.accumulators[0]
	*acc = accumulator{g.keys.String()[start:], g.slots[:width:width]}
	g.accumulators = g.accumulators[1:]
	g.slots = g.slots[width:]
	return acc
}
