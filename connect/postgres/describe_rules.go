package postgres

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
)

// This file describes what change events do not show, but a query of their topics needs in order to agree with the
// database: which table a name without a schema means, and which columns are not compared by the bytes of their text.

// visibleTablesQuery selects the tables and views that the role's search_path finds without a schema.
const visibleTablesQuery = `SELECT relname, nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND nspname <> 'pg_catalog' AND pg_table_is_visible(c.oid)`

// collationsQuery selects the columns of the tables $1 that have a collation, with its name, its locale and whether it
// is deterministic. The default collation has the locale of the database. to_json reads the columns that only some
// releases have, and the provider b is PostgreSQL's own, which sorts by code points.
const collationsQuery = `SELECT attrelid, attname, collname, collisdeterministic, CASE
		WHEN provider = 'b' THEN 'C'
		WHEN collprovider = 'd' THEN coalesce(d->>'datlocale', d->>'daticulocale', d->>'datcollate')
		ELSE coalesce(nullif(collcollate::text, ''), collname::text) END
	FROM pg_attribute JOIN pg_collation o ON o.oid = attcollation,
		(SELECT to_json(db) AS d FROM pg_database db WHERE datname = current_database()) db,
		LATERAL (SELECT CASE collprovider WHEN 'd' THEN d->>'datlocprovider' ELSE collprovider::text END) p(provider)
	WHERE attrelid = ANY ($1) AND attnum > 0 AND NOT attisdropped`

type columnID struct {
	table uint32
	name  string
}

// queryRules are the results of both queries.
type queryRules struct {
	schemaOf   map[string]string // by the name of a table
	collations map[columnID]connect.ColumnRule
}

func (c *catalog) readRules(ctx context.Context, tables []tableInfo) (queryRules, error) {
	rules := queryRules{schemaOf: map[string]string{}, collations: map[columnID]connect.ColumnRule{}}
	var oids []uint32
	for _, t := range tables {
		oids = append(oids, t.oid)
	}
	err := c.with(ctx, func(conn *pgx.Conn) error {
		var table, schema string
		rows, _ := conn.Query(ctx, visibleTablesQuery) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&table, &schema}, func() error {
			rules.schemaOf[table] = schema
			return nil
		})
		if err != nil {
			return err
		}
		var id columnID
		var name, locale string
		var deterministic bool
		rows, _ = conn.Query(ctx, collationsQuery, oids)
		_, err = pgx.ForEachRow(rows, []any{&id.table, &id.name, &name, &deterministic, &locale}, func() error {
			if name == "default" {
				name = locale
			}
			if !deterministic || !sortsByBytes(locale) {
				rules.collations[id] = connect.ColumnRule{Rule: "the collation " + name, OnlyOrder: deterministic}
			}
			return nil
		})
		return err
	})
	if err != nil {
		return rules, fmt.Errorf("cannot read the search path and the collations: %w", err)
	}
	return rules, nil
}

func sortsByBytes(locale string) bool {
	language, _, _ := strings.Cut(locale, ".")
	return language == "C" || language == "POSIX"
}

// comparisons returns the columns of a table that are text in row, but that the database compares in another way.
func (c *catalog) comparisons(
	ctx context.Context, rules queryRules, rel relation, row *connect.Schema,
) (all []connect.ColumnRule, _ error) {
	for _, a := range rel.columns {
		i := row.Index(a.name)
		if i < 0 {
			continue
		}
		typ, err := c.dataType(ctx, a.typ)
		if err != nil {
			return nil, err
		}
		found := rules.collations[columnID{rel.oid, a.name}]
		if name := foreignType(typ, row.Fields[i].Schema); name != "" {
			if name == "citext" && found.Rule != "" { // its lower case is sorted by the collation
				name += " with " + found.Rule
			}
			found = connect.ColumnRule{Rule: "the type " + name}
		}
		if found.Rule != "" {
			found.Column = a.name
			all = append(all, found)
		}
	}
	return all, nil
}

// foreignType returns the name of a type whose values are text or bytes in a field, but are not compared as such, or "".
func foreignType(typ *dataType, field *connect.Schema) string {
	namesChar := slices.ContainsFunc(field.Parameters, func(p connect.Parameter) bool {
		return strings.HasSuffix(p.Value, "BPCHAR")
	})
	typ, _ = typ.resolve(-1)
	if typ.element != nil && field.Type == connect.TypeArray {
		typ, _ = typ.element.resolve(-1)
		field = field.Value
		namesChar = false // the elements are read as text in any case
	}
	// A reader can tell these types from the schema of the field.
	known := []string{
		"text", "varchar", "name", "char", "uuid", "json", "jsonb", "xml", "interval", "timestamptz", "timetz",
	}
	switch {
	case field.Type == connect.TypeBytes && (typ.name == "bit" || typ.name == "varbit"):
		return typ.name // the bytes have the last bit first, and lack the length
	case field.Type != connect.TypeString, typ.enum, slices.Contains(known, typ.name):
		return ""
	case typ.name == "bpchar" && namesChar:
		return ""
	case typ.element != nil:
		return typ.element.name + "[]"
	}
	return typ.name
}

// fingerprint changes with the tables and their columns. An ALTER TABLE that changes a column, even only its collation,
// gives it another xid.
func (srv *server) fingerprint() (sum uint64) {
	h := fnv.New64a()
	for _, t := range srv.tables {
		h.Reset()
		fmt.Fprint(h, t.oid, t.id, t.readable, srv.definitions[t.oid].key)
		for _, a := range srv.definitions[t.oid].columns {
			fmt.Fprint(h, a.number, a.xid)
		}
		sum += h.Sum64() // the order of the tables does not count
	}
	return sum
}
