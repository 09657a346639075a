package sql

import "slices"

// Joined as written, FROM a, b, c WHERE a.id = c.a AND b.id = c.b would first pair every row of a with every row of b.
// This file reorders inner joins, here to a, c, b, but only if that gives fewer cross products.
//
// The choice uses no table sizes, so it is the same for a materialized view and for its SELECT. That matters because
// the order of the tables breaks the ties of window functions. A query over history does not need sizes either: it
// reads its longest input last, and so stores only the other side of each join above that input.

// joinGraph is a tree of inner joins, taken apart.
type joinGraph struct {
	tables  []node
	joins   []writtenJoin // each join follows the joins below it
	conds   []*expr
	tableOf map[int]int // the index of the table that has a node, by the node's ID
	edges   []joinEdge
}

// writtenJoin is a join as the query has written it. Its left side is tables[first:middle], and its right side is
// tables[middle:end].
type writtenJoin struct {
	*join
	first, middle, end int
}

// joinEdge is a comparison, with the tables that each operand uses.
type joinEdge struct {
	operands [2][]int
	equality bool
}

func (j *join) isInner() bool { return j.preserved == [2]bool{} }

// reordered returns an equivalent of an inner join with fewer cross products, or nil. All conditions are in one filter
// at its top, so the caller must call push on it.
func (j *join) reordered() node {
	g := &joinGraph{tableOf: map[int]int{}}
	g.add(j)
	// Two tables have the same cross product in either order.
	if len(g.joins) == 1 {
		return nil
	}
	g.findEdges()
	crossProducts := g.writtenCrossProducts()
	if crossProducts == 0 {
		return nil
	}
	groups := g.connectedGroups()
	// Within a group each join has a condition, so the new order needs one cross product between each two groups.
	if len(groups)-1 >= crossProducts {
		return nil
	}

	// The new tree has as many joins as the written tree, and reuses their IDs and spans.
	unused := g.joins
	combine := func(a, b node) node {
		if a == nil {
			return b
		}
		next := &join{base: unused[0].base, inputs: [2]node{a, b}, ordered: true}
		unused = unused[1:]
		return next
	}
	var root node
	for _, group := range groups {
		var joined node
		for _, table := range group {
			joined = combine(joined, g.tables[table])
		}
		root = combine(root, joined)
	}
	return filtered(root, g.conds)
}

// add flattens the inner joins of n into the graph. Any other node, including an outer join, counts as one table.
func (g *joinGraph) add(n node) {
	below := n
	var conds []*expr
	if f, ok := n.(*filter); ok {
		below = f.input
		conds = f.conds
	}
	j, ok := below.(*join)
	if !ok || !j.isInner() {
		for id := range ownersIn(n) {
			g.tableOf[id] = len(g.tables)
		}
		g.tables = append(g.tables, n)
		return
	}
	// The nested joins are decided here too, so push must not try to reorder each again.
	j.ordered = true
	written := writtenJoin{join: j, first: len(g.tables)}
	g.add(j.inputs[left])
	written.middle = len(g.tables)
	g.add(j.inputs[right])
	written.end = len(g.tables)
	g.joins = append(g.joins, written)
	g.conds = append(g.conds, factored(slices.Concat(j.conds, conds))...)
}

func (g *joinGraph) findEdges() {
	tablesOf := func(e *expr) []int {
		return each(withColumns(nil, e), func(c *column) int { return g.tableOf[c.owner] })
	}
	for _, e := range g.conds {
		if e.op == "=" || isOrdering(e.op) {
			g.edges = append(g.edges, joinEdge{[2][]int{tablesOf(e.args[0]), tablesOf(e.args[1])}, e.op == "="})
		}
	}
}

func isOrdering(op string) bool { return op == "<" || op == "<=" || op == ">" || op == ">=" }

// connects reports whether a join of two sets of tables has an equality, or may have a time bound. A join with a time
// bound must stay as it is written, because a live query needs the bound to drop rows.
func (g *joinGraph) connects(inLeft, inRight func(table int) bool) bool {
	within := func(tables []int, in func(int) bool) bool {
		// A constant operand uses no table, and a.id = 5 connects nothing.
		return len(tables) > 0 && !slices.ContainsFunc(tables, func(t int) bool { return !in(t) })
	}
	inEither := func(table int) bool { return inLeft(table) || inRight(table) }
	bounds := 0
	for _, e := range g.edges {
		a := e.operands[0]
		b := e.operands[1]
		if e.equality {
			if (within(a, inLeft) && within(b, inRight)) || (within(a, inRight) && within(b, inLeft)) {
				return true
			}
		} else if all := slices.Concat(a, b); within(all, inEither) && !within(all, inLeft) && !within(all, inRight) {
			bounds++
		}
	}
	return bounds >= 2 // a time bound needs a lower and an upper limit
}

func (g *joinGraph) writtenCrossProducts() (count int) {
	for _, j := range g.joins {
		inLeft := func(table int) bool { return j.first <= table && table < j.middle }
		inRight := func(table int) bool { return j.middle <= table && table < j.end }
		if !g.connects(inLeft, inRight) {
			count++
		}
	}
	return count
}

// connectedGroups returns sequences of tables in which each table connects to the tables before it. Of several
// candidates, the first in the query's text comes next.
func (g *joinGraph) connectedGroups() (groups [][]int) {
	groupOf := make([]int, len(g.tables)) // from 1, and 0 while the table is in none
	for start := range g.tables {
		if groupOf[start] != 0 {
			continue
		}
		number := len(groups) + 1
		inGroup := func(table int) bool { return groupOf[table] == number }
		group := []int{start}
		groupOf[start] = number
		for next := start + 1; next < len(g.tables); next++ {
			if groupOf[next] == 0 && g.connects(inGroup, func(table int) bool { return table == next }) {
				group = append(group, next)
				groupOf[next] = number
				next = start // start over, because the new table may connect a table that was skipped
			}
		}
		groups = append(groups, group)
	}
	return groups
}

// factored extracts the conditions that all branches of an OR share: (a = b AND x) OR (a = b AND y) becomes a = b and
// (x OR y). They can then become keys of joins, or filters below them.
func factored(conds []*expr) (all []*expr) {
	for _, e := range conds {
		if e.op != "or" {
			all = append(all, e)
			continue
		}
		branches := each(disjuncts(e), conjuncts)
		shared := branches[0]
		for _, branch := range branches[1:] {
			shared, _ = split(shared, func(c *expr) bool { return slices.ContainsFunc(branch, c.isSameCondition) })
		}
		if len(shared) == 0 {
			all = append(all, e)
			continue
		}

		all = append(all, shared...)
		var rests []*expr
		for _, branch := range branches {
			_, rest := split(branch, func(c *expr) bool { return slices.ContainsFunc(shared, c.isSameCondition) })
			if len(rest) > 0 {
				rests = append(rests, typed(apply("and", e.span, rest...), e.typ))
			}
		}
		if len(rests) == len(branches) { // otherwise the shared conjuncts alone make a branch true
			all = append(all, e.with(rests))
		}
	}
	return all
}

// disjuncts splits a condition at its ORs.
func disjuncts(e *expr) (all []*expr) {
	if e.op != "or" {
		return []*expr{e}
	}
	for _, a := range e.args {
		all = append(all, disjuncts(a)...)
	}
	return all
}

// isSameCondition is equal, but also allows for the operands of an equality in the other order.
func (e *expr) isSameCondition(other *expr) bool {
	bothEqualities := e.op == "=" && other.op == "="
	return e.equal(other) || (bothEqualities && e.args[0].equal(other.args[1]) && e.args[1].equal(other.args[0]))
}
