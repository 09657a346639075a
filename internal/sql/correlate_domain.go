package sql

import (
	"slices"

	"ottla.dev/ottla/internal/sql/syntax"
)

// domain decorrelates a subquery that uses values of the outer query, its parameters, in more than equalities:
//
//	SELECT (SELECT count(*) FROM t WHERE t.b < x.b) FROM x
//
// No column of t can be the key of a join here. So x is read a second time for the distinct values of x.b, which are
// called the domain. t is joined with these values, and the steps above treat each value separately, which gives one
// count for each x.b. The outer query then joins on that value.
//
// With several parameters, the domain has their distinct combinations. Each row carries keys: first an opExactKey that
// identifies its combination, and then the value of each parameter. An opExactKey is text that is equal only for
// identical values. Unlike =, it matches NULL with NULL, so an outer row with a NULL finds its result too.
type domain struct {
	*decorrelator
	parameters []*column
	references []*syntax.Expr // each parameter as written, such as x.b, to bind it again in values
}

func newDomain(of *decorrelator) domain {
	d := domain{decorrelator: of}
	c := d.correlation
	for i, reference := range c.references {
		// In x.a IN (SELECT …), x.a is a parameter without a reference. It is only compared with the subquery's result,
		// so the domain does not need it.
		if reference != nil {
			d.parameters = append(d.parameters, c.parameters[i])
			d.references = append(d.references, reference)
		}
	}
	return d
}

func (d domain) isUsedIn(n node) (used bool) {
	walk(n, func(n node) { used = used || d.correlation.usedBy(n) })
	return used
}

// attach rewrites a node so that it has its rows for each combination, and returns the keys of these rows.
func (d domain) attach(place *node) (keys []*expr) {
	if d.err != nil {
		return []*expr{null(d.at)}
	}
	// The values are joined as high as possible, with the first input that has no parameters.
	if !d.isUsedIn(*place) {
		values := d.values()
		// If errors end the query, guards keeps a condition such as 6 / t.n > 1 from moving below this join, where it
		// would see rows that no outer row asks for.
		*place = &join{base: d.base(d.at), inputs: [2]node{*place, values}, guards: d.raises}
		return values.keyColumns()
	}
	n := *place
	switch n := n.(type) {
	case *filter, *project, *aggregate, *sort, *limit, *over, *unnest, *repeat, *valuesList:
		keys = d.attach(inputsOf(n)[0])
	case *join:
		keys = d.attachToJoin(n)
	case *union:
		keys = d.attachToUnion(n)
	default:
		d.failUnsupported(d.at, "a reference to the outer query is not supported inside a window or a temporal join; "+
			"move the condition to the subquery's own WHERE")
	}
	if d.err != nil {
		return []*expr{null(d.at)}
	}

	// The input now has the outer values as columns, which replace the parameters in this node.
	for _, e := range exprsOf(n) {
		*e = (*e).substitute(d.parameters, keys[1:])
	}
	d.carryKeys(place, keys)
	return keys
}

// values returns the combinations, from another copy of the outer FROM.
func (d domain) values() *aggregate {
	c := d.correlation
	n, s := d.from(c.block.from, c.block.visible)
	// The outer WHERE saves work, and may be all that keeps the joins in this FROM from pairing all rows. Omitting a
	// condition only adds unused combinations, so it is safe to skip conditions with a subquery or with parameters.
	isLocal := func(cond *expr) bool { return c.parent == nil || !c.parent.usedIn(cond) }
	// required has the conditions that AND joins in the outer WHERE.
	for _, conjunct := range slices.DeleteFunc(slices.Clone(c.block.required), hasSubquery) {
		if cond := d.predicate(d.expr(s, conjunct)); isLocal(cond) {
			n = filtered(n, conjuncts(cond))
		}
	}
	// For CASE WHEN n <> 0 THEN (SELECT …), branches has a condition that excludes n = 0, for which the subquery might
	// fail.
	for _, branch := range c.branches {
		// A CASE condition that can fail is skipped, because here it would also be tested for rows that never reach the
		// CASE.
		if cond := d.predicate(d.expr(s, branch)); isLocal(cond) && !cond.needsGuard() {
			n = filtered(n, conjuncts(cond))
		}
	}
	values := d.exprs(s, d.references)
	g := d.grouping(n, d.at, append([]*expr{apply(opExactKey, d.at, values...)}, values...))
	for _, c := range g.columns[1:] {
		c.exactKey = g.columns[0]
	}
	return g
}

// attachToJoin takes the keys from a side that is never padded with NULL. The other side needs its own copy of the
// domain only if it uses parameters.
func (d domain) attachToJoin(j *join) []*expr {
	// Both sides of a full join can be padded. ROLLUP and CUBE use such a join for their grand total.
	if j.preserved[left] && j.preserved[right] {
		d.failUnsupported(j.span,
			"a reference to the outer query is not supported in a FULL JOIN, or with ROLLUP or CUBE")
		return nil
	}
	kept := left
	onlyRightUsesThem := !d.isUsedIn(j.inputs[left]) && d.isUsedIn(j.inputs[right])
	if j.preserved[right] || (j.isInner() && onlyRightUsesThem) {
		kept = right
	}
	keys := d.attach(&j.inputs[kept])
	if other := &j.inputs[1-kept]; d.isUsedIn(*other) {
		// Rows may pair only within one combination.
		j.conds = append(j.conds, apply("=", d.at, keys[0], d.attach(other)[0]))
	}
	return keys
}

func (d domain) attachToUnion(u *union) (keys []*expr) {
	var ofInput []*expr
	for i := range u.inputs {
		ofInput = d.attach(&u.inputs[i])
		u.exprs[i] = slices.Concat(u.exprs[i], ofInput)
	}
	// The keys have the same types in all inputs, so the keys of the last input define the new columns.
	for _, key := range ofInput {
		c := u.columnFor(key)
		u.columns = append(u.columns, c)
		keys = append(keys, ref(c, d.at))
	}
	return keys
}
