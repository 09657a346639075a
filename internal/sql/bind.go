package sql

import (
	"cmp"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Binding is the first pass of the planner. It turns a syntax tree into a tree of plan nodes, resolves names to
// columns, and infers types. For example, SELECT k, sum(x) FROM t WHERE x > 0 GROUP BY k ORDER BY 2 becomes, from the
// bottom up, a scan, a filter, an aggregate, a project and a sort. This file binds the clauses of a query in that
// order; the other bind_*.go files bind its parts.

// Limits of a plan. A query in WITH counts once for each use.
const (
	maxNodes   = 2000
	maxScans   = 64
	maxColumns = 1600 // of a select list or a grouping, and named fields of a topic; as in PostgreSQL
)

// binder builds the plan of a statement. Its methods return no errors. They record the first error in err and return a
// valid placeholder, so a caller checks err only where it depends on a real result.
type binder struct {
	*statementText
	functions function.Index
	now       int64 // the value of now(), which is constant for the whole query
	zone      value.SessionZone
	topics    func() ([]string, error)
	tables    func() ([]Table, error)
	// current returns a table with the columns that its records have now.
	current    func(Table) (Table, error)
	hiddenView func(topic string) (Table, bool, error) // may be nil
	querySpan  syntax.Span                             // of the query
	// sample returns the columns of a topic. It is nil unless the client needs types.
	sample func(topic string) ([]pgcatalog.Column, error)
	system system
	// persistent means that the plan is stored, and run continuously by the cluster's SQL runners, as for a
	// materialized view.
	persistent bool
	raises     bool  // a division by zero and the like are errors, and not NULL with a warning
	nodes      int   // the number of nodes so far, which is also the last ID
	terms      int   // the size of all expressions so far
	folded     int64 // the bytes of the large constants that it has computed
	paramBytes int64
	err        error

	openViews  []string    // the IDs of the plain views that are being bound, the innermost last
	knownNames []Reference // of the innermost of these views, or Options.KnownNames

	keepsKinds   bool // only arithmetic converts values without a type; see Condition
	hasSampled   bool // a topic has got its columns from a sample
	guessesTypes bool // these columns get the types of the sample too; see bind_guess.go

	params      parameters
	destination *destination // of a statement that changes rows, or nil
	conflicts   *conflicts   // the rows of ON CONFLICT DO UPDATE, or nil
	// topicWithSchema is the topic of the table that an INSERT names, if that table has HasSchema.
	topicWithSchema string

	live       bool         // the query goes on reading new records after the existing ones
	clock      *column      // the value of now() in a persistent query, until followClock replaces it
	block      block        // the current SELECT
	outer      *correlation // of the subquery that is being bound, or nil
	subqueries []*subquery  // see opSubquery
	framed     []framedCall // see opOver
	inWindow   bool         // the arguments of an aggregate with OVER are being bound

	outputIndexes map[outputList]map[string][]int // see indexOf
}

// fail records the first error. It returns NULL, so that a caller can go on with a valid expression.
func (b *binder) fail(at syntax.Span, format string, a ...any) *expr {
	if b.err == nil {
		b.err = syntax.Errorf(b.source, at, format, a...)
	}
	return constant(value.Value{}, at)
}

// failUnsupported is fail for valid SQL that Ottla lacks.
func (b *binder) failUnsupported(at syntax.Span, format string, a ...any) *expr {
	return b.failAs(sqlstate.FeatureNotSupported, at, format, a...)
}

// failLive rejects a construct that needs the input to end, in a persistent query or a query with --follow.
func (b *binder) failLive(at syntax.Span, format string, a ...any) {
	if b.persistent {
		b.failAs(sqlstate.FeatureNotSupported, at, "in a persistent query, "+format, a...)
	} else {
		b.failAs(sqlstate.FeatureNotSupported, at, "with --follow, "+format, a...)
	}
}

// countTerms limits the total size of the expressions. An expression that is used twice counts twice, because
// it is compiled twice.
func (b *binder) countTerms(at syntax.Span, terms int) {
	b.terms += terms
	if b.terms > maxExprSize {
		b.failAs(sqlstate.StatementTooComplex, at, "query too large: the limit is %d terms", maxExprSize)
	}
}

func (b *binder) limitColumns(at syntax.Span, n int) {
	if n > maxColumns {
		b.failAs(sqlstate.TooManyColumns, at, "too many columns: the limit is %d", maxColumns)
	}
}

// base returns the common part of a new node. Its ID shows which columns the node owns. IDs start at 1, because 0 is
// noOwner, and their order says nothing about the tree once joins are reordered or subqueries attached.
func (b *binder) base(at syntax.Span) base {
	b.nodes++
	if b.nodes > maxNodes {
		b.failAs(sqlstate.StatementTooComplex, at, "query too large: the limit is %d steps", maxNodes)
	}
	return base{id: b.nodes, span: at}
}

// with is a query in WITH, linked to the earlier WITH queries that it can see. It is kept as syntax, because a plan is
// a tree, and so each use needs its own nodes.
type with struct {
	syntax.Named
	outer       *with
	correlation *correlation // binder.outer where it was defined
	recursion   *recursion   // set for the references inside the query itself
}

// plan is a bound query: its top node, and the result columns that the enclosing query can name.
type plan struct {
	node    node
	outputs []output
}

// query binds a query with its WITH, ORDER BY, OFFSET and LIMIT. visible lists the WITH queries of the enclosing
// queries.
func (b *binder) query(q *syntax.Query, visible *with) plan {
	if b.err != nil {
		return plan{node: &single{}}
	}
	for i, n := range q.With {
		if slices.ContainsFunc(q.With[:i], func(o syntax.Named) bool { return o.Name.Text == n.Name.Text }) {
			b.failAs(sqlstate.DuplicateAlias, n.Name.Span, "duplicate name %q in WITH", n.Name.Text)
		}
		visible = &with{Named: n, outer: visible, correlation: b.outer}
		// This binding is only for the errors, even if the query is not used; each use binds it again. CREATE VIEW has
		// checked the queries of a plain view, and repeating that at each level of nested views would multiply the
		// steps.
		if len(b.openViews) == 0 {
			b.namedQuery(visible, n.Name.Span)
		}
		if b.err != nil {
			break
		}
	}

	// The ORDER BY of a SELECT can use the columns of its FROM. The ORDER BY of a set operation sees only the result.
	var p plan
	var order []*expr
	if q.Select != nil {
		p, order = b.selection(q, visible)
	} else {
		p = b.union(q, visible)
		s := scope{{outputs: p.outputs}}
		for _, o := range q.OrderBy {
			e := b.listed(o.Expr, itemsOf(p.outputs, o.Expr.Span), "ORDER BY")
			if e == nil {
				e = b.scalar(s, o.Expr, "the ORDER BY of a UNION")
			}
			order = append(order, e)
		}
	}

	offset := b.count(q.Offset, "OFFSET", 0)
	count := b.count(q.Limit, "LIMIT", engine.End)
	limited := &p.node
	selected := itemsOf(p.outputs, q.Span).exprs()
	if projection, ok := p.node.(*project); ok && len(order) == 0 {
		limited = &projection.input // rows beyond the limit are not computed, and so cannot fail
		selected = substituteAll(selected, projection.columns, projection.exprs)
	}
	// If the query is planned twice, as a WITH query may be, these columns break ties so that both copies keep the same
	// rows.
	among := choiceAmong(selected...)
	// WITH TIES is a filter on rank(), which takes the place of the limit.
	if q.WithTies && count > 0 && count != engine.End {
		p.node = b.firstRanks(p.node, q, order, engine.Add(count, offset), among)
		count = engine.End
	}
	// With ORDER BY, the sort applies the limit itself, so that it needs to keep only the first rows.
	switch {
	case len(order) > 0:
		n := &sort{
			base:   b.base(q.OrderBy[0].Expr.Span),
			choice: among,
			input:  p.node,
			order:  each(order, b.sortable),
			offset: offset,
			limit:  engine.Add(count, offset), // a sort counts from the first row, not from the offset
		}
		for _, o := range q.OrderBy {
			n.directions = append(n.directions, direction{o.Descending, o.NullsFirst})
		}
		p.node = n
	case offset > 0:
		*limited = &limit{base: b.base(q.Offset.Span), choice: among, input: *limited, offset: offset, count: count}
	case count != engine.End:
		*limited = &limit{base: b.base(q.Limit.Span), choice: among, input: *limited, count: count}
	}
	return p
}

// count returns the value of LIMIT or OFFSET, or absent if there is none. As in PostgreSQL, NULL means none.
func (b *binder) count(e *syntax.Expr, clause string, absent int64) int64 {
	if e == nil {
		return absent
	}
	bound := b.scalar(nil, e, clause)
	if bound.param > 0 { // so the client learns that the parameter is a bigint
		bound = b.coerce(bound, value.TypeBigint())
	}
	if bound.op == opConst && bound.val.IsNull() {
		return absent
	}
	n, ok := function.Integer.Convert(bound.val) // val is NULL unless the expression is a constant
	if !ok || n.IsNull() || n.N < 0 {
		b.failAs(sqlstate.InvalidParameterValue, e.Span,
			"invalid %s %s: expected an integer of at least 0", clause, excerpt(b.source, e.Span))
	}
	return n.N
}

// item is an entry of a select list.
type item struct {
	name string
	expr *expr
	star bool
	// derived means that the name is only the default name of a computed value. In SELECT count(*) FROM t GROUP BY
	// count, the key is therefore the field count, and not this item.
	derived bool
}

type items []item

func itemsOf(outputs []output, at syntax.Span) items {
	return each(outputs, func(o output) item { return item{name: o.name, expr: ref(o.col, at), star: o.star} })
}

func (all items) exprs() []*expr { return each(all, func(it item) *expr { return it.expr }) }

func (all items) stars() []bool { return each(all, func(it item) bool { return it.star }) }

func (b *binder) selectList(s scope, list []syntax.Item) (all items) {
	for _, it := range list {
		switch e := it.Expr; {
		case b.err != nil:
		case e.Kind != syntax.Star && it.Alias.Text != "":
			all = append(all, item{name: it.Alias.Text, expr: b.assignedItem(b.expr(s, e), e)})
		case e.Kind != syntax.Star:
			all = append(all, item{
				name:    defaultName(e),
				expr:    b.expr(s, e),
				derived: e.Kind != syntax.Column && e.Kind != syntax.Member,
			})
		case len(s) == 0:
			b.fail(e.Span, "* needs a table in FROM")
		case e.Name.Text == "":
			all = append(all, itemsOf(s.outputs(), e.Span)...)
		case len(s.tableOfStar(e)) == 0:
			b.failAs(sqlstate.UndefinedTable, e.Name.Span,
				"unknown table %q: only a table can precede .*; name the members of an object one by one", e.Name.Text)
		default:
			table := s.tableOfStar(e)
			b.checkOneSchema(table, e.Name)
			all = append(all, itemsOf(table.outputs(), e.Span)...)
		}
		b.limitColumns(it.Expr.Span, len(all))
	}
	return all
}

const unnamed = "?column?"

// defaultName returns the name that PostgreSQL gives to a column without an alias.
func defaultName(e *syntax.Expr) string {
	switch {
	case e.Kind == syntax.Column, e.Kind == syntax.Member:
		return e.Name.Text
	case e.Kind == syntax.Call, e.Kind == syntax.ArrayQuery:
		return strings.ToLower(e.Name.Text)
	case e.Kind == syntax.Cast, e.Kind == syntax.Literal:
		if name := defaultName(e.Args[0]); name != unnamed {
			return name
		}
		return strings.ToLower(e.Name.Text)
	case e.Kind == syntax.Exists:
		return "exists"
	case e.Kind == syntax.ScalarQuery && e.Query.Select != nil && len(e.Query.Select.Items) > 0:
		first := e.Query.Select.Items[0]
		return cmp.Or(first.Alias.Text, defaultName(first.Expr))
	case isSubscript(e):
		return defaultName(e.Args[0])
	case e.Kind == syntax.Operator && strings.HasPrefix(e.Text, "case"):
		return "case"
	}
	return unnamed
}

// listed returns the entry of the select list that an ordinal or a name refers to, or nil.
func (b *binder) listed(e *syntax.Expr, list items, clause string) *expr {
	switch e.Kind {
	case syntax.Number:
		n, _ := value.ParseNumber(e.Text)
		// A position at or after * cannot be counted, because * has no fixed number of columns.
		if n.Kind == value.Bigint && n.N > 0 &&
			slices.ContainsFunc(list[:min(n.N, int64(len(list)))], func(it item) bool { return it.star }) {
			return b.failAs(sqlstate.UndefinedColumn, e.Span,
				"%s position %s is unknown, because the fields of * differ from record to record; name the column",
				clause, e.Text)
		}
		if n.Kind != value.Bigint || n.N < 1 || n.N > int64(len(list)) {
			return b.failAs(sqlstate.InvalidColumnReference, e.Span,
				"%s position %s is not in the select list", clause, e.Text)
		}
		return list[n.N-1].expr
	case syntax.String:
		return b.fail(e.Span, "%s '%s' is a constant; a name is written in double quotes", clause, e.Text)
	case syntax.Column:
		if clause == "GROUP BY" {
			list = slices.DeleteFunc(slices.Clone(list), func(it item) bool { return it.derived })
		}
		found := named(list, e.Name, func(it item) string { return it.name })
		// As in PostgreSQL, SELECT a, a … ORDER BY a is not ambiguous.
		if slices.ContainsFunc(found, func(it item) bool { return !it.expr.similar(found[0].expr) }) {
			return b.failAs(sqlstate.AmbiguousColumn, e.Span,
				"ambiguous %s %q: the select list has several columns of that name",
				clause, e.Name.Text)
		}
		if len(found) > 0 {
			return found[0].expr
		}
	}
	return nil
}

// key binds an entry of GROUP BY or ORDER BY. Only a bare name or number can refer to the select list: in
// ORDER BY a + 1, a is a column of FROM.
func (b *binder) key(s scope, e *syntax.Expr, list items, clause string) *expr {
	if found := b.listed(e, list, clause); found != nil {
		b.countTerms(e.Span, found.size)
		if e.Bytewise {
			return asBytewise(found)
		}
		return found
	}
	return b.expr(s, e)
}

// selection binds a SELECT, and returns its ORDER BY in terms of the resulting node.
//
// It stacks the nodes in SQL's order of evaluation: FROM, WHERE, GROUP BY, HAVING, window functions, DISTINCT, and the
// select list. A grouping hides the columns below it, so after each grouping the expressions are rewritten in terms of
// its columns.
func (b *binder) selection(q *syntax.Query, visible *with) (_ plan, order []*expr) {
	sel := q.Select
	b.limitColumns(q.Span, max(len(sel.GroupBy), len(q.OrderBy)))
	defer func(enclosing block) { b.block = enclosing }(b.block)
	b.block = block{from: sel.From, visible: visible, required: requiredBy(sel.Where), ofRows: rowExpressions(sel)}
	n, s := b.from(sel.From, visible)
	if sel.Where != nil {
		n = b.where(n, b.predicate(b.scalar(s, sel.Where, "WHERE")))
	}

	list := b.selectList(s, sel.Items)
	// The expressions of the select list, ORDER BY and DISTINCT ON share one slice, so that each step rewrites them
	// all.
	exprs := list.exprs()
	for _, o := range q.OrderBy {
		exprs = append(exprs, b.key(s, o.Expr, list, "ORDER BY"))
	}
	ordered := len(exprs)
	for _, e := range sel.DistinctOn {
		exprs = append(exprs, b.key(s, e, list, "DISTINCT ON"))
	}

	aggregated := slices.ContainsFunc(exprs, func(e *expr) bool { return e.find((*expr).needsGroups) != nil })
	// An aggregate call or HAVING groups the rows even without GROUP BY.
	if aggregated || len(sel.GroupBy) > 0 || sel.Having != nil {
		n, exprs = b.groupBy(n, s, q, list, exprs)
	}

	// A window function can have a subquery as its argument, and the reverse, so subqueries are joined on both sides.
	n, exprs = b.joinSubqueries(n, exprs)
	n, exprs = b.addWindowSteps(n, exprs)
	n, exprs = b.joinSubqueries(n, exprs)
	n, exprs = b.expandSets(n, exprs)
	if len(sel.DistinctOn) > 0 {
		n = b.distinctOn(n, q, exprs[ordered:], exprs[len(list):ordered], choiceAmong(exprs...))
		// A live result cannot be sorted without a limit. Here ORDER BY only chooses the row of each key, so its keys
		// are dropped.
		if b.live && q.Limit == nil && q.Offset == nil {
			ordered = len(list)
		}
		exprs = exprs[:ordered]
	}
	if sel.Distinct {
		g := b.groupingByCollation(n, q.Span, exprs[:len(list)])
		b.distinctRows(g, list)
		n = g
		exprs = b.grouped(g, "must appear in the select list to order a SELECT DISTINCT", exprs...)
	}

	return b.projection(n, q, list, exprs)
}

// projection adds the node that computes a select list. exprs has the list's expressions and then the keys of ORDER BY,
// which are returned in terms of the new node.
func (b *binder) projection(n node, q *syntax.Query, list items, exprs []*expr) (plan, []*expr) {
	p := &project{base: b.base(q.Span), input: n}
	for i, e := range exprs {
		// A plain column keeps its identity. So conditions on it move below this node, and a * can still gain fields. A
		// column without an owner is an outer query's value or now(). No input has it, so it must be computed here.
		if e.col == nil || e.col.owner == noOwner {
			exprs[i] = ref(p.compute(e), e.span)
		} else {
			// The column comes from a subquery, which has fixed its type and may be padded with NULL. So it no longer
			// counts as a literal.
			e.col.literal = nil
		}
	}
	outputs := make([]output, len(list))
	for i, it := range list {
		outputs[i] = output{it.name, exprs[i].col, it.star}
	}
	return plan{p, outputs}, exprs[len(list):]
}
