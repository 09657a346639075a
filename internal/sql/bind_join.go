package sql

import (
	"slices"
	"sync"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds JOIN. For a LEFT JOIN b ON a.k = b.id, it builds a join node with the condition as written, and a
// scope with the names of both tables. The join's keys are found later, in join.push.
//
// Subqueries in ON need care, because a subquery is itself planned as a join. For an inner join, the condition simply
// moves above the join. For an outer join that would drop the unmatched rows, so the subquery is joined to one input
// first.

func (b *binder) join(t *syntax.Table, visible *with) (node, scope) {
	left, s := b.from(t.Left, visible)
	// A function on the right, as in orders o, unnest(o.items), expands each left row on its own, and needs no join
	// node.
	if t.Right.Kind == syntax.Unnest && !isFunctionRelation(t.Right) {
		u, s := b.unnest(left, s, t.Right)
		var on []*expr
		if t.On != nil {
			on = conjuncts(b.scalar(s, t.On, "ON"))
		}
		if t.Natural || len(t.Using) > 0 {
			b.failUnsupported(t.Span, "USING and NATURAL are not supported with unnest; write the condition with ON")
		}
		if t.KeepRight {
			b.failUnsupported(t.Span, "a RIGHT or FULL JOIN with unnest is not supported; use JOIN or LEFT JOIN")
		}
		if t.KeepLeft {
			u.keepUnmatched(on)
			s[len(s)-1:].markOptional(func() *expr { return ref(u.ordinal, t.Span) })
			return u.node(), s
		}
		return filtered(u.node(), on), s
	}

	j := &join{base: b.base(t.Span), preserved: [2]bool{t.KeepLeft, t.KeepRight}}
	table := *t.Right
	table.AsOf = nil // temporal binds it
	right, more := b.from(&table, visible)
	j.inputs = [2]node{left, right}
	sides := [2]scope{s, more}
	b.markOptionalSides(j, t, sides)
	s = b.extend(s, more, t.Right.Span)
	if t.On != nil {
		b.joinCondition(j, t, s, visible)
	}

	// USING may have to compute its merged columns. The projection shares the join's ID, so they count as the join's
	// columns.
	merged := &project{base: j.base}
	if names := b.usingNames(t, sides); len(names) > 0 {
		joined := relation{outputs: b.using(j, names, sides, merged), joined: true}
		// After USING (id), a bare id means the merged column. The tables' own columns stay visible only as a.id and
		// b.id.
		for i := range s {
			s[i].covered = true
		}
		s = append(s, joined)
	}
	merged.input = j
	// FOR SYSTEM_TIME AS OF makes a temporal join, which pairs each left row with one version of a right row.
	if t.Right.AsOf != nil && b.err == nil {
		merged.input = b.temporal(j, t, sides[0], more[0])
	}
	if t.On != nil && t.Right.AsOf == nil {
		return b.afterJoin(j), s
	}
	if len(merged.exprs) == 0 {
		return merged.input, s
	}
	return merged, s
}

// markOptionalSides sets relation.marker for the tables that an outer join can pad with NULL. With it, to_json(b)
// distinguishes a missing row from a row whose columns are all NULL.
func (b *binder) markOptionalSides(j *join, t *syntax.Table, sides [2]scope) {
	switch {
	case t.KeepLeft && t.Right.AsOf != nil:
		sides[right].markOptional(func() *expr {
			return b.failUnsupported(t.Right.Span,
				"the whole row of this table is not supported; use json_build_object")
		})
	case t.KeepLeft:
		sides[right].markOptional(b.sideMarker(j, right))
	}
	if t.KeepRight {
		sides[left].markOptional(b.sideMarker(j, left))
	}
}

// sideMarker returns a function that adds a constant column to an input of a join, which is NULL only in padded rows.
// Few queries need the column, so it is added on the first call.
func (b *binder) sideMarker(j *join, side int) func() *expr {
	return sync.OnceValue(func() *expr {
		marked := &project{base: b.base(j.span), input: j.inputs[side]}
		j.inputs[side] = marked
		// The cached IDs of the left side's nodes may lack the new projection.
		j.leftOwners = nil
		return ref(marked.compute(boolean(true, j.span)), j.span)
	})
}

// onClause names the ON of a join between tables, which may have subqueries.
const onClause = "the ON of a join"

// joinCondition binds ON. In an inner join, subqueries stay among the conditions, for afterJoin. In an outer join, a
// subquery may refer to only one side, and is joined to that side first.
func (b *binder) joinCondition(j *join, t *syntax.Table, s scope, visible *with) {
	defer func(enclosing block) { b.block = enclosing }(b.block)
	// A subquery with a condition such as x.n < a.n + b.n is computed in advance for all outer values (see domain). It
	// finds these values in the cross join of both sides.
	pairs := &syntax.Table{Span: t.Span, Kind: syntax.Join, Left: t.Left, Right: t.Right}
	b.block = block{from: pairs, visible: visible}
	b.block.required = slices.DeleteFunc(requiredBy(t.On), hasSubquery) // a subquery must not drop unmatched rows
	j.conds = conjuncts(b.scalar(s, t.On, onClause))
	// afterJoin can test a condition above an inner join. Above an outer one, it would drop the unmatched rows.
	if j.isInner() && t.Right.AsOf == nil {
		return
	}
	j.conds = replaceAll(j.conds, func(e *expr) *expr {
		if !e.isSubquery() {
			return nil
		}
		for _, side := range []int{right, left} {
			owners := ownersIn(j.inputs[side])
			if t.Right.AsOf == nil && e.only(func(c *column) bool { return owners[c.owner] }) {
				var joined []*expr
				j.inputs[side], joined = b.joinSubqueries(j.inputs[side], []*expr{e})
				return joined[0]
			}
		}
		return b.failUnsupported(e.span,
			"a subquery is not supported in this ON; in an outer join it can refer to only one side")
	})
}

// afterJoin moves the conditions of an inner join that have subqueries above it.
func (b *binder) afterJoin(j *join) node {
	var later []*expr
	later, j.conds = split(j.conds, func(e *expr) bool { return e.find((*expr).isSubquery) != nil })
	if len(later) == 0 {
		return j
	}
	return b.where(j, apply("and", j.span, later...))
}

// extend appends relations to a scope, and rejects a table name that occurs twice.
func (b *binder) extend(s, more scope, at syntax.Span) scope {
	for _, r := range more {
		// As in PostgreSQL, public.orders and archive.orders need no aliases, because their schemas tell them apart.
		clashes := func(o relation) bool {
			return o.name == r.name && (o.qualified == "" || r.qualified == "" || o.qualified == r.qualified)
		}
		if r.name != "" && slices.ContainsFunc(s, clashes) {
			b.failAs(sqlstate.DuplicateAlias, at, "table name %q is used twice; give each table its own alias", r.name)
		}
	}
	return slices.Concat(s, more)
}
