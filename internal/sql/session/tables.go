package session

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// plainTopic is the kind of a relation without an entry in the catalog.
const plainTopic catalog.Kind = "topic"

// relations returns what a query can name in FROM. A view or a declared table hides the topic with its name.
func (c *call) relations(ctx context.Context) (map[string]catalog.Entry, error) {
	topics, err := c.options.Source.Topics(ctx)
	if err != nil {
		return nil, err
	}
	found, err := c.visibleCatalog(ctx, topics)
	if err != nil {
		return nil, err
	}
	return relationsAmong(topics, found.Entries()), nil
}

func relationsAmong(topics []string, entries []catalog.Entry) map[string]catalog.Entry {
	all := map[string]catalog.Entry{}
	for _, topic := range topics {
		all[topic] = catalog.Entry{Kind: plainTopic, Name: topic, Table: sql.Table{Name: topic, Topic: topic}}
	}
	for _, e := range entries {
		if e.IsRelation() && e.Table.IsVisible(topics) {
			all[e.Name] = e
		}
	}
	return all
}

// tablesOf returns the definitions of relations, in the order of their names.
func tablesOf(relations map[string]catalog.Entry) (tables []sql.Table) {
	for _, name := range slices.Sorted(maps.Keys(relations)) {
		tables = append(tables, relations[name].Table)
	}
	return tables
}

// isInternal reports whether lists leave out a relation. A query can still read it.
func isInternal(e catalog.Entry) bool {
	return e.Kind == plainTopic && (strings.HasPrefix(e.Name, "__") || strings.HasPrefix(e.Name, catalog.Topic))
}

func textOrNull(s string) value.Value {
	if s == "" {
		return value.Value{}
	}
	return value.String(s)
}

// showTables lists the declared tables, the views, and the topics that are not internal.
func (c *call) showTables(ctx context.Context, open Opener) error {
	all, err := c.relations(ctx)
	if err != nil {
		return err
	}
	dependencies := catalog.DependenciesOf(slices.Collect(maps.Values(all)))
	var rows []value.Row
	for _, name := range slices.Sorted(maps.Keys(all)) {
		e := all[name]
		if isInternal(e) {
			continue
		}
		rows = append(rows, value.Row{
			value.String(name),
			value.String(string(e.Kind)),
			textOrNull(e.Table.Topic),
			textOrNull(e.Table.Format),
			textOrNull(dependencies.Statement(e)),
		})
	}
	// Scripts select columns by their position, so a new one goes at the end.
	return writeRows(open, []string{"name", "kind", "topic", "format", "definition"}, rows)
}

// namedTable returns the columns that a query would find under the name in a statement, and the key.
func (c *call) namedTable(ctx context.Context, s syntax.Statement) (t sql.Table, key []string, err error) {
	all, err := c.relations(ctx)
	if err != nil {
		return t, nil, err
	}
	name, err := sql.Named(s, slices.Sorted(maps.Keys(all)), tablesOf(all), c.options.Warn)
	if err != nil {
		return t, nil, err
	}
	e := all[name]
	t = e.Table
	if e.Kind == plainTopic {
		t.Columns, err = sql.DescribeTopic(ctx, name, c.options)
	} else {
		t, err = c.currentTable(ctx, e)
	}
	if err != nil {
		return t, nil, err
	}
	key, err = keyOf(e, t)
	return t, key, err
}

// describe lists the columns that a query would find.
func (c *call) describe(ctx context.Context, s syntax.Statement, open Opener) error {
	t, key, err := c.namedTable(ctx, s)
	if err != nil {
		return err
	}

	var rows []value.Row
	for _, column := range t.Columns {
		if column.Star {
			column.Name = "*"
		}
		rows = append(rows, value.Row{
			value.String(column.Name),
			textOrNull(cmp.Or(column.Type, column.Result)),
			value.Bool(slices.Contains(key, column.Name)),
		})
	}
	return writeRows(open, []string{"column", "type", "key"}, rows)
}
