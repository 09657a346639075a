package syntax

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Parse parses statements that are separated by semicolons.
func Parse(source string) ([]Statement, error) {
	if len(source) > MaxLength {
		return nil, fmt.Errorf("query too long: %d bytes; the limit is %d", len(source), MaxLength)
	}
	if !utf8.ValidString(source) {
		return nil, errors.New("the query is not valid UTF-8")
	}
	tokens, _, err := lex(source)
	if err != nil {
		return nil, err
	}
	p := &parser{source: source, tokens: tokens}
	var all []Statement
	for p.peek().kind != endToken {
		if p.accept(";") {
			continue
		}
		all = append(all, p.statement())
		if p.peek().kind != endToken && !p.is(";") {
			p.unexpected("the end of the query")
		}
	}
	if p.err != nil {
		return nil, p.err
	}
	return all, nil
}

// parser keeps the first error and then sees only the end of the text, so that every rule returns.
type parser struct {
	source string
	tokens []token
	at     int // the index of the next token
	depth  int // of the tree so far; limited because later passes recurse over it
	err    error
}

func (p *parser) ahead(n int) token {
	if p.err != nil {
		return p.tokens[len(p.tokens)-1]
	}
	return p.tokens[min(p.at+n, len(p.tokens)-1)]
}

func (p *parser) peek() token { return p.ahead(0) }

func (p *parser) next() token {
	t := p.peek()
	if t.kind != endToken {
		p.at++
	}
	return t
}

// since returns the span from start to the end of the last token that was read.
func (p *parser) since(start int) Span { return Span{start, max(start, p.tokens[max(p.at, 1)-1].End)} }

// is reports whether the next tokens are these words or symbols.
func (p *parser) is(keys ...string) bool {
	for i, key := range keys {
		if p.ahead(i).key != key {
			return false
		}
	}
	return true
}

// accept reads the next tokens if they are these words or symbols, and otherwise reads nothing.
func (p *parser) accept(keys ...string) bool {
	ok := p.is(keys...)
	if ok {
		p.at += len(keys)
	}
	return ok
}

func (p *parser) expect(key string) {
	if !p.accept(key) {
		p.unexpected(strings.ToUpper(key))
	}
}

func (p *parser) fail(at Span, format string, a ...any) {
	if p.err == nil {
		p.err = Errorf(p.source, at, format, a...)
	}
}

func (p *parser) unsupported(what string) { p.fail(p.peek().Span, "%s is not supported", what) }

// unexpected fails at the next token. A keyword of PostgreSQL outside the subset is reported as unsupported.
func (p *parser) unexpected(expected string) {
	switch t := p.peek(); {
	case t.kind == endToken:
		p.fail(t.Span, "syntax error at the end of the query, after %q: expected %s",
			p.tokens[max(p.at, 1)-1].text, expected)
	case slices.Contains([]string{"intersect", "except", "natural", "using", "fetch", "into"}, t.key):
		p.unsupported(t.text)
	default:
		// A misspelled keyword is read as an alias, so the word before may be the offending one.
		after := ""
		if before := p.tokens[max(p.at, 1)-1]; p.at > 0 && before.kind == wordToken && IsPlainName(before.text) {
			after = fmt.Sprintf(", after %q", before.text)
		}
		p.fail(t.Span, "syntax error at %q%s: expected %s", t.text, after, expected)
	}
}

// descend counts a level of nesting. The caller restores p.depth.
func (p *parser) descend() {
	if p.depth++; p.depth > MaxDepth {
		p.fail(p.peek().Span, "query too deeply nested: the limit is %d levels", MaxDepth)
	}
}

func (p *parser) restore(depth int) { p.depth = depth }

func (p *parser) atName() bool {
	t := p.peek()
	return t.kind == quotedToken || t.kind == wordToken && !slices.Contains(reserved, t.key)
}

// name reads a name that is quoted or not reserved. expected describes it in the error.
func (p *parser) name(expected string) Name {
	t := p.peek()
	if !p.atName() {
		if t.kind == wordToken {
			expected += fmt.Sprintf("; as a name, %s needs double quotes", t.text)
		}
		p.unexpected(expected)
	}
	return p.label()
}

// label reads a name that may be a reserved word.
func (p *parser) label() Name {
	if kind := p.peek().kind; kind != wordToken && kind != quotedToken {
		p.unexpected("a name")
	}
	t := p.next()
	return Name{t.Span, t.text, t.kind == quotedToken}
}

func (p *parser) alias() Name {
	switch {
	case p.accept("as"):
		return p.label()
	case p.is("emit", "changes"), p.is("emit", "final"):
		p.fail(p.peek().Span, "EMIT is not supported; use --follow for a live query")
	case p.atName():
		return p.label()
	}
	return Name{}
}

// list reads items that are separated by commas.
func list[T any](p *parser, item func() T) []T {
	all := []T{item()}
	for p.accept(",") {
		all = append(all, item())
	}
	return all
}

func (p *parser) columnNames() (names []Name) {
	if p.accept("(") {
		names = list(p, p.label)
		p.expect(")")
	}
	return names
}

func (p *parser) query() *Query {
	defer p.restore(p.depth)
	p.descend()
	start := p.peek().Start
	var with []Named
	if p.accept("with") {
		if p.is("recursive") && p.ahead(1).key != "as" {
			p.unsupported("WITH RECURSIVE")
		}
		with = list(p, p.named)
	}

	q := p.term()
	for united := false; p.accept("union"); united = true {
		distinct := !p.accept("all")
		if distinct {
			p.accept("distinct")
		}
		// Unions of one kind share a node. A change between UNION and UNION ALL nests what came before.
		if !united || distinct != q.Distinct {
			p.descend()
			q = &Query{Parts: []*Query{q}, Distinct: distinct}
		}
		q.Parts = append(q.Parts, p.term())
		q.Span = p.since(start)
	}

	q.With = with
	q.OrderBy = p.orderBy()
	for range 2 { // LIMIT and OFFSET may come in either order
		if q.Limit == nil && p.accept("limit") && !p.accept("all") {
			q.Limit = p.expr()
		}
		if q.Offset == nil && p.accept("offset") {
			q.Offset = p.expr()
			_ = p.accept("rows") || p.accept("row")
		}
	}
	q.Span = p.since(start)
	return q
}

func (p *parser) named() Named {
	n := Named{Name: p.name("a name"), Columns: p.columnNames()}
	p.expect("as")
	p.expect("(")
	n.Query = p.query()
	p.expect(")")
	return n
}

// term reads an operand of UNION: a SELECT up to its HAVING, or a query in parentheses. The latter gets a
// Query around it, so that its own WITH, ORDER BY and LIMIT stay apart from those outside.
func (p *parser) term() *Query {
	start := p.peek().Start
	if p.accept("(") {
		inner := p.query()
		p.expect(")")
		return &Query{Span: p.since(start), Parts: []*Query{inner}}
	}
	p.expect("select")
	s := &Select{Distinct: !p.accept("all") && p.accept("distinct")}
	if s.Distinct && p.is("on") {
		p.fail(p.peek().Span, "DISTINCT ON is not supported; for the latest record of each key, select "+
			"row_number() OVER (PARTITION BY _key ORDER BY _offset DESC) AS n in a subquery, and keep the rows with n = 1")
	}
	s.Items = list(p, p.item)
	if p.accept("from") {
		s.From = p.from()
	}
	if p.accept("where") {
		s.Where = p.expr()
	}
	if p.accept("group") {
		p.expect("by")
		s.GroupBy = list(p, p.expr)
	}
	if p.accept("having") {
		s.Having = p.expr()
	}
	return &Query{Span: p.since(start), Select: s}
}

func (p *parser) item() Item {
	start := p.peek().Start
	var table Name
	if p.atName() && p.ahead(1).key == "." && p.ahead(2).key == "*" {
		table = p.label()
		p.next()
	}
	if p.accept("*") {
		return Item{Expr: &Expr{Span: p.since(start), Kind: Star, Name: table}}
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

// from reads the items of FROM. A comma is a cross join that binds less tightly than JOIN.
func (p *parser) from() *Table {
	defer p.restore(p.depth)
	t := p.joins(nil)
	for p.accept(",") {
		p.descend()
		if p.is("unnest", "(") || p.is("lateral") { // it refers to the tables before it
			t = p.joins(t)
			continue
		}
		right := p.joins(nil)
		t = &Table{Span: right.Span, Kind: Join, Left: t, Right: right}
	}
	return t
}

// joins reads a table and those that are joined to it. If left is not nil, it is joined first.
func (p *parser) joins(left *Table) *Table {
	defer p.restore(p.depth)
	t := p.table()
	if left != nil {
		t = &Table{Span: t.Span, Kind: Join, Left: left, Right: t}
	}
	for {
		j := &Table{Span: p.peek().Span, Kind: Join, Left: t}
		kind := p.peek().key
		switch kind {
		case "left", "right", "full":
			p.next()
			p.accept("outer")
			j.KeepLeft = kind != "right"
			j.KeepRight = kind != "left"
		case "inner", "cross":
			p.next()
		case "join":
		default:
			return t
		}
		p.expect("join")
		p.descend()
		j.Right = p.table()
		if kind != "cross" {
			p.expect("on")
			j.On = p.expr()
		}
		t = j
	}
}

func (p *parser) table() *Table {
	defer p.restore(p.depth)
	p.descend()
	if p.accept("lateral") && !p.is("unnest", "(") {
		p.unsupported("LATERAL, except before unnest,")
	}
	t := &Table{Span: p.peek().Span}
	switch {
	case p.is("(") && !p.atSubquery():
		p.next()
		t = p.joins(nil)
		p.expect(")")
		return t
	case p.accept("("):
		t.Kind = Subquery
		t.Query = p.query()
		p.expect(")")
	case p.atName() && p.ahead(1).key == "(":
		p.tableFunction(t)
	default:
		t.Name = p.topic()
	}
	if t.Alias = p.alias(); t.Alias.Text != "" {
		t.Columns = p.columnNames()
	}
	return t
}

// atSubquery reports whether the parentheses ahead start with a query.
func (p *parser) atSubquery() bool {
	n := 0
	for n <= MaxDepth && p.ahead(n).key == "(" {
		n++
	}
	return n > 0 && (p.ahead(n).key == "select" || p.ahead(n).key == "with" || p.ahead(n).key == "values")
}

// topic reads the name of a topic. Dots and hyphens are common in topic names but end a word, so it looks at
// the text after the name to advise quoting the whole of it.
func (p *parser) topic() Name {
	name := p.name("a topic")
	rest := p.source[name.End:]
	n := len(rest) - len(strings.TrimLeft(rest, "-._0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"))
	if n > 0 && !name.Quoted && !strings.HasPrefix(rest, "--") {
		whole := name.Text + rest[:n]
		if strings.EqualFold(name.Text, "information_schema") || strings.EqualFold(name.Text, "pg_catalog") {
			p.fail(name.Span, "%s is not supported; %s", name.Text, catalogHint)
		}
		p.fail(Span{name.Start, name.End + n},
			`syntax error at %s: a topic name with a dot or a hyphen needs double quotes: "%s"`, whole, whole)
	}
	return name
}

func (p *parser) tableFunction(t *Table) {
	t.Name = p.label()
	p.next()
	switch strings.ToLower(t.Name.Text) {
	case "unnest":
		t.Kind = Unnest
		t.Args = []*Expr{p.expr()}
	case "tumble", "hop", "session":
		t.Kind = Window
		t.Left = p.table()
		p.expect(",")
		t.Args = list(p, p.expr)
	default:
		p.fail(t.Name.Span, "unknown table function %q: expected TUMBLE, HOP, SESSION or unnest", t.Name.Text)
	}
	p.expect(")")
}
