package cdc

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
)

// This file builds the key, value and envelope schemas of a table, and projects rows onto them. Filters and masks are
// matched once for each version of a table, and not for each row. They apply only to the value: if an excluded column
// were also removed from the key, different rows could get the same key. See hidden.go.

// ComputedDefaultParameter marks an optional field whose column has a computed default, such as now(), that the schema
// cannot express. If such a column is added, a sink must not assume that the older rows have null in it.
const ComputedDefaultParameter = "__ottla.computed.default"

// Column describes a column of a table.
type Column struct {
	Name string
	// Schema has the column's optionality and default. A column without one is left out.
	Schema *connect.Schema
	// Absent is set if the database does not send the column, so that no key can have it.
	Absent bool
	// ComputedDefault is set if the database computes the default for each row. The schema's default is then only a
	// placeholder.
	ComputedDefault bool
	// Extra is set if Debezium leaves the column out. Its field in the value is then optional, so that a schema
	// registry accepts it in a topic that Debezium has written before.
	Extra bool

	TypeName      string // in the database
	Length, Scale int    // -1 if there is none
	Character     bool   // masks apply
}

// Table is one version of a table, with the schemas of its records. A row is a slice with a value
// for each column that NewTable was given.
type Table struct {
	ID       TableID
	Topic    string
	Key      *connect.Schema // nil if the table has no key
	Value    *connect.Schema
	Envelope *connect.Schema

	// KeyColumns are the positions of the key's fields in a row.
	KeyColumns []int
	// SparseKey is set if the key is a unique index that allows several rows with a null. Such rows get no key.
	SparseKey bool
	// HasUniqueIndex is set if the table has a unique index, even an index that cannot be the key, such as a partial
	// index.
	HasUniqueIndex bool
	// WrongKey is the warning that each row causes if the key lacks a column; otherwise it is empty.
	WrongKey string

	name   string
	values []int           // the positions of the value's fields in a row
	masks  []func(any) any // for each of values; may be nil
	whole  bool            // no column is omitted or masked, so a row needs no copy

	hiding    *tableHiding       // nil unless Settings.HidesColumns
	oldValues *connect.Header    // the OldValuesHeader for the next row, or nil
	aliases   map[TableID]*Table // the results of aliasOf
}

// NewTable returns a table with these columns. source is the schema of the envelope's source block.
func (s *Settings) NewTable(id TableID, columns []Column, primaryKey []string, source *connect.Schema) (*Table, error) {
	t := &Table{ID: id, name: id.String(), Topic: s.Topic(id.Namespace, id.Name), whole: true}
	t.Value = &connect.Schema{Type: connect.TypeStruct, Optional: true, Name: s.SchemaName(t.Topic + ".Value")}
	for i, c := range columns {
		if c.Schema == nil || !s.IncludesColumn(id, c.Name) {
			t.whole = false
			continue
		}
		field, mask := s.valueField(t.name, c)
		if t.Value.Index(field.Name) >= 0 {
			return nil, fmt.Errorf(
				"duplicate field %s in table %s; set field.name.adjustment.mode=avro_unicode or exclude a column",
				field.Name, id)
		}
		t.Value.Fields = append(t.Value.Fields, field)
		t.values = append(t.values, i)
		t.masks = append(t.masks, mask)
		t.whole = t.whole && mask == nil
	}
	if t.KeyColumns = s.keyColumns(id, columns, primaryKey); len(t.KeyColumns) > 0 {
		t.Key = &connect.Schema{Type: connect.TypeStruct, Name: s.SchemaName(t.Topic + ".Key")}
		for _, i := range t.KeyColumns {
			// A value can omit a column of an unsupported type, but a key cannot.
			if columns[i].Schema == nil {
				return nil, fmt.Errorf(
					"unsupported type %s of key column %s.%s; set include.unknown.datatypes=true or message.key.columns",
					columns[i].TypeName, id, columns[i].Name)
			}
			t.Key.Fields = append(t.Key.Fields, connect.Field{
				Name:   adjust(s.fieldAdjustment, columns[i].Name, false),
				Schema: columns[i].Schema,
			})
		}
	}
	s.checkHidden(t, columns)
	t.Envelope = &connect.Schema{
		Type:    connect.TypeStruct,
		Name:    s.SchemaName(t.Topic + ".Envelope"),
		Version: 2,
		Fields: []connect.Field{
			{Name: "before", Schema: t.Value},
			{Name: "after", Schema: t.Value},
			{Name: "source", Schema: source},
			{Name: "transaction", Schema: TransactionBlock()},
			Required("op", connect.TypeString),
			Optional("ts_ms", connect.TypeInt64),
			Optional("ts_us", connect.TypeInt64),
			Optional("ts_ns", connect.TypeInt64),
		},
	}
	return t, nil
}

func (s *Settings) keyColumns(id TableID, columns []Column, primaryKey []string) (key []int) {
	var names []string
	for _, c := range columns {
		if !c.Absent {
			names = append(names, c.Name)
		}
	}
	if override := s.KeyOverride(id, names); override != nil {
		primaryKey = override
	}
	for _, name := range primaryKey {
		if i := slices.IndexFunc(columns, func(c Column) bool { return c.Name == name && !c.Absent }); i >= 0 {
			key = append(key, i)
		}
	}
	return key
}

// KeyOverride returns the columns that message.key.columns selects as a table's key, in key order, or nil.
func (s *Settings) KeyOverride(id TableID, columns []string) (key []string) {
	for _, pattern := range s.keys {
		for _, name := range columns {
			if pattern.MatchString(id.String()+"."+name) && !slices.Contains(key, name) {
				key = append(key, name)
			}
		}
	}
	return key
}

// valueField returns the field of a column and the function that masks its values, if any.
func (s *Settings) valueField(table string, c Column) (connect.Field, func(any) any) {
	field := connect.Field{Name: adjust(s.fieldAdjustment, c.Name, false), Schema: c.Schema.Clone()}
	field.Schema.Optional = field.Schema.Optional || c.Extra
	// Remove a placeholder default, because a consumer would substitute it for a real NULL. A required field keeps it,
	// because a schema registry accepts a new required field only with a default. The key's schema keeps it too,
	// because the key's bytes must not change.
	if c.ComputedDefault && field.Schema.Optional && field.Schema.Default != nil {
		field.Schema.Default = nil
		mark := connect.Parameter{Name: ComputedDefaultParameter, Value: "true"}
		field.Schema.Parameters = append(field.Schema.Parameters, mark)
	}
	var apply func(any) any
	// A mask sorts before a truncation, so a column that matches both is never revealed.
	if i := slices.IndexFunc(s.masks, func(m mask) bool { return m.columns.Match(table + "." + c.Name) }); i >= 0 {
		apply = s.masks[i].apply(c, field.Schema)
	} else if s.propagateColumns.Match(table+"."+c.Name) || s.propagateTypes.Match(table+"."+c.TypeName) {
		add := func(name, value string) {
			field.Schema.Parameters = append(field.Schema.Parameters, connect.Parameter{
				Name:  "__debezium.source.column." + name,
				Value: value,
			})
		}
		add("type", strings.ToUpper(c.TypeName))
		if c.Length >= 0 {
			add("length", strconv.Itoa(c.Length))
		}
		if c.Scale >= 0 {
			add("scale", strconv.Itoa(c.Scale))
		}
		add("name", c.Name)
	}
	return field, apply
}

// Uses reports whether the key or the value contains the column at a position.
func (t *Table) Uses(column int) bool {
	return slices.Contains(t.values, column) || slices.Contains(t.KeyColumns, column)
}

// key returns the key of a row, or nil.
func (t *Table) key(row []any) any {
	if t.Key == nil || row == nil {
		return nil
	}
	key := connect.NewStruct(t.Key)
	for i, column := range t.KeyColumns {
		if row[column] == nil && t.SparseKey {
			return nil
		}
		key.Values[i] = row[column]
	}
	return key
}

// value returns the value of a row, or nil. It may refer to the row.
func (t *Table) value(row []any) any {
	if row == nil {
		return nil
	}
	if t.whole {
		return &connect.Struct{Schema: t.Value, Values: row}
	}
	value := connect.NewStruct(t.Value)
	for i, column := range t.values {
		value.Values[i] = row[column]
		if t.masks[i] != nil {
			value.Values[i] = t.masks[i](exactvalue.StandIn(row[column])) // the exact value would reveal it
		}
	}
	return value
}
