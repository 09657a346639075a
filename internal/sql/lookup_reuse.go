package sql

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/sql/syntax"
)

// An application may run the prepared statement SELECT * FROM orders WHERE id = $1 thousands of times, and planning
// takes longer than the index lookup. So the plan of such a simple statement is reused: Reopen overwrites the constants
// that stand for its parameters. Other plans cannot be reused, because the planner folds parameters and now() into
// other constants, as in $1 + 1, and makes decisions by their values.

// isSimpleLookup reports whether a statement selects columns of one table, and compares only columns with parameters.
func isSimpleLookup(s syntax.Statement) bool {
	q := s.Query
	sel := q.Select
	if s.Kind != syntax.SelectStatement || sel == nil || sel.From == nil || sel.Where == nil {
		return false
	}
	isComputed := func(it syntax.Item) bool { return it.Expr.Kind != syntax.Star && !isName(it.Expr) }
	switch {
	case q.With != nil, q.OrderBy != nil, q.Offset != nil, q.Limit != nil && q.Limit.Kind != syntax.Number:
		return false
	case sel.Distinct, sel.DistinctOn != nil, sel.GroupBy != nil, sel.Having != nil:
		return false
	}
	return sel.From.Kind == syntax.Topic && !slices.ContainsFunc(sel.Items, isComputed) && comparesParams(sel.Where)
}

func isName(e *syntax.Expr) bool {
	return e.Kind == syntax.Column || (e.Kind == syntax.Member && isName(e.Args[0]))
}

func comparesParams(e *syntax.Expr) bool {
	switch {
	case e.Kind != syntax.Operator:
		return false
	case e.Text == "and":
		return !slices.ContainsFunc(e.Args, func(arg *syntax.Expr) bool { return !comparesParams(arg) })
	case slices.Contains([]string{"=", "<", "<=", ">", ">="}, e.Text):
		return isName(e.Args[0]) && e.Args[1].Kind == syntax.Param
	}
	return false
}

// replaceableParams returns the constants that stand for the parameters in a finished plan. It returns nil unless the
// plan stays correct whatever their values are.
func (q *Query) replaceableParams(s syntax.Statement, bound []*expr) []*expr {
	if len(q.scans) != 1 || !q.scans[0].isLookup() || !isSimpleLookup(s) {
		return nil
	}
	conds := q.scans[0].keyed.latest.conds
	for _, param := range bound {
		// The plan must still contain this very constant. A conversion, such as the padding of a char, may have
		// replaced it.
		isOperand := func(e *expr) bool { return slices.Contains(e.args, param) }
		if isJSONName(param.typ) { // comparedAsJSON decides by its value
			return nil
		}
		// A parameter that is still a literal has no type to which Reopen could convert the next value.
		if param.isLiteral() || !slices.ContainsFunc(conds, isOperand) {
			return nil
		}
	}
	return bound
}

// Reusable reports whether Reopen can make the query run again.
func (q *Query) Reusable() bool { return q.params != nil }

// Reopen prepares a reusable query that has been closed for another run. The definitions of its tables, the types of
// its parameters and the zone must be the same as before.
// After an error, the caller plans the statement again.
func (q *Query) Reopen(ctx context.Context, o Options) (err error) {
	for _, param := range q.params {
		i := param.param - 1
		if i >= min(len(o.Params), len(o.ParamTypes)) {
			return fmt.Errorf("there is no value for the parameter $%d", param.param)
		}
		if param.val, err = convertParam(o.Params[i], o.ParamTypes[i], o.Zone); err != nil {
			return err
		}
	}
	q.options = o
	if o.BeforeRead != nil {
		if err := o.BeforeRead(ctx, q); err != nil {
			return err
		}
	}
	s := q.scans[0]
	s.reader, err = o.Source.Open(ctx, s.request(q))
	return err
}
