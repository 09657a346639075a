// Package sqlview has the converter that gives the records of a materialized view their types, for sinks that need
// schemas. A view writes plain JSON, in which a timestamp is a string and a numeric is a number. The converter takes the
// view's columns from its config, where `ottla connect capture VIEW --to TARGET` puts them.
//
// A converter belongs to one task, and has no state that changes.
//
// To run the main tests of this package:
//
//	go test ./connect/sqlview
//	./test full ./compat/pipeline -run CopyViews
package sqlview

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/value"
)

const (
	// Class is the value of key.converter and value.converter.
	Class = "ottla.connect.sqlview.ViewConverter"
	// ColumnsProperty is the converter's property for the result of [Columns.String].
	ColumnsProperty = "columns"
	// IDProperty tells the commands which of the views with one name the columns belong to.
	IDProperty = "view.id"

	// keyField has the whole key as text, if no columns can be a primary key.
	keyField = "_key"
)

const doc = "Reads the records of a materialized view as structs with Debezium's types. " +
	"[`ottla connect capture`](../capture.md#copy-a-view) configures it. It cannot write records."

// Plugins returns the converter.
func Plugins() connect.Plugins {
	return connect.Plugins{Converters: []connect.Plugin[connect.Converter]{{
		Class: Class,
		Doc:   doc,
		Config: connect.ConfigDef{{
			Name:    ColumnsProperty,
			Default: "[]",
			Doc: "The columns with their SQL types, such as `[{\"name\":\"id\",\"type\":\"bigint\"}]`. " +
				"A key without columns is read as text, into the field `_key`.",
		}, {
			Name: IDProperty,
			Doc:  "The view's ID, by which the commands notice that the view was dropped and created again.",
		}},
		New: newConverter,
	}}}
}

// A Column is a column of a view.
type Column struct {
	Name string `json:"name"`
	Type string `json:"type"` // as in SQL; "" if the values may have any type
}

// Columns are the columns of a view's rows, or of its key.
type Columns []Column

// String returns the value of [ColumnsProperty].
func (c Columns) String() string {
	text, _ := json.Marshal(c) //nolint:errchkjson // strings always encode
	return string(text)
}

// RowSchema returns the schema that the converter gives a value with these columns.
func (c Columns) RowSchema() *connect.Schema {
	row := &connect.Schema{Type: connect.TypeStruct}
	for _, column := range c {
		row.Fields = append(row.Fields, connect.Field{Name: column.Name, Schema: column.mapping().schema})
	}
	return row
}

// KeySchema returns the schema that the converter gives a key with these columns.
func (c Columns) KeySchema() *connect.Schema {
	if len(c) == 0 {
		c = Columns{{Name: keyField, Type: "text"}}
	}
	key := c.RowSchema()
	for _, f := range key.Fields {
		f.Schema.Optional = false
	}
	return key
}

func (c Column) mapping() mapping {
	t, _ := value.ParseType(c.Type) // a column without a type is JSON
	return mappingOf(t)
}

type converter struct {
	columns  Columns
	mappings []mapping // parallel to columns
	key, row *connect.Schema
}

func newConverter(env connect.Env) (connect.Converter, error) {
	c := &converter{}
	if err := json.Unmarshal([]byte(env.Config.String(ColumnsProperty)), &c.columns); err != nil {
		return nil, fmt.Errorf("invalid %s: %w", ColumnsProperty, err)
	}
	for _, column := range c.columns {
		if _, err := value.ParseType(column.Type); err != nil && column.Type != "" {
			return nil, fmt.Errorf("column %q: %w", column.Name, err)
		}
		c.mappings = append(c.mappings, column.mapping())
	}
	c.key = c.columns.KeySchema()
	c.row = c.columns.RowSchema()
	return c, nil
}

func (*converter) Encode(context.Context, connect.Target, *connect.Schema, any) ([]byte, error) {
	return nil, errors.New("ViewConverter only reads records; give a source another converter")
}

func (c *converter) Decode(_ context.Context, target connect.Target, data []byte) (*connect.Schema, any, error) {
	isKey := target.Role == connect.RoleKey
	switch {
	case data == nil:
		return nil, nil, nil
	case isKey && len(c.columns) == 0: // a view writes equal keys as the same text
		return c.key, &connect.Struct{Schema: c.key, Values: []any{string(data)}}, nil
	}
	values, err := c.values(string(data))
	if err != nil {
		return nil, nil, err
	}
	if !isKey {
		return c.row, &connect.Struct{Schema: c.row, Values: values}, nil
	}
	if i := slices.Index(values, nil); i >= 0 {
		return nil, nil, fmt.Errorf("the view has NULL in the column %q of its key, which a primary key cannot hold; "+
			"delete this connector, drop its table, and repeat `ottla connect capture` with "+
			"--set-target key.converter.%s= to make the column %s the key",
			c.columns[i].Name, ColumnsProperty, keyField)
	}
	return c.key, &connect.Struct{Schema: c.key, Values: values}, nil
}

// values returns the members of a JSON object in the order of the columns.
func (c *converter) values(text string) (values []any, err error) {
	const remedy = "if the view has changed, repeat `ottla connect capture VIEW --to TARGET`"
	object, _ := value.ParseJSON(text)
	if object.Kind != value.Object {
		return nil, errors.New("the record is not a JSON object, so no view has written it")
	}
	values = make([]any, len(c.columns))
	for members := object.Items(); members.Next(); {
		i := c.row.Index(members.Name())
		if i < 0 {
			return nil, fmt.Errorf("the converter does not know the column %.200q; %s", members.Name(), remedy)
		}
		if values[i], err = c.mappings[i].read(&members); err != nil {
			return nil, fmt.Errorf("column %q of type %s: %w; %s", c.columns[i].Name, c.columns[i].Type, err, remedy)
		}
	}
	return values, nil
}
