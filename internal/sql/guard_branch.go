package sql

import (
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/sql/syntax"
)

// PostgreSQL runs a subquery under a CASE only for the rows that take its branch, so this never divides by zero:
//
//	SELECT CASE WHEN n <> 0 THEN (SELECT sum(id * 6 / o.n) FROM u) END FROM t o
//
// Here the subquery becomes a join, and is computed in advance for every distinct o.n; see domain. This file derives
// the conditions under which the branch is taken, in this case n <> 0, and domain.values filters the outer values by
// them.

// rowExpressions returns the expressions of a SELECT in which a column certainly has its value from a row of FROM. Only
// their conditions can be tested on a second copy of that FROM.
func rowExpressions(sel *syntax.Select) (all []*syntax.Expr) {
	if sel.Where != nil {
		all = append(all, sel.Where)
	}
	if len(sel.GroupBy) > 0 { // a grouping set has NULL for the keys that it lacks
		return all
	}
	for _, item := range sel.Items {
		all = append(all, item.Expr)
	}
	return all
}

// branchesTo returns conditions that are true whenever part, which lies inside one of exprs, is evaluated.
func branchesTo(part *syntax.Expr, exprs []*syntax.Expr) (conds []*syntax.Expr) {
	contains := func(e *syntax.Expr) bool { return hasPart(e, part) }
	i := slices.IndexFunc(exprs, contains)
	if i < 0 {
		return nil
	}
	// Descend towards part, and collect a condition at each CASE on the way.
	for e := exprs[i]; e != part; e = e.Args[i] {
		i = slices.IndexFunc(e.Args, contains)
		// Leaving a condition out keeps the results right. The subquery is then computed for more outer values.
		if cond := takesBranch(e, i); cond != nil && isRepeatable(cond) {
			conds = append(conds, cond)
		}
	}
	return conds
}

func hasPart(e, part *syntax.Expr) bool {
	return e == part || slices.ContainsFunc(e.Args, func(arg *syntax.Expr) bool { return hasPart(arg, part) })
}

// takesBranch returns the condition under which an argument is the result of a CASE, or nil for any other argument.
func takesBranch(e *syntax.Expr, arg int) *syntax.Expr {
	if e.Kind != syntax.Operator || (e.Text != "case" && e.Text != "case of") {
		return nil
	}
	otherwise := len(e.Args) - 1
	// Counting from ELSE works for both forms of CASE, with and without a leading operand.
	isResult := func(i int) bool { return i == otherwise || (i > 0 && (otherwise-i)%2 == 1) }
	if !isResult(arg) {
		return nil
	}
	result := func(taken bool) *syntax.Expr {
		return &syntax.Expr{Span: e.Span, Kind: syntax.Constant, Text: strconv.FormatBool(taken)}
	}

	// The condition is a copy of the CASE up to this branch, with true as this result and false as all others. So it
	// also accounts for the earlier branches.
	cond := *e
	cond.Args = slices.Clone(e.Args[:arg+1])
	for i := range cond.Args {
		if isResult(i) {
			cond.Args[i] = result(i == arg)
		}
	}
	if arg != otherwise {
		cond.Args = append(cond.Args, result(false))
	}
	return &cond
}

// isRepeatable reports whether e has the same value for another copy of its row. It rejects all calls, because the
// syntax does not show whether a call is an aggregate.
func isRepeatable(e *syntax.Expr) bool {
	differs := func(arg *syntax.Expr) bool { return !isRepeatable(arg) }
	return e.Kind != syntax.Call && e.Query == nil && !slices.ContainsFunc(e.Args, differs)
}
