package ddl

import (
	"math"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file extracts the foreign keys from the output of SHOW CREATE TABLE. With ON DELETE CASCADE, deleting a parent
// row also deletes its child rows, and the binary log has no events for the children. The connector needs the foreign
// keys to know which tables it must then read again (cascade.go in package mysql).

// Action is what a foreign key does to the rows that refer to a deleted or updated row.
type Action int

// The actions.
const (
	Restrict Action = iota // also NO ACTION and the default; changes no rows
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

// foreignKey parses the rest of a constraint after the words FOREIGN KEY.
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

// Outline returns a table with only the column names and the foreign keys in the result of SHOW CREATE TABLE. It does
// not change the catalog. Unlike Apply, it accepts any type and option, because a cascade can pass through a table that
// the connector does not capture and could not parse.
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
		} else if !p.done() && p.word() == "" { // a column starts with a quoted name, an index with a keyword
			t.Columns = append(t.Columns, Column{Name: p.name()})
		}
	})
	return t
}
