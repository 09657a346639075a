package session

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// sampleLifetime is how long the columns of a topic are used before its records are read again.
const sampleLifetime = 30 * time.Second

// sampleCache has the columns that one user has found in topics. The zero value is empty.
type sampleCache struct {
	mu      sync.Mutex
	byTopic map[string][]pgcatalog.Column
	expires time.Time // of all entries, so that those of deleted topics go too
}

func (c *sampleCache) get(topic string) []pgcatalog.Column {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().After(c.expires) {
		c.byTopic = nil
	}
	return c.byTopic[topic]
}

func (c *sampleCache) put(topic string, columns []pgcatalog.Column) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byTopic == nil {
		c.byTopic = map[string][]pgcatalog.Column{}
		c.expires = time.Now().Add(sampleLifetime)
	}
	c.byTopic[topic] = columns
}

func (c *sampleCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byTopic = nil
}

// clusterCatalog implements sql.Catalog.
type clusterCatalog struct{ *call }

// Sample reads a topic without columns again each time, so that its first records count at once.
func (c clusterCatalog) Sample(ctx context.Context, topic string) ([]pgcatalog.Column, error) {
	if columns := c.samples.get(topic); len(columns) > 0 {
		return columns, nil
	}
	columns, err := sql.SampleTopic(ctx, topic, c.withOwnSource())
	if err == nil {
		c.samples.put(topic, columns)
	}
	return columns, err
}

// withOwnSource returns the options for one of several goroutines.
func (c clusterCatalog) withOwnSource() sql.Options {
	return sql.Options{Source: c.source(), Registry: c.options.Registry}
}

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
	if readable && t.Topic != "" && (e.Kind == plainTopic || slices.ContainsFunc(t.Columns, isUntyped)) {
		sampled, err = c.Sample(ctx, t.Topic)
		isGone := errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.TopicAuthorizationFailed)
		if err != nil && !isGone {
			return d, err
		}
	}
	d.Columns = columnsOf(t, sampled)
	d.Key, err = keyOf(e, t)
	for i, column := range d.Columns {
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
