package syntax

import (
	"slices"
	"strings"
)

// This file reads the statements that change rows: INSERT, UPDATE and DELETE. UPDATE t SET n = n + 1 WHERE id = 7 gets
// the Columns (n) and the Query SELECT n + 1 FROM t WHERE id = 7, so that the planner treats it like any query.

// ChangesRows reports whether a statement of this kind writes rows, and not definitions.
func (k StatementKind) ChangesRows() bool { return k == Insert || k == Update || k == Delete }

// Conflict is the clause ON CONFLICT of an INSERT.
type Conflict struct {
	Span
	// Key or Constraint names the primary key. DO NOTHING needs neither.
	Key        []Name
	Constraint Name
	// Columns is nil for DO NOTHING. Update has an item for each of them, and the WHERE, but no FROM.
	Columns []Name
	Update  *Select
}

// change reads such a statement into s, and reports whether one was ahead.
func (p *parser) change(s *Statement) bool {
	switch {
	case p.accept("insert", "into"):
		p.insert(s)
	case p.accept("update"):
		s.Kind = Update
		p.changedRows(s, "from")
	case p.accept("delete", "from"):
		s.Kind = Delete
		p.changedRows(s, "using")
	default:
		return false
	}
	if p.is("returning") {
		p.unsupported("RETURNING")
	}
	return true
}

func (p *parser) insert(s *Statement) {
	s.Kind = Insert
	s.Name = p.topic()
	if p.accept("as") {
		s.Alias = p.label()
	}
	if !p.atSubquery() { // a parenthesis starts either the columns or the query
		s.Columns = p.columnNames()
	}
	s.Query = p.query()
	for _, row := range s.Query.Values {
		for i, e := range row {
			row[i] = withoutDefault(e)
		}
	}
	if p.is("on", "conflict") {
		s.Conflict = p.conflict()
	}
}

// withoutDefault replaces the word DEFAULT with NULL, which is the default of every column.
func withoutDefault(e *Expr) *Expr {
	if e != nil && e.Kind == Column && !e.Name.Quoted && strings.EqualFold(e.Name.Text, "default") {
		return &Expr{Span: e.Span, Kind: Constant, Text: "null"}
	}
	return e
}

func (p *parser) conflict() *Conflict {
	start := p.next().Start
	p.next()
	c := &Conflict{Span: p.since(start), Key: p.columnNames()}
	if c.Key == nil && p.accept("on", "constraint") {
		c.Constraint = p.label()
	}
	p.expect("do")
	if p.accept("nothing") {
		return c
	}
	p.expect("update")
	if c.Key == nil && c.Constraint.Text == "" {
		p.fail(c.Span, "ON CONFLICT DO UPDATE needs the columns of the key, as in ON CONFLICT (id) DO UPDATE")
	}
	c.Update = new(Select)
	c.Columns, c.Update.Items = p.assignments()
	if p.accept("where") {
		c.Update.Where = p.expr()
	}
	return c
}

// changedRows reads the rest of UPDATE or DELETE. The word others introduces the tables that are joined to its table.
func (p *parser) changedRows(s *Statement, others string) {
	start := p.peek().Start
	p.accept("only")
	s.Name = p.topic()
	if !p.is("set") && !p.is("returning") {
		s.Alias = p.alias()
	}
	rows := &Select{From: &Table{Span: p.since(start), Kind: Topic, Name: s.Name, Alias: s.Alias}}
	if s.Kind == Update {
		s.Columns, rows.Items = p.assignments()
	}
	if p.accept(others) {
		right := p.from()
		rows.From = &Table{Span: right.Span, Kind: Join, Left: rows.From, Right: right}
	}
	if p.accept("where") {
		rows.Where = p.expr()
	}
	s.Query = &Query{Span: p.since(start), Select: rows}
}

// assignments reads SET a = 1, (b, c) = (2, 3).
func (p *parser) assignments() (columns []Name, items []Item) {
	p.expect("set")
	for more := true; more; more = p.accept(",") {
		names := p.columnNames()
		var values []*Expr
		if names == nil {
			names = []Name{p.label()}
			p.expect("=")
			values = []*Expr{p.expr()}
		} else {
			values = p.assignedRow(len(names))
		}
		if p.err != nil {
			return nil, nil
		}
		columns = slices.Concat(columns, names)
		for i, name := range names {
			items = append(items, Item{Expr: withoutDefault(values[i]), Alias: name})
		}
	}
	return columns, items
}

func (p *parser) assignedRow(columns int) []*Expr {
	p.expect("=")
	p.accept("row")
	if p.atSubquery() {
		p.unsupported("SET of several columns from a subquery")
	}
	start := p.peek().Start
	p.expect("(")
	values := list(p, p.expr)
	p.expect(")")
	if len(values) != columns {
		p.fail(p.since(start), "number of columns does not match number of values")
	}
	return values
}
