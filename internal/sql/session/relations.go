package session

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// clusterCatalog implements sql.Catalog.
type clusterCatalog struct{ *call }

func (c clusterCatalog) Relations(ctx context.Context) ([]pgcatalog.Table, error) {
	topics, err := c.accessToAll(ctx)
	if err != nil {
		return nil, err
	}
	names := slices.Sorted(maps.Keys(topics))
	found, err := c.visibleCatalog(ctx, names)
	if err != nil {
		return nil, err
	}
	stored := found.Entries()
	entries := relationsAmong(names, stored)
	dependencies := catalog.DependenciesOf(stored)
	listings := sql.Listings(tablesOf(entries))
	var tables []pgcatalog.Table
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		e := entries[name]
		allowed := topics[e.Table.Topic]
		// A tool that has dropped a table must not find it in the catalog, although its topic stays.
		if isInternal(e) || e.Kind == plainTopic && found.IsLeftOver(name, allowed.id) {
			continue
		}
		allowed.read = allowed.read || e.Kind == catalog.PlainView // a query checks the view's inputs
		table := pgcatalog.Table{
			View:     viewOf(e, dependencies),
			Name:     name,
			Readable: allowed.read,
			Writable: allowed.write && e.Kind != catalog.View,
			Keyed:    e.Table.Keyed || len(e.Table.PrimaryKey) > 0,
			Describe: sync.OnceValues(func() (pgcatalog.Description, error) {
				return c.description(ctx, e, allowed.read)
			}),
		}
		if e.Table.Origin == nil {
			tables = append(tables, table)
		}
		for _, l := range listings[name] {
			table.Schema = l.Schema
			table.Name = l.Name
			table.SQLName = name
			tables = append(tables, table)
		}
	}
	slices.SortStableFunc(tables, func(a, b pgcatalog.Table) int { return cmp.Compare(a.Name, b.Name) })
	return tables, nil
}

// viewOf returns nil unless an entry is a view.
func viewOf(e catalog.Entry, dependencies catalog.Dependencies) *pgcatalog.View {
	if e.Kind != catalog.View && e.Kind != catalog.PlainView {
		return nil
	}
	return &pgcatalog.View{
		Materialized: e.Kind == catalog.View,
		Query: func() string {
			text := dependencies.Statement(e)
			s, err := syntax.ParseAt(text, 0)
			if err != nil || s.Query == nil { // a newer release has written the statement
				return text
			}
			return text[s.Query.Start:s.Query.End]
		},
		Reads: func() (names []string) {
			for _, input := range dependencies.Inputs(e) {
				names = append(names, input.Name)
			}
			return names
		},
	}
}

// accessToAll returns the permissions on each topic that the user may describe.
func (c clusterCatalog) accessToAll(ctx context.Context) (map[string]access, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	rights, err := admin.ReadTopicRights(ctx, c.client)
	all := map[string]access{}
	for _, t := range rights {
		all[t.Name] = accessOf(t)
	}
	return all, err
}

// description returns the columns and the key of a relation. Without Read it has only what is declared.
func (c clusterCatalog) description(
	ctx context.Context, e catalog.Entry, readable bool,
) (d pgcatalog.Description, err error) {
	t := e.Table
	if readable && t.Unsupported == "" {
		// A table that queries reject is still listed as it was declared, and so cannot hide the other tables.
		if current, err := c.currentTable(ctx, e); err == nil {
			t = current
		}
	}
	var sampled []pgcatalog.Column
	isUntyped := func(column sql.TableColumn) bool { return column.Type == "" && column.Result == "" }
	lacksTypes := e.Kind == plainTopic || slices.ContainsFunc(t.Columns, isUntyped)
	if (readable || t.Shown != nil) && t.Topic != "" && lacksTypes {
		sampled, err = t.ShownColumns(func() ([]pgcatalog.Column, error) { return c.recentSample(ctx, t.Topic) })
		isGone := errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.TopicAuthorizationFailed)
		if err != nil && !isGone {
			return d, err
		}
	}
	d.Columns = columnsOf(t, sampled)
	d.Key, err = keyOf(e, t)
	for i, column := range d.Columns {
		d.Columns[i].Type = cmp.Or(column.Type, value.TypeText()) // see sql.Table.ShownColumns
		d.Columns[i].NotNull = column.NotNull || e.Kind == catalog.Table && slices.Contains(d.Key, column.Name)
	}
	return d, err
}

// columnsOf completes the stored columns of a table with those of a sample.
func columnsOf(t sql.Table, sampled []pgcatalog.Column) (columns []pgcatalog.Column) {
	if len(t.Columns) == 0 || slices.ContainsFunc(t.Columns, func(c sql.TableColumn) bool { return c.Star }) {
		return slices.Clone(sampled)
	}
	for _, stored := range t.Columns {
		column := pgcatalog.Column{Name: stored.Name, Type: value.TypeJSONB(), NotNull: stored.NotNull}
		i := slices.IndexFunc(sampled, func(c pgcatalog.Column) bool { return c.Name == stored.Name })
		if declared, err := value.ParseType(cmp.Or(stored.Type, stored.Result)); err == nil {
			column.Type = declared
		} else if i >= 0 {
			column.Type = sampled[i].Type
		} else if t.View {
			column.Type = value.TypeText()
		}
		columns = append(columns, column)
	}
	return columns
}

// keyOf returns the names of the key of an entry, whose table is t at present.
func keyOf(e catalog.Entry, t sql.Table) ([]string, error) {
	if e.Kind != catalog.View {
		return t.PrimaryKey, nil
	}
	var plan struct{ Key []string }
	err := json.Unmarshal(e.Plan, &plan)
	return plan.Key, err
}
