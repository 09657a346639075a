package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/function"
)

// aggregate is the plan node of GROUP BY, or of DISTINCT if it has no calls. In SELECT k, sum(x) FROM t GROUP BY k, the
// key is k and the call is sum(x). The node configures engine.Aggregate, which keeps an accumulator for each group.
//
// A live query never reaches the end of its input, so follow decides when a group is emitted. With a key such as
// window_end, the group is held until the watermark closes its window. Otherwise each result is emitted at once, and is
// retracted and replaced when another row changes it.
type aggregate struct {
	base
	input       node
	keys, calls []*expr
	columns     []*column // of the keys, then of the calls
	stars       []bool    // of DISTINCT: the keys that are whole records
	state       *column   // set if a combine node below has pre-aggregated the rows into this column

	// sets has, for each grouping set of the query's GROUP BY, the indexes of its keys. Only the planner uses it.
	sets [][]int
	// callIndex finds the calls while they are bound.
	callIndex exprIndex

	closing  closing // empty unless the query is live and groups by a window
	updating bool    // results are emitted at once, and retracted when they change
	retracts bool    // the input has retractions
	from     []*column
}

func (a *aggregate) push(conds []*expr) node {
	// HAVING normally stays above the node. Only a condition on the keys that may prevent an error moves below it, such
	// as n > 0 for sum(6 / n).
	below, above := a.guardsOfGroups(conds)
	a.input = a.input.push(below)
	return filtered(a, above)
}

func (a *aggregate) follow(b *binder) bool {
	a.retracts = a.input.follow(b)
	a.closing = findClosing(a.input, a.keys)
	a.updating = len(a.closing) == 0
	// DISTINCT over an input without retractions emits each row once, and never takes it back.
	return a.updating && (a.retracts || len(a.calls) > 0)
}

func (a *aggregate) bound(e *expr, _ bool) (int64, bool) {
	// A result is held until its group closes, so only the keys that close groups stay near the watermark.
	if i := slices.Index(a.columns[:len(a.keys)], e.col); i >= 0 {
		return a.closing.bound(a.keys[i])
	}
	return 0, false
}

func (a *aggregate) prune(results []*column) []*column {
	a.calls = withoutUnusedArguments(a.calls, a.columns[len(a.keys):], results)
	needed := withColumns(nil, slices.Concat(a.keys, a.closing.exprs())...)
	if a.state != nil {
		// The combine node below evaluates the arguments, so the unused arguments must be removed there too.
		for _, c := range nodesOf[*combine](a.input) {
			if slices.Contains(c.columns, a.state) {
				c.calls = a.calls
			}
		}
		needed = append(needed, a.state)
	} else {
		needed = withColumns(needed, a.calls...)
	}
	a.from = a.input.prune(needed)
	return a.columns
}

func (a *aggregate) describe(q *Query) (string, []node) {
	text := "Aggregate " + q.text(", ", a.calls)
	held := "one row"
	switch {
	case len(a.calls) == 0:
		text = "Distinct " + q.text(", ", a.keys)
		held = "one row for each group"
	case len(a.keys) > 0:
		text = text + " by " + q.text(", ", a.keys)
		held = "one row for each group"
	}
	if slices.ContainsFunc(a.calls, a.needsSet) {
		held += ", and each distinct value"
	}
	text += describeCorrection(a.correction)
	return text + q.state(held, held+", until the window closes", !a.updating), []node{a.input}
}

// needsSet reports whether a call must remember all its values. count(DISTINCT x) needs them to recognize duplicates,
// min(x) to find the next minimum when the current minimum is retracted, and lists and percentiles to compute their
// results.
func (a *aggregate) needsSet(e *expr) bool {
	call := compiler{}.describeCall(e)
	call.Retracts = a.retracts
	return e.aggregate.NewAggregate(call).NeedsSets()
}

type aggregation = engine.Aggregation[value.Row, *accumulator, value.Row]

func (a *aggregate) start(r *run, out sink) {
	out, started := r.copyable(a, a.span, len(a.columns), out)
	defer started()
	f := newAggregator(r, a.from, a.keys, a.stars, a.calls, a.needsSet)
	spec := aggregation{
		Key:    f.appendKey,
		New:    func(value.Row) *accumulator { return new(f.empty()) },
		Add:    f.add,
		Result: f.result,
		Equal:  slices.Equal[value.Row],
		Codec:  f,
		Size:   (*accumulator).size,
	}
	// The sets of values are stored outside the accumulators, so merging two accumulators would not merge their sets.
	if !a.retracts && !slices.ContainsFunc(a.calls, a.needsSet) {
		spec.Merge = func(into, from *accumulator) { f.merge(into, from.slots) }
	}
	if slices.ContainsFunc(f.folds, (*function.Aggregate).ReadsSets) {
		spec.ResultWithSets = f.resultWithSets
	}
	if r.env.Bounded {
		a.collect(r, f, &spec)
	}
	// Above a combine node, each input row carries the encoded partial state of many rows, which is merged into its
	// group.
	if a.state != nil {
		at := slices.Index(a.from, a.state)
		slots := make([]slot, len(a.calls))
		spec.Add = func(acc *accumulator, c Change, _ *engine.Sets) (int, error) {
			// The combine has counted the errors of the arguments. Its partial states are never retracted.
			f.problems.countRow(f.raisedByKey, false)
			// A combine sends an empty state only to extend a session to the time of its last row.
			if c.Value[at].S == "" {
				return 0, nil
			}
			err := f.decodeSlots(c.Value[at].S, slots)
			return f.merge(acc, slots), err
		}
	}
	if !a.updating {
		spec.Closes = a.closing.compile(r, a.from)
		spec.Correction = a.correction
		r.env.OnLate = r.lateRows("aggregate", stepInput{a, 0}, a.state, a.calls)
	}
	if len(a.keys) == 0 { // without GROUP BY, an empty input has one result row too
		spec.Empty = func() value.Row { return f.result(spec.New(nil)) }
	}
	// A result can fail, as when a sum overflows. A view counts that error until the result is retracted.
	if len(a.calls) > 0 {
		out = r.countingResults(len(a.keys), out)
	}
	// Starting the input appends its scans to r.inputs. Among scans of equal length, run.readAll starts with the scan
	// that has the most aggregates above it.
	scans := len(r.inputs)
	a.input.start(r, engine.Aggregate(r.stateOf(&a.base), spec, out))
	for _, in := range r.inputs[scans:] {
		in.aggregated++
	}
}

func (a *aggregate) stored() (string, fields) {
	return "aggregate", fields{
		"input":      &a.input,
		"store":      &a.store,
		"keys":       &a.keys,
		"stars":      &a.stars,
		"calls":      &a.calls,
		"state":      &a.state,
		"closing":    &a.closing,
		"updating":   &a.updating,
		"retracts":   &a.retracts,
		"from":       &a.from,
		"correction": &a.correction,
	}
}
