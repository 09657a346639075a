package syntax

func (p *parser) query() *Query {
	defer p.restore(p.depth)
	p.descend()
	start := p.peek().Start
	var with []Named
	if p.accept("with") {
		recursive := p.ahead(1).key != "as" && p.accept("recursive")
		with = list(p, p.named)
		for i := range with {
			with[i].Recursive = recursive
		}
	}

	q := p.unions()
	q.With = with

	var windows []namedWindow
	if q.Select != nil {
		windows = q.Select.windows
	}
	overs := len(p.overs)
	q.OrderBy = p.orderBy()
	p.resolveWindows(overs, windows)

	p.limits(q)
	q.Span = p.since(start)
	return q
}

// limits reads LIMIT or FETCH, and OFFSET, which may come in either order.
func (p *parser) limits(q *Query) {
	for range 2 {
		if q.Limit == nil && p.accept("limit") && !p.accept("all") {
			q.Limit = p.expr()
		}
		if q.Limit == nil && (p.accept("fetch", "first") || p.accept("fetch", "next")) {
			p.fetch(q)
		}
		if q.Offset == nil && p.accept("offset") {
			q.Offset = p.expr()
			_ = p.accept("rows") || p.accept("row")
		}
	}
}

// fetch reads [count] ROWS, and ONLY or WITH TIES.
func (p *parser) fetch(q *Query) {
	q.Limit = &Expr{Span: p.peek().Span, Kind: Number, Text: "1"}
	if !p.is("row") && !p.is("rows") {
		q.Limit = p.expr()
	}
	if !p.accept("row") {
		p.expect("rows")
	}
	if p.is("with", "ties") && q.OrderBy == nil {
		p.fail(p.peek().Span, "WITH TIES needs ORDER BY")
	}
	q.WithTies = p.accept("with", "ties")
	if !q.WithTies {
		p.expect("only")
	}
}

func (p *parser) named() Named {
	n := Named{Name: p.name("a name"), Columns: p.columnNames()}
	p.expect("as")
	_ = p.accept("materialized") || p.accept("not", "materialized") // each use reads the same rows either way
	p.expect("(")
	n.Query = p.query()
	p.expect(")")
	return n
}

// unions reads operands of UNION and EXCEPT, which bind less tightly than INTERSECT.
func (p *parser) unions() *Query {
	start := p.peek().Start
	q := p.intersections()
	for united := false; p.is("union") || p.is("except"); {
		operation := Union
		if p.next().key == "except" {
			operation = Except
		}
		distinct := p.setQuantifier()
		// Unions of one kind share a node. Any other operation nests what came before.
		if !united || operation != Union || distinct != q.Distinct {
			p.descend()
			q = &Query{Parts: []*Query{q}, Operation: operation, Distinct: distinct}
		}
		united = operation == Union
		q.Parts = append(q.Parts, p.intersections())
		q.Span = p.since(start)
	}
	return q
}

func (p *parser) intersections() *Query {
	start := p.peek().Start
	q := p.term()
	for p.accept("intersect") {
		p.descend()
		q = &Query{Parts: []*Query{q}, Operation: Intersect, Distinct: p.setQuantifier()}
		q.Parts = append(q.Parts, p.term())
		q.Span = p.since(start)
	}
	return q
}

// setQuantifier reads the optional ALL or DISTINCT of a set operation.
func (p *parser) setQuantifier() (distinct bool) {
	if p.accept("all") {
		return false
	}
	p.accept("distinct")
	return true
}

// term reads an operand of a set operation: a SELECT up to its WINDOW, VALUES, or a query in parentheses. The
// latter gets a Query around it, so that its own WITH, ORDER BY and LIMIT stay apart from those outside.
func (p *parser) term() *Query {
	start := p.peek().Start
	q := new(Query)
	switch {
	case p.is("("):
		q.Parts = []*Query{p.subquery()}
	case p.accept("values"):
		q.Values = p.values()
	default:
		q.Select = p.selection()
	}
	q.Span = p.since(start)
	return q
}

func (p *parser) values() [][]*Expr {
	width := 0
	return list(p, func() []*Expr {
		start := p.peek().Start
		p.expect("(")
		row := list(p, p.expr)
		p.expect(")")
		if width > 0 && len(row) != width {
			p.fail(p.since(start), "each row of VALUES must have the same number of values")
		}
		width = len(row)
		return row
	})
}

func (p *parser) selection() *Select {
	overs := len(p.overs)
	inExists := p.at >= 2 && p.tokens[p.at-2].key == "exists" && p.tokens[p.at-1].key == "("
	p.expect("select")
	s := new(Select)
	if p.accept("distinct", "on") {
		p.expect("(")
		s.DistinctOn = list(p, p.expr)
		p.expect(")")
	} else if !p.accept("all") {
		s.Distinct = p.accept("distinct")
	}
	if inExists && p.is("from") { // EXISTS needs no columns
		s.Items = []Item{{Expr: &Expr{Span: p.peek().Span, Kind: Constant, Text: "true"}}}
	} else {
		s.Items = list(p, p.item)
	}
	if p.accept("from") {
		s.From = p.from()
	}
	if p.accept("where") {
		s.Where = p.expr()
	}
	if p.accept("group") {
		p.expect("by")
		s.DistinctSets = !p.accept("all") && p.accept("distinct")
		s.GroupBy = list(p, p.groupingElement)
	}
	if p.accept("having") {
		s.Having = p.expr()
	}
	if p.accept("window") {
		s.windows = p.windowClause()
	}
	p.resolveWindows(overs, s.windows)
	return s
}

// groupingElement reads an entry of GROUP BY or of GROUPING SETS. ROLLUP and CUBE look like calls, and are read as such.
func (p *parser) groupingElement() *Expr {
	defer p.restore(p.depth)
	start := p.peek().Start
	switch {
	case p.accept("(", ")"):
		return &Expr{Span: p.since(start), Kind: Row}
	case p.accept("grouping", "sets"):
		p.descend()
		e := &Expr{Kind: Call, Name: Name{Span: p.since(start), Text: GroupingSets}}
		p.expect("(")
		e.Args = list(p, p.groupingElement)
		p.expect(")")
		e.Span = p.since(start)
		return e
	}
	return p.expr()
}

func (p *parser) item() Item {
	start := p.peek().Start
	schema := p.schemaOfStar()
	var table Name
	if p.atName() && p.ahead(1).key == "." && p.ahead(2).key == "*" {
		table = p.label()
		p.next()
	}
	if p.accept("*") {
		return Item{Expr: &Expr{Span: p.since(start), Kind: Star, Name: table, Text: schema}}
	}
	return Item{Expr: p.expr(), Alias: p.alias()}
}

func (p *parser) orderBy() []Order {
	if !p.accept("order") {
		return nil
	}
	p.expect("by")
	return list(p, func() Order {
		o := Order{Expr: p.expr(), Descending: !p.accept("asc") && p.accept("desc")}
		o.NullsFirst = o.Descending // as in PostgreSQL, NULL is the highest value by default
		if p.accept("nulls") {
			if o.NullsFirst = p.accept("first"); !o.NullsFirst && !p.accept("last") {
				p.unexpected("FIRST or LAST")
			}
		}
		return o
	})
}

// subquery reads a query in parentheses.
func (p *parser) subquery() *Query {
	p.expect("(")
	q := p.query()
	p.expect(")")
	return q
}

// atSubquery reports whether the parentheses ahead contain a query.
//
// After several parentheses, the word SELECT does not decide it: ((SELECT 1) + 2) is an expression, and
// ((SELECT 1) a JOIN b ON true) is a join. So each inner parenthesis must be followed by more of a query.
func (p *parser) atSubquery() bool {
	opened := 0
	for opened <= MaxDepth && p.ahead(opened).key == "(" {
		opened++
	}
	first := p.ahead(opened).key
	startsQuery := first == "select" || first == "with" || first == "values" && p.ahead(opened+1).key == "("
	if opened == 0 || !startsQuery {
		return false
	}
	for inner := 1; inner < opened; inner++ {
		switch p.ahead(p.closers[p.at+inner] - p.at + 1).key {
		case ")", "union", "intersect", "except", "order", "limit", "offset", "fetch":
		default:
			return false
		}
	}
	return true
}

// matchParentheses returns, at the index of each opening parenthesis, the index of the token that closes it. One
// that stays open gets the end of the text.
func matchParentheses(tokens []token) []int {
	closers := make([]int, len(tokens))
	var open []int
	for i, t := range tokens {
		if t.key == "(" {
			open = append(open, i)
			closers[i] = len(tokens) - 1
		} else if t.key == ")" && len(open) > 0 {
			closers[open[len(open)-1]] = i
			open = open[:len(open)-1]
		}
	}
	return closers
}
