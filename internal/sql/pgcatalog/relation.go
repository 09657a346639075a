package pgcatalog

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Cost says how much a relation may have to read from the cluster.
type Cost int

// The costs, from the lowest.
const (
	ListsTables     Cost = iota // at most the names of the tables
	DescribesKeyed              // the columns of tables that have a key
	DescribesTables             // the columns of any table
)

// TableOIDColumn is the system column with the OID of the relation itself.
const TableOIDColumn = "tableoid"

// Relation is a table or view of the catalog. It is not safe for concurrent use.
type Relation struct {
	Name    string
	Columns []Column
	Cost    Cost

	oid     int64
	parts   func() ([]Part, error)
	shared  map[string]bool           // the names of the columns in Part.Shared, unless a Part is one row
	indexes map[int]map[string][]Part // by column, and then by key
}

// Part is one row of a relation, or the rows about one table.
type Part struct {
	// Shared has the values that are known without describing the table. A query tests its conditions on them
	// first, so that it reads no records of the tables that it does not ask about.
	Shared value.Row
	// Rows is safe for concurrent use. It is nil if Shared is the one row.
	Rows func() ([]value.Row, error)
}

// cells are values by the names of their columns. A column without one is NULL or, if it is NOT NULL, zero.
type cells map[string]any

// contents describes the rows of a relation. Either fixed is set, or shared is.
type contents struct {
	fixed func() []cells
	// shared returns what the rows about a class have in common, or nil if it has none.
	shared func(*class) cells
	// each returns the rest of each row. If it is nil, shared is the one row.
	each func(*class) ([]cells, error)
	cost Cost
}

// Relation returns a relation of pg_catalog or information_schema, or nil.
func (c *Catalog) Relation(schema, name string) *Relation {
	key := qualifiedName{schema, name}
	if r := c.relations[key]; r != nil {
		return r
	}
	for _, system := range c.system() {
		if system.schema == schema && system.Name == name {
			d, _ := system.Describe() // it reads nothing
			r := c.newRelation(key, append(d.Columns, Column{Name: TableOIDColumn, Type: value.TypeOID()}))
			r.oid = system.oid
			c.relations[key] = r
		}
	}
	return c.relations[key]
}

// RelationNames returns the names of the relations in a system schema.
func (c *Catalog) RelationNames(schema string) (names []string) {
	for _, system := range c.system() {
		if system.schema == schema {
			names = append(names, system.Name)
		}
	}
	return names
}

// FunctionRelation returns the rows of a function with several result columns, or nil. They are the same for all
// arguments, because no object has ACL items or options.
func (c *Catalog) FunctionRelation(name string) *Relation {
	layout := functionLayout(name)
	if layout == "" {
		return nil
	}
	return c.newRelation(qualifiedName{syntax.CatalogSchema, name}, parseLayout(layout))
}

// IsFunctionRelation reports whether FunctionRelation knows a name.
func IsFunctionRelation(name string) bool { return functionLayout(name) != "" }

func (c *Catalog) newRelation(name qualifiedName, columns []Column) *Relation {
	source := c.catalogContents(name.name)
	if name.schema == syntax.InformationSchema {
		source = c.informationContents(name.name)
	}
	r := &Relation{Name: name.name, Columns: columns, Cost: source.cost, indexes: map[int]map[string][]Part{}}
	r.parts = sync.OnceValues(func() ([]Part, error) { return c.partsOf(r, source) })
	if source.each != nil {
		r.shared = map[string]bool{}
		anyTable := &class{Table: Table{Keyed: true, Readable: true, View: &View{}}}
		for column := range source.shared(anyTable) {
			r.shared[column] = true
		}
	}
	return r
}

func (c *Catalog) partsOf(r *Relation, source contents) (parts []Part, _ error) {
	if source.fixed != nil {
		for _, row := range source.fixed() {
			parts = append(parts, Part{Shared: r.row(row)})
		}
	}
	if source.shared == nil {
		return parts, nil
	}
	classes, err := c.classes()
	if err != nil {
		return nil, err
	}
	for _, t := range classes.all {
		shared := source.shared(t)
		if shared == nil {
			continue
		}
		part := Part{Shared: r.row(shared)}
		if source.each != nil {
			part.Rows = func() (rows []value.Row, _ error) {
				all, err := source.each(t)
				if err != nil {
					return nil, fmt.Errorf("cannot find the columns of %s: %w", syntax.Quote(t.Name), err)
				}
				for _, row := range all {
					maps.Copy(row, shared)
					rows = append(rows, r.row(row))
				}
				return rows, nil
			}
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// IsShared reports whether Part.Shared has the value of the column at an index.
func (r *Relation) IsShared(column int) bool {
	return r.shared == nil || r.shared[r.Columns[column].Name]
}

// Parts returns all parts. The caller must not change them.
func (r *Relation) Parts() ([]Part, error) { return r.parts() }

// PartsWith returns the parts in which a shared column has a value.
func (r *Relation) PartsWith(column int, v value.Value) ([]Part, error) {
	parts, err := r.parts()
	if r.indexes[column] == nil {
		index := map[string][]Part{}
		for _, part := range parts {
			key := string(value.AppendKey(nil, part.Shared[column]))
			index[key] = append(index[key], part)
		}
		r.indexes[column] = index
	}
	return slices.Clip(r.indexes[column][string(value.AppendKey(nil, v))]), err
}

func (r *Relation) row(values cells) value.Row {
	row := make(value.Row, len(r.Columns))
	for i, column := range r.Columns {
		if v, given := values[column.Name]; given {
			row[i] = valueOf(v)
		} else if column.Name == TableOIDColumn {
			row[i] = value.Int(r.oid)
		} else if column.NotNull {
			row[i] = zeroOf(column.Type)
		}
	}
	return row
}

func zeroOf(t value.Type) value.Value {
	if t.Kind == value.Array {
		return value.ArrayFrom(nil)
	}
	return value.Value{Kind: t.Kind}
}

// valueOf converts a cell. Nil is NULL.
func valueOf(cell any) value.Value {
	switch v := cell.(type) {
	case value.Value:
		return v
	case string:
		return value.String(v)
	case bool:
		return value.Bool(v)
	case int:
		return value.Int(int64(v))
	case int64:
		return value.Int(v)
	case []int64:
		return arrayOf(v)
	case []string:
		return arrayOf(v)
	}
	return value.Value{}
}

func arrayOf[T any](elements []T) value.Value {
	values := make([]value.Value, len(elements))
	for i, element := range elements {
		values[i] = valueOf(element)
	}
	return value.ArrayFrom(values)
}
