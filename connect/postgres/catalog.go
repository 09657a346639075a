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

// firstUserOID is the lowest OID that is not built in.
const firstUserOID = 16384

// catalog is a connection for queries, which is opened when it is needed.
type catalog struct {
	env         connect.Env
	initialized bool // database.initial.statements run on the connection
	conn        *pgx.Conn
	version     int // as server_version_num
	standby     bool
	builtin     map[uint32]*dataType
}

// with calls f with the connection. If the server closed it while it was idle, it does so again
// with a new one.
func (c *catalog) with(ctx context.Context, f func(*pgx.Conn) error) (err error) {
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

// relation is the definition of a table.
type relation struct {
	oid      uint32
	id       cdc.TableID
	identity byte // as in pg_class.relreplident
	columns  []attribute
	key      []string // the primary key, or else the first unique index
	primary  bool
	streamed bool // the server described it in the stream
}

type attribute struct {
	name       string
	typ        uint32
	typmod     int
	notNull    bool
	expression string // of the default
	inIdentity bool
	labels     []string // of an enum, as seen in rows
}

// column returns the position of a column, or -1.
func (r relation) column(name string) int {
	return slices.IndexFunc(r.columns, func(a attribute) bool { return a.name == name })
}

// orderBy returns the quoted names of a sort key, and a text that changes with its names and types.
func (r relation) orderBy(key []string) (columns []string, order string) {
	for _, name := range key {
		columns = append(columns, quote(name))
		order = order + fmt.Sprintf("%s:%d,", name, r.columns[r.column(name)].typ)
	}
	return columns, order
}

// with completes the stream's description of a table with the catalog's. The catalog may be newer,
// or lack the table, so the stream's columns and types prevail.
func (r relation) with(current relation) relation {
	r.key = current.key
	r.primary = current.primary
	r.streamed = true
	var identity []string
	for i := range r.columns {
		c := &r.columns[i]
		if j := current.column(c.name); j >= 0 {
			c.notNull = current.columns[j].notNull
			c.expression = current.columns[j].expression
		}
		if c.inIdentity {
			identity = append(identity, c.name)
		}
	}
	// With the default replica identity, the stream marks the primary key of its own time.
	if r.identity == 'd' && identity != nil &&
		!slices.Equal(slices.Sorted(slices.Values(identity)), slices.Sorted(slices.Values(r.key))) ||
		r.identity == 'i' && r.key == nil {
		r.key = identity
		for i := range r.columns {
			r.columns[i].notNull = r.columns[i].notNull || r.columns[i].inIdentity
		}
	}
	return r
}

func (c *catalog) describe(ctx context.Context, oid uint32) (r relation, err error) {
	err = c.with(ctx, func(conn *pgx.Conn) error {
		r, err = describe(ctx, conn, oid)
		return err
	})
	return r, err
}

// describe reads a table's columns and key. There are none if it has been dropped.
func describe(ctx context.Context, conn *pgx.Conn, oid uint32) (relation, error) {
	r := relation{oid: oid}
	var a attribute
	rows, _ := conn.Query(ctx, `SELECT attname, atttypid, atttypmod, attnotnull OR typtype = 'd' AND typnotnull, coalesce(pg_get_expr(adbin, adrelid), '')
		FROM pg_attribute JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
		WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum`, oid) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&a.name, &a.typ, &a.typmod, &a.notNull, &a.expression}, func() error {
		r.columns = append(r.columns, a)
		return nil
	})
	if err == nil {
		err = conn.QueryRow(ctx, `SELECT indisprimary, array(SELECT attname::text FROM unnest(indkey) WITH ORDINALITY k(num, place)
				JOIN pg_attribute ON attrelid = indrelid AND attnum = num WHERE place <= indnkeyatts ORDER BY place)
			FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE indrelid = $1 AND indisunique AND indexprs IS NULL
			ORDER BY indisprimary DESC, relname LIMIT 1`, oid).Scan(&r.primary, &r.key)
	}
	if err != nil && !isNoRows(err) {
		return r, fmt.Errorf("cannot read the definition of relation %d: %w", oid, err)
	}
	return r, nil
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

// dataType reads a type. Only built-in ones are cached, because others can change.
func (c *catalog) dataType(ctx context.Context, oid uint32) (*dataType, error) {
	if t, ok := c.builtin[oid]; ok {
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
	case isNoRows(err): // dropped since the change was made, which must not lose its values
		return &dataType{name: "text", builtin: true}, nil
	case err != nil:
		return nil, fmt.Errorf("cannot read type %d: %w", oid, err)
	case base != 0:
		t.base, err = c.dataType(ctx, base)
	case element != 0:
		t.element, err = c.dataType(ctx, element)
	}
	if t.builtin && err == nil {
		if c.builtin == nil {
			c.builtin = map[uint32]*dataType{}
		}
		c.builtin[oid] = t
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
	identity    string
	index       string // of the replica identity
	identified  bool   // its replica identity allows updates and deletes to be published
	readable    bool
	rowSecurity bool
	rows        int64 // an estimate
}

// listTables returns the user tables in the order of table.include.list, and then by name.
func listTables(ctx context.Context, conn *pgx.Conn, s *settings) (tables []tableInfo, err error) {
	var t tableInfo
	rows, _ := conn.Query(ctx, `SELECT c.oid, nspname, relname, relkind = 'p', relkind = 'r' AND relhassubclass, relpersistence = 'u', relreplident::text,
			relreplident = 'f' OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident)),
			has_schema_privilege(n.oid, 'USAGE') AND has_any_column_privilege(c.oid, 'SELECT'), row_security_active(c.oid), greatest(reltuples, 0)::int8,
			relispartition, array(SELECT inhparent FROM pg_inherits WHERE inhrelid = c.oid),
			coalesce((SELECT i.relname FROM pg_index JOIN pg_class i ON i.oid = indexrelid WHERE indrelid = c.oid AND indisreplident), '')
		FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
		WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND nspname NOT IN ('pg_catalog', 'information_schema') AND relname <> 'spatial_ref_sys'`) // ForEachRow returns the error
	_, err = pgx.ForEachRow(rows, []any{
		&t.oid, &t.id.Namespace, &t.id.Name, &t.partitioned, &t.inherited, &t.unlogged, &t.identity, &t.identified,
		&t.readable, &t.rowSecurity, &t.rows, &t.partition, &t.parents, &t.index,
	}, func() error {
		tables = append(tables, t)
		t = tableInfo{}
		return nil
	})
	rank := map[uint32]int{}
	for _, t := range tables {
		rank[t.oid] = s.Tables.Include.Index(t.id.String())
	}
	slices.SortFunc(tables, func(a, b tableInfo) int {
		return cmp.Or(cmp.Compare(rank[a.oid], rank[b.oid]), cmp.Compare(a.id.String(), b.id.String()))
	})
	return tables, err
}
