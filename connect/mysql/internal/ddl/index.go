package ddl

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// This file tracks a table's indexes in order to choose the key of its records. Without a primary key, that is a unique
// index on NOT NULL columns. When the index is dropped, the key must change too, or different rows could share a record
// key.
//
// DROP INDEX names the index, but the server may have chosen that name. With "KEY (a), UNIQUE (a)", the indexes are
// called a and a_2, and only dropping a_2 affects the key. So this file reproduces the server's rules for naming
// indexes, and for creating and dropping the indexes of foreign keys.

// Primary is the name of the index of a primary key.
const Primary = "PRIMARY"

// Index is an index of a table. A non-unique index matters only for its name, which the server avoids when it names
// another index.
type Index struct {
	Name     string   // empty if it is not known
	Columns  []string // an expression is an empty name
	Unique   bool
	Implicit bool // created for a foreign key; the server drops it once another index can serve
}

// newIndex is an index that a statement adds.
type newIndex struct {
	Index
	conditional bool // IF NOT EXISTS
}

// identifies reports whether an index has a different value in each row. A unique prefix does that
// too. A nullable column does not, because any number of rows may have NULL.
func (t *Table) identifies(index Index) bool {
	return index.Unique && !slices.ContainsFunc(index.Columns, func(name string) bool {
		i := t.Index(name)
		return i < 0 || t.Columns[i].Optional
	})
}

// HasUniqueKey reports whether the table has a key that no two rows can share.
func (t *Table) HasUniqueKey() bool {
	return slices.ContainsFunc(t.Indexes, func(index Index) bool {
		outside := func(name string) bool { return !slices.Contains(t.Key, name) }
		return t.identifies(index) && !slices.ContainsFunc(index.Columns, outside)
	})
}

func (t *Table) findIndex(name string) int {
	return slices.IndexFunc(t.Indexes, func(index Index) bool { return strings.EqualFold(index.Name, name) })
}

// index reads the rest of an index definition, from its optional name on.
func (e *edit) index(index Index) {
	_ = e.accept("INDEX") || e.accept("KEY")
	conditional := e.accept("IF", "NOT", "EXISTS")
	if !e.sees("(", "USING") {
		name := e.name()
		// A primary key is always named PRIMARY, and a foreign key's index prefers the name of the constraint.
		if index.Name != Primary && (!index.Implicit || index.Name == "") {
			index.Name = name
		}
	}
	for e.inItem() && !e.sees("(") {
		e.next()
	}
	index.Columns = e.indexColumns()
	e.added = append(e.added, newIndex{index, conditional})
	e.skipItemOptions()
}

// skipItemOptions skips the rest of a clause. Partitioning follows the last one without a comma.
func (e *edit) skipItemOptions() {
	for e.inItem() && !e.sees("PARTITION") {
		e.skip()
	}
}

func (p *parser) indexColumns() (names []string) {
	p.list(func() {
		name := ""
		if !p.sees("(") {
			name = p.name()
		}
		if p.sees("WITHOUT") { // a period of MariaDB
			name = ""
		}
		names = append(names, name)
	})
	return names
}

// dropIndex drops an index by name.
func (e *edit) dropIndex(name string) {
	i := e.table.findIndex(name)
	// RecoverIndexes may have added an index without knowing its name. Assume that the statement means that index.
	if i < 0 {
		i = e.table.findIndex("")
	}
	if i >= 0 {
		e.table.Indexes = slices.Delete(e.table.Indexes, i, i+1)
	}
}

// dropConstraint handles DROP CONSTRAINT, which drops an index only if the constraint is a unique key.
func (e *edit) dropConstraint(name string) {
	if i := e.table.findIndex(name); i < 0 || e.table.Indexes[i].Unique {
		e.dropIndex(name)
	}
}

// resolveIndexes brings the indexes up to date with the final columns. names are the new names of
// the old columns.
func (e *edit) resolveIndexes(names []string) {
	t := e.table
	// Existing indexes follow renames, and disappear with their last column.
	for i := range t.Indexes {
		index := &t.Indexes[i]
		index.Columns = e.renamed(index.Columns, names)
		index.Name = cmp.Or(e.indexNames[strings.ToLower(index.Name)], index.Name)
	}
	t.Indexes = slices.DeleteFunc(t.Indexes, func(index Index) bool { return len(index.Columns) == 0 })
	kept := len(t.Indexes)
	for _, added := range e.added {
		if !added.conditional || t.findIndex(cmp.Or(added.Name, added.Columns[0])) < 0 {
			e.addIndex(added.Index)
		}
	}

	// Drop redundant foreign key indexes before naming the new indexes, which may take over their names.
	for i := len(t.Indexes) - 1; i >= 0; i-- {
		if t.isRedundant(i) {
			t.Indexes = slices.Delete(t.Indexes, i, i+1)
			if i < kept {
				kept--
			}
		}
	}
	for i := kept; i < len(t.Indexes); i++ {
		if t.Indexes[i].Name == "" {
			t.Indexes[i].Name = t.freeName(t.Indexes[i])
		}
	}
}

// renamed returns the new names of old columns. It omits dropped columns, and keeps the empty name of an expression.
func (e *edit) renamed(columns, names []string) (result []string) {
	for _, name := range columns {
		if i := e.old.Index(name); i < 0 {
			result = append(result, "")
		} else if names[i] != "" {
			result = append(result, names[i])
		}
	}
	return result
}

func (e *edit) addIndex(index Index) {
	t := e.table
	for n, name := range index.Columns {
		if i := t.Index(name); i >= 0 {
			index.Columns[n] = t.Columns[i].Name
		} else if name != "" && index.Unique {
			e.fail("the known definition of %s has no column %s", e.old.ID, name)
		}
	}
	t.Indexes = append(t.Indexes, index)
}

// isRedundant reports whether an index serves only a foreign key, and another starts with its columns.
func (t *Table) isRedundant(i int) bool {
	columns := t.Indexes[i].Columns
	for j, other := range t.Indexes {
		covers := len(other.Columns) >= len(columns) && slices.Equal(other.Columns[:len(columns)], columns)
		if t.Indexes[i].Implicit && j != i && covers {
			return true
		}
	}
	return false
}

// freeName returns the name that the server gives to an unnamed index: its first column, with a number if that is
// taken.
func (t *Table) freeName(index Index) string {
	stem := index.Columns[0]
	if slices.Contains(index.Columns, "") {
		stem = "functional_index"
	}
	name := stem
	for n := 2; t.findIndex(name) >= 0 || strings.EqualFold(name, Primary); n++ {
		name = stem + "_" + strconv.Itoa(n)
	}
	return name
}

// chooseKey sets the key: the primary key, or else the old key while it is unique, or else the first
// index that identifies the rows.
func (e *edit) chooseKey(names []string) {
	t := e.table
	if i := t.findIndex(Primary); i >= 0 {
		isMissing := func(name string) bool { return t.Index(name) < 0 }
		t.Key = slices.DeleteFunc(slices.Clone(t.Indexes[i].Columns), isMissing)
		// A primary key makes its columns NOT NULL.
		for _, name := range t.Key {
			if c := &t.Columns[t.Index(name)]; c.Optional {
				c.Optional = false
				c.HasDefault = c.Default != nil
			}
		}
		return
	}

	// Prefer the old key, because new records with another key would not replace the earlier records.
	t.Key = e.renamed(e.old.Key, names)
	if t.HasUniqueKey() {
		return
	}
	if i := slices.IndexFunc(t.Indexes, t.identifies); i >= 0 {
		t.Key = slices.Clone(t.Indexes[i].Columns)
	} else if e.old.HasUniqueKey() {
		// This statement has removed the last usable index. A key that was not unique before either comes from an older
		// schema history, and is kept, so that an unrelated statement does not change the records' keys.
		t.Key = nil
	}
}

// createIndex reads CREATE INDEX, after its first word.
func (p *parser) createIndex(replaces bool) []Change {
	start := p.at
	index := Index{Unique: p.accept("UNIQUE")}
	_ = p.accept("FULLTEXT") || p.accept("SPATIAL") || p.accept("VECTOR")
	p.expect("INDEX")
	conditional := p.accept("IF", "NOT", "EXISTS")
	index.Name = p.name()
	for !p.done() && !p.accept("ON") {
		p.skip()
	}
	old := p.catalog.Table(p.tableID())
	if old == nil {
		return nil
	}
	e := newEdit(p, old)
	if replaces && old.findIndex(index.Name) >= 0 {
		e.dropIndex(index.Name)
	}
	index.Columns = p.indexColumns()
	e.added = []newIndex{{index, conditional}}
	return e.indexChange(p.text(start, len(p.tokens))) // Debezium leaves out the first word
}

// dropIndexOn parses the rest of DROP INDEX name ON table.
func (p *parser) dropIndexOn() []Change {
	p.accept("IF", "EXISTS")
	name := p.name()
	p.expect("ON")
	old := p.catalog.Table(p.tableID())
	if old == nil {
		return nil
	}
	e := newEdit(p, old)
	e.dropIndex(name)
	return e.indexChange("")
}

// indexChange returns the change of a statement about an index. As in Debezium, it alters the table
// only if it changes the key.
func (e *edit) indexChange(sql string) []Change {
	change := e.change()
	switch {
	case e.err != nil:
		return []Change{{ID: e.old.ID}}
	case slices.Equal(change.Table.Key, e.old.Key):
		return []Change{{Indexed: change.Table}}
	}
	change.SQL = sql
	return []Change{change}
}

// RecoverIndexes sets the indexes of a definition that was stored without them, as by Debezium, by parsing the
// statement that was stored with it. Call it before Replay, while the catalog has the table's previous version.
func (c *Catalog) RecoverIndexes(s Statement, change Change) {
	t := change.Table
	// Debezium stores CREATE UNIQUE INDEX without its first word.
	if strings.HasPrefix(strings.ToUpper(s.SQL), "UNIQUE") {
		s.SQL = "CREATE " + s.SQL
	}
	var derived *Table
	if changes, err := c.parse(s); err == nil && len(changes) == 1 {
		derived = cmp.Or(changes[0].Table, changes[0].Indexed)
	}
	derived = cmp.Or(derived, c.Table(change.Previous))
	sameName := func(a, b Column) bool { return strings.EqualFold(a.Name, b.Name) }
	// Trust the result only if it has the stored columns. Otherwise assume an unnamed unique index on the key.
	if derived != nil && slices.EqualFunc(derived.Columns, t.Columns, sameName) {
		t.Indexes = derived.Indexes
	} else if len(t.Key) > 0 {
		t.Indexes = []Index{{Columns: t.Key, Unique: true}}
	}
}
