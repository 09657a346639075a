package sql

import (
	"context"
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file runs subqueries over the system catalogs as nested loops. An example is SELECT (SELECT nspname FROM
// pg_namespace n WHERE n.oid = c.relnamespace) FROM pg_class c.
//
// A subquery over topics is rewritten as a join, which limits where it may appear. PostgreSQL's clients exceed these
// limits: they put subqueries in ON, and refer to the outer query from anywhere inside them. The catalogs are in
// memory, so such a subquery simply runs again for each outer row, and its results are cached by the outer values that
// it uses.

// maxRemembered limits the bytes of the results that one repeated subquery keeps.
const maxRemembered = 4 << 20

// repetition is a subquery that runs for each outer row.
type repetition struct {
	*correlation
	current []value.Value // the outer values that the subquery uses, its parameters, in this run
	getters []*expr       // for each parameter, the expression that reads it from current

	ctx        context.Context
	query      *Query
	kind       syntax.ExprKind
	remembered map[string]value.Value
	size       int // of remembered, in bytes
}

// repeatedSubquery binds a subquery as a repetition, or returns nil if it must be a join.
func (b *binder) repeatedSubquery(s scope, e *syntax.Expr) *expr {
	sources := b.sources()
	// Repeating a subquery over topics would read them for each row. A persistent query, such as a materialized view,
	// cannot repeat one either, because its plan is stored as JSON, and a repetition is a Go closure.
	if e.Kind == syntax.ArrayQuery && (sources.topics || b.persistent) {
		return nil
	}
	// ARRAY(…) is repeated in all remaining statements, and the other forms only if the statement reads a catalog. A
	// repetition returns only one column, so (a, b) IN (SELECT …) is left to the join.
	comparesRows := e.Kind == syntax.Quantified && e.Args[0].Kind == syntax.Row
	if e.Kind != syntax.ArrayQuery && (sources.topics || !sources.catalog || comparesRows) {
		return nil
	}

	// While the subquery is bound, each reference to the outer query is added to r.values; see repeatedParameter.
	r := &repetition{ctx: b.system.ctx, kind: e.Kind, remembered: map[string]value.Value{}}
	r.correlation = &correlation{scope: s, block: b.block, parent: b.outer}
	// The embedded correlation points back to r, so that the binder knows that this subquery is repeated.
	r.repeated = r
	b.outer = r.correlation
	p := b.query(e.Query, b.block.visible)
	b.outer = r.parent
	if b.err == nil && e.Kind != syntax.Exists && len(p.outputs) != 1 {
		b.fail(e.Query.Span, "wrong number of columns in the subquery: expected 1, found %d", len(p.outputs))
	}
	if b.err != nil {
		return null(e.Span)
	}
	// volatile wraps r.result in an expression that is never folded, so the subquery does not run during planning.
	if e.Kind == syntax.Exists {
		r.query = b.nestedQuery(p.node, nil, e.Span)
		return b.volatile(value.TypeBoolean(), e.Span, r.result, r.values...)
	}

	r.query = b.nestedQuery(p.node, itemsOf(p.outputs, e.Span).exprs(), e.Span)
	element := p.outputs[0].col.typ
	if e.Kind == syntax.ScalarQuery {
		return b.volatile(element, e.Span, r.result, r.values...)
	}

	// ARRAY, IN, ANY and ALL all work on an array of the subquery's rows.
	array := b.volatile(value.ArrayOf(element), e.Span, r.result, r.values...)
	if e.Kind == syntax.ArrayQuery {
		return array
	}
	if !slices.Contains([]string{"=", "<>", "<", "<=", ">", ">="}, e.Text) {
		return b.failUnsupported(e.Span, "%s with a subquery is not supported; use EXISTS", e.Text)
	}
	operand := b.expr(s, e.Args[0])
	// For IN, a hash set saves comparing each outer row with each element. The general function below gives the same
	// results, and handles all other operators and types.
	if e.Text == "=" && !e.All && allowsHashSet(operand.typ, element) {
		return b.volatile(value.TypeBoolean(), e.Span, new(valueSet).contains, operand, array)
	}
	comparison := constant(value.String(e.Text), e.Span)
	return b.apply(function.Quantified, e.Span, operand, array, comparison, boolean(e.All, e.Span))
}

// allowsHashSet reports whether IN may look up its operand by value.AppendKey. The test is conservative: it accepts
// only two integers or two texts, which covers OIDs and names. Some other pairs have equal keys too, such as 11 and
// 11.0, and merely take the slower path. Others need the conversions of that path, such as a char(n), whose trailing
// spaces must not count.
func allowsHashSet(x, y value.Type) bool {
	return x.Kind == y.Kind && (x.Kind == value.Bigint || x.Kind == value.Text) && !x.IsChar() && !y.IsChar()
}

// valueSet computes IN with a hash set, which it builds again only when the subquery's result changes.
type valueSet struct {
	array   value.Value
	keys    map[string]bool
	hasNull bool
}

// contains takes a value and an array that is not NULL.
func (s *valueSet) contains(a []value.Value) (value.Value, error) {
	if a[1] != s.array {
		*s = valueSet{array: a[1], keys: map[string]bool{}}
		for it := s.array.Items(); it.Next(); {
			s.keys[string(value.AppendKey(nil, it.Value()))] = true
			s.hasNull = s.hasNull || it.Value().IsNull()
		}
	}
	found := !a[0].IsNull() && s.keys[string(value.AppendKey(nil, a[0]))]
	// A comparison with NULL is unknown, but an empty set has no comparisons: NULL IN (no rows) is false.
	if !found && (s.hasNull || (a[0].IsNull() && len(s.keys) > 0)) {
		return value.Value{}, nil
	}
	return value.Bool(found), nil
}

// repeatedParameter returns the expression with which a repetition reads a value of the outer query.
func (b *binder) repeatedParameter(r *repetition, v *expr) *expr {
	i := slices.IndexFunc(r.values, v.equal)
	if i < 0 {
		i = len(r.values)
		read := func([]value.Value) (value.Value, error) { return r.current[i], nil }
		r.values = append(r.values, v)
		r.getters = append(r.getters, b.volatile(v.typ, v.span, read))
	}
	return r.getters[i]
}

// nestedQuery returns a query that can run many times, and whose rows have the values of the expressions.
func (b *binder) nestedQuery(n node, exprs []*expr, at syntax.Span) *Query {
	// If a WITH query with LIMIT is used twice in n, both uses must keep the same rows among rows that tie.
	b.breakTiesOfCopies(&n)
	result := &project{base: b.base(at), input: n.push(nil), exprs: exprs}
	result.columns = each(exprs, result.columnFor)
	for _, s := range nodesOf[*scan](result) {
		// A scan node reads a topic, which a nested query must not do. One gets here only if binder.sources has
		// mistaken the topic for a WITH query of the same name elsewhere in the statement.
		b.failAs(sqlstate.DuplicateAlias, s.span, "a query in WITH has the name of this topic; rename that query")
	}
	narrowCatalogScans(result)
	result.prune(result.columns)

	q := &Query{options: b.system.options, functions: b.functions, source: b.source, root: result}
	q.options.Follow = false
	q.options.Progress = nil
	return q
}

// result returns the value of the subquery for values of its parameters.
func (r *repetition) result(parameters []value.Value) (value.Value, error) {
	r.current = parameters
	var key []byte
	// The cache key includes the parameters of the enclosing subqueries, because a query in WITH may read them.
	for c := r.correlation; c != nil; c = c.parent {
		if c.repeated != nil {
			for _, v := range c.repeated.current {
				key = value.Append(key, v)
			}
		}
	}
	if v, ok := r.remembered[string(key)]; ok {
		return v, nil
	}

	v, err := r.run()
	if err != nil {
		return value.Value{}, err
	}
	const overhead = 64 // of an entry
	if r.size > maxRemembered {
		clear(r.remembered)
		r.size = 0
	}
	r.remembered[string(key)] = v
	r.size += len(key) + len(v.S) + overhead
	return v, nil
}

func (r *repetition) run() (value.Value, error) {
	result := &collector{bytesLeft: r.query.options.Memory}
	switch r.kind {
	case syntax.Exists:
		result.enough = 1
	case syntax.ScalarQuery:
		result.enough = 2 // a second row is an error
	}
	err := r.query.Run(r.ctx, result)
	switch {
	case err != nil:
		return value.Value{}, err
	case r.kind == syntax.Exists:
		return value.Bool(len(result.rows) > 0), nil
	case r.kind != syntax.ScalarQuery:
		return value.ArrayFrom(slices.Concat(result.rows...)), nil
	case len(result.rows) > 1:
		return value.Value{}, errManyRows
	case len(result.rows) == 0:
		return value.Value{}, nil
	}
	return result.rows[0][0], nil
}
