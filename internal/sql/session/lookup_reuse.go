package session

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/syntax"
)

// planLifetime lets a kept plan follow the types that come from a sample.
const planLifetime = time.Second

// keptPlan is a lookup that a prepared statement can run again.
type keptPlan struct {
	query *sql.Query
	watch index.Watch // identifies its definitions
	zone  string
	made  time.Time
}

// planKnown is sql.Prepare with the definitions that the session has. It reuses the plan of the last run if it can.
func (c *call) planKnown(ctx context.Context, statement syntax.Statement, source *knownSource) (*sql.Query, error) {
	known := source.definitions
	c.inserted = known.inserted
	o := c.options
	o.Source = source
	o.Cache = nil // the source cannot update it, and the attempt would count as a scan
	o.Tables = func(context.Context, []string) ([]sql.Table, error) { return known.tables, nil }

	kept := c.reusable
	if kept != nil && kept.watch == known.watch && kept.zone == o.Zone.Name() && o.Now.Sub(kept.made) < planLifetime {
		err := kept.query.Reopen(ctx, o)
		if err != nil {
			c.reusable = nil
			return nil, err
		}
		return kept.query, nil
	}
	c.reusable = nil
	q, err := sql.Prepare(ctx, statement, o)
	// Only a lookup confirms the definitions. A plain view of constants needs none, and may have been replaced.
	if err == nil && len(q.Inputs()) == 0 && len(q.References()) > 0 {
		return nil, errNoLookup
	}
	if err == nil && q.Reusable() {
		c.reusable = &keptPlan{query: q, watch: known.watch, zone: o.Zone.Name(), made: o.Now}
	}
	return q, err
}
