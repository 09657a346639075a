package postgres

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// The replication stream identifies a column's type only by its OID, and has nothing about privileges or partitions.
// This file reads types and tables from PostgreSQL's system catalog, on an ordinary SQL connection next to the
// replication connection.

// firstUserOID is the lowest OID that is not built in.
const firstUserOID = 16384

// catalog is a connection for queries, which is opened when it is needed.
type catalog struct {
	// wasWritable holds the OIDs of the published tables that had a usable replica identity at an earlier check of the
	// set-up. review.withdraw uses it to recognize a table that has lost its identity.
	wasWritable map[uint32]bool

	env         connect.Env
	initialized bool // database.initial.statements run on the connection
	conn        *pgx.Conn
	borrowed    bool // conn is in the caller's transaction, so reconnecting is not allowed
	version     int  // as server_version_num
	standby     bool
	hosting     hosting
	cachedTypes map[uint32]*dataType
	// cachesAllTypes is set if the catalog is used only for a moment, in which no type is expected to change.
	cachesAllTypes bool
}

// with calls f with the connection, and opens the connection first if necessary. The server may have closed an idle
// connection, so if f fails and the connection is closed, with reconnects and calls f once more.
func (c *catalog) with(ctx context.Context, f func(*pgx.Conn) error) (err error) {
	if c.borrowed {
		return f(c.conn)
	}
	if c.conn != nil && !c.conn.IsClosed() {
		if err := f(c.conn); err == nil || !c.conn.IsClosed() {
			return err
		}
	}
	if c.conn, err = open(ctx, c.env); err != nil {
		return err
	}
	if c.initialized {
		if err := initialize(ctx, c.conn, c.env.Config); err != nil {
			c.close(ctx) // so that the next call connects and runs the statements again
			return err
		}
	}
	return f(c.conn)
}

func (c *catalog) exec(ctx context.Context, statement string) error {
	return c.with(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, statement)
		return err
	})
}

func (c *catalog) close(ctx context.Context) {
	if c.conn != nil {
		closeConn(ctx, c.conn)
	}
}

// dataType is a type in the catalog.
type dataType struct {
	name    string
	builtin bool
	enum    bool
	labels  []string
	base    *dataType // of a domain
	typmod  int       // of a domain
	element *dataType // of an array
}

// dataType reads the type with an OID. A task caches only built-in types, because a user-defined type can change: an
// enum can get a new label, for example.
func (c *catalog) dataType(ctx context.Context, oid uint32) (*dataType, error) {
	if t, ok := c.cachedTypes[oid]; ok {
		return t, nil
	}
	t := &dataType{builtin: oid < firstUserOID}
	var base, element uint32
	err := c.with(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `SELECT typname, typtype = 'e', array(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder),
			typbasetype, typtypmod, CASE WHEN typinput = 'array_in'::regproc THEN typelem ELSE 0 END FROM pg_type t WHERE oid = $1`, oid).
			Scan(&t.name, &t.enum, &t.labels, &base, &t.typmod, &element)
	})
	switch {
	// The type was dropped after the change was written. Treating it as text keeps the change's values.
	case isNoRows(err):
		return &dataType{name: "text", builtin: true}, nil
	case err != nil:
		return nil, fmt.Errorf("cannot read type %d: %w", oid, err)
	case base != 0:
		t.base, err = c.dataType(ctx, base)
	case element != 0:
		t.element, err = c.dataType(ctx, element)
	}
	if (t.builtin || c.cachesAllTypes) && err == nil {
		if c.cachedTypes == nil {
			c.cachedTypes = map[uint32]*dataType{}
		}
		c.cachedTypes[oid] = t
	}
	return t, err
}

// tableInfo is what validation and the snapshot need to know about a table.
type tableInfo struct {
	oid         uint32
	id          cdc.TableID
	partitioned bool
	inherited   bool // other tables inherit from it, other than as partitions
	partition   bool
	parents     []uint32 // of a partition, or by inheritance
	unlogged    bool
	identity    string // pg_class.relreplident: d (default), n (nothing), f (full) or i (index)
	index       string // of the replica identity
	identified  bool   // its replica identity allows updates and deletes to be published
	usableKey   bool   // its primary key can be its replica identity
	readable    bool
	allReadable bool   // the role may read every column
	owner       string // empty for a superuser
	owned       bool   // the role has the rights of its owner
	rowSecurity bool
	rows        int64 // an estimate

	file        uint32 // relfilenode
	alteredXID  uint32 // the transaction that last wrote its row of pg_class
	attachedXID uint32 // the transaction that made it a partition

	identityColumns    []string // of the index that is its replica identity
	createdAsPartition bool     // it was never attached, so it never had rows outside its parent
	generated          string   // the values of attgenerated that its columns have
	identityGenerated  string   // the same, for the columns of its replica identity only
}

// tablesQuery selects the fields of tableInfo. An index counts as the replica identity only if it is valid and not
// deferrable.
//
// The catalog has no flag for createdAsPartition. But CREATE TABLE writes the pg_attribute rows of all columns in one
// command, and ATTACH PARTITION rewrites only the rows of user columns. So a table was created as a partition if a user
// column still has the same xmin and cmin as a system column.
const tablesQuery = `SELECT c.oid, nspname, relname, relkind = 'p', relkind = 'r' AND relhassubclass, relpersistence = 'u', relreplident::text,
		relreplident = 'f' OR i.indexrelid IS NOT NULL,
		coalesce(has_schema_privilege(n.oid, 'USAGE') AND has_any_column_privilege(c.oid, 'SELECT'), false),
		row_security_active(c.oid), greatest(reltuples, 0)::int8,
		relispartition, array(SELECT inhparent FROM pg_inherits WHERE inhrelid = c.oid),
		coalesce((SELECT x.relname FROM pg_class x WHERE x.oid = i.indexrelid AND i.indisreplident), ''),
		EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate AND indisvalid),
		relispartition AND EXISTS (SELECT FROM pg_attribute a JOIN pg_attribute s USING (attrelid)
			WHERE attrelid = c.oid AND s.attnum = -1 AND a.attnum > 0 AND a.attinhcount > 0 AND a.xmin = s.xmin AND a.cmin = s.cmin),
		coalesce(g.kinds, ''), coalesce(g.identity, ''),
		relfilenode, c.xmin::text::int8, coalesce((SELECT max(h.xmin::text::int8) FROM pg_inherits h WHERE inhrelid = c.oid), 0),
		pg_has_role(relowner, 'USAGE'), coalesce(has_table_privilege(c.oid, 'SELECT'), false),
		coalesce((SELECT rolname FROM pg_roles WHERE oid = relowner AND NOT rolsuper), ''),
		array(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (i.indkey[0:i.indnkeyatts - 1]))
	FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
		LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
			AND (relreplident = 'd' AND i.indisprimary OR relreplident = 'i' AND i.indisreplident),
		LATERAL (SELECT string_agg(attgenerated::text, '') AS kinds,
				string_agg(attgenerated::text, '') FILTER (WHERE relreplident = 'f' OR attnum = ANY (i.indkey[0:i.indnkeyatts - 1])) AS identity
			FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND attgenerated <> '' AND NOT attisdropped) g
	WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND nspname NOT IN ('pg_catalog', 'information_schema') AND relname <> 'spatial_ref_sys'`

// listTables returns the user tables in the order of table.include.list, and then by name.
func listTables(ctx context.Context, conn *pgx.Conn, s *settings) ([]tableInfo, error) {
	tables, err := queryTables(ctx, conn, "")
	rank := map[uint32]int{}
	for _, t := range tables {
		rank[t.oid] = s.Tables.Include.Index(t.id.String())
	}
	slices.SortFunc(tables, func(a, b tableInfo) int {
		return cmp.Or(cmp.Compare(rank[a.oid], rank[b.oid]), cmp.Compare(a.id.String(), b.id.String()))
	})
	return tables, err
}

// queryTables returns the user tables that meet further conditions.
func queryTables(ctx context.Context, conn *pgx.Conn, conditions string, args ...any) (tables []tableInfo, err error) {
	var t tableInfo
	rows, _ := conn.Query(ctx, tablesQuery+conditions, args...) // ForEachRow returns the error
	_, err = pgx.ForEachRow(rows, []any{
		&t.oid, &t.id.Namespace, &t.id.Name, &t.partitioned, &t.inherited, &t.unlogged, &t.identity, &t.identified,
		&t.readable, &t.rowSecurity, &t.rows, &t.partition, &t.parents, &t.index,
		&t.usableKey, &t.createdAsPartition, &t.generated, &t.identityGenerated,
		&t.file, &t.alteredXID, &t.attachedXID, &t.owned, &t.allReadable, &t.owner, &t.identityColumns,
	}, func() error {
		tables = append(tables, t)
		t = tableInfo{}
		return nil
	})
	return tables, err
}
