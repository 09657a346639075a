package syntax

import (
	"slices"
	"strings"
)

// The precedence of operators, as in PostgreSQL.
const (
	precOr = iota + 1
	precAnd
	precNot
	precIs
	precCompare
	precLike
	precOther
	precAdd
	precMultiply
	precSign
)

// precedence returns that of the infix operator ahead, or 0.
func (p *parser) precedence() int {
	switch p.peek().key {
	case "or":
		return precOr
	case "and":
		return precAnd
	case "is":
		return precIs
	case "=", "<>", "!=", "<", "<=", ">", ">=":
		return precCompare
	case "between", "in", "like", "ilike", "not":
		return precLike
	case "||", "->", "->>", "~", "!~", "~*", "!~*":
		return precOther
	case "+", "-":
		return precAdd
	case "*", "/", "%":
		return precMultiply
	}
	return 0
}

func (p *parser) expr() *Expr { return p.binary(precOr) }

func (p *parser) operator(start int, op string, args ...*Expr) *Expr {
	return &Expr{Span: p.since(start), Kind: Operator, Text: op, Args: args}
}

// binary reads an expression whose operators have at least the given precedence (precedence climbing). A right
// operand is read with prec+1, which makes operators associate to the left.
func (p *parser) binary(least int) *Expr {
	defer p.restore(p.depth)
	p.descend()
	start := p.peek().Start
	e := p.unary()
	for prec := p.precedence(); prec >= least; prec = p.precedence() { // each operator adds a level to the tree
		p.descend()
		op := p.peek().key
		switch prec {
		case precOr, precAnd: // a chain is one node, so that its length does not count as depth
			args := []*Expr{e}
			for p.accept(op) {
				args = append(args, p.binary(prec+1))
			}
			e = p.operator(start, op, args...)
		case precIs:
			e = p.isTest(start, e)
		case precLike:
			e = p.predicate(start, e)
		default:
			p.next()
			e = p.operator(start, strings.Replace(op, "!=", "<>", 1), e, p.binary(prec+1))
			if prec == precCompare && p.precedence() == precCompare { // as in PostgreSQL, a < b < c is an error
				p.unexpected("AND or OR between comparisons")
			}
		}
	}
	return e
}

func (p *parser) negateIf(negated bool, e *Expr) *Expr {
	if negated {
		return p.operator(e.Start, "not", e)
	}
	return e
}

// isTest reads IS [NOT] NULL, TRUE, FALSE or DISTINCT FROM after the operand e.
func (p *parser) isTest(start int, e *Expr) *Expr {
	p.next()
	negated := p.accept("not")
	key := p.peek().key
	switch {
	case p.accept("null"), p.accept("true"), p.accept("false"):
		e = p.operator(start, "is "+key, e)
	case p.accept("distinct"):
		p.expect("from")
		e = p.operator(start, "is distinct", e, p.binary(precIs+1))
	default:
		p.unexpected("NULL, TRUE, FALSE or DISTINCT FROM")
	}
	return p.negateIf(negated, e)
}

// predicate reads [NOT] BETWEEN, IN, LIKE or ILIKE after the operand e.
func (p *parser) predicate(start int, e *Expr) *Expr {
	negated := p.accept("not")
	op := p.peek().key
	args := []*Expr{e}
	switch {
	case p.accept("between"):
		args = append(args, p.binary(precLike+1))
		p.expect("and")
		args = append(args, p.binary(precLike+1))
	case p.accept("in"):
		p.rejectSubquery()
		p.expect("(")
		args = append(args, list(p, p.expr)...)
		p.expect(")")
	case p.accept("like"), p.accept("ilike"):
		args = append(args, p.binary(precLike+1))
		if p.accept("escape") {
			args = append(args, p.binary(precLike+1))
		}
	default:
		p.unexpected("BETWEEN, IN, LIKE or ILIKE")
	}
	return p.negateIf(negated, p.operator(start, op, args...))
}

func (p *parser) rejectSubquery() {
	if p.atSubquery() {
		p.fail(p.ahead(1).Span, "a subquery in an expression is not supported; put the SELECT in FROM and join it")
	}
}

// unary reads a prefix operator with its operand, or a primary expression with its members, subscripts and
// casts.
func (p *parser) unary() *Expr {
	start := p.peek().Start
	switch {
	case p.accept("not"):
		return p.operator(start, "not", p.binary(precNot))
	case p.accept("+"):
		return p.operator(start, "plus", p.binary(precSign))
	case p.accept("-"):
		e := p.binary(precSign)
		if e.Kind == Number && !strings.HasPrefix(e.Text, "-") { // the lowest bigint has no positive counterpart
			return &Expr{Span: p.since(start), Kind: Number, Text: "-" + e.Text}
		}
		return p.operator(start, "negate", e)
	}
	for e := p.primary(); ; p.descend() {
		switch {
		case p.accept("."):
			name := p.label()
			e = &Expr{Span: p.since(start), Kind: Member, Name: name, Args: []*Expr{e}}
		case p.accept("["):
			index := p.expr()
			p.expect("]")
			e = p.operator(start, "[]", e, index)
		case p.accept("::"):
			name := p.typeName()
			e = &Expr{Span: p.since(start), Kind: Cast, Name: name, Args: []*Expr{e}}
		case p.is("at", "time", "zone"):
			p.fail(p.peek().Span,
				"AT TIME ZONE is not supported: timestamps are in UTC; add an interval for a fixed offset")
		default:
			return e
		}
	}
}

func (p *parser) typeName() Name {
	name := p.name("a type")
	switch strings.ToLower(name.Text) {
	case "double":
		p.accept("precision")
	case "timestamp":
		_ = p.accept("with", "time", "zone") || p.accept("without", "time", "zone")
	}
	if p.is("(") {
		p.unsupported("a length or precision of " + name.Text)
	}
	return name
}

func (p *parser) primary() *Expr {
	t := p.peek()
	p.rejectSubquery()
	switch {
	case t.kind == numberToken:
		return &Expr{Span: p.next().Span, Kind: Number, Text: t.text}
	case t.kind == stringToken:
		return &Expr{Span: p.next().Span, Kind: String, Text: t.text}
	case p.accept("null"), p.accept("true"), p.accept("false"):
		return &Expr{Span: t.Span, Kind: Constant, Text: t.key}
	case p.accept("("):
		e := p.expr()
		p.expect(")")
		e.Span = p.since(t.Start)
		return e
	case p.accept("case"):
		return p.caseExpr(t.Start)
	case p.accept("cast", "("):
		e := p.expr()
		p.expect("as")
		name := p.typeName()
		p.expect(")")
		return &Expr{Span: p.since(t.Start), Kind: Cast, Name: name, Args: []*Expr{e}}
	case p.accept("current_date"):
		return &Expr{Span: t.Span, Kind: Call, Name: Name{Span: t.Span, Text: t.key}}
	case p.is("interval") && p.ahead(1).kind == numberToken:
		p.fail(p.ahead(1).Span, "syntax error at %q: an interval needs single quotes, as in INTERVAL '1 hour'",
			p.ahead(1).text)
	case p.accept("current_timestamp"), p.accept("localtimestamp"):
		return &Expr{Span: t.Span, Kind: Call, Name: Name{Span: t.Span, Text: "now"}}
	// LEFT and RIGHT are reserved for joins, but are also functions of PostgreSQL.
	case t.kind == wordToken && p.ahead(1).key == "(" && (p.atName() || t.key == "left" || t.key == "right"):
		return p.call()
	case t.kind == wordToken && p.atName() && p.ahead(1).kind == stringToken:
		return p.literal()
	}
	name := p.name("an expression")
	return &Expr{Span: name.Span, Kind: Column, Name: name}
}

// literal reads a type and a string, such as TIMESTAMP '2026-01-01' or INTERVAL '5' MINUTE.
func (p *parser) literal() *Expr {
	name := p.label()
	text := p.primary()
	if strings.EqualFold(name.Text, "interval") &&
		slices.Contains([]string{"second", "minute", "hour", "day", "month", "year"}, p.peek().key) {
		text.Text += " " + p.next().key
	}
	return &Expr{Span: p.since(name.Start), Kind: Literal, Name: name, Args: []*Expr{text}}
}

func (p *parser) caseExpr(start int) *Expr {
	op := "case"
	args := []*Expr(nil)
	if !p.is("when") {
		op = "case of"
		args = append(args, p.expr())
	}
	for p.expect("when"); ; {
		args = append(args, p.expr())
		p.expect("then")
		args = append(args, p.expr())
		if !p.accept("when") {
			break
		}
	}
	// A CASE without ELSE is NULL, so the arguments always end with a result.
	otherwise := &Expr{Span: p.peek().Span, Kind: Constant, Text: "null"}
	if p.accept("else") {
		otherwise = p.expr()
	}
	p.expect("end")
	return p.operator(start, op, append(args, otherwise)...)
}

func (p *parser) call() *Expr {
	e := &Expr{Kind: Call, Name: p.label()}
	p.rejectSubquery()
	p.next() // the opening parenthesis
	switch name := strings.ToLower(e.Name.Text); {
	case p.is(")"):
	case p.is("*"):
		e.Args = []*Expr{{Span: p.next().Span, Kind: Star}}
	case name == "extract":
		field := p.next()
		p.expect("from")
		e.Args = []*Expr{{Span: field.Span, Kind: String, Text: field.text}, p.expr()}
	case name == "position", name == "overlay": // their arguments have a syntax of their own
		p.fail(e.Name.Span, "the function %s is not supported", e.Name.Text)
	case name == "trim":
		p.trimArguments(e)
	default:
		e.Distinct = !p.accept("all") && p.accept("distinct")
		e.Args = list(p, p.expr)
		if name == "substring" && len(e.Args) == 1 {
			p.substringArguments(e)
		}
	}
	p.expect(")")

	if p.is("within", "group") {
		p.fail(e.Name.Span, "%s with WITHIN GROUP is not supported", e.Name.Text)
	}
	if p.accept("filter", "(") {
		p.expect("where")
		e.Filter = p.expr()
		p.expect(")")
	}

	if p.accept("over") {
		p.expect("(")
		e.Over = new(Over)
		if p.accept("partition", "by") {
			e.Over.PartitionBy = list(p, p.expr)
		}
		e.Over.OrderBy = p.orderBy()
		if p.is("rows") || p.is("range") {
			p.unsupported("a window frame")
		}
		p.expect(")")
	}
	e.Span = p.since(e.Name.Start)
	return e
}

// trimArguments reads [LEADING|TRAILING|BOTH] [characters] FROM text, or text [, characters].
func (p *parser) trimArguments(e *Expr) {
	switch {
	case p.accept("leading"):
		e.Name.Text = "ltrim"
	case p.accept("trailing"):
		e.Name.Text = "rtrim"
	default:
		p.accept("both")
	}
	if !p.is("from") {
		e.Args = list(p, p.expr)
	}
	if p.accept("from") {
		e.Args = append([]*Expr{p.expr()}, e.Args...)
	}
}

// substringArguments reads [FROM start] [FOR count].
func (p *parser) substringArguments(e *Expr) {
	if p.accept("from") {
		e.Args = append(e.Args, p.expr())
	} else if p.is("for") {
		e.Args = append(e.Args, &Expr{Span: p.peek().Span, Kind: Number, Text: "1"})
	}
	if p.accept("for") {
		e.Args = append(e.Args, p.expr())
	}
}
