package session

import (
	"context"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Tools such as pandas create an index with each table. An index changes no result, so CREATE INDEX and DROP INDEX
// succeed, and store nothing. A unique index is a constraint, and only the primary key is enforced.

const indexHasNoEffect = "The statement has no effect: only the key of a table or materialized view has an index."

// createIndex checks the table and the columns of CREATE INDEX.
func (c *call) createIndex(ctx context.Context, s syntax.Statement) (string, error) {
	t, key, err := c.namedTable(ctx, s)
	if err != nil {
		return "", c.explainUnknownName(ctx, err)
	}
	hasAnyField := len(t.Columns) == 0 || slices.ContainsFunc(t.Columns, func(c sql.TableColumn) bool { return c.Star })
	indexed := map[string]bool{}
	for _, name := range s.Columns {
		at := slices.IndexFunc(t.Columns, func(c sql.TableColumn) bool {
			return c.Name == name.Text || !name.Quoted && strings.EqualFold(c.Name, name.Text)
		})
		switch {
		case at >= 0:
			indexed[t.Columns[at].Name] = true
		case hasAnyField:
			indexed[name.Text] = true
		default:
			return "", syntax.CodedErrorf(sqlstate.UndefinedColumn, s.Source, name.Span,
				"column %q does not exist in %s", name.Text, t.Name)
		}
	}
	if s.Unique && !slices.Equal(slices.Sorted(maps.Keys(indexed)), slices.Sorted(slices.Values(key))) {
		return "", syntax.Unsupportedf(s.Source, s.Name.Span,
			"a UNIQUE index is not supported, except on the primary key: %s would still accept duplicates", t.Name)
	}
	return indexHasNoEffect, nil
}
