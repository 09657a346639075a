package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
)

// This file adapts GROUP BY to a query that ends. No row is retracted there, and each result is needed once. So
// DISTINCT, lists and percentiles only collect their values, all accumulators can be merged, and the groups can share
// their allocations because they all end together.

// collect changes the description of the aggregate's operator for a query that ends.
func (a *aggregate) collect(r *run, f *aggregator, spec *aggregation) {
	groups := groupArena{aggregator: f}
	spec.New = groups.new
	spec.Lookahead = &groups
	// The operator holds at most one batch of results, so older results can be overwritten.
	var results []arena
	var count int
	spec.ResultWithSets = func(acc *accumulator, sets *engine.Sets) (value.Row, error) {
		if len(results) < r.env.Batch {
			results = append(results, make(arena, len(f.keys)+len(f.calls)))
		}
		f.rows = results[count%r.env.Batch]
		count++
		return f.resultWithSets(acc, sets)
	}
	spec.Merge = func(into, from *accumulator) { f.merge(into, from.slots) }
	if slices.ContainsFunc(a.calls, a.needsSet) {
		f.sets.collecting = f.calls
		f.sharePercentiles()
		spec.Spill = f.spill
	} else {
		a.reduceJoin(r, f, spec)
	}
}

// combineSets puts a combine below the copies that an aggregate with grouping sets makes of its rows. For ROLLUP (a, b),
// the rows are then aggregated once, by a and b, and only the partial results are copied for each set.
func (b *binder) combineSets(a *aggregate) {
	copies, ok := a.input.(*unnest)
	if !ok || len(a.sets) <= 1 || copies.array.op != opConst || !a.mergeable() {
		return
	}
	c := &combine{base: b.base(a.span), input: copies.input, calls: a.calls}
	// A key is NULL in the sets that lack it, which a CASE on the number of the set decides above the combine.
	a.keys = replaceAll(a.keys, func(e *expr) *expr {
		if e.op != opConst && copies.below(e) {
			return c.key(e, false)
		}
		return nil
	})
	a.state = c.addColumn()
	copies.input = c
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
	savedKeys    [store.Lookahead]value.Row
	loaded       int // keeps the compiler from dropping the loads of Prefetch
}

func (g *groupArena) SaveKey(index int) {
	g.savedKeys[index] = append(g.savedKeys[index][:0], g.key...)
}

func (g *groupArena) RestoreKey(index int) { copy(g.key, g.savedKeys[index]) }

// Prefetch has a loop for each pointer that leads to a state, so that no load in a loop waits for another.
func (g *groupArena) Prefetch(accs []*accumulator) {
	loaded := 0
	for _, acc := range accs {
		loaded += len(acc.slots)
	}
	for i := range g.calls {
		for _, acc := range accs {
			loaded += acc.slots[i].Prefetch()
		}
	}
	for i := range g.calls {
		for _, acc := range accs {
			loaded += acc.slots[i].PrefetchParts()
		}
	}
	g.loaded += loaded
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
