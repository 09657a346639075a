package postgres

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file reads a table's columns and key from the catalog. Snapshots build their queries from the result, and the
// stream uses it for the facts that pgoutput does not send, such as NOT NULL and defaults.
//
// The definition includes the publication's restrictions. If the publication is FOR TABLE t (id, name) WHERE (id <
// 100), a snapshot that ignored them would reveal other columns, and write rows that the stream never updates.

// The values of pg_attribute.attgenerated for generated columns.
const (
	generatedStored  = "s"
	generatedVirtual = "v"
)

// relation is the definition of a table.
type relation struct {
	oid      uint32
	id       cdc.TableID
	identity byte // as in pg_class.relreplident
	columns  []attribute
	file     uint32 // relfilenode; 0 for a partitioned table, and in the stream
	streamed bool   // the server described it in the stream

	// key is the primary key, or else the index of the replica identity, or else the first unique
	// index that covers all rows.
	key        []string
	primary    bool
	sparse     bool   // several rows may have a null in the key
	deferrable bool   // several rows may have the same key for a moment
	keyXID     uint32 // the transaction that created the key's index, or last altered it

	filter string // a condition for the rows that a snapshot may read
	only   bool   // a snapshot must not read the rows of descendants

	hasUniqueIndex bool // even if it gives no key
	// keyProblem is why the key of the records lacks a column, if it does.
	keyProblem error
	generator  generator // in the stream
}

// attribute is a column of a table.
type attribute struct {
	name       string
	number     int // attnum, which survives a rename; 0 in the stream
	typ        uint32
	typmod     int
	notNull    bool
	expression string // of the default
	generated  string
	unsent     bool // the publication leaves it out
	inIdentity bool
	labels     []string // of an enum, as seen in rows
	columnHistory

	sqlType  string // with its collation
	inputs   []int  // see generatedInputs
	computed bool   // the publication leaves it out, but the records have it; see generated.go
}

// column returns the position of a column, or -1.
func (r relation) column(name string) int {
	return slices.IndexFunc(r.columns, func(a attribute) bool { return a.name == name })
}

func (r relation) columnNames() []string {
	names := make([]string, len(r.columns))
	for i, a := range r.columns {
		names[i] = a.name
	}
	return names
}

// orderBy returns the quoted columns of a sort key, and a fingerprint of their names and types. A snapshot resumes from
// a stored key value only if the fingerprint is unchanged.
func (r relation) orderBy(key []string) (columns []string, order string) {
	for _, name := range key {
		columns = append(columns, quote(name))
		order = order + fmt.Sprintf("%s:%d,", name, r.columns[r.column(name)].typ)
	}
	return columns, order
}

// columnsQuery selects the columns of the tables $1. It reads defaults only if $2 is true, because pg_get_expr locks
// the table in recent PostgreSQL releases.
//
// A column counts as altered if its xmin differs from the xmin of system column -1, which dates from CREATE TABLE. The
// "missing value", which ADD COLUMN stores for existing rows, is kept in the partitions of a partitioned table, and is
// used only if they agree.
const columnsQuery = `SELECT attrelid, attname, attnum, atttypid, atttypmod, attnotnull OR typtype = 'd' AND typnotnull,
		attgenerated::text, coalesce(CASE WHEN $2 THEN pg_get_expr(adbin, adrelid) END, ''),
		NOT EXISTS (SELECT FROM pg_attribute s WHERE s.attrelid = a.attrelid AND s.attnum = -1 AND s.xmin = a.xmin),
		CASE WHEN NOT $2 THEN NULL WHEN atthasmissing THEN array_to_string(attmissingval, '')
			WHEN EXISTS (SELECT FROM pg_class c WHERE c.oid = attrelid AND relkind = 'p') THEN
			(WITH RECURSIVE part(id) AS (SELECT a.attrelid
				UNION SELECT inhrelid FROM pg_inherits JOIN part ON inhparent = id)
			SELECT min(missing) FROM (SELECT array_to_string(p.attmissingval, '') AS missing FROM part
				JOIN pg_attribute p ON p.attrelid = id AND p.attname = a.attname AND p.atthasmissing) m
			HAVING min(missing) = max(missing)) END,
		a.xmin::text::int8, atthasmissing, atthasdef OR attidentity <> '', (SELECT relfilenode FROM pg_class WHERE oid = attrelid),
		CASE WHEN t.oid >= 16384 THEN array(SELECT oid FROM pg_enum WHERE enumtypid IN (t.oid, typelem, typbasetype) ORDER BY oid) END,
		CASE WHEN t.oid >= 16384 THEN array(SELECT enumlabel::text FROM pg_enum WHERE enumtypid IN (t.oid, typelem, typbasetype) ORDER BY oid) END,
		` + typeWithCollation + `, ` + generatedInputs + `
	FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
	WHERE attrelid = ANY ($1) AND attnum > 0 AND NOT attisdropped ORDER BY attrelid, attnum`

// keysQuery selects the best unique index of each table. A partial or invalid index does not identify a row. An index
// on a generated column is used only if it is the primary key or the replica identity, because the stream may lack that
// column.
const keysQuery = `SELECT DISTINCT ON (indrelid) indrelid, k.names, indisprimary, NOT indimmediate, i.xmin::text::int8,
		NOT indisprimary AND to_json(i)->>'indnullsnotdistinct' IS DISTINCT FROM 'true'
	FROM pg_index i JOIN pg_class c ON c.oid = indexrelid,
		LATERAL (SELECT array_agg(attname::text ORDER BY place) AS names, bool_or(attgenerated <> '') AS generated
			FROM unnest(indkey) WITH ORDINALITY k(num, place) JOIN pg_attribute ON attrelid = indrelid AND attnum = num
			WHERE place <= indnkeyatts) k
	WHERE indrelid = ANY ($1) AND indisunique AND indisvalid AND indexprs IS NULL AND indpred IS NULL
		AND (indisprimary OR indisreplident OR NOT k.generated)
	ORDER BY indrelid, indisprimary DESC, indisreplident DESC, relname`

// describeAll reads the columns and keys of the tables that still exist.
func describeAll(ctx context.Context, conn *pgx.Conn, oids []uint32, defaults bool) (map[uint32]relation, error) {
	all := map[uint32]relation{}
	var oid, file uint32
	var a attribute
	rows, _ := conn.Query(ctx, columnsQuery, oids, defaults) // ForEachRow returns the error
	fields := []any{
		&oid, &a.name, &a.number, &a.typ, &a.typmod, &a.notNull, &a.generated, &a.expression,
		&a.altered, &a.missing, &a.xid, &a.hasMissing, &a.hasDefault, &file, &a.labelOIDs, &a.labelNames,
		&a.sqlType, &a.inputs,
	}
	_, err := pgx.ForEachRow(rows, fields, func() error {
		all[oid] = relation{oid: oid, file: file, columns: append(all[oid].columns, a)}
		return nil
	})
	if err != nil {
		return nil, err
	}
	var r relation
	rows, _ = conn.Query(ctx, keysQuery, oids)
	fields = []any{&r.oid, &r.key, &r.primary, &r.deferrable, &r.keyXID, &r.sparse}
	_, err = pgx.ForEachRow(rows, fields, func() error {
		r.columns = all[r.oid].columns
		r.file = all[r.oid].file
		// Outside a transaction, the table may have been altered since the first query.
		if !slices.ContainsFunc(r.key, func(name string) bool { return r.column(name) < 0 }) {
			all[r.oid] = r
		}
		r = relation{}
		return nil
	})
	return all, err
}

// describe reads a table's definition, with the limits that the publication puts on it. It has no
// columns if the table has been dropped.
func (t *task) describe(ctx context.Context, conn *pgx.Conn, oid uint32) (relation, error) {
	all, err := describeAll(ctx, conn, []uint32{oid}, true)
	r := all[oid]
	r.oid = oid
	r.hasUniqueIndex = r.key != nil
	// An index that is unusable as a key still affects how records without a key are handled.
	if err == nil && r.key == nil {
		const query = "SELECT EXISTS (SELECT FROM pg_index WHERE indrelid = $1 AND indisunique)"
		err = conn.QueryRow(ctx, query, oid).Scan(&r.hasUniqueIndex)
	}
	if err == nil && t.streams() {
		err = t.restrict(ctx, conn, &r)
	}
	if err != nil {
		return r, fmt.Errorf("cannot read the definition of relation %d: %w", oid, err)
	}
	return r, nil
}

// restrictionsQuery selects the column list and row filter that publication $2 applies to table $1. With
// publish_via_partition_root, they come from the topmost ancestor that the publication lists. Otherwise each descendant
// has its own restrictions. If the table's whole schema is published, PostgreSQL ignores the row filter.
const restrictionsQuery = `WITH RECURSIVE descendant(id) AS (SELECT inhrelid FROM pg_inherits WHERE inhparent = $1::oid
		UNION SELECT inhrelid FROM pg_inherits JOIN descendant ON inhparent = id)
	SELECT coalesce(to_json(p)->>'pubgencols' = 's', false),
		array(SELECT unnest(prattrs)) <> '{}',
		array(SELECT attname::text FROM pg_attribute WHERE attrelid = prrelid AND attnum = ANY (prattrs)),
		CASE WHEN EXISTS (SELECT FROM pg_publication_namespace JOIN pg_class c ON relnamespace = pnnspid WHERE pnpubid = p.oid AND c.oid = prrelid)
			THEN '' ELSE coalesce(pg_get_expr(prqual, prrelid), '') END,
		NOT (pubviaroot AND prrelid IS NOT NULL AND EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = $1::oid))
			AND EXISTS (SELECT FROM pg_publication_rel d JOIN descendant ON id = d.prrelid
				WHERE d.prpubid = p.oid AND (d.prqual IS NOT NULL OR d.prattrs IS NOT NULL))
	FROM pg_publication p LEFT JOIN LATERAL (SELECT prrelid, prattrs, prqual FROM pg_publication_rel
			JOIN (SELECT $1::oid, 0 UNION ALL SELECT relid::oid, n FROM pg_partition_ancestors($1::oid) WITH ORDINALITY a(relid, n)) a(id, height)
			ON id = prrelid WHERE prpubid = p.oid AND (pubviaroot OR height = 0) ORDER BY height DESC LIMIT 1) entry ON true
	WHERE pubname = $2`

// restrict applies the publication's column list, row filter and rule for generated columns, so that a snapshot reads
// the same rows and columns that the stream sends.
func (t *task) restrict(ctx context.Context, conn *pgx.Conn, r *relation) error {
	var sendsStored, hasList bool
	var list []string
	if t.version >= version15 {
		row := conn.QueryRow(ctx, restrictionsQuery, r.oid, t.publication)
		if err := row.Scan(&sendsStored, &hasList, &list, &r.filter, &r.only); isNoRows(err) {
			return fmt.Errorf("publication %s no longer exists", quote(t.publication))
		} else if err != nil {
			return err
		}
	}
	// The changes of an inheriting table are sent under its own name, so its rows belong to its own topic.
	const onlyQuery = "SELECT $2 OR EXISTS (SELECT FROM pg_class WHERE oid = $1 AND relkind = 'r')"
	if err := conn.QueryRow(ctx, onlyQuery, r.oid, r.only).Scan(&r.only); err != nil {
		return err
	}
	for i := range r.columns {
		a := &r.columns[i]
		if hasList {
			a.unsent = !slices.Contains(list, a.name)
			a.inputs = nil // the list decides about generated columns too
		} else {
			a.unsent = a.generated == generatedVirtual || a.generated == generatedStored && !sendsStored
		}
	}
	return nil
}

// describeNamed is like describe, but looks the table up by its current name.
func (t *task) describeNamed(ctx context.Context, conn *pgx.Conn, id cdc.TableID) (relation, error) {
	var oid uint32
	err := conn.QueryRow(ctx, `SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
		WHERE nspname = $1 AND relname = $2 AND relkind IN ('r', 'p')`, id.Namespace, id.Name).Scan(&oid)
	if isNoRows(err) {
		return relation{}, nil
	} else if err != nil {
		return relation{}, err
	}
	return t.describe(ctx, conn, oid)
}
