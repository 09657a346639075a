package session

import (
	"cmp"
	"context"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/pgcatalog"
)

// Columns describes the topic, table or view that has exactly this name. Unlike DESCRIBE, it also has
// types for fields without a schema, which come from the last records.
func (s *Session) Columns(ctx context.Context, name string, o sql.Options) (pgcatalog.Description, error) {
	var none pgcatalog.Description
	c, err := s.begin(o)
	if err != nil {
		return none, err
	}
	defer c.client.Close()
	tables, err := c.options.Catalog.Relations(ctx)
	if err != nil {
		return none, err
	}
	for _, t := range tables {
		if cmp.Or(t.SQLName, t.Name) != name {
			continue
		}
		d, err := t.Describe()
		if err == nil && len(d.Columns) == 0 && !t.Readable {
			return none, sqlstate.Errorf(sqlstate.InsufficientPrivilege,
				"permission denied: finding the columns of %q needs Read on its topic", name)
		}
		return d, err
	}
	return none, sqlstate.Errorf(sqlstate.UndefinedTable, "table %q does not exist", name)
}
