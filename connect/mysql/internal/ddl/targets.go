package ddl

import (
	"math"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
)

// Targets returns the known tables that a statement may change, without understanding more of it than where
// their names can stand. It does not find those that it changes through a view or a trigger.
func (c *Catalog) Targets(s Statement) (ids []cdc.TableID) {
	for _, name := range c.WrittenNames(s) {
		if t := c.Table(name); t != nil && !slices.Contains(ids, t.ID) {
			ids = append(ids, t.ID)
		}
	}
	return ids
}

// WrittenNames returns what may be the name of a table or a view that a statement writes to, known or not.
func (c *Catalog) WrittenNames(s Statement) (names []cdc.TableID) {
	tokens, _ := scan(s.SQL, !s.NoBackslashEscapes, math.MaxInt) // the tokens before an error count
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
	case "SELECT", "DO": // the server logs these for a stored function that writes
		for t := range c.Tables() {
			names = append(names, t.ID)
		}
		return names
	}
	mayBeAlias := false
	for !p.done() && !p.sees(ends...) {
		// These words and aliases would count as names in the session's database.
		isKeyword := p.sees("INSERT", "REPLACE", "UPDATE", "DELETE", "LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED",
			"IGNORE", "INTO", "FROM", "TABLE", "JOIN", "STRAIGHT_JOIN", "USING", "AS")
		isAs := p.sees("AS")
		name := p.ahead()
		id := name.tableID()
		isName := name.err == nil && !isKeyword
		if isAlias := mayBeAlias && c.Table(id) == nil; isName && !isAlias {
			names = append(names, id)
		}
		mayBeAlias = isName || isAs
		p.at = max(p.at+1, name.at)
	}
	return names
}
