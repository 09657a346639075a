package syntax

import (
	"slices"
	"strings"
)

// StatementKind is the kind of a statement.
type StatementKind int

// The kinds of statements.
const (
	SelectStatement StatementKind = iota // Query
	CreateView                           // Name, Columns, Options and Query
	CreateTable                          // Name, Columns, Types, Key and Options
	Insert                               // into the topic Name, with Columns and Query
	ShowQueries
	DropView // Name
	DropTable
	DropQuery
)

// Statement is a statement to run or to explain.
type Statement struct {
	Span
	Source  string // the whole text that the spans refer to
	Kind    StatementKind
	Query   *Query
	Explain bool

	Name                Name
	Columns, Types, Key []Name
	Options             []Option
	Conditional         bool // IF EXISTS or IF NOT EXISTS
}

// Option is an entry of the WITH clause of CREATE.
type Option struct {
	Name  Name
	Value Name // a string, a number or a word
}

const catalogHint = "`ottla topic list` shows the topics, and SELECT * FROM topic LIMIT 5 their fields"

func (p *parser) statement() Statement {
	start := p.peek().Start
	s := Statement{Source: p.source, Explain: p.accept("explain")}
	switch {
	case p.accept("create", "materialized", "view"):
		s.Kind = CreateView
		s.Conditional = p.accept("if", "not", "exists")
		s.Name = p.topic()
		s.Columns = p.columnNames()
		s.Options = p.options()
		p.expect("as")
		s.Query = p.query()
	case p.accept("insert", "into"):
		s.Kind = Insert
		s.Name = p.topic()
		if !p.atSubquery() { // a parenthesis starts either the columns or the query
			s.Columns = p.columnNames()
		}
		if p.is("values") {
			p.fail(p.peek().Span,
				"INSERT with VALUES is not supported; write INSERT INTO topic SELECT 1 AS id, or use `ottla produce`")
		}
		s.Query = p.query()
	case s.Explain && slices.Contains([]string{"show", "drop"}, p.peek().key), s.Explain && p.is("create", "table"):
		p.unsupported("EXPLAIN of this statement")
	case p.accept("create", "table"):
		p.createTable(&s)
	case p.accept("show", "queries"):
		s.Kind = ShowQueries
	case p.accept("drop", "materialized", "view"):
		p.drop(&s, DropView)
	case p.accept("drop", "table"):
		p.drop(&s, DropTable)
	case p.accept("drop", "query"):
		p.drop(&s, DropQuery)
	default:
		p.rejectOtherStatements()
		s.Query = p.query()
	}
	s.Span = p.since(start)
	return s
}

// rejectOtherStatements fails at a statement of other SQL dialects, and names it by its first words. Otherwise
// the error would only say that SELECT was expected.
func (p *parser) rejectOtherStatements() {
	t := p.peek()
	const verbs = "create insert drop show update delete alter set describe analyze values copy truncate refresh"
	if !slices.Contains(strings.Fields(verbs), t.key) {
		return
	}

	words := t.text
	modifiers := []string{"or", "replace", "materialized", "view", "table", "stream"}
	for i := 1; slices.Contains(modifiers, p.ahead(i).key); i++ {
		words += " " + p.ahead(i).text
	}
	if t.key == "show" && words == t.text {
		words = strings.TrimSpace(words + " " + p.ahead(1).text)
	}

	hint := ""
	if t.key == "show" || t.key == "describe" {
		hint = "; " + catalogHint
	}
	p.fail(t.Span, "%s is not supported: the statements are SELECT, INSERT INTO, CREATE MATERIALIZED VIEW, CREATE TABLE, SHOW QUERIES, "+
		"DROP MATERIALIZED VIEW, DROP TABLE and DROP QUERY%s", words, hint)
}

func (p *parser) drop(s *Statement, kind StatementKind) {
	s.Kind = kind
	s.Conditional = p.accept("if", "exists")
	s.Name = p.topic()
	if p.is("cascade") {
		p.unsupported("CASCADE")
	}
	p.accept("restrict")
}

func (p *parser) options() []Option {
	if !p.accept("with") {
		return nil
	}
	p.expect("(")
	all := list(p, func() Option {
		name := p.label()
		p.expect("=")
		// INTERVAL '5 seconds' means the same as '5 seconds'.
		if p.is("interval") && p.ahead(1).kind == stringToken {
			p.next()
		}
		if kind := p.peek().kind; kind == endToken || kind == symbolToken {
			p.unexpected("a string or a number")
		}
		t := p.next()
		return Option{name, Name{Span: t.Span, Text: t.text}}
	})
	p.expect(")")
	return all
}

func (p *parser) createTable(s *Statement) {
	s.Kind = CreateTable
	s.Conditional = p.accept("if", "not", "exists")
	s.Name = p.topic()
	if p.is("as") {
		p.fail(p.peek().Span, "CREATE TABLE AS is not supported; use CREATE MATERIALIZED VIEW or INSERT INTO")
	}
	primaryKey := func() bool {
		if p.is("primary", "key") && len(s.Key) > 0 {
			p.fail(p.peek().Span, "a table has only one PRIMARY KEY")
		}
		return p.accept("primary", "key")
	}
	p.expect("(")
	list(p, func() (none struct{}) {
		if primaryKey() {
			if s.Key = p.columnNames(); s.Key == nil {
				p.unexpected("(")
			}
			return none
		}
		name := p.label()
		s.Columns = append(s.Columns, name)
		s.Types = append(s.Types, p.typeName())
		if p.is("not", "null") || p.is("default") || p.is("unique") || p.is("references") || p.is("check") {
			p.unsupported("a constraint other than PRIMARY KEY")
		}
		if primaryKey() {
			s.Key = []Name{name}
		}
		return none
	})
	p.expect(")")
	s.Options = p.options()
}
