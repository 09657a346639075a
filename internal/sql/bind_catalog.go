package sql

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds the relations of pg_catalog and information_schema. PostgreSQL's clients find tables and columns with
// queries such as SELECT relname FROM pg_class. No topic has these rows: package pgcatalog computes them from the
// cluster's topics and tables, and a catalogScan node reads them. A user's own topic named pg_class still comes first,
// unless the query writes pg_catalog.pg_class.

// system is the binder's state for the system catalogs. With the zero value, the catalogs show no tables.
type system struct {
	ctx     context.Context
	options Options
	query   *syntax.Query // the whole query of the statement, or of the plain view that is being bound

	loaded        *pgcatalog.Catalog // see catalog
	cachedSources *sources           // see binder.sources
	natives       int                // the number of native operations so far
}

// catalog creates the catalog on first use, because most statements do not need it.
func (s *system) catalog() *pgcatalog.Catalog {
	if s.loaded == nil {
		s.loaded = pgcatalog.New(s.options.Session, func() ([]pgcatalog.Table, error) {
			if s.options.Catalog == nil {
				return nil, nil
			}
			return s.options.Catalog.Relations(s.ctx)
		})
	}
	return s.loaded
}

// sources records whether a statement reads topics, system catalogs, or both.
type sources struct{ topics, catalog bool }

// sources inspects every FROM of the statement, including the parts that are not bound yet. Only a statement without
// topics can afford to run a part of itself many times; see bind_repeated.go.
func (b *binder) sources() sources {
	if b.system.cachedSources != nil {
		return *b.system.cachedSources
	}
	var found sources
	var queries []syntax.Named
	syntax.Visitor{
		Named: func(n syntax.Named) { queries = append(queries, n) },
		Table: func(t *syntax.Table) {
			isQuery := len(named(queries, t.Name, func(n syntax.Named) string { return n.Name.Text })) > 0
			switch {
			// A join, subquery, function or WITH query is no source itself.
			case t.Kind != syntax.Topic, isQuery && t.Schema == "":
			case b.systemRelation(t, nil) != nil:
				found.catalog = true
			default:
				found.topics = true
			}
		},
	}.Walk(b.system.query)
	b.system.cachedSources = &found
	return found
}

// namedTable binds a name in FROM.
func (b *binder) namedTable(t *syntax.Table, visible *with) (node, relation) {
	if t.Schema != "" { // a query in WITH has no schema
		visible = nil
	}
	if found := b.systemRelation(t, visible); found != nil {
		return b.catalogTable(found, t.Name)
	}
	if t.Schema == syntax.CatalogSchema || t.Schema == syntax.InformationSchema {
		b.failAs(sqlstate.UndefinedTable, t.Name.Span, "unknown table %q in %s%s", t.Name.Text, t.Schema,
			suggest(t.Name.Text, b.system.catalog().RelationNames(t.Schema)))
		return &single{}, relation{}
	}
	return b.withSampledColumns(b.topic(t.Qualifiers, t.Name, visible))
}

// systemRelation returns the relation of the catalog that a name means, or nil. Without a schema, a topic or table
// of the same name comes first.
func (b *binder) systemRelation(t *syntax.Table, visible *with) *pgcatalog.Relation {
	name := t.Name.Folded()
	// Only pg_catalog is searched for a name without a schema, and all its names have this prefix.
	if t.Schema == syntax.PublicSchema || (t.Schema == "" && !strings.HasPrefix(name, "pg_")) {
		return nil
	}
	if t.Schema == "" && b.isUserName(t.Name, visible) {
		return nil
	}
	return b.system.catalog().Relation(cmp.Or(t.Schema, syntax.CatalogSchema), name)
}

// isUserName reports whether a query in WITH, a topic or a table has a name.
func (b *binder) isUserName(name syntax.Name, visible *with) bool {
	var names []string
	for w := visible; w != nil; w = w.outer {
		names = append(names, w.Name.Text)
	}
	topics, topicsErr := b.topics()
	tables, tablesErr := b.tables()
	b.err = cmp.Or(b.err, topicsErr, tablesErr)
	names = slices.Concat(names, topics, each(tables, func(t Table) string { return t.Name }))
	return len(named(names, name, func(n string) string { return n })) > 0
}

func (b *binder) catalogTable(found *pgcatalog.Relation, name syntax.Name) (node, relation) {
	b.requireTransient(name.Span, found.Name)
	s := &catalogScan{base: b.base(name.Span), relation: found}
	r := relation{name: found.Name}
	for _, c := range found.Columns {
		col := s.newColumn()
		col.typ = c.Type
		s.columns = append(s.columns, col)
		// As in PostgreSQL, a query can name tableoid, but * leaves it out.
		if c.Name == pgcatalog.TableOIDColumn {
			r.hidden = append(r.hidden, output{name: c.Name, col: col})
		} else {
			r.outputs = append(r.outputs, output{name: c.Name, col: col})
		}
	}
	return s, r
}

// requireTransient rejects a construct in a persistent query, such as a materialized view. Its stored plan runs without
// a session, and cannot refer to the catalog or to a Go closure.
func (b *binder) requireTransient(at syntax.Span, what string) {
	if b.persistent {
		b.failLive(at, "%s is not supported; use it in the query that reads the result", what)
	}
}

// isFunctionRelation reports whether an item in FROM is a function that the catalog has as a relation.
func isFunctionRelation(t *syntax.Table) bool {
	return t.Kind == syntax.Unnest && pgcatalog.IsFunctionRelation(t.Name.Folded())
}

// withoutSchema returns table.column for public.table.column, and otherwise nil. The parser leaves that to the
// binder, because public may also be a field. In archive.orders.id, the table gets the name "archive.orders", because a
// subquery can have public.orders in its scope too.
func (b *binder) withoutSchema(s scope, e *syntax.Expr) *syntax.Expr {
	if e.Kind != syntax.Member || e.Args[0].Kind != syntax.Member {
		return nil
	}
	table := e.Args[0]
	schema := table.Args[0]
	// dbt writes every table with its database, as in ottla.public.table.column.
	inDatabase := schema.Kind == syntax.Member && schema.Args[0].Kind == syntax.Column &&
		schema.Args[0].Name.Folded() == syntax.Database
	if schema.Kind != syntax.Column && !inDatabase {
		return nil
	}
	visible := slices.Concat(b.scopes(s)...)
	name := table.Name
	if found := visible.inSchema(schema.Name.Text, name.Text); len(found) > 0 {
		name = syntax.Name{Span: name.Span, Text: found[0].qualified, Quoted: true}
	} else if schema.Name.Folded() != syntax.PublicSchema || len(visible.table(name)) == 0 {
		return nil // without such a table, public.a.b is a path into a field named public
	}
	short := *e
	short.Args = []*syntax.Expr{{Span: table.Span, Kind: syntax.Column, Name: name}}
	return &short
}

// scopes returns s, followed by the scopes of the enclosing queries from the innermost outwards.
func (b *binder) scopes(s scope) []scope {
	all := []scope{s}
	for c := b.outer; c != nil; c = c.parent {
		all = append(all, c.scope)
	}
	return all
}

// withCatalogText converts the columns of a result whose text PostgreSQL takes from the catalog, such as regclass.
func (b *binder) withCatalogText(p plan) plan {
	isCoded := func(o output) bool { return hasCatalogText(o.col.typ) }
	if b.err != nil || !slices.ContainsFunc(p.outputs, isCoded) {
		return p
	}
	converted := &project{base: b.base(b.querySpan), input: p.node}
	for i, o := range p.outputs {
		if isCoded(o) {
			p.outputs[i].col = converted.compute(b.catalogText(ref(o.col, b.querySpan), b.querySpan))
		}
		// A regtype, such as the result of pg_typeof, keeps its type, because clients see it.
		if o.col.typ == namedType("regtype") {
			p.outputs[i].col.typ = o.col.typ
		}
	}
	return plan{converted, p.outputs}
}
