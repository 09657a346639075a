package ddl

import (
	"math"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file estimates which tables a statement writes to, without parsing it fully. The connector needs that for a
// change that was logged as SQL instead of rows, and for DDL that the parser cannot apply, because it must then read
// the tables again.
//
// A false match costs only a needless read, so any word in the part of the statement that names its targets counts. The
// rest of the statement is ignored: REPLACE INTO checksums SELECT … FROM orders does not affect orders.

// Targets returns the tables of WrittenNames that the catalog knows. It does not find tables that the statement changes
// through a view or a trigger.
func (c *Catalog) Targets(s Statement) (ids []cdc.TableID) {
	for _, name := range c.WrittenNames(s) {
		if t := c.Table(name); t != nil && !slices.Contains(ids, t.ID) {
			ids = append(ids, t.ID)
		}
	}
	return ids
}

// WrittenNames returns every name that may be a table or view that a statement writes to, whether or not the catalog
// knows it.
func (c *Catalog) WrittenNames(s Statement) (names []cdc.TableID) {
	tokens, _ := scan(s.SQL, !s.NoBackslashEscapes, math.MaxInt) // after an error, use the tokens before it
	p := &parser{Statement: s, catalog: c, tokens: tokens}
	p.skipVariables()
	var ends []string // the words after which a statement only reads
	switch p.word() {
	case "INSERT", "REPLACE":
		ends = []string{"(", "SELECT", "VALUES", "SET"}
	case "UPDATE":
		ends = []string{"SET"}
	case "DELETE":
		ends = []string{"WHERE", "ORDER", "LIMIT"}
	case "SELECT", "DO": // logged for a stored function that writes, which can change any table
		for t := range c.Tables() {
			names = append(names, t.ID)
		}
		return names
	}
	mayBeAlias := false
	for !p.done() && !p.sees(ends...) {
		// Keywords and aliases must be excluded, or they would count as tables in the session's database.
		isKeyword := p.sees("INSERT", "REPLACE", "UPDATE", "DELETE", "LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED",
			"IGNORE", "INTO", "FROM", "TABLE", "JOIN", "STRAIGHT_JOIN", "USING", "AS")
		isAs := p.sees("AS")
		name := p.ahead()
		id := name.tableID()
		isName := name.err == nil && !isKeyword
		// A word after a name or AS is taken for an alias, unless the catalog has such a table.
		if isAlias := mayBeAlias && c.Table(id) == nil; isName && !isAlias {
			names = append(names, id)
		}
		mayBeAlias = isName || isAs
		p.at = max(p.at+1, name.at)
	}
	return names
}
