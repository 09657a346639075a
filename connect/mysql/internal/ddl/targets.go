package ddl

import (
	"math"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
)

// Targets returns the known tables that a statement may change, without understanding more of it than where
// their names can stand. It does not find those that it changes through a view or a trigger.
func (c *Catalog) Targets(s Statement) (ids []cdc.TableID) {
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
		ends = []string{"WHERE"}
	case "SELECT", "DO": // the server logs these for a stored function that writes
		for t := range c.Tables() {
			ids = append(ids, t.ID)
		}
		return ids
	}
	for !p.done() && !p.sees(ends...) {
		name := p.ahead()
		if t := c.Table(name.tableID()); name.err == nil && t != nil && !slices.Contains(ids, t.ID) {
			ids = append(ids, t.ID)
		}
		p.at = max(p.at+1, name.at)
	}
	return ids
}
