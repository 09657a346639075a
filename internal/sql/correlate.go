package sql

import (
	"maps"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file decorrelates subqueries: it removes their references to the outer query, so that they run once and are
// joined, instead of running for each outer row. In
//
//	SELECT (SELECT max(total) FROM orders o WHERE o.customer = c.id) FROM customers c
//
// c.id is first bound as a parameter, a placeholder column. The equality is then removed from the filter, and
// o.customer becomes a key that each step above carries along, so the subquery turns into SELECT customer, max(total) …
// GROUP BY customer. bind_subquery.go joins that with the outer rows. If a parameter occurs anywhere but in such
// equalities, correlate_domain.go takes over.

// correlation connects a subquery to the query around it. Each reference to that query becomes a parameter.
type correlation struct {
	scope  scope
	block  block
	parent *correlation
	// repeated is nil unless the subquery runs for each outer row, in which case it has no parameter columns.
	repeated *repetition
	// branches are the conditions of the CASE branches that lead to the subquery; see branchesTo.
	branches []*syntax.Expr
	lateral  *syntax.Table // the join, if the subquery is its LATERAL right side

	parameters []*column
	values     []*expr        // of the parameters, in the outer query
	references []*syntax.Expr // the syntax of each value; nil for the left operand of IN, ANY or ALL
}

// noOwner is the owner of a column that no node produces: a parameter, or the wall clock.
const noOwner = 0

// parameter returns the placeholder through which the subquery reads v, a value of the outer query.
func (c *correlation) parameter(v *expr, reference *syntax.Expr) *expr {
	if v.op == opConst { // it is the same for all outer rows
		return v
	}
	i := slices.IndexFunc(c.values, v.equal)
	if i < 0 {
		i = len(c.values)
		c.parameters = append(c.parameters, &column{owner: noOwner, typ: v.typ, rule: v.rule()})
		c.values = append(c.values, v)
		c.references = append(c.references, nil)
	}
	// A value that was first the operand of IN may also be named inside the subquery, and then needs its syntax.
	if reference != nil {
		c.references[i] = reference
	}
	return ref(c.parameters[i], v.span)
}

func (c *correlation) has(col *column) bool { return slices.Contains(c.parameters, col) }

func (c *correlation) usedIn(e *expr) bool {
	return !e.only(func(col *column) bool { return !c.has(col) })
}

func (c *correlation) usedBy(n node) bool {
	return slices.ContainsFunc(exprsOf(n), func(e **expr) bool { return c.usedIn(*e) })
}

// exprsOf returns pointers to the expressions of a node, so that a pass can replace them.
func exprsOf(n node) (places []**expr) {
	addAll := func(exprs []*expr) {
		for i := range exprs {
			places = append(places, &exprs[i])
		}
	}
	_, f := n.stored()
	for _, name := range slices.Sorted(maps.Keys(f)) {
		switch p := f[name].(type) {
		case **expr:
			places = append(places, p)
		case *[]*expr:
			*p = slices.Clone(*p) // the slice may be shared
			addAll(*p)
		}
	}
	return slices.DeleteFunc(places, func(e **expr) bool { return *e == nil })
}

// outerReference binds a name, or a path of members, that belongs to an enclosing query. It returns nil for others.
func (b *binder) outerReference(s scope, e *syntax.Expr) *expr {
	if b.outer == nil {
		return nil
	}
	// Find the name at the start of a path such as c.address.zip, and then the innermost query that has this name.
	root := e
	qualified := false
	for isPathStep(root) {
		qualified = root.Kind == syntax.Member
		root = root.Args[0]
	}
	if root.Kind != syntax.Column {
		return nil
	}
	scopes := b.scopes(s)
	level := -1
	if qualified { // a table of any level comes before a field that the innermost topic might have
		level = slices.IndexFunc(scopes, func(s scope) bool { return len(s.table(root.Name)) > 0 })
	}
	if level < 0 {
		level = slices.IndexFunc(scopes, func(s scope) bool { return s.mayHave(root.Name) })
	}
	if level <= 0 { // the name is the subquery's own, or unknown, which resolve reports
		return nil
	}
	// Bind the name in the enclosing query. If it belongs to a query further out, this method is called again, so the
	// value becomes a parameter of each subquery in between.
	c := b.outer
	b.outer = c.parent
	v := b.expr(c.scope, e)
	b.outer = c
	if c.repeated != nil {
		return b.repeatedParameter(c.repeated, v)
	}
	return c.parameter(v, e)
}

// isPathStep reports whether e reads a fixed member or element of its first argument. The whole path is bound in the
// outer query, because _key and _value are read as JSON only where they are columns of a scan, and not parameters.
func isPathStep(e *syntax.Expr) bool {
	if e.Kind == syntax.Operator && (e.Text == "->" || e.Text == "->>" || e.Text == "[]") {
		return e.Args[1].Kind == syntax.String || e.Args[1].Kind == syntax.Number
	}
	return e.Kind == syntax.Member
}

// mayHave reports whether an unqualified name belongs to the scope. A topic may have any field.
func (s scope) mayHave(name syntax.Name) bool {
	outputs := s.outputs()
	if table := s.table(name); len(table) == 1 && table[0].scalar {
		return true
	}
	if len(named(outputs, name, func(o output) string { return o.name })) > 0 {
		return true
	}
	if len(named(PseudoColumns(), name, func(n string) string { return n })) > 0 {
		return slices.ContainsFunc(s, func(r relation) bool { return r.scan != nil })
	}
	return slices.ContainsFunc(outputs, func(o output) bool { return o.star })
}

// keyedRows is a decorrelated subquery: its rows for all values of its parameters. A row belongs to an outer row if its
// keys equal the outerKeys, which are expressions over the parameters.
type keyedRows struct {
	node            node
	keys, outerKeys []*expr
	outputs         []output
	values          []*expr // of the outputs
	limitedToOne    bool    // there is at most one row for each key

	// present is set for an aggregate without GROUP BY, which has a row even for a key without input. It is true if
	// HAVING and LIMIT keep that row. present and values must then be evaluated after a left join with node.
	present *expr
	// comparison is a condition of EXISTS that the node does not test; see takeComparison.
	comparison *expr
	// takesOuterRows is set if node still has its parameters, because joinNearest will put the outer rows into it.
	takesOuterRows bool
}

// addKey adds the operands of an equality to keys and outerKeys. inner is the index of the subquery's operand.
func (k *keyedRows) addKey(equality *expr, inner int) {
	if equality.op != "=" { // it was folded to a constant, and matches all outer rows if that is true
		k.keys = append(k.keys, equality)
		k.outerKeys = append(k.outerKeys, boolean(true, equality.span))
		return
	}
	k.keys = append(k.keys, equality.args[inner])
	k.outerKeys = append(k.outerKeys, equality.args[1-inner])
}

// joinKeyed returns the join of the outer rows with a decorrelated subquery. outerRows may be nil, to be set later.
func (b *binder) joinKeyed(outerRows node, rows *keyedRows, keepUnmatched bool, at syntax.Span) *join {
	j := &join{base: b.base(at), inputs: [2]node{outerRows, rows.node}, preserved: [2]bool{left: keepUnmatched}}
	for i, key := range rows.keys {
		j.conds = append(j.conds, apply("=", key.span, rows.outerKeys[i], key))
	}
	return j
}

// decorrelator removes the parameters from the plan of one subquery.
type decorrelator struct {
	*binder
	correlation *correlation
	total       *aggregate  // set if the subquery is an aggregate without GROUP BY; see liftOverTotal
	at          syntax.Span // of the subquery
}

// correlated binds a subquery and decorrelates it. existence is set for EXISTS, where only the presence of a row
// matters.
func (b *binder) correlated(c *correlation, q *syntax.Query, existence bool) *keyedRows {
	b.outer = c
	p := b.query(q, c.block.visible)
	b.outer = c.parent
	rows := &keyedRows{node: p.node, outputs: p.outputs, values: itemsOf(p.outputs, q.Span).exprs()}
	if b.err != nil {
		return rows
	}
	rows.simplify(existence)
	d := &decorrelator{binder: b, correlation: c, at: q.Span}
	d.total = d.liftOverTotal(rows)
	if c.lateral != nil && !b.live && c.findsNearest(rows) {
		rows.takesOuterRows = true
		return rows
	}
	if existence && d.total == nil {
		rows.comparison = c.takeComparison(&rows.node)
	}
	d.decorrelate(rows)
	// Without keys the subquery is uncorrelated, and its aggregate still has a row for an empty input.
	if d.total == nil || len(rows.keys) == 0 || b.err != nil {
		return rows
	}

	// For an outer row without a match, the left join makes all aggregates NULL. That is right for sum or max, but a
	// count must be 0.
	counts, zeros := b.countsOrZero(d.total)
	rows.values = substituteAll(rows.values, counts, zeros)
	rows.present = rows.present.substitute(counts, zeros)
	return rows
}

// countsOrZero returns the columns of an aggregate's counts, and for each an expression that has 0 instead of NULL.
func (b *binder) countsOrZero(a *aggregate) (counts []*column, zeros []*expr) {
	for i, call := range a.calls {
		if call.op == "count" || call.op == "regr_count" {
			count := a.columns[len(a.keys)+i]
			counts = append(counts, count)
			zeros = append(zeros, b.apply("coalesce", call.span, ref(count, call.span), integer(0, call.span)))
		}
	}
	return counts, zeros
}

// takeComparison handles an EXISTS whose WHERE refers to the outer query in equalities and in one inequality, such as
// o.total > c.credit. It removes the inequality and returns it, or returns nil for any other subquery. The rest can
// then be decorrelated without reading the outer FROM a second time; see domain.
func (c *correlation) takeComparison(top *node) *expr {
	f, isFilter := (*top).(*filter)
	// The top filter must be the only node with parameters. Below an aggregate, for example, the inequality would
	// decide which rows are aggregated.
	if spine, _ := c.spine(top); !isFilter || len(spine) != 1 {
		return nil
	}
	others, rest := split(f.conds, func(e *expr) bool { return c.usedIn(e) && c.innerSide(e) < 0 })
	if len(others) != 1 {
		return nil
	}
	e := others[0]
	// If one of these comparisons holds for any row, it does for the lowest or the highest; see existsByExtremes.
	if (e.op != "<>" && !isOrdering(e.op)) || c.innerOperand(e) < 0 {
		return nil
	}
	// An untyped field may mix numbers, text and other kinds, and its min and max then do not represent all of them.
	v := e.args[c.innerOperand(e)]
	// Only a declared table with a key converts its fields while decoding. Other types of fields may come from a
	// sample.
	isEnforced := func(c *column) bool { return !c.isField() || c.scan.table != nil }
	if v.typ.Kind == value.Null || v.typ.Kind == value.Array || !v.only(isEnforced) {
		return nil
	}
	f.conds = rest
	return e
}

// simplify removes an order, a limit and a select list that cannot matter.
func (k *keyedRows) simplify(existence bool) {
	if s, ok := k.node.(*sort); ok && s.rank == nil {
		k.limitedToOne = s.limit-s.offset <= 1
		// An offset or LIMIT 0 can leave no row, so they matter even to EXISTS.
		if s.offset == 0 && (s.limit == engine.End || (existence && s.limit > 0)) {
			k.node = s.input
		}
	}
	p, ok := k.node.(*project)
	if !ok {
		return
	}
	if l, ok := p.input.(*limit); ok {
		k.limitedToOne = l.count <= 1
		if existence && l.offset == 0 && l.count > 0 {
			p.input = l.input
		}
	}
	if existence {
		k.node = p.input
		k.values = nil
	}
}

// liftOverTotal handles a subquery that is a total: an aggregate without GROUP BY. It returns that node, or nil. The
// steps above the aggregate are removed, and become the expressions rows.values and rows.present.
//
// Such an aggregate has a row even for an outer row that nothing matches. Once it is grouped by the keys, that row is
// missing, so HAVING and the select list must be computed after the join, from its NULLs. Missing that is known
// as the count bug.
func (d *decorrelator) liftOverTotal(rows *keyedRows) *aggregate {
	values := rows.values
	conds := []*expr{boolean(true, d.at)}
	// Walk down to the aggregate, and fold each step on the way into the values and the conditions.
	for n := rows.node; d.err == nil; n = *inputsOf(n)[0] {
		switch n := n.(type) {
		case *project:
			values = substituteAll(values, n.columns, n.exprs)
			conds = substituteAll(conds, n.columns, n.exprs)
			for _, e := range slices.Concat(values, conds) {
				d.countTerms(d.at, e.size)
			}
		case *filter:
			conds = append(conds, n.conds...)
		case *limit:
			conds = append(conds, boolean(n.offset == 0 && n.count > 0, d.at))
		case *aggregate:
			if len(n.keys) > 0 {
				return nil
			}
			rows.node = n
			rows.values = values
			rows.present = d.apply("is true", d.at, d.apply("and", d.at, conds...))
			return n
		default:
			return nil
		}
	}
	return nil
}

// spine returns the chain of nodes from the lowest node that uses a parameter up to top, along first inputs. It reports
// false if a parameter occurs off that chain, or if a node on it cannot carry keys.
func (c *correlation) spine(top *node) (places []*node, ok bool) {
	uses := 0
	walk(*top, func(n node) {
		if c.usedBy(n) {
			uses++
		}
	})
	for place := top; uses > 0; place = inputsOf(*place)[0] {
		switch n := (*place).(type) {
		case *filter, *project, *aggregate, *sort, *limit, *over, *unnest:
		case *join:
			if n.preserved[right] { // the spine goes on in the left input, whose keys this join would pad with NULL
				return nil, false
			}
		default:
			return nil, false
		}
		if c.usedBy(*place) {
			uses--
		}
		places = append(places, place)
	}
	slices.Reverse(places)
	return places, true
}

// innerSide returns the index of the subquery's operand in an equality with the outer query, or -1 for any other
// condition.
func (c *correlation) innerSide(e *expr) int {
	if e.op != "=" {
		return -1
	}
	return c.innerOperand(e)
}

// innerOperand is innerSide for any comparison.
func (c *correlation) innerOperand(e *expr) int {
	for i := range e.args {
		if !c.usedIn(e.args[i]) && e.args[1-i].only(c.has) {
			return i
		}
	}
	return -1
}

// onlyInEqualities reports whether a node uses parameters at most in the equalities of a filter.
func (c *correlation) onlyInEqualities(n node) bool {
	if f, ok := n.(*filter); ok {
		return !slices.ContainsFunc(f.conds, func(e *expr) bool { return c.usedIn(e) && c.innerSide(e) < 0 })
	}
	return !c.usedBy(n)
}

// decorrelate removes the parameters from rows.node. If they occur only in equalities, the other operands become the
// keys. Otherwise the subquery is joined with all values that the parameters can have.
func (d *decorrelator) decorrelate(rows *keyedRows) {
	c := d.correlation
	spine, ok := c.spine(&rows.node)
	hasOnlyEqualities := ok && !slices.ContainsFunc(spine, func(n *node) bool { return !c.onlyInEqualities(*n) })
	// Keys alone would evaluate the subquery for rows that no outer row asks for. If that could raise an error, as 6 /
	// n can, the join with the outer values must come first.
	if !hasOnlyEqualities || (d.raises && needsGuardOn(spine)) {
		values := newDomain(d)
		rows.keys = values.attach(&rows.node)[:1] // an equality of the values themselves would not match NULL
		outer := each(values.parameters, func(p *column) *expr { return ref(p, d.at) })
		rows.outerKeys = []*expr{apply(opExactKey, d.at, outer...)}
		return
	}
	// From the bottom up, turn the equalities into keys, and let each step above keep the rows of different keys apart.
	for _, place := range spine {
		if f, ok := (*place).(*filter); ok {
			var equalities []*expr
			equalities, f.conds = split(f.conds, c.usedIn)
			for _, e := range equalities {
				rows.addKey(e, c.innerSide(e))
			}
		}
		d.carryKeys(place, rows.keys)
	}
}

// carryKeys makes a node treat the rows of each key separately. It replaces the keys with their values above the node.
func (d *decorrelator) carryKeys(place *node, keys []*expr) {
	switch n := (*place).(type) {
	case *aggregate:
		// With keys, the aggregate would lose its row for an empty input, and only liftOverTotal makes up for that.
		if len(n.keys) == 0 && n != d.total {
			d.failUnsupported(n.span,
				"an aggregate without GROUP BY is not supported at this place in a correlated subquery")
		}
		var first *column
		for i, key := range keys {
			if i == 0 {
				first = key.col
			}
			col := n.columnFor(key)
			col.ofLookup = true
			if i > 0 && key.col != nil && key.col.exactKey != nil && key.col.exactKey == first {
				col.exactKey = keys[0].col
			}
			n.addKey(key, col)
			keys[i] = ref(col, key.span)
		}
	case *limit: // it applies to each outer row, and so becomes a top-N for each key
		*place = &sort{
			base:      n.base,
			choice:    n.choice,
			input:     n.input,
			partition: slices.Clone(keys),
			rank:      n.newColumn(),
			offset:    n.offset,
			limit:     engine.Add(n.count, n.offset),
		}
	case *sort:
		n.partition = slices.Concat(n.partition, keys)
		if n.rank == nil { // a sort without a rank is an ORDER BY of the whole result
			n.rank = n.newColumn()
		}
	case *over:
		n.partition = slices.Concat(n.partition, keys)
	}
}
