package rows

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// A row has its values in the order of the table's columns, but a record can have its fields in any order, lack some,
// or have others. For the columns id and note, the record {"note":"x","id":1} becomes the row (1, "x"), and {"id":2}
// becomes (2, null). By default a value without a column is an error, so that no data is dropped silently. Matching
// names for every record would be slow, so each struct column caches its matches.

// Absent is the index of a field that a record lacks, or of a column that a table lacks.
const Absent = -1

// FieldBytes approximates the memory that a cache keeps alive for each field of a record's schema.
const FieldBytes = 256

// The properties of the sink that the error for a field without a column recommends.
const (
	EvolveProperty        = "iceberg.tables.evolve-schema-enabled"
	UnknownFieldsProperty = "ottla.unknown.fields"
)

// A Column encodes the values of one field of a table, and has a child for each nested field. It converts a value only
// if nothing is lost. It is not safe for concurrent use.
type Column struct {
	field    iceberg.Field
	path     string // from the root, with dots
	rules    *Rules
	children []*Column
	// omitted is the result of Omitted. All columns of a tree share it.
	omitted *string
	// appendValue appends a value that is not null. schema is nil if the record has none.
	appendValue func(c *Column, row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error)

	limit *big.Int             // of a decimal: the lowest magnitude that does not fit
	json  *convert.JSONEncoder // of a string, once it has received an object or array

	// The rest is for structs.
	byName   map[string]int // indexes of children
	plans    cache.Cache[*connect.Schema, *plan]
	lastPlan *plan
	entries  []int // for each child, its index in the map that is being encoded
	// guesses has, for each member position of the last schemaless object, the index of the child that it matched.
	guesses []int
}

// A plan matches the fields of one Connect schema with the children of a struct column.
type plan struct {
	schema  *connect.Schema
	fields  []int // for each child, the index of its field, or absent
	unknown []int // the fields without a column
}

// NewRoot returns the struct column that encodes whole rows of a schema.
func NewRoot(schema *iceberg.Schema, rules Rules) *Column {
	root := iceberg.Field{Required: true, Type: iceberg.Type{Kind: iceberg.Struct, Fields: schema.Fields}}
	return newColumn(root, "", &rules, new(string))
}

func newColumn(f iceberg.Field, path string, rules *Rules, omitted *string) *Column {
	c := &Column{field: f, path: path, rules: rules, omitted: omitted}
	for _, child := range f.Type.Children() {
		c.children = append(c.children, newColumn(child, c.pathOf(child.Name), rules, omitted))
	}
	switch f.Type.Kind {
	case iceberg.Struct:
		c.appendValue = (*Column).appendStruct
		c.entries = make([]int, len(c.children))
		c.guesses = make([]int, len(c.children))
		c.byName = map[string]int{}
		for i, child := range f.Type.Fields {
			c.byName[child.Name] = i
		}
	case iceberg.List:
		c.appendValue = (*Column).appendList
	case iceberg.Map:
		c.appendValue = (*Column).appendMap
	default:
		c.bindPrimitive()
	}
	return c
}

// Child returns the column at an index that ChildFor has returned.
func (c *Column) Child(i int) *Column { return c.children[i] }

// Omitted returns the path of a field that the last AppendRow left out, because the field had no column and its value
// was [] or {}. It returns "" if there was no such field.
func (c *Column) Omitted() string { return *c.omitted }

func (c *Column) pathOf(name string) string {
	if c.path == "" {
		return name
	}
	return c.path + "." + name
}

// describe names the type of a value, without revealing the value.
func describe(schema *connect.Schema, value any) string {
	switch {
	case schema == nil:
		return convert.Describe(value)
	case schema.Name != "" && schema.Type != connect.TypeStruct:
		return fmt.Sprintf("%s (%s)", schema.Type, schema.Name)
	}
	return schema.Type.String()
}

// mismatch returns the error for a value that the column cannot hold. reason may be empty.
func (c *Column) mismatch(schema *connect.Schema, value any, reason string) error {
	message := fmt.Sprintf("field %.200q of type %s does not fit its column of type %.200s",
		c.path, describe(schema, value), c.field.Type)
	if reason != "" {
		message += ": " + reason
	}
	return errors.New(message)
}

// NotARow returns the error for a record whose value has no fields.
func NotARow(value any) error {
	return fmt.Errorf("the value has type %s, but a row needs a struct or an object; use a converter that "+
		"parses it, or the HoistField transform", convert.Describe(value))
}

// AppendRow appends a whole record. c is the root.
func (c *Column) AppendRow(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	*c.omitted = ""
	switch value.(type) {
	case *connect.Struct, connect.Map:
		return c.appendStruct(row, schema, value)
	}
	return nil, NotARow(value)
}

// Append appends a field, which may be null.
func (c *Column) Append(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	if v, isExact := value.(exactvalue.Value); isExact {
		return c.appendExact(row, schema, v)
	}
	// A null in an optional field stays null, although the field may have a default. Apache's sink writes the default.
	if value == nil && schema != nil && !schema.Optional {
		value = schema.Default
	}
	switch {
	case value == nil && c.field.Required:
		return nil, fmt.Errorf("field %.200q is null or missing, but its column of type %.200s is required",
			c.path, c.field.Type)
	case value == nil:
		return append(row, datafile.Null), nil
	// In a datafile.Row, only an optional field starts with a byte that distinguishes null from a value.
	case !c.field.Required:
		row = append(row, datafile.Present)
	}
	return c.appendValue(c, row, schema, value)
}

func (c *Column) appendStruct(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	switch v := value.(type) {
	case *connect.Struct:
		return c.appendFields(row, v)
	case connect.Map:
		return c.appendEntries(row, valueSchema(schema), v)
	}
	return nil, c.mismatch(schema, value, "")
}

// valueSchema returns the schema of the elements of an array or the values of a map, or nil.
func valueSchema(schema *connect.Schema) *connect.Schema {
	if schema == nil {
		return nil
	}
	return schema.Value
}

func (c *Column) appendFields(row datafile.Row, value *connect.Struct) (datafile.Row, error) {
	p, err := c.planFor(value.Schema)
	if err != nil {
		return nil, err
	}
	fields := value.Schema.Fields
	// Unknown fields are checked for each record, because a null in such a field loses nothing and is accepted.
	for _, i := range p.unknown {
		if err := c.CheckUnknown(fields[i].Name, fields[i].Schema, value.Values[i]); err != nil {
			return nil, err
		}
	}
	for child, i := range p.fields {
		if i == Absent {
			row, err = c.children[child].Append(row, nil, nil)
		} else {
			row, err = c.children[child].Append(row, fields[i].Schema, value.Values[i])
		}
		if err != nil {
			return nil, err
		}
	}
	return row, nil
}

func (c *Column) planFor(schema *connect.Schema) (*plan, error) {
	if c.lastPlan != nil && c.lastPlan.schema == schema {
		return c.lastPlan, nil
	}
	if p := c.plans.Entries[schema]; p != nil {
		c.lastPlan = p
		return p, nil
	}
	p := &plan{schema: schema, fields: make([]int, len(c.children))}
	for i := range p.fields {
		p.fields[i] = Absent
	}
	for i, f := range schema.Fields {
		switch child := c.ChildFor(f.Name); {
		case child == Absent:
			p.unknown = append(p.unknown, i)
		// Two fields can match one column through an alias, or as "id" and "ID" if case is ignored.
		case p.fields[child] != Absent:
			return nil, c.children[child].ambiguous(schema.Fields[p.fields[child]].Name, f.Name)
		default:
			p.fields[child] = i
		}
	}
	c.plans.Put(schema, p, FieldBytes*(len(schema.Fields)+len(c.children)))
	c.lastPlan = p
	return p, nil
}

// ChildFor returns the index of the child for a field of a record, or Absent.
func (c *Column) ChildFor(name string) int {
	if i, found := c.byName[name]; found {
		return i
	}
	return c.rules.Find(c.field.Type.Fields, name)
}

// childAt is ChildFor for the member at a position of an object. Most objects have their members in the same order as
// the previous object, which saves the lookup.
func (c *Column) childAt(position int, name string) int {
	// The object has more members than the struct has columns.
	if position >= len(c.guesses) {
		return c.ChildFor(name)
	}
	if guess := c.guesses[position]; guess == Absent || c.field.Type.Fields[guess].Name != name {
		c.guesses[position] = c.ChildFor(name)
	}
	return c.guesses[position]
}

func (c *Column) ambiguous(first, second string) error {
	return fmt.Errorf("fields %.200q and %.200q both match column %.200q", first, second, c.path)
}

// CheckUnknown returns an error if leaving out a field without a column would lose a value that has a type.
func (c *Column) CheckUnknown(name string, schema *connect.Schema, value any) error {
	if c.rules.IgnoreUnknown || value == nil {
		return nil
	}
	// A schemaless [] or {} shows no type for a new column. It is no error, but the caller learns of it from Omitted.
	if schema == nil && isEmpty(value) {
		if !c.rules.IgnoreEmpty {
			*c.omitted = cmp.Or(c.pathOf(name), `""`)
		}
		return nil
	}
	advice := ""
	if !c.rules.Evolve {
		advice = fmt.Sprintf("; add one, or set %s=true or %s=ignore", EvolveProperty, UnknownFieldsProperty)
	}
	return fmt.Errorf("field %.200q of type %s has no column%s", c.pathOf(name), describe(schema, value), advice)
}

// isEmpty reports whether a value consists only of nulls and containers, so that it shows no type.
func isEmpty(value any) bool {
	var parts []any
	switch v := value.(type) {
	case nil:
	case []any:
		parts = v
	case connect.Map:
		for _, e := range v {
			parts = append(parts, e.Value)
		}
	default:
		return false
	}
	for _, part := range parts {
		if !isEmpty(part) {
			return false
		}
	}
	return true
}

// KeyName returns the key of a map entry as the name of a field.
func KeyName(key any) string {
	if name, isString := key.(string); isString {
		return name
	}
	return convert.ToString(key)
}

// appendEntries appends a map as a struct. schema describes the map's values, and may be nil.
func (c *Column) appendEntries(
	row datafile.Row, schema *connect.Schema, value connect.Map,
) (_ datafile.Row, err error) {
	for i := range c.entries {
		c.entries[i] = Absent
	}
	for i, e := range value {
		name := KeyName(e.Key)
		switch child := c.childAt(i, name); {
		case child == Absent:
			if err := c.CheckUnknown(name, schema, e.Value); err != nil {
				return nil, err
			}
		case c.entries[child] != Absent:
			return nil, c.children[child].ambiguous(KeyName(value[c.entries[child]].Key), name)
		default:
			c.entries[child] = i
		}
	}
	for child, i := range c.entries {
		if i == Absent {
			row, err = c.children[child].Append(row, nil, nil)
		} else {
			row, err = c.children[child].Append(row, schema, value[i].Value)
		}
		if err != nil {
			return nil, err
		}
	}
	return row, nil
}

func (c *Column) appendList(row datafile.Row, schema *connect.Schema, value any) (_ datafile.Row, err error) {
	elements, isList := value.([]any)
	if !isList {
		return nil, c.mismatch(schema, value, "")
	}
	row = row.AppendCount(len(elements))
	for _, element := range elements {
		if row, err = c.children[0].Append(row, valueSchema(schema), element); err != nil {
			return nil, err
		}
	}
	return row, nil
}

func (c *Column) appendMap(row datafile.Row, schema *connect.Schema, value any) (_ datafile.Row, err error) {
	entries, isMap := value.(connect.Map)
	if !isMap {
		return nil, c.mismatch(schema, value, "")
	}
	var keySchema *connect.Schema
	if schema != nil {
		keySchema = schema.Key
	}
	row = row.AppendCount(len(entries))
	for _, e := range entries {
		if row, err = c.children[0].Append(row, keySchema, e.Key); err != nil {
			return nil, err
		}
		if row, err = c.children[1].Append(row, valueSchema(schema), e.Value); err != nil {
			return nil, err
		}
	}
	return row, nil
}
