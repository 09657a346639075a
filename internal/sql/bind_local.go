package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A local subquery reads nothing but values of the outer row:
//
//	SELECT id FROM orders o WHERE EXISTS (SELECT 1 FROM unnest(o.items) i WHERE i.price > 100)
//
// As a join, it would read orders twice, and have the whole array in the key of each element. So a query that ends
// evaluates it like a function; see eval_local.go.

// opLocal is a local subquery. Its arguments are the outer values, and its value tells it from other subqueries.
const opLocal = "local subquery"

// localQuery is the plan of a local subquery.
type localQuery struct {
	form    localForm
	source  string
	root    node
	current []value.Value // the outer values of the current row
}

// localForm is how the rows of a local subquery become its value.
type localForm uint8

const (
	anyRow           localForm = iota // whether there is a row
	anyTrue                           // the OR of the first column
	onlyRow                           // the first column of the only row
	firstColumnArray                  // an array of the first column
	rowArray                          // an array with an array for each row
)

// bindLocal binds a subquery, and reports whether it is local.
func (b *binder) bindLocal(c *correlation, q *syntax.Query) (_ plan, ok bool) {
	if b.live || b.persistent || !readsOnlyFunctions(q) {
		return plan{}, false
	}
	b.outer = c
	p := b.query(q, c.block.visible)
	b.outer = c.parent
	// A subquery without outer values is better computed once.
	return p, b.err == nil && len(c.values) > 0 && canRestart(p.node)
}

func (p plan) hasStar() bool {
	return slices.ContainsFunc(p.outputs, func(o output) bool { return o.star })
}

// localSubquery binds a local subquery in an expression. It returns nil if e must be a join, whose binding also reports
// a wrong number of columns.
func (b *binder) localSubquery(s scope, e *syntax.Expr) *expr {
	c := &correlation{scope: s, block: b.block, parent: b.outer}
	p, ok := b.bindLocal(c, e.Query)
	if !ok {
		return nil
	}
	if e.Kind == syntax.Exists {
		return typed(b.localCall(anyRow, c, p.node, nil, e.Span), value.TypeBoolean())
	}
	if len(p.outputs) != 1 || p.hasStar() {
		return nil
	}
	selected := itemsOf(p.outputs, e.Span).exprs()
	switch typ := selected[0].typ; {
	case e.Kind == syntax.ScalarQuery:
		return typed(b.localCall(onlyRow, c, p.node, selected, e.Span), typ)
	case e.Kind == syntax.Quantified:
		return b.localComparison(e, c, p.node, selected)
	case typ.Kind == value.Array || typ == value.TypeJSON():
		return nil // only array_agg checks further dimensions, and keeps the spaces around json
	default:
		return typed(b.localCall(firstColumnArray, c, p.node, selected, e.Span), value.ArrayOf(typ))
	}
}

// localComparison binds x op ANY (…), and x op ALL (…), which is NOT (NOT (x op y) for any y).
func (b *binder) localComparison(e *syntax.Expr, c *correlation, n node, selected []*expr) *expr {
	if e.Args[0].Kind == syntax.Row || e.Text != "=" && e.Text != "<>" && !isOrdering(e.Text) {
		return nil
	}
	negate := func(condition *expr) *expr {
		if e.All {
			return b.apply("not", e.Span, condition)
		}
		return condition
	}
	operand := c.parameter(b.expr(c.scope, e.Args[0]), nil)
	holds := negate(b.apply(e.Text, e.Span, operand, selected[0]))
	return negate(typed(b.localCall(anyTrue, c, n, []*expr{holds}, e.Span), value.TypeBoolean()))
}

// localLateral binds a LATERAL subquery that is local, as an unnest of its rows. n and s are the left side of the join.
// It returns nil if the subquery must be a join.
func (b *binder) localLateral(n node, s scope, t *syntax.Table, visible *with) (node, scope) {
	c := &correlation{scope: s, block: block{from: t.Left, visible: visible}, parent: b.outer}
	p, ok := b.bindLocal(c, t.Right.Query)
	if !ok || p.hasStar() {
		return nil, nil
	}
	u := &unnest{base: b.base(t.Span), input: n}
	u.array = b.localCall(rowArray, c, p.node, itemsOf(p.outputs, t.Span).exprs(), t.Span)
	u.element = u.newColumn()
	f := functionTable{u, &project{base: u.base, input: u}}
	for i, o := range p.outputs {
		p.outputs[i].col = f.field(i, o.col.typ)
		p.outputs[i].col.rule = o.col.rule
	}
	r := relation{name: t.Right.Alias.Text, outputs: b.rename(p.outputs, t.Right.Columns)}
	var on []*expr
	if t.On != nil {
		on = conjuncts(b.predicate(b.scalar(slices.Concat(s, scope{r}), t.On, "ON")))
	}
	if !t.KeepLeft {
		return filtered(f.node(), on), b.extend(s, scope{r}, t.Right.Span)
	}
	f.keepUnmatched(on)
	r.marker = func() *expr { return ref(u.element, t.Span) }
	return f.node(), b.extend(s, scope{r}, t.Right.Span)
}

// localCall plans a local subquery whose rows have the selected values, and returns its call.
func (b *binder) localCall(form localForm, c *correlation, n node, selected []*expr, at syntax.Span) *expr {
	result := &project{base: b.base(at), input: n, exprs: selected}
	result.columns = each(selected, result.columnFor)
	q := &localQuery{form: form, source: b.source, root: result}
	var getters []*expr
	for i, v := range c.values {
		read := func([]value.Value) (value.Value, error) { return q.current[i], nil }
		getters = append(getters, b.volatile(v.typ, v.span, read))
	}
	walk(result, func(n node) {
		for _, e := range exprsOf(n) {
			*e = (*e).substitute(c.parameters, getters)
		}
	})
	deferProjections(&result.input)
	result.input = result.input.push(nil)
	result.prune(result.columns)
	(&Query{root: result}).addChecks()
	makeRestartable(&result.input)

	call := apply(opLocal, at, c.values...)
	call.local = q
	b.system.natives++
	call.val = value.Int(int64(b.system.natives))
	return call
}

func readsOnlyFunctions(q *syntax.Query) bool {
	var isFunctions func(t *syntax.Table) bool
	isFunctions = func(t *syntax.Table) bool {
		return t.Kind == syntax.Unnest || t.Kind == syntax.Join && isFunctions(t.Left) && isFunctions(t.Right)
	}
	return len(q.With) == 0 && q.Select != nil && q.Select.From != nil && isFunctions(q.Select.From)
}

// canRestart reports whether all steps have operators that can go on after the end of their input.
func canRestart(root node) bool {
	all := true
	walk(root, func(n node) {
		switch n := n.(type) {
		case *single, *filter, *project, *unnest, *limit:
		case *aggregate:
			all = all && len(n.keys) == 0
		case *sort:
			all = all && n.rank == nil && len(n.partition) == 0
		default:
			all = false
		}
	})
	return all
}

func makeRestartable(place *node) {
	for _, input := range inputsOf(*place) {
		makeRestartable(input)
	}
	switch n := (*place).(type) {
	case *aggregate:
		*place = localAggregate{n}
	case *sort:
		*place = localSort{n}
	case *limit:
		*place = localLimit{n}
	}
}
