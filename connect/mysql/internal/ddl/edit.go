package ddl

import (
	"cmp"
	"slices"
	"strings"
)

// edit collects the clauses of ALTER TABLE, and computes the new definition from them. CREATE TABLE is an edit of an
// empty table.
//
// The clauses cannot simply be applied in order. "CHANGE a b int, CHANGE b a text" swaps two names, because in the
// server every clause refers to the columns as they were before the statement. So clauses look columns up in old, and
// modify the column at the same index in table. Only at the end does change remove, add and move columns.
type edit struct {
	*parser
	old       *Table
	table     *Table       // the new version; until change runs, a dropped column remains with an empty name
	placed    []definition // added and moved columns, in the order of their clauses
	charset   string
	converted string // the character set of CONVERT TO

	added      []newIndex
	indexNames map[string]string // the new names of indexes, by their old names in lower case
	recomputed []string          // the generated columns that have a new definition
}

func newEdit(p *parser, old *Table) *edit {
	return &edit{parser: p, old: old, table: old.copyAs(old.ID), indexNames: map[string]string{}}
}

// alterTable parses ALTER TABLE. ignore is set for ALTER IGNORE TABLE, with which the server deletes the rows that
// violate a new unique key.
func (p *parser) alterTable(ignore bool) []Change {
	p.accept("IF", "EXISTS")
	id := p.tableID()
	p.skipWait()
	// A first pass finds the effects on rows, which matter even if the catalog lacks the table.
	unlogged, dropsConstraint := p.ahead().classifyClauses(id)
	old := p.catalog.Table(id)
	if old != nil {
		p.rejectVersioning()
	}
	e := newEdit(p, cmp.Or(old, &Table{ID: id}))
	// The second pass applies the clauses. Of an unknown table, it follows only a rename. It stops at partitioning and
	// ORDER BY, whose lists of names could be mistaken for clauses.
	for !p.done() && !p.sees("PARTITION", "ORDER") && p.rowClause(id) == nil {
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
	if old != nil {
		change = e.change()
	}
	// After a rename, Change.Old is the table that had the new name, so Names does not apply.
	if p.catalog.Key(change.ID) != p.catalog.Key(id) {
		change.Previous = id
		change.Names = nil
	} else if old == nil {
		change = Change{}
	}
	if ignore {
		addsUnique := slices.ContainsFunc(e.added, func(index newIndex) bool { return index.Unique })
		unlogged = append(unlogged, Unlogged{Table: id, Cause: "ALTER IGNORE TABLE", Certain: addsUnique})
	}
	change.Unlogged = append(change.Unlogged, unlogged...)
	change.Altered = id
	change.DropsConstraint = dropsConstraint
	return []Change{change}
}

// clause reads a clause of ALTER TABLE that affects the definition, and reports whether there was one.
func (e *edit) clause() bool {
	inherited := e.catalog.charsetOf(e.old.ID.Namespace)
	switch {
	case e.accept("ADD"):
		e.add()
	case e.sees("CHANGE", "MODIFY"):
		e.redefine()
	case e.accept("DROP"):
		e.drop()
	case e.accept("RENAME", "COLUMN"):
		c := e.existing()
		e.expect("TO")
		c.Name = e.name()
	case e.accept("RENAME"):
		e.next() // INDEX or KEY
		e.accept("IF", "EXISTS")
		old := e.name()
		e.expect("TO")
		e.indexNames[strings.ToLower(old)] = e.name()
	case e.accept("ALTER"):
		e.alterColumn()
	case e.accept("CONVERT", "TO"):
		e.charsetOption(&e.converted, inherited)
	default:
		return e.charsetOption(&e.charset, inherited)
	}
	return true
}

func (e *edit) add() {
	e.accept("COLUMN")
	conditional := e.accept("IF", "NOT", "EXISTS")
	element := func() {
		if conditional && !e.done() && e.old.Index(e.tokens[e.at].text) >= 0 {
			e.skipItemOptions()
		} else {
			e.element()
		}
	}
	if e.sees("(") {
		e.list(element)
	} else if !e.sees("PARTITION") {
		element()
	}
}

func (e *edit) drop() {
	switch {
	case e.accept("PRIMARY", "KEY"):
		e.dropIndex(Primary)
	case e.accept("INDEX"), e.accept("KEY"):
		e.accept("IF", "EXISTS")
		e.dropIndex(e.name())
	case e.accept("CONSTRAINT"):
		e.accept("IF", "EXISTS")
		e.dropConstraint(e.name())
	case e.sees("FOREIGN", "CHECK"), e.accept("SYSTEM", "VERSIONING"), e.accept("PERIOD", "FOR"):
		e.skipItemOptions()
	default:
		e.accept("COLUMN")
		e.existing().Name = ""
	}
}

// existing reads the name of an old column, and returns its new version for the caller to modify. For a missing column,
// which is an error without IF EXISTS, it returns a dummy that is not part of the table.
func (e *edit) existing() *Column {
	conditional := e.accept("IF", "EXISTS")
	name := e.name()
	if i := e.old.Index(name); i >= 0 {
		return &e.table.Columns[i]
	}
	if !conditional {
		e.fail("the known definition of %s has no column %s", e.old.ID, name)
	}
	return &Column{}
}

// redefine reads a CHANGE or MODIFY clause.
func (e *edit) redefine() {
	renames := e.word() == "CHANGE"
	e.next()
	e.accept("COLUMN")
	c := e.existing()
	// MODIFY has the name only once, so step back and read it again as part of the definition.
	if !renames && e.err == nil {
		e.at--
	}
	d := e.column()
	if c.Type == "" { // the column does not exist
		return
	}
	d.AutoIncrement = d.AutoIncrement || renames && c.AutoIncrement // as in Debezium
	d.Added = c.oldValueAs(d)
	*c = d.Column
	if d.first || d.after != "" {
		d.moved = true
		e.placed = append(e.placed, d)
	}
	if d.generated {
		e.recomputed = append(e.recomputed, d.Name)
	}
	e.inlineIndex(d)
}

// inlineIndex adds the index that the definition of a column declares, if any.
func (e *edit) inlineIndex(d definition) {
	index := Index{Columns: []string{d.Name}, Unique: true}
	if d.primary {
		index.Name = Primary
	}
	if d.primary || d.unique {
		e.added = append(e.added, newIndex{Index: index})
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
func (e *edit) element() {
	symbol := ""
	if e.accept("CONSTRAINT") {
		e.accept("IF", "NOT", "EXISTS")
		if !e.sees("PRIMARY", "UNIQUE", "FOREIGN", "CHECK") {
			symbol = e.name()
		}
	}
	switch {
	case e.accept("PRIMARY"):
		e.index(Index{Name: Primary, Unique: true})
	case e.accept("UNIQUE"):
		e.index(Index{Name: symbol, Unique: true})
	case e.accept("FOREIGN"):
		e.index(Index{Name: symbol, Implicit: true})
	case e.sees("KEY", "INDEX"), e.accept("FULLTEXT"), e.accept("SPATIAL"),
		e.accept("VECTOR", "KEY"), e.accept("VECTOR", "INDEX"):
		e.index(Index{})
	case e.sees("CHECK"), e.accept("PERIOD", "FOR"):
		e.skipItemOptions()
	default:
		d := e.column()
		if len(e.old.Columns) > 0 { // ALTER TABLE, so the table may have rows
			d.Added = d.oldValue()
		}
		e.placed = append(e.placed, d)
		e.inlineIndex(d)
	}
}

// change completes the new definition after the last clause, and returns it as a Change.
func (e *edit) change() Change {
	t := e.table
	// Record the new name of each old column while both lists are still parallel.
	names := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		names[i] = c.Name
	}
	t.Columns = slices.DeleteFunc(t.Columns, func(c Column) bool { return c.Name == "" })
	for _, d := range e.placed {
		e.place(d)
	}
	// CONVERT TO changes every text column. A new default applies only to columns that have no character set yet.
	t.Charset = cmp.Or(e.charset, e.converted, t.Charset)
	for i := range t.Columns {
		if c := &t.Columns[i]; c.HasCharacters() && !strings.EqualFold(c.Charset, "binary") {
			c.Charset = cmp.Or(e.converted, c.Charset, t.Charset)
		}
	}
	e.resolveIndexes(names)
	e.chooseKey(names)
	change := Change{Kind: Alter, ID: t.ID, Table: t, Names: names, Unlogged: e.changedValues(names)}
	e.noteFormerColumns(names)
	return change
}

// place inserts an added or moved column where FIRST or AFTER specifies, or else at the end.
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
