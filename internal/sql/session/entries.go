package session

import (
	"context"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
)

// Entries returns the declared tables, the materialized views and the other persistent queries. Their texts have the
// current names of their inputs.
func (s *Session) Entries(ctx context.Context) ([]catalog.Entry, error) {
	c, err := s.begin(sql.Options{})
	if err != nil {
		return nil, err
	}
	defer c.end()
	switch a, err := c.access(ctx, catalog.Topic); {
	case err != nil:
		return nil, err
	case !a.read:
		return nil, sqlstate.Errorf(sqlstate.InsufficientPrivilege,
			"permission denied: listing views and tables needs Read on the topic "+catalog.Topic)
	case !a.exists:
		return nil, nil
	}
	entries, err := c.readEntries(ctx)
	if err != nil {
		return nil, err
	}
	dependencies := catalog.DependenciesOf(entries)
	for i, e := range entries {
		entries[i].Text = dependencies.Statement(e)
	}
	return entries, nil
}
