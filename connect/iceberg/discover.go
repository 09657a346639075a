package iceberg

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/iceberg"
)

// In dynamic routing, records name their tables, so a new task does not know which tables earlier tasks have written.
// But a tombstone names no table, and must still delete its row. And if retention has deleted unread records, the
// tables of their topic must be marked as incomplete. To find these tables, the task lists the catalog once, on first
// need, and opens each table in which this connector has stored offsets.

// hasReceived reports whether a table has had records of a topic.
func (t *table) hasReceived(topic string) bool {
	for key := range t.offsets.Partitions {
		if strings.HasPrefix(key, topic+"/") {
			return true
		}
	}
	// t.sources also has the partitions whose first records are only buffered so far.
	return slices.ContainsFunc(t.sources, func(src *source) bool { return src.partition.Topic == topic })
}

var errNoDiscovery = errors.New("cannot find the connector's tables in the catalog")

// tablesOf returns the tables that have had records of a topic, ordered by name.
func (s *sink) tablesOf(ctx context.Context, topic string) (tables []*table, err error) {
	if s.router.dynamic && !s.discovered {
		if err := s.discover(ctx); err != nil {
			return nil, fmt.Errorf("%w: %w", errNoDiscovery, err)
		}
		s.discovered = true
	}
	// If discover could not open a table of this topic, try again. The result would be incomplete without that table,
	// so a failure is an error here.
	if err := s.retryUnopened(ctx, topic); err != nil {
		return nil, err
	}
	for _, t := range s.tables {
		if t.meta != nil && t.hasReceived(topic) {
			tables = append(tables, t)
		}
	}
	slices.SortFunc(tables, func(a, b *table) int {
		return strings.Compare(a.settings.name.String(), b.settings.name.String())
	})
	return tables, nil
}

// A tableLister is a catalog that can list its tables.
type tableLister interface {
	ListNamespaces(ctx context.Context, parent []string) ([][]string, error)
	ListTables(ctx context.Context, namespace []string) ([]iceberg.Identifier, error)
}

// discover opens the tables to which earlier tasks have routed records.
func (s *sink) discover(ctx context.Context) error {
	return s.eachTable(ctx, func(name, stored string) error {
		_, err := s.table(ctx, name)
		// This returns after a success too, because concernsOneTable is false for nil.
		if !s.concernsOneTable(err) {
			return err
		}

		// Only a sink that copies a whole database (ottla.table.name.format) gets here. It continues without the table,
		// and notes it under the topics in its offsets, so that only these topics fail. A table that was created empty
		// has no offsets, and no rows that a tombstone could miss.
		if stored == "" {
			return nil
		}
		o, invalid := parseOffsets(offsetsPrefix+s.env.Connector, stored)
		s.database.noteUnopened(name, o)
		return invalid
	})
}

// A tableVisitor receives the name of a table, and the text of the connector's offsets in it.
type tableVisitor func(name, stored string) error

// eachTable visits the tables of the catalog to which the connector has committed, or that were created for it.
func (s *sink) eachTable(ctx context.Context, visit tableVisitor) error {
	lister, canList := s.catalog.(tableLister)
	if !canList {
		return errors.New("it cannot list tables")
	}
	namespaces, err := lister.ListNamespaces(ctx, nil)
	// The loop appends nested namespaces to the list that it walks.
	for i := 0; i < len(namespaces) && err == nil; i++ {
		var children [][]string
		if children, err = lister.ListNamespaces(ctx, namespaces[i]); err != nil {
			break
		}
		// A catalog without nested namespaces may ignore the parent.
		namespaces = append(namespaces, slices.DeleteFunc(children, func(child []string) bool {
			return len(child) <= len(namespaces[i])
		})...)
		err = s.eachTableIn(ctx, lister, namespaces[i], visit)
	}
	return err
}

func (s *sink) eachTableIn(ctx context.Context, lister tableLister, namespace []string, visit tableVisitor) error {
	names, err := lister.ListTables(ctx, namespace)
	if err != nil {
		return err
	}
	for _, name := range names {
		settings, err := settingsOf(s.env.Config, name.String())
		if err != nil {
			continue // no record can name this table
		}
		loaded, err := s.catalog.LoadTable(ctx, name)
		// An outage must not look like another user's table. Discovery runs only once, so a table that is skipped here
		// would miss its deletes.
		if errors.Is(err, iceberg.ErrUnavailable) || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if err != nil {
			continue // a table that the connector may not read is not one of its own
		}
		stored := loaded.Metadata.Properties[offsetsProperty(s.env.Connector, settings.branch)]
		// The copy of an empty source table has no offsets yet, but has a property with its topic, which originTopic
		// returns.
		if stored == "" && s.originTopic(loaded) == "" {
			continue
		}
		if err := visit(name.String(), stored); err != nil {
			return err
		}
	}
	return nil
}
