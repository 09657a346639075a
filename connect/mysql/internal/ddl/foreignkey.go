package ddl

import (
	"math"

	"ottla.dev/ottla/connect/internal/cdc"
)

// Action is what a foreign key does to the rows that refer to a deleted or updated row.
type Action int

// The actions.
const (
	Restrict Action = iota
	Cascade
	SetValue // SET NULL or SET DEFAULT
)

// ForeignKey is a reference to the rows of a parent table.
type ForeignKey struct {
	Columns            []string
	Parent             cdc.TableID
	ParentColumns      []string
	OnDelete, OnUpdate Action
}

// foreignKey reads a foreign key from its columns on.
func (p *parser) foreignKey() ForeignKey {
	key := ForeignKey{Columns: p.indexColumns()}
	p.expect("REFERENCES")
	key.Parent = p.tableID()
	key.ParentColumns = p.indexColumns()
	for p.inItem() {
		switch {
		case p.accept("ON", "DELETE"):
			key.OnDelete = p.action()
		case p.accept("ON", "UPDATE"):
			key.OnUpdate = p.action()
		default:
			p.skip()
		}
	}
	return key
}

func (p *parser) action() Action {
	switch {
	case p.accept("CASCADE"):
		return Cascade
	case p.accept("SET"):
		return SetValue
	}
	return Restrict
}

// Outline returns the names of the columns and the foreign keys in the result of SHOW CREATE TABLE. Unlike
// Apply, it accepts any type and option.
func (c *Catalog) Outline(s Statement) *Table {
	p := &parser{Statement: s, catalog: c}
	p.tokens, p.err = scan(s.SQL, true, math.MaxInt)
	p.accept("CREATE", "TABLE")
	t := &Table{ID: p.tableID()}
	p.list(func() {
		if p.accept("CONSTRAINT") {
			p.next()
		}
		if p.accept("FOREIGN", "KEY") {
			t.ForeignKeys = append(t.ForeignKeys, p.foreignKey())
		} else if !p.done() && p.word() == "" { // only names are quoted
			t.Columns = append(t.Columns, Column{Name: p.name()})
		}
	})
	return t
}
