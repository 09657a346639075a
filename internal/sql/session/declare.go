package session

import (
	"cmp"
	"context"
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// CreateTables runs statements CREATE TABLE over existing topics, and returns the error of each. Execute lists the
// topics and reads the catalog twice for every statement, which for the 1,000 tables of a captured database takes
// minutes. CreateTables does so once for all.
func (s *Session) CreateTables(ctx context.Context, statements []syntax.Statement, o sql.Options) ([]error, error) {
	c, err := s.begin(o)
	if err != nil {
		return nil, err
	}
	defer c.end()
	topics, err := c.options.Source.Topics(ctx)
	if err != nil {
		return nil, err
	}
	existing, err := c.administer(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := c.prepareCatalog(ctx); err != nil {
		return nil, err
	}
	written := make([]catalog.Entry, len(statements))
	results := make([]error, len(statements))
	for i, statement := range statements {
		if written[i], results[i] = c.planTable(ctx, statement, topics, existing); results[i] != nil {
			continue
		}
		if _, err := c.write(ctx, written[i], false); err != nil {
			return nil, err
		}
	}
	found, err := c.readCatalog(ctx)
	if err != nil {
		return nil, err
	}
	existing = found.Entries()
	for i, e := range written {
		if results[i] == nil {
			results[i] = c.confirm(ctx, e, existing)
		}
	}
	return results, nil
}

// planTable returns the entry for a table over an existing topic. IF NOT EXISTS has no effect.
func (c *call) planTable(
	ctx context.Context, s syntax.Statement, topics []string, entries []catalog.Entry,
) (catalog.Entry, error) {
	t, err := sql.DeclareTable(s, topics)
	if err = cmp.Or(err, checkName(s, t.Name), checkTopicOfTable(s, t, topics, entries)); err != nil {
		return catalog.Entry{}, err
	}
	if e, found := find(entries, t.Name); found {
		s.Conditional = false
		_, err := exists(s, e)
		return catalog.Entry{}, err
	}
	t, err = c.inspectTable(ctx, s, t)
	return c.newEntry(catalog.Table, s, t), err
}

// checkTopicOfTable rejects a table over a view, and a table with the name of another topic.
func checkTopicOfTable(s syntax.Statement, t sql.Table, topics []string, entries []catalog.Entry) error {
	if e, found := find(entries, t.Topic); found && e.Kind == catalog.View {
		return syntax.CodedErrorf(sqlstate.WrongObjectType, s.Source, s.Name.Span,
			"topic %q is a materialized view, which already is a table",
			t.Topic)
	}
	if t.Topic != t.Name && slices.Contains(topics, t.Name) {
		return syntax.CodedErrorf(sqlstate.DuplicateTable, s.Source, s.Name.Span,
			"the table would hide the topic %q; choose another name",
			t.Name)
	}
	return nil
}
