package sql

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file turns subqueries in expressions into joins, because a topic cannot be read again for each outer row, and a
// materialized view must react to changes on either side. For example,
//
//	SELECT id FROM customers c WHERE EXISTS (SELECT 1 FROM orders o WHERE o.customer = c.id)
//
// joins customers with the distinct values of o.customer. correlate.go finds that key. This file reduces the subquery
// to at most one row for each key, so that no outer row is repeated, and builds the expression for the result. The
// outer values that a subquery uses, here c.id, are called its parameters.

// opSubquery stands for a subquery until joinSubqueries replaces it. Its value is an index of binder.subqueries, and
// its arguments are the values of the parameters, so that a grouping rewrites them like any others.
const opSubquery = "subquery"

// subquery is a subquery in an expression, as joins that each find at most one row for an outer row.
type subquery struct {
	*correlation
	joins  []*join // without their left inputs
	result *expr
	joined bool
}

func (e *expr) isSubquery() bool { return e.op == opSubquery }

// block is the SELECT whose expressions are being bound.
type block struct {
	from    *syntax.Table
	visible *with
	// required are the conjuncts of WHERE. A row that fails any of them is dropped, so a subquery that is such a
	// conjunct can use an inner join.
	required []*syntax.Expr
	ofRows   []*syntax.Expr // see rowExpressions
}

func requiredBy(e *syntax.Expr) (all []*syntax.Expr) {
	if e == nil {
		return nil
	}
	if e.Kind != syntax.Operator || e.Text != "and" {
		return []*syntax.Expr{e}
	}
	for _, a := range e.Args {
		all = append(all, requiredBy(a)...)
	}
	return all
}

func hasSubquery(e *syntax.Expr) bool {
	return e.Query != nil || slices.ContainsFunc(e.Args, hasSubquery)
}

// subquery binds EXISTS, ARRAY, a scalar subquery, or a comparison with ANY or ALL.
func (b *binder) subquery(s scope, e *syntax.Expr) *expr {
	sub := &subquery{correlation: &correlation{scope: s, block: b.block, parent: b.outer}}
	// In CASE WHEN n <> 0 THEN (SELECT 6 / n …), the join must not compute the subquery for n = 0.
	if b.raises {
		sub.branches = branchesTo(e, b.block.ofRows)
	}
	required := slices.Contains(b.block.required, e)
	switch {
	case e.Kind == syntax.Exists:
		sub.result = b.exists(sub, b.correlated(sub.correlation, e.Query, true), required, e.Span)
	case e.Kind == syntax.ScalarQuery:
		sub.result = b.onlyValue(sub, b.valuesOf(sub, e, 1), e.Span)
	case e.Kind == syntax.ArrayQuery:
		b.valuesOf(&subquery{correlation: &correlation{scope: s, block: b.block, parent: b.outer}}, e, 1) // for its errors
		list := b.onlyValue(sub, b.valuesOf(sub, listOf(e), 1), e.Span)
		// Without rows, array_agg is NULL, but ARRAY(…) is an empty array.
		sub.result = b.applyTyped("coalesce", list.typ, e.Span, list, constant(value.ArrayFrom(nil), e.Span))
	default:
		sub.result = b.quantifiedQuery(sub, e, required)
	}
	if b.err != nil {
		return null(e.Span)
	}
	result := typed(apply(opSubquery, e.Span, sub.values...), sub.result.typ)
	result.val = value.Int(int64(len(b.subqueries)))
	b.subqueries = append(b.subqueries, sub)
	return result
}

// listOf returns the scalar subquery SELECT array_agg(element) FROM (…) (element), for ARRAY(…).
func listOf(array *syntax.Expr) *syntax.Expr {
	at := array.Span
	element := syntax.Name{Span: at, Text: "array element", Quoted: true}
	call := &syntax.Expr{
		Span: at,
		Kind: syntax.Call,
		Name: syntax.Name{Span: at, Text: "array_agg"},
		Args: []*syntax.Expr{{Span: at, Kind: syntax.Column, Name: element}},
	}
	from := &syntax.Table{Span: at, Kind: syntax.Subquery, Query: array.Query, Columns: []syntax.Name{element}}
	query := &syntax.Query{Span: at, Select: &syntax.Select{Items: []syntax.Item{{Expr: call}}, From: from}}
	return &syntax.Expr{Span: at, Kind: syntax.ScalarQuery, Query: query}
}

func null(at syntax.Span) *expr { return constant(value.Value{}, at) }

func boolean(v bool, at syntax.Span) *expr { return constant(value.Bool(v), at) }

func integer(n int64, at syntax.Span) *expr { return constant(value.Int(n), at) }

func (b *binder) isNotNull(e *expr) *expr {
	return b.apply("not", e.span, b.apply("is null", e.span, e))
}

// aggregateOf returns a call of count, min or max without a filter.
func (b *binder) aggregateOf(op string, arg *expr, at syntax.Span) *expr {
	call := operation(b.functions, op, at).with([]*expr{arg, boolean(true, at)})
	if op == "count" {
		return typed(call, value.TypeBigint())
	}
	return typed(call, arg.typ)
}

// typed sets the type of a new expression.
func typed(e *expr, t value.Type) *expr {
	e.typ = t
	return e
}

// valuesOf binds a subquery that must have exactly width columns.
func (b *binder) valuesOf(sub *subquery, e *syntax.Expr, width int) *keyedRows {
	rows := b.correlated(sub.correlation, e.Query, false)
	switch {
	case slices.ContainsFunc(rows.outputs, func(o output) bool { return o.star }):
		b.fail(e.Query.Span,
			"this subquery cannot select *, whose fields differ from record to record; name the columns")
	case len(rows.values) != width:
		b.fail(e.Query.Span, "wrong number of columns in the subquery: expected %d, found %d", width, len(rows.values))
	}
	if b.err != nil {
		return &keyedRows{node: &single{}, values: slices.Repeat([]*expr{null(e.Span)}, width)}
	}
	return rows
}

// lookUp adds a join with the rows to sub. If required is set, it is an inner join. Otherwise an outer row without a
// match gets NULL.
func (b *binder) lookUp(sub *subquery, rows *keyedRows, required bool, at syntax.Span) {
	sub.joins = append(sub.joins, b.joinKeyed(nil, rows, !required, at))
}

// summarize adds a join with one row for each key, and returns the results of aggregates over the rows of the key.
func (b *binder) summarize(sub *subquery, rows *keyedRows, at syntax.Span, calls ...*expr) []*expr {
	g := b.lookupGrouping(rows.node, at, rows.keys)
	results := b.grouped(g, "", calls...)
	alwaysMatches := len(rows.keys) == 0 // an aggregate without keys has a row even for an empty input
	b.lookUp(sub, &keyedRows{node: g, keys: g.keyColumns(), outerKeys: rows.outerKeys}, alwaysMatches, at)
	return results
}

// lookupGrouping returns a grouping by the keys of a subquery's join.
func (b *binder) lookupGrouping(input node, at syntax.Span, keys []*expr) *aggregate {
	g := b.grouping(input, at, keys)
	for _, c := range g.columns {
		c.ofLookup = true
	}
	return g
}

func (a *aggregate) keyColumns() (keys []*expr) {
	for i, key := range a.keys {
		keys = append(keys, ref(a.columns[i], key.span))
	}
	return keys
}

// exists returns the condition that an outer row has at least one of the rows.
func (b *binder) exists(sub *subquery, rows *keyedRows, required bool, at syntax.Span) *expr {
	// An aggregate without GROUP BY has a row whether anything matches or not, unless HAVING or LIMIT removes it.
	if rows.present != nil {
		b.lookUp(sub, rows, len(rows.keys) == 0, at)
		return rows.present
	}
	if rows.comparison != nil {
		return b.existsByExtremes(sub, rows, at)
	}
	keys := rows.keys
	if len(keys) == 0 { // a grouping without keys would have a row even for an empty input
		keys = []*expr{boolean(true, at)}
	}
	// The grouping leaves one row for each key, so that the join does not repeat an outer row.
	g := b.lookupGrouping(rows.node, at, keys)
	distinct := g.keyColumns()
	b.lookUp(sub, &keyedRows{node: g, keys: distinct[:len(rows.keys)], outerKeys: rows.outerKeys}, required, at)
	if required { // the inner join has dropped the rows without a match
		return boolean(true, at)
	}
	return b.isNotNull(distinct[0])
}

// existsByExtremes binds an EXISTS with one inequality, such as o.total > c.credit. If that holds for any row of a key,
// it holds for the lowest or the highest total, so the join needs only these two values.
func (b *binder) existsByExtremes(sub *subquery, rows *keyedRows, at syntax.Span) *expr {
	inner := sub.innerOperand(rows.comparison)
	v := rows.comparison.args[inner]
	var tests []*expr
	for _, extreme := range b.summarize(sub, rows, at, b.aggregateOf("min", v, at), b.aggregateOf("max", v, at)) {
		args := slices.Clone(rows.comparison.args)
		args[inner] = extreme
		tests = append(tests, withoutReading(rows.comparison.with(args)))
	}
	// Without rows the extremes are NULL, and EXISTS must then be false.
	return b.apply("is true", at, b.apply("or", at, tests...))
}

// onlyValue returns the value of a scalar subquery.
func (b *binder) onlyValue(sub *subquery, rows *keyedRows, at syntax.Span) *expr {
	v := rows.values[0]
	switch {
	case rows.present != nil:
		// The subquery is an aggregate without GROUP BY. present is false if HAVING or LIMIT removes its one row.
		b.lookUp(sub, rows, len(rows.keys) == 0, at)
		return b.applyTyped("case", v.typ, at, rows.present, v, null(at))
	case rows.limitedToOne:
		b.lookUp(sub, rows, false, at)
		return v
	}
	// The min of one row is its value, and the count lets opOnlyValue fail if there are more.
	results := b.summarize(sub, rows, at, b.aggregateOf("count", boolean(true, at), at), b.aggregateOf("min", v, at))
	return typed(apply(opOnlyValue, at, results...), v.typ)
}

// quantifiedQuery binds x op ANY (…) and x op ALL (…), which is NOT (x negated-op ANY (…)).
func (b *binder) quantifiedQuery(sub *subquery, e *syntax.Expr, required bool) *expr {
	negations := map[string]string{"=": "<>", "<>": "=", "<": ">=", "<=": ">", ">": "<=", ">=": "<"}
	if negations[e.Text] == "" {
		return b.failUnsupported(e.Span, "%s with a subquery is not supported; use EXISTS", e.Text)
	}
	var operands []*expr
	for _, operand := range b.exprs(sub.scope, fieldsOf(e.Args[0])) {
		operands = append(operands, sub.parameter(operand, nil))
	}
	if e.All {
		// NOT needs the outer rows without a match, so an inner join is ruled out even for a conjunct of WHERE.
		return b.apply("not", e.Span, b.compareWithAny(sub, e, negations[e.Text], operands, false))
	}
	return b.compareWithAny(sub, e, e.Text, operands, required)
}

// compareWithAny returns true if a comparison is true for any row, else NULL if it is NULL for any, else false.
func (b *binder) compareWithAny(sub *subquery, e *syntax.Expr, op string, operands []*expr, required bool) *expr {
	at := e.Span
	rows := b.valuesOf(sub, e, len(operands))
	// The summaries below track NULLs and extremes for one column only. (a, b) IN (…) in WHERE needs neither.
	if len(operands) > 1 && (op != "=" || (!required && rows.present == nil)) {
		return b.failUnsupported(at, "this comparison of several columns with a subquery is not supported; "+
			"only IN as a condition of WHERE is, so use EXISTS or NOT EXISTS")
	}
	if rows.present != nil {
		b.lookUp(sub, rows, len(rows.keys) == 0, at)
		return b.apply("and", at, rows.present, b.compareRows(op, at, operands, rows.values))
	}

	x := operands[0]
	var matches, hasNull *expr
	// nullFlag is 1 if a value is NULL, 0 if none is, and NULL without rows. Unlike a count it seldom changes, and each
	// change updates all the outer rows that it is joined with.
	nullFlag := func(v *expr) *expr {
		return b.aggregateOf("max", b.apply("case", at, b.apply("is null", at, v), integer(1, at), integer(0, at)), at)
	}
	if op == "=" {
		// For IN, the compared values become further keys of the join.
		for i, operand := range operands {
			rows.addKey(b.apply("=", at, rows.values[i], operand), 0)
		}
		matches = b.exists(sub, rows, required, at)
		if required { // WHERE drops a row for NULL as it does for false, so the two need not be told apart
			return matches
		}
		rows = b.valuesOf(sub, e, 1) // a plan is a tree, so the second use needs its own copy
		hasNull = b.summarize(sub, rows, at, nullFlag(rows.values[0]))[0]
	} else {
		// If such a comparison is true for any value, it is for the lowest or the highest.
		v := rows.values[0]
		// min and max must follow the order of the comparison, which for an enum, jsonb or char differs from the order
		// of the stored values. Equality of enums needs no order.
		if !v.typ.IsEnum() || op != "<>" {
			operands := b.orderable(b.compared(at, []*expr{x, v}, true))
			x = operands[0]
			v = operands[1]
		}
		if x.typ.IsNumber() {
			v = b.as(opAsNumber, v)
		} else if v.typ.IsNumber() {
			x = b.as(opAsNumber, x)
		}
		results := b.summarize(sub, rows, at, nullFlag(v), b.aggregateOf("min", v, at), b.aggregateOf("max", v, at))
		hasNull = results[0]
		test := func(extreme *expr) *expr { return withoutReading(b.apply(op, at, x, extreme)) }
		matches = b.apply("or", at, test(results[1]), test(results[2]))
	}

	// Without rows, hasNull is NULL, and the result is false even if x is NULL.
	unknown := b.apply("or", at, b.apply("is null", at, x), b.apply("=", at, hasNull, integer(1, at)))
	return b.applyTyped("case", value.TypeBoolean(), at,
		b.apply("is null", at, hasNull), boolean(false, at),
		matches, boolean(true, at),
		unknown, null(at),
		boolean(false, at),
	)
}

// joinSubqueries joins n with the subqueries in the expressions, and rewrites the expressions to use the results. It
// skips a subquery whose parameters still have to be computed by a window function.
func (b *binder) joinSubqueries(n node, exprs []*expr) (node, []*expr) {
	var replace func(e *expr) *expr
	replace = func(e *expr) *expr {
		if !e.isSubquery() || e.find((*expr).isWindowCall) != nil {
			return nil
		}
		sub := b.subqueries[e.val.N]
		// An expression can occur twice, as in the select list and in ORDER BY, but is joined only once.
		if sub.joined {
			return sub.result
		}
		// The outer values may contain subqueries themselves, which must be joined first.
		args := replaceAll(e.args, replace)
		for _, j := range sub.joins {
			j.inputs[left] = n
			j.conds = substituteAll(j.conds, sub.parameters, args)
			n = j
		}
		sub.joined = true
		sub.result = sub.result.substitute(sub.parameters, args)
		b.countTerms(e.span, sub.result.size)
		return sub.result
	}
	exprs = replaceAll(exprs, replace)
	return n, exprs
}

func substituteAll(exprs []*expr, columns []*column, with []*expr) []*expr {
	return each(exprs, func(e *expr) *expr { return e.substitute(columns, with) })
}

// where filters n by a condition that may have subqueries. The other conjuncts come first, so that fewer rows are
// joined, and so that they can become the keys of the joins in FROM.
func (b *binder) where(n node, condition *expr) node {
	later, first := split(conjuncts(condition), func(e *expr) bool { return e.find((*expr).isSubquery) != nil })
	n, later = b.joinSubqueries(filtered(n, first), later)
	// A subquery that has become an inner join leaves the constant true as its condition.
	return filtered(n, slices.DeleteFunc(later, func(e *expr) bool { return e.op == opConst && e.val.IsTrue() }))
}

// joinSubqueriesBelow joins the subqueries in the keys and the aggregates of a grouping.
func (b *binder) joinSubqueriesBelow(g *aggregate) {
	g.input, g.keys = b.joinSubqueries(g.input, g.keys)
	g.input, g.calls = b.joinSubqueries(g.input, g.calls)
}

// allowsSubqueries reports whether the subqueries in a clause of binder.scalar get joined.
func allowsSubqueries(clause string) bool {
	return clause == "WHERE" || clause == "FILTER" || clause == "an aggregate" || clause == onClause
}

// analytic binds the expressions that involve other rows, an outer query or the clock, and comparisons of rows. It
// returns nil for all others.
func (b *binder) analytic(s scope, e *syntax.Expr) *expr {
	switch {
	case e.Query != nil:
		if local := b.localSubquery(s, e); local != nil {
			return local
		}
		return b.subquery(s, e)
	case e.Kind == syntax.Call:
		return cmp.Or(b.movingTime(e), b.groupingCall(s, e), b.windowFunction(s, e))
	case e.Kind == syntax.Operator && len(e.Args) > 0 && e.Args[0].Kind == syntax.Row:
		return b.rowOperator(s, e)
	case e.Kind == syntax.Row:
		return b.failUnsupported(e.Span, "a row of values is not supported here; it can only be compared with another")
	}
	return b.outerReference(s, e)
}
