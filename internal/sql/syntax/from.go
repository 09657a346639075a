package syntax

import "strings"

// from reads the items of FROM. A comma is a cross join that binds less tightly than JOIN.
func (p *parser) from() *Table {
	defer p.restore(p.depth)
	t := p.joins(nil)
	for p.accept(",") {
		p.descend()
		if p.atFunction() && !p.atWindow() || p.is("lateral") { // it may refer to the tables before it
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
	return p.joinedTo(t)
}

// joinedTo reads the joins that follow a table.
func (p *parser) joinedTo(t *Table) *Table {
	for {
		j := &Table{Span: p.peek().Span, Kind: Join, Left: t}
		j.Natural = p.accept("natural")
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
			if !j.Natural {
				return t
			}
		}
		if kind == "cross" && j.Natural {
			p.fail(j.Span, "a CROSS JOIN cannot be NATURAL")
		}
		p.expect("join")
		p.descend()
		j.Right = p.table()
		if kind != "cross" && !j.Natural {
			j.Right = p.joinedTo(j.Right) // as in a JOIN b JOIN c ON … ON …
			p.joinCondition(j)
		}
		t = j
	}
}

func (p *parser) joinCondition(j *Table) {
	if !p.accept("using") {
		p.expect("on")
		j.On = p.expr()
		return
	}
	j.Using = p.columnNames()
	if j.Using == nil {
		p.unexpected("(")
	}
}

func (p *parser) table() *Table {
	defer p.restore(p.depth)
	p.descend()
	lateral := p.accept("lateral")
	t := &Table{Span: p.peek().Span}
	switch {
	case p.atSubquery():
		t.Kind = Subquery
		t.Lateral = lateral
		t.Query = p.subquery()
	case lateral && (!p.atFunction() || p.atWindow()):
		p.unexpected("a subquery or a function such as unnest")
	case p.accept("("):
		t = p.joins(nil)
		p.expect(")")
		if t.Kind == Join && t.Alias.Text == "" {
			p.tableAlias(t)
		}
		return t
	case p.atWindow():
		p.windowTable(t)
	case p.atFunction():
		p.tableFunction(t)
	default:
		t.Qualifiers, t.Name = p.qualifiedTopic()
		if n := len(t.Qualifiers); n > 0 {
			t.Schema = t.Qualifiers[n-1].Folded()
		}
	}

	// The standard puts the time before the alias, but it is clear in either place.
	t.AsOf = p.systemTime()
	if t.Kind == Unnest {
		p.functionAlias(t)
	} else {
		p.tableAlias(t)
	}
	if t.AsOf == nil {
		t.AsOf = p.systemTime()
	}
	return t
}

func (p *parser) tableAlias(t *Table) {
	t.Alias = p.alias()
	if t.Alias.Text != "" {
		t.Columns = p.columnNames()
	}
}

// systemTime reads the optional FOR SYSTEM_TIME AS OF.
func (p *parser) systemTime() *Expr {
	if !p.accept("for", "system_time") {
		return nil
	}
	p.expect("as")
	p.expect("of")
	return p.expr()
}

// topic reads the name of a topic, table or view.
func (p *parser) topic() Name {
	p.schema(PublicSchema)
	return p.unqualifiedTopic()
}

// qualifiedTopic reads the name of a table that is read, which may be the name of a captured table in its database:
// schema.table or connector.schema.table.
func (p *parser) qualifiedTopic() (qualifiers []Name, name Name) {
	const maxQualifiers = 2
	isName := func(offset int) bool {
		return p.ahead(offset).kind == wordToken || p.ahead(offset).kind == quotedToken
	}
	dots := 0
	for isName(2*dots) && p.ahead(2*dots+1).key == "." && isName(2*dots+2) {
		dots++
	}
	if dots > 1 && p.isQualifier(0, Database) {
		p.at += 2
		dots--
	}
	last := p.ahead(2 * dots)
	rest := p.source[last.End:]
	continues := last.kind == wordToken && strings.IndexAny(rest, "-.") == 0 && !strings.HasPrefix(rest, "--")
	if dots == 0 || dots > maxQualifiers || continues {
		p.schema(PublicSchema)
		return nil, p.unqualifiedTopic() // after a dot, it fails with the advice to quote the name
	}
	for range dots {
		qualifiers = append(qualifiers, p.label())
		p.next()
	}
	return qualifiers, p.label()
}

// unqualifiedTopic reads a name after its schema, if any. Dots and hyphens are common in topic names but end a word,
// so it looks at the text after the name to advise quoting the whole of it.
func (p *parser) unqualifiedTopic() Name {
	name := p.name("a topic")
	rest := p.source[name.End:]
	n := len(rest) - len(strings.TrimLeft(rest, "-._0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"))
	if n > 0 && !name.Quoted && !strings.HasPrefix(rest, "--") {
		whole := name.Text + rest[:n]
		if name.Folded() == InformationSchema || name.Folded() == CatalogSchema {
			p.failUnsupported(name.Span, "%s is not supported here; only a query can read its tables", name.Text)
		}
		p.fail(Span{name.Start, name.End + n},
			`syntax error at %s: a topic name with a dot or a hyphen needs double quotes: "%s"`, whole, whole)
	}
	return name
}

func (p *parser) atWindow() bool {
	return p.is("tumble", "(") || p.is("hop", "(") || p.is("session", "(")
}

func (p *parser) windowTable(t *Table) {
	t.Kind = Window
	t.Name = p.label()
	p.expect("(")
	t.Left = p.table()
	p.expect(",")
	t.Args = list(p, p.expr)
	p.expect(")")
}

// tableFunction reads unnest, or another function whose results are rows.
func (p *parser) tableFunction(t *Table) {
	p.skipSystemSchema()
	t.Kind = Unnest
	if p.is("unnest") {
		t.Name = p.label()
		p.expect("(")
		t.Args = list(p, p.expr)
		p.expect(")")
	} else {
		call := p.call()
		t.Name = call.Name
		t.Args = []*Expr{call}
	}
	t.Ordinality = p.accept("with", "ordinality")
}

// functionAlias reads an alias with the names of columns, all or none of which have a type. With types, AS alone
// may stand for the alias.
func (p *parser) functionAlias(t *Table) {
	if p.is("as", "(") {
		p.next()
	} else if t.Alias = p.alias(); t.Alias.Text == "" {
		return
	}
	if t.Alias.Text != "" && (!p.is("(") || p.ahead(2).key == "," || p.ahead(2).key == ")") {
		t.Columns = p.columnNames()
		return
	}
	p.expect("(")
	t.Types = list(p, func() Type {
		t.Columns = append(t.Columns, p.label())
		return p.typeName()
	})
	p.expect(")")
}
