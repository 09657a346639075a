package pgcatalog

import (
	"cmp"
	"hash/crc32"
	"slices"
	"strings"
	"sync"

	"ottla.dev/ottla/internal/sql/syntax"
)

// Catalog is the state of the system catalogs for one statement. It loads each part on first use.
type Catalog struct {
	session    Session
	system     func() []*class
	classes    func() (*classes, error)
	types      func() []builtinType
	procedures func() []procedure
	quote      func(name string) string
	relations  map[qualifiedName]*Relation
}

// New returns a catalog. It calls tables at most once; that must return them in the order of their names.
func New(session Session, tables func() ([]Table, error)) *Catalog {
	session.User = cmp.Or(session.User, syntax.Database)
	session.Database = cmp.Or(session.Database, syntax.Database)
	c := &Catalog{
		session:    session,
		system:     sync.OnceValue(readSystemClasses),
		types:      sync.OnceValue(readTypes),
		procedures: sync.OnceValue(readProcedures),
		quote:      NewQuoter(),
		relations:  map[qualifiedName]*Relation{},
	}
	c.classes = sync.OnceValues(func() (*classes, error) {
		all, err := tables()
		return newClasses(c.system(), all, session.IsDbt()), err
	})
	return c
}

type qualifiedName struct{ schema, name string }

// The values of pg_class.relkind.
const (
	tableKind        = "r"
	indexKind        = "i"
	viewKind         = "v"
	materializedKind = "m"
)

// class is a row of pg_class: a table, a relation of the catalog, or the index of a primary key.
type class struct {
	Table
	schema    string
	schemaOID int64 // 0 for a relation of the catalog
	oid       int64
	kind      string
	indexed   *class // the table of an index
}

// Each table has a block of OIDs, which depends only on its name unless two names have the same hash. So all servers
// agree, and clients may cache OIDs. They stay below 2^31, because some clients read them as int4.
const (
	firstTableOID    = 1 << 15
	oidsPerTable     = 4
	tableBlocks      = (1<<31 - firstTableOID) / oidsPerTable
	indexOffset      = 1
	constraintOffset = 2
	ruleOffset       = 3
)

// keyName is the name of a table's primary key, and of its index.
func (t *class) keyName() string { return t.Name + "_pkey" }

// key returns the columns of the primary key with their numbers, or nothing if the table has none.
func (t *class) key() (columns []Column, numbers []int64, err error) {
	d, err := t.Describe()
	for _, name := range d.Key {
		i := slices.IndexFunc(d.Columns, func(c Column) bool { return c.Name == name })
		if i < 0 { // the user may not read the records from which the columns come
			return nil, nil, err
		}
		columns = append(columns, d.Columns[i])
		numbers = append(numbers, int64(i)+1)
	}
	return columns, numbers, err
}

type classes struct {
	all     []*class
	schemas []namedOID
	byOID   map[int64]*class
	byName  map[qualifiedName]*class
}

func newClasses(system []*class, tables []Table, showsMaterialized bool) *classes {
	c := &classes{schemas: builtinSchemas(), byOID: map[int64]*class{}, byName: map[qualifiedName]*class{}}
	for _, relation := range system {
		c.add(relation)
	}
	for _, t := range tables {
		table := &class{Table: t, schema: cmp.Or(t.Schema, syntax.PublicSchema), kind: tableKind}
		table.oid = c.freeOID(strings.TrimPrefix(table.schema+".", syntax.PublicSchema+".") + t.Name)
		table.schemaOID = c.addSchema(table.schema)
		switch {
		case t.View != nil && !t.View.Materialized:
			table.kind = viewKind
		case t.View != nil && showsMaterialized:
			// Other clients see a table with a primary key, because dashboards and ORMs list only tables. dbt would try
			// to replace such a table on every run, and to drop the index of its key.
			table.kind = materializedKind
			table.Keyed = false
		}
		c.add(table)
		if table.Keyed {
			c.add(indexOf(table))
		}
	}
	return c
}

// addSchema returns the OID of a schema. The OID of a captured schema is like that of a table with its name.
func (c *classes) addSchema(name string) int64 {
	if oidNamed(c.schemas, name) == 0 {
		c.schemas = append(c.schemas, namedOID{name, c.freeOID(name + ".")})
	}
	return oidNamed(c.schemas, name)
}

// schemas returns the built-in schemas even if the tables cannot be listed. A query of tables reports that error.
func (c *Catalog) schemas() []namedOID {
	classes, _ := c.classes()
	return classes.schemas
}

func (c *classes) add(relation *class) {
	c.all = append(c.all, relation)
	c.byOID[relation.oid] = relation
	// Tables come in the order of their names, so a topic named t_pkey replaces the index of t.
	c.byName[qualifiedName{relation.schema, relation.Name}] = relation
}

func (c *classes) freeOID(name string) int64 {
	for block := int64(crc32.ChecksumIEEE([]byte(name))); ; block++ {
		oid := firstTableOID + block%tableBlocks*oidsPerTable
		if c.byOID[oid] == nil {
			return oid
		}
	}
}

func indexOf(table *class) *class {
	describe := func() (Description, error) {
		columns, _, err := table.key()
		for i := range columns {
			columns[i].NotNull = false
		}
		return Description{Columns: columns}, err
	}
	return &class{
		Table:     Table{Name: table.keyName(), Describe: describe},
		schema:    table.schema,
		schemaOID: table.schemaOID,
		oid:       table.oid + indexOffset,
		kind:      indexKind,
		indexed:   table,
	}
}

// classWithOID returns nil if there is none.
func (c *Catalog) classWithOID(oid int64) (*class, error) {
	classes, err := c.classes()
	return classes.byOID[oid], err
}

// typeWithOID returns the zero value if there is none.
func (c *Catalog) typeWithOID(oid int64) builtinType {
	types := c.types()
	i, found := slices.BinarySearchFunc(types, oid, func(t builtinType, oid int64) int {
		return cmp.Compare(t.oid, oid)
	})
	if !found {
		return builtinType{}
	}
	return types[i]
}
