package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
)

// Queries rely on conditions and joins, called guards here, to keep rows away from an expression that would fail for
// them:
//
//	SELECT x FROM (SELECT id, s::int AS x FROM t) q JOIN u USING (id)
//
// This works in PostgreSQL even if s is not a number in the rows that u does not match, because the cast is evaluated
// after the join. Run as written, it would fail. The rewrites in this file delay or remove such expressions, so that
// they are not evaluated earlier than in PostgreSQL.

// needsGuard reports whether e can fail for ordinary values, as a division or a cast from text can. An overflow needs
// extreme values, and is not worth a slower plan.
func (e *expr) needsGuard() bool {
	return e.find(func(e *expr) bool {
		switch e.op {
		case "/", "%", "div", "mod":
			divisor := e.args[1]
			sign, _ := value.Compare(divisor.val, value.Int(0))
			return divisor.op != opConst || sign == 0
		case opLocal: // whatever is inside, it is also too costly to run for rows that a join drops
			return true
		case opCast, function.ZonedCast:
			from := e.args[0].typ.Kind
			// An implicit cast only warns when it fails. The Kind value.Null is JSON or an untyped field, which may
			// hold any text.
			return !e.implicit && e.typ.Kind != value.Text && (from == value.Text || from == value.Null)
		case opLocalTime, opOnlyValue, function.ParseJSON, function.ParseJSONB, "sqrt", "ln", "log", "log10", "power",
			"^", "asin", "acos", "to_date", "to_timestamp", "to_number", "make_date", "json_array_length",
			"jsonb_array_length":
			return !e.implicit
		}
		return false
	}) != nil
}

// maxDeferredSize limits the expressions that deferProjections copies, which can double at each level of subqueries.
const maxDeferredSize = 256

// deferProjections moves the select list of a subquery in FROM up to the steps that use it, if it needs a guard.
// PostgreSQL merges such a subquery into the enclosing query, whose conditions, joins and CASE then come first.
func deferProjections(place *node) {
	for _, input := range inputsOf(*place) {
		deferProjections(input)
	}
	// The step is now below the lifted projection, and may have another projection as its input.
	for liftProjection(place) {
		place = &(*place).(*project).input //nolint:forcetypeassert // liftProjection has put it there
	}
}

// liftProjection copies the expressions of a projection into the step above it. If that step passes its input's columns
// on, the projection also moves above the step, and the result is true.
func liftProjection(place *node) bool {
	switch n := (*place).(type) {
	case *aggregate:
		// The projections stay below the aggregate. Their columns are no longer used, so pruning removes them.
		for p := guardedProjection(n.input); p != nil && inline(p, n); {
			p = guardedProjection(p.input)
		}
	case *filter, *project, *limit:
		return swapWithInput(place, inputsOf(n)[0])
	case *join:
		for side := range n.inputs {
			// Above an outer join, the expression would also be computed for padded rows, where its result must be
			// NULL.
			isPadded := n.preserved[1-side]
			if !isPadded && swapWithInput(place, &n.inputs[side]) {
				// The join has cached which nodes are on its left side, and one of them may have moved.
				n.leftOwners = nil
				return true
			}
		}
	}
	return false
}

func swapWithInput(place, input *node) bool {
	p := guardedProjection(*input)
	if p == nil || !inline(p, *place) {
		return false
	}
	*input = p.input
	p.input = *place
	*place = p
	return true
}

func guardedProjection(n node) *project {
	if p, ok := n.(*project); ok && slices.ContainsFunc(p.exprs, (*expr).needsGuard) {
		return p
	}
	return nil
}

// inline replaces the columns of p with their expressions in n. It changes nothing and returns false if an expression
// would get too large.
func inline(p *project, n node) bool {
	places := exprsOf(n)
	inlined := each(places, func(e **expr) *expr { return (*e).substitute(p.columns, p.exprs) })
	for i, e := range inlined {
		if e.size > (*places[i]).size && e.size > maxDeferredSize {
			return false
		}
	}
	for i, e := range inlined {
		*places[i] = e
	}
	return true
}

// needsGuardOn reports whether any of these steps of a correlated subquery can fail. PostgreSQL runs the subquery for
// each outer row, and so never evaluates the steps for keys that no outer row has.
func needsGuardOn(spine []*node) bool {
	return slices.ContainsFunc(spine, func(n *node) bool {
		return slices.ContainsFunc(exprsOf(*n), func(e **expr) bool { return (*e).needsGuard() })
	})
}

// guardsOfGroups separates the conditions above an aggregate that must be tested below it, and returns them in terms of
// its input. So, as in PostgreSQL, SELECT sum(6 / n) … GROUP BY n HAVING n > 0 never divides by zero.
func (a *aggregate) guardsOfGroups(conds []*expr) (below, above []*expr) {
	_, isWindowed := a.input.(*window) // a filter between the window and the aggregate would rule out usePanes
	// Without keys, the aggregate has a row even for an empty input, which only a condition above it can remove.
	if isWindowed || len(a.keys) == 0 || !slices.ContainsFunc(a.calls, (*expr).needsGuard) {
		return nil, conds
	}
	keys := a.columns[:len(a.keys)]
	below, above = split(conds, func(e *expr) bool {
		return !e.mayRaise() && e.only(func(c *column) bool { return slices.Contains(keys, c) })
	})
	return substituteAll(below, keys, a.keys), above
}

// withoutUnusedArguments disables the calls of aggregates or window functions whose results are not needed and whose
// arguments may raise an error. Their arguments become NULL. Each call keeps its place and the form of its state.
func withoutUnusedArguments(calls []*expr, results, needed []*column) []*expr {
	calls = slices.Clone(calls)
	for i, call := range calls {
		if slices.Contains(needed, results[i]) || !slices.ContainsFunc(call.args, (*expr).mayRaise) {
			continue
		}
		args := each(call.args, func(arg *expr) *expr {
			// A constant may be a setting of the call, such as a percentile's fraction, and must stay valid.
			if arg.op == opConst {
				return arg
			}
			return typed(null(arg.span), arg.typ)
		})
		if call.isAggregate() {
			args[filterArgument] = boolean(false, call.span)
		}
		calls[i] = call.with(args)
	}
	return calls
}
