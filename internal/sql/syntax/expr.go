package syntax

import (
	"math"
	"strconv"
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
	precPower
	precTimeZone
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
	case "||", "->", "->>", "~", "!~", "~*", "!~*", "#>", "#>>", "#-", "@>", "<@", "?", "?|", "?&", "&&",
		"&", "|", "#", "<<", ">>", "~~", "~~*", "!~~", "!~~*":
		return precOther
	case "+", "-":
		return precAdd
	case "*", "/", "%":
		return precMultiply
	case "^":
		return precPower
	}
	if p.is("at", "time", "zone") {
		return precTimeZone
	}
	if p.is("similar", "to") {
		return precLike
	}
	if p.is("operator", "(") {
		return precOther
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
		case precTimeZone:
			name := Name{Span: p.peek().Span, Text: "timezone"}
			p.accept("at", "time", "zone")
			zone := p.binary(prec + 1)
			e = &Expr{Span: p.since(start), Kind: Call, Name: name, Args: []*Expr{zone, e}}
		default:
			op = strings.Replace(p.infixOperator(), "!=", "<>", 1)
			op, negated := asLike(op)
			if p.atQuantifier() {
				e = p.quantified(start, op, e)
				e.All = e.All != negated
			} else {
				e = p.operator(start, op, e, p.binary(prec+1))
			}
			e = p.negateIf(negated, e)
			if prec == precCompare && p.precedence() == precCompare { // as in PostgreSQL, a < b < c is an error
				p.unexpected("AND or OR between comparisons")
			}
		}
	}
	return e
}

// asLike translates the symbols that PostgreSQL has for LIKE and ILIKE. It returns other operators as they are.
func asLike(symbol string) (op string, negated bool) {
	switch plain, negated := strings.CutPrefix(symbol, "!"); plain {
	case "~~":
		return "like", negated
	case "~~*":
		return "ilike", negated
	}
	return symbol, false
}

func (p *parser) negateIf(negated bool, e *Expr) *Expr {
	if negated {
		return p.operator(e.Start, "not", e)
	}
	return e
}

// isTest reads IS [NOT] NULL, TRUE, FALSE, JSON or DISTINCT FROM after the operand e.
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
	case p.accept("json"):
		kind := "value"
		if p.is("value") || p.is("object") || p.is("array") || p.is("scalar") {
			kind = p.next().key
		}
		text := Type{Name: Name{Span: e.Span, Text: "text"}} // json and jsonb are tested by their text
		e = &Expr{Span: e.Span, Kind: Cast, Name: text.Name, Type: &text, Args: []*Expr{e}}
		e = p.operator(start, "is json "+kind, e)
	default:
		p.unexpected("NULL, TRUE, FALSE, JSON or DISTINCT FROM")
	}
	return p.negateIf(negated, e)
}

// predicate reads [NOT] BETWEEN, IN, LIKE, ILIKE or SIMILAR TO after the operand e.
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
		if p.atSubquery() {
			query := p.subquery()
			return p.negateIf(negated, &Expr{
				Span:  p.since(start),
				Kind:  Quantified,
				Text:  "=",
				Args:  args,
				Query: query,
			})
		}
		p.expect("(")
		args = append(args, list(p, p.expr)...)
		p.expect(")")
	case p.accept("like"), p.accept("ilike"):
		if p.atQuantifier() {
			e = p.quantified(start, op, e)
			e.All = e.All != negated // NOT LIKE ALL is true unless any pattern matches
			return p.negateIf(negated, e)
		}
		args = append(args, p.pattern()...)
	case p.accept("similar", "to"):
		op = "~"
		name := Name{Span: p.peek().Span, Text: "similar_to_escape"}
		pattern := p.pattern()
		args = append(args, &Expr{Span: p.since(name.Start), Kind: Call, Name: name, Args: pattern})
	default:
		p.unexpected("BETWEEN, IN, LIKE, ILIKE or SIMILAR TO")
	}
	return p.negateIf(negated, p.operator(start, op, args...))
}

// pattern reads a pattern and its optional ESCAPE.
func (p *parser) pattern() []*Expr {
	args := []*Expr{p.binary(precLike + 1)}
	if p.accept("escape") {
		args = append(args, p.binary(precLike+1))
	}
	return args
}

// subscript reads what follows an opening bracket. A slice, whose operator is [:], always has both bounds.
func (p *parser) subscript(start int, array *Expr) *Expr {
	bound := func(end, otherwise string) *Expr {
		if p.is(end) {
			return &Expr{Span: p.peek().Span, Kind: Number, Text: otherwise}
		}
		return p.expr()
	}
	op := "[]"
	args := []*Expr{array, bound(":", "1")}
	if p.accept(":") {
		op = "[:]"
		args = append(args, bound("]", strconv.Itoa(math.MaxInt32)))
	}
	p.expect("]")
	return p.operator(start, op, args...)
}

func (p *parser) atQuantifier() bool {
	return p.is("any", "(") || p.is("some", "(") || p.is("all", "(")
}

// quantified reads ANY, SOME or ALL, with a query or an array, after an operand and its operator.
func (p *parser) quantified(start int, op string, operand *Expr) *Expr {
	e := &Expr{Kind: Quantified, Text: op, Args: []*Expr{operand}, All: p.next().key == "all"}
	if p.atSubquery() {
		e.Query = p.subquery()
	} else {
		p.expect("(")
		e.Args = append(e.Args, p.expr())
		p.expect(")")
	}
	e.Span = p.since(start)
	return e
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
		case e.Kind == Column && p.accept(".", "*"):
			e = p.operator(start, WholeRow, e)
		case p.accept("."):
			name := p.label()
			e = &Expr{Span: p.since(start), Kind: Member, Name: name, Args: []*Expr{e}}
		case p.accept("["):
			e = p.subscript(start, e)
		case p.accept("::"):
			e = p.cast(start, e, p.typeName())
		case p.atCollation():
			e.Bytewise = p.collation()
		default:
			return e
		}
	}
}

func (p *parser) primary() *Expr {
	p.skipSystemSchema()
	t := p.peek()
	switch {
	case t.kind == numberToken:
		return &Expr{Span: p.next().Span, Kind: Number, Text: t.text}
	case t.kind == paramToken:
		return p.param()
	case t.kind == stringToken:
		return &Expr{Span: p.next().Span, Kind: String, Text: t.text}
	case p.accept("null"), p.accept("true"), p.accept("false"):
		return &Expr{Span: t.Span, Kind: Constant, Text: t.key}
	case p.atSubquery():
		query := p.subquery()
		return &Expr{Span: p.since(t.Start), Kind: ScalarQuery, Query: query}
	case p.is("exists", "("):
		p.next()
		query := p.subquery()
		return &Expr{Span: p.since(t.Start), Kind: Exists, Query: query}
	case p.accept("("):
		return p.parenthesized(t.Start)
	case p.is("array", "["):
		p.next()
		return p.array(t.Start)
	case p.accept("case"):
		return p.caseExpr(t.Start)
	case p.accept("cast", "("):
		e := p.expr()
		p.expect("as")
		to := p.typeName()
		p.expect(")")
		return p.cast(t.Start, e, to)
	case p.accept("current_date"):
		return &Expr{Span: t.Span, Kind: Call, Name: Name{Span: t.Span, Text: t.key}}
	case p.is("interval") && p.ahead(1).kind == numberToken:
		p.fail(p.ahead(1).Span, "syntax error at %q: an interval needs single quotes, as in INTERVAL '1 hour'",
			p.ahead(1).text)
	case p.accept("current_timestamp"):
		return now(t.Span)
	case p.accept("localtimestamp"):
		return p.cast(t.Start, now(t.Span), Type{Name: Name{Span: t.Span, Text: "timestamp"}})
	case p.atLiteral():
		return p.literal()
	// LEFT and RIGHT are reserved for joins, but are also functions of PostgreSQL.
	case p.ahead(1).key == "(" && (p.atName() || t.key == "left" || t.key == "right"):
		return p.call()
	}
	name := p.name("an expression")
	return &Expr{Span: name.Span, Kind: Column, Name: name}
}

func now(at Span) *Expr { return &Expr{Span: at, Kind: Call, Name: Name{Span: at, Text: "now"}} }

// parenthesized reads an expression or a row, after the opening parenthesis.
func (p *parser) parenthesized(start int) *Expr {
	items := list(p, p.expr)
	p.expect(")")
	e := items[0]
	if len(items) > 1 {
		e = &Expr{Kind: Row, Args: items}
	}
	e.Span = p.since(start)
	if e.Kind == Row && p.accept("overlaps", "(") {
		other := &Expr{Span: p.peek().Span, Kind: Row, Args: list(p, p.expr)}
		p.expect(")")
		return p.operator(start, "overlaps", e, other)
	}
	return e
}

// array reads the brackets of ARRAY. An inner array may leave out the word.
func (p *parser) array(start int) *Expr {
	defer p.restore(p.depth)
	p.descend()
	e := &Expr{Kind: Call, Name: Name{Span: p.since(start), Text: "array"}}
	p.expect("[")
	if !p.is("]") {
		e.Args = list(p, func() *Expr {
			if p.is("[") {
				return p.array(p.peek().Start)
			}
			return p.expr()
		})
	}
	p.expect("]")
	e.Span = p.since(start)
	return e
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
