package cdc

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/data/change"
)

// OldValuesHeader tells sinks the value that existing rows have in an added column. ADD COLUMN n int DEFAULT 5 produces
// no events for these rows. The default in the record's schema is no substitute, because it may have changed since. A
// source puts the header on the first streamed row of a table version whose columns may have been added.
//
// The header is a struct with a field for each such column. The field holds the value of the older rows, or null if
// that value is unknown. If the older rows are known to have null, the column is a parameter of the struct's schema
// instead of a field. The struct is encoded as by JsonConverter with schemas, and then in base64, because header
// converters do not preserve types.
const OldValuesHeader = change.OldValuesHeader

// OldNull stands for null in SetOldValues, where nil is an unknown value.
type OldNull struct{}

const nullParameter = "null"

// OldValue is the entry of an OldValuesHeader for one column.
type OldValue struct {
	Announced bool            // the header has the column
	Known     bool            // all older rows have Value, which may be null
	Schema    *connect.Schema // of a Value that is not null
	Value     any
}

// OldValueOf looks a column up in the result of ParseOldValues, which may be nil.
func OldValueOf(announced *connect.Struct, column string) OldValue {
	if announced == nil {
		return OldValue{}
	}
	if announced.Schema.Parameter(column) == nullParameter {
		return OldValue{Announced: true, Known: true}
	}
	i := announced.Schema.Index(column)
	if i < 0 {
		return OldValue{}
	}
	value := announced.Values[i]
	return OldValue{Announced: true, Known: value != nil, Schema: announced.Schema.Fields[i].Schema, Value: value}
}

// SetOldValues prepares the OldValuesHeader for the table's next row. values maps a column's position in a row to its
// value in the older rows.
func (t *Table) SetOldValues(values map[int]any) error {
	announced := &connect.Struct{Schema: &connect.Schema{Type: connect.TypeStruct}}
	for i, column := range t.values {
		value, found := values[column]
		if !found || slices.Contains(t.KeyColumns, column) {
			continue
		}
		if _, isNull := value.(OldNull); isNull {
			parameter := connect.Parameter{Name: t.Value.Fields[i].Name, Value: nullParameter}
			announced.Schema.Parameters = append(announced.Schema.Parameters, parameter)
			continue
		}
		// This header has no place for an exact value.
		if v, isExact := value.(exactvalue.Value); isExact && v.Equivalent {
			value = v.StandIn
		} else if isExact {
			value = nil
		}
		// The header must not reveal a masked value.
		if value != nil && t.masks[i] != nil {
			value = t.masks[i](value)
		}
		field := t.Value.Fields[i]
		field.Schema = field.Schema.Clone()
		// Null means unknown here, so it must be allowed, and the converter must not replace it with a default.
		field.Schema.Optional = true
		field.Schema.Default = nil
		announced.Schema.Fields = append(announced.Schema.Fields, field)
		announced.Values = append(announced.Values, value)
	}
	if len(announced.Values) == 0 && len(announced.Schema.Parameters) == 0 {
		return nil
	}
	converter, err := jsonConverter()
	if err != nil {
		return err
	}
	text, err := converter.Encode(context.Background(), connect.Target{}, announced.Schema, announced)
	if err != nil {
		return fmt.Errorf("cannot encode the old values of the added columns of %s: %w", t.ID, err)
	}
	t.oldValues = &connect.Header{
		Name:   OldValuesHeader,
		Schema: &connect.Schema{Type: connect.TypeString},
		Value:  base64.StdEncoding.EncodeToString(text),
	}
	return nil
}

// ParseOldValues decodes the value of an OldValuesHeader.
func ParseOldValues(header any) (*connect.Struct, error) {
	encoded, isText := header.(string)
	if raw, isBytes := header.([]byte); isBytes && !isText {
		encoded = string(raw)
	}
	text, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return nil, err
	}
	converter, err := jsonConverter()
	if err != nil {
		return nil, err
	}
	_, value, err := converter.Decode(context.Background(), connect.Target{}, text)
	values, isStruct := value.(*connect.Struct)
	if err == nil && !isStruct {
		err = errors.New("it is not a struct")
	}
	return values, err
}

func jsonConverter() (connect.Converter, error) {
	plugin := convert.JSON()
	cfg, _ := plugin.Config.Parse(nil) // the defaults are valid
	return plugin.New(connect.Env{Config: cfg})
}
