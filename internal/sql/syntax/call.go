package syntax

import "strings"

// call reads a call of a function, with the clauses that follow it.
func (p *parser) call() *Expr {
	e := &Expr{Kind: Call, Name: p.label()}
	if strings.EqualFold(e.Name.Text, "array") && p.atSubquery() {
		e.Kind = ArrayQuery
		e.Query = p.subquery()
		e.Span = p.since(e.Name.Start)
		return e
	}
	p.next() // the opening parenthesis
	p.arguments(e)
	p.expect(")")

	if p.accept("within", "group") {
		if e.OrderBy != nil {
			p.fail(e.Name.Span, "%s cannot have both ORDER BY and WITHIN GROUP", e.Name.Text)
		}
		p.expect("(")
		if !p.is("order") {
			p.unexpected("ORDER BY")
		}
		e.WithinGroup = true
		e.OrderBy = p.orderBy()
		p.expect(")")
	}
	if p.accept("filter", "(") {
		p.expect("where")
		e.Filter = p.expr()
		p.expect(")")
	}
	if p.accept("over") {
		e.Over = p.over()
	}
	e.Span = p.since(e.Name.Start)
	return e
}

// arguments reads what is between the parentheses of a call. Some functions separate their arguments with words.
func (p *parser) arguments(e *Expr) {
	switch name := strings.ToLower(e.Name.Text); {
	case p.is(")"):
	case p.is("*"):
		e.Args = []*Expr{{Span: p.next().Span, Kind: Star}}
	case name == "extract":
		field := p.next()
		p.expect("from")
		e.Args = []*Expr{{Span: field.Span, Kind: String, Text: field.text}, p.expr()}
	case name == "position":
		sought := p.binary(precLike + 1) // stops before IN
		p.expect("in")
		e.Args = []*Expr{p.expr(), sought}
	case name == "trim":
		p.trimArguments(e)
	default:
		e.Distinct = !p.accept("all") && p.accept("distinct")
		e.Args = list(p, p.expr)
		if name == "overlay" && p.accept("placing") {
			e.Args = append(e.Args, p.expr())
			p.substringArguments(e)
		} else if name == "substring" && len(e.Args) == 1 {
			p.substringArguments(e)
		}
		e.OrderBy = p.orderBy()
	}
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
