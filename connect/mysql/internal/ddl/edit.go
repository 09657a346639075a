package ddl

import (
	"cmp"
	"slices"
	"strings"
)

// edit collects the clauses of CREATE TABLE or ALTER TABLE. As in the server, all clauses refer to
// the old columns by their old names, so that one statement can swap two names.
type edit struct {
	*parser
	old       *Table
	table     *Table       // its columns are parallel to the old ones; a dropped one has no name
	placed    []definition // added and moved columns, in the order of their clauses
	keys      []key
	charset   string
	converted string // the character set of CONVERT TO
}

// key is a primary key or a candidate for its place.
type key struct {
	columns  []string
	primary  bool
	nullable bool // it serves although a column is optional
}

func newEdit(p *parser, old *Table) *edit {
	return &edit{parser: p, old: old, table: old.copyAs(old.ID)}
}

func (p *parser) alterTable() []Change {
	id := p.tableID()
	old := p.catalog.Table(id)
	e := newEdit(p, cmp.Or(old, &Table{ID: id}))
	for !p.done() && !p.sees("PARTITION", "ORDER") { // lists of names follow these
		start := p.at
		if p.accept("RENAME") && !p.sees("COLUMN", "INDEX", "KEY") {
			_ = p.accept("TO") || p.accept("AS") || p.accept("=")
			e.table.ID = p.tableID()
		} else {
			p.at = start
			if old == nil || !e.clause() {
				p.skip()
			}
		}
	}
	change := Change{Kind: Alter, ID: e.table.ID}
	if p.catalog.key(change.ID) != p.catalog.key(id) {
		change.Previous = id
	} else if old == nil {
		return nil
	}
	if old != nil {
		change.Table = e.result()
	}
	return []Change{change}
}

// clause reads a clause of ALTER TABLE that affects the definition, and reports whether there was one.
func (e *edit) clause() bool {
	inherited := e.catalog.charsetOf(e.old.ID.Namespace)
	switch {
	case e.accept("ADD"):
		e.accept("COLUMN")
		if e.sees("(") {
			e.list(func() { e.element(false) })
		} else if !e.sees("PARTITION") {
			e.element(false)
		}
	case e.sees("CHANGE", "MODIFY"):
		e.redefine()
	case e.accept("DROP", "PRIMARY", "KEY"):
		e.table.Key = nil
	case e.accept("DROP"):
		if e.sees("INDEX", "KEY", "FOREIGN", "CHECK", "CONSTRAINT") {
			e.skipItem()
		} else if !e.sees("PARTITION") {
			e.accept("COLUMN")
			e.existing().Name = ""
		}
	case e.accept("RENAME", "COLUMN"):
		c := e.existing()
		e.expect("TO")
		c.Name = e.name()
	case e.accept("RENAME"):
		e.skipItem()
	case e.accept("ALTER"):
		e.alterColumn()
	case e.accept("CONVERT", "TO"):
		e.charsetOption(&e.converted, inherited)
	default:
		return e.charsetOption(&e.charset, inherited)
	}
	return true
}

// existing reads the name of an old column and returns its new version.
func (e *edit) existing() *Column {
	name := e.name()
	if i := e.old.Index(name); i >= 0 {
		return &e.table.Columns[i]
	}
	e.fail("the known definition of %s has no column %s", e.old.ID, name)
	return &Column{}
}

func (e *edit) redefine() {
	renames := e.word() == "CHANGE"
	e.next()
	e.accept("COLUMN")
	start := e.at
	c := e.existing()
	if !renames && e.err == nil {
		e.at = start
	}
	d := e.column()
	d.AutoIncrement = d.AutoIncrement || renames && c.AutoIncrement // as in Debezium
	*c = d.Column
	if d.first || d.after != "" {
		d.moved = true
		e.placed = append(e.placed, d)
	}
	if d.primary {
		e.keys = append(e.keys, key{columns: []string{d.Name}, primary: true})
	}
}

func (e *edit) alterColumn() {
	if !e.sees("INDEX", "CHECK", "CONSTRAINT") {
		e.accept("COLUMN")
		c := e.existing()
		if e.accept("SET", "DEFAULT") {
			c.HasDefault = true
			c.Default = e.literal()
		} else if e.accept("DROP", "DEFAULT") {
			c.HasDefault = false
			c.Default = nil
		}
	}
	e.skipItem()
}

// element reads a column or a constraint.
func (e *edit) element(creating bool) {
	if e.accept("CONSTRAINT") && !e.sees("PRIMARY", "UNIQUE", "FOREIGN", "CHECK") {
		e.name()
	}
	switch {
	case e.sees("PRIMARY", "UNIQUE"):
		e.index(e.sees("PRIMARY"))
	case e.sees("KEY", "INDEX", "FULLTEXT", "SPATIAL", "FOREIGN", "CHECK"):
		e.skipItem()
	default:
		d := e.column()
		e.placed = append(e.placed, d)
		if d.primary || d.unique && creating {
			e.keys = append(e.keys, key{[]string{d.Name}, d.primary, true})
		}
	}
}

// index reads a primary or unique key. It ignores one with an expression.
func (e *edit) index(primary bool) {
	for e.inItem() && !e.sees("(") {
		e.next()
	}
	k := key{primary: primary}
	plain := true
	e.list(func() {
		if plain = plain && !e.sees("("); plain {
			k.columns = append(k.columns, e.name())
		}
	})
	if plain {
		e.keys = append(e.keys, k)
	}
}

// result returns the new definition.
func (e *edit) result() *Table {
	t := e.table
	for i, name := range t.Key {
		if at := e.old.Index(name); at >= 0 {
			t.Key[i] = t.Columns[at].Name
		}
	}
	t.Key = slices.DeleteFunc(t.Key, func(name string) bool { return name == "" })
	t.Columns = slices.DeleteFunc(t.Columns, func(c Column) bool { return c.Name == "" })
	for _, d := range e.placed {
		e.place(d)
	}
	t.Charset = cmp.Or(e.charset, e.converted, t.Charset)
	for i := range t.Columns {
		if c := &t.Columns[i]; c.HasCharacters() && !strings.EqualFold(c.Charset, "binary") {
			c.Charset = cmp.Or(e.converted, c.Charset, t.Charset)
		}
	}
	for _, k := range e.keys {
		e.applyKey(k)
	}
	return t
}

func (e *edit) place(d definition) {
	t := e.table
	if i := t.Index(d.Name); i >= 0 {
		t.Columns = slices.Delete(t.Columns, i, i+1)
		if !d.moved {
			e.fail("the known definition of %s already has a column %s", e.old.ID, d.Name)
		}
	}
	at := len(t.Columns)
	if d.first {
		at = 0
	} else if d.after != "" {
		if at = t.Index(d.after) + 1; at == 0 {
			e.fail("the known definition of %s has no column %s", e.old.ID, d.after)
		}
	}
	t.Columns = slices.Insert(t.Columns, at, d.Column)
}

func (e *edit) applyKey(k key) {
	t := e.table
	if !k.primary && len(t.Key) > 0 {
		return
	}
	for n, name := range k.columns {
		i := t.Index(name)
		if i < 0 {
			e.fail("the known definition of %s has no column %s", e.old.ID, name)
			return
		}
		c := &t.Columns[i]
		k.columns[n] = c.Name
		if k.primary && c.Optional {
			c.Optional = false
			c.HasDefault = c.Default != nil
		} else if c.Optional && !k.nullable {
			return
		}
	}
	t.Key = k.columns
}
