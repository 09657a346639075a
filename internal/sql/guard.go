package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
)

// A query relies on its conditions and joins to keep rows from an expression that would fail for them. This file keeps
// the planner from evaluating such an expression earlier than PostgreSQL does.

// needsGuard reports whether e fails for ordinary values, and not only for extreme ones. Only that is worth a slower
// plan.
func (e *expr) needsGuard() bool {
	return e.find(func(e *expr) bool {
		switch e.op {
		case "/", "%", "div", "mod":
			divisor := e.args[1]
			sign, _ := value.Compare(divisor.val, value.Int(0))
			return divisor.op != opConst || sign == 0
		case opCast, function.ZonedCast:
			from := e.args[0].typ.Kind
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

// deferProjections computes the select list of a subquery in FROM where it is used, if that needs a guard. PostgreSQL
// merges such a subquery into the query around it, whose conditions, joins and CASE then come first.
func deferProjections(place *node) {
	for _, input := range inputsOf(*place) {
		deferProjections(input)
	}
	for liftProjection(place) {
		place = &(*place).(*project).input //nolint:forcetypeassert // liftProjection has put it there
	}
}

// liftProjection makes a step compute for itself what it takes from a projection below it. If the step passes other
// columns on, the two change places, and the result is true.
func liftProjection(place *node) bool {
	switch n := (*place).(type) {
	case *aggregate:
		for p := guardedProjection(n.input); p != nil && inline(p, n); {
			p = guardedProjection(p.input)
		}
	case *filter, *project, *limit:
		return swapWithInput(place, inputsOf(n)[0])
	case *join:
		for side := range n.inputs {
			isPadded := n.outer[1-side]
			if !isPadded && swapWithInput(place, &n.inputs[side]) {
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

// inline replaces the columns of a projection in the expressions of n, unless those would get too large.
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

// needsGuardOn reports whether a step on the spine of a correlated subquery needs the guard of the correlation:
// PostgreSQL runs the subquery for each outer row, and so never sees the rows of other keys.
func needsGuardOn(spine []*node) bool {
	return slices.ContainsFunc(spine, func(n *node) bool {
		return slices.ContainsFunc(exprsOf(*n), func(e **expr) bool { return (*e).needsGuard() })
	})
}

// guardsOfGroups separates the conditions above an aggregate that must be tested below it, and returns them in terms
// of its input. As in PostgreSQL, the rows of a group that its keys exclude raise no error.
func (a *aggregate) guardsOfGroups(conds []*expr) (below, above []*expr) {
	_, isWindowed := a.input.(*window) // its panes need to be directly below
	if isWindowed || len(a.keys) == 0 || !slices.ContainsFunc(a.calls, (*expr).needsGuard) {
		return nil, conds
	}
	keys := a.columns[:len(a.keys)]
	below, above = split(conds, func(e *expr) bool {
		return !e.mayRaise() && e.only(func(c *column) bool { return slices.Contains(keys, c) })
	})
	return substituteAll(below, keys, a.keys), above
}

// withoutUnusedArguments returns the calls of aggregates or window functions, of which those that are not needed no
// longer evaluate arguments that may raise an error. Each call keeps its place and the form of its state.
func withoutUnusedArguments(calls []*expr, results, needed []*column) []*expr {
	calls = slices.Clone(calls)
	for i, call := range calls {
		if slices.Contains(needed, results[i]) || !slices.ContainsFunc(call.args, (*expr).mayRaise) {
			continue
		}
		args := each(call.args, func(arg *expr) *expr {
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
