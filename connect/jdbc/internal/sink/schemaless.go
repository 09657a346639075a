package sink

import (
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// Plain JSON, such as {"id":1,"note":null}, has no schema. This file gives each such object the schema that its own
// values show, so that it is written like any struct. A null shows no type, so it creates no column and widens none.

// The names of inferred schemas.
const (
	untypedName = "untyped" // of a null
	nestedName  = "nested"  // of an object or an array
	// fractionName is that of a number that a double holds. The next record's number may have more digits.
	fractionName = "fraction"
)

// inferredSchemas caches schemas by their fields, because shapes are cached by the address of a schema.
type inferredSchemas map[string]*connect.Schema

// inferType returns the type of a value without a schema, and the name of its schema.
func inferType(value any) (_ connect.Type, name string) {
	if v, isExact := value.(exactvalue.Value); isExact && v.StandIn == nil {
		return connect.TypeString, ""
	}
	switch exactvalue.StandIn(value).(type) {
	case nil:
		return connect.TypeString, untypedName
	case bool:
		return connect.TypeBoolean, ""
	case int8, int16, int32, int64:
		return connect.TypeInt64, ""
	case float32, float64:
		return connect.TypeFloat64, fractionName
	case connect.Decimal:
		return connect.TypeBytes, connect.DecimalName
	case []byte:
		return connect.TypeBytes, ""
	case connect.Map, []any:
		return connect.TypeMap, nestedName
	}
	return connect.TypeString, ""
}

func inferSchema(value any) *connect.Schema {
	t, name := inferType(value)
	schema := &connect.Schema{Type: t, Name: name, Optional: true}
	if d, isDecimal := exactvalue.StandIn(value).(connect.Decimal); isDecimal {
		schema = connect.DecimalSchema(max(d.Scale, mysqlMaxScale)).AsOptional()
	}
	return schema
}

// get returns the schema with a signature, and builds it if it is new.
func (all inferredSchemas) get(signature []byte, build func() *connect.Schema) *connect.Schema {
	schema := all[string(signature)]
	if schema == nil {
		if len(all) > maxShapes {
			clear(all)
		}
		schema = build()
		all[string(signature)] = schema
	}
	return schema
}

// ofPrimitive returns the schema of a key that is no object.
func (all inferredSchemas) ofPrimitive(key any) *connect.Schema {
	t, name := inferType(key)
	return all.get(append([]byte{byte(t)}, name...), func() *connect.Schema { return inferSchema(key) })
}

// toStruct returns an object with its inferred schema.
func (all inferredSchemas) toStruct(object connect.Map) (*connect.Struct, error) {
	values := make([]any, len(object))
	signature := []byte{byte(connect.TypeStruct)}
	for i, e := range object {
		member, isText := e.Key.(string)
		if !isText {
			return nil, badRecordf("the record is a map whose keys are not the names of columns")
		}
		values[i] = e.Value
		t, name := inferType(e.Value)
		signature = appendKeyPart(appendKeyPart(append(signature, byte(t)), member, false), name, false)
	}
	schema := all.get(signature, func() *connect.Schema {
		schema := &connect.Schema{Type: connect.TypeStruct}
		for _, e := range object {
			schema.Fields = append(schema.Fields, connect.Field{
				Name:   database.Text(e.Key),
				Schema: inferSchema(e.Value),
			})
		}
		return schema
	})
	return &connect.Struct{Schema: schema, Values: values}, nil
}

// schemalessEvent interprets a value that is an object without a schema.
func (s *sink) schemalessEvent(object connect.Map) (e event, ok bool, err error) {
	fields := rowchange.Scan(cdc.Values{}, cdc.Values{}.Items(object))
	if fields.IsEnvelope() {
		return e, false, badRecordf("the change event has no schema, without which its dates and decimals cannot be " +
			"read; use a converter that has schemas, such as Avro, or JsonConverter with schemas.enable=true")
	}
	row, err := s.inferred.toStruct(object)
	if err != nil {
		return e, false, err
	}
	if len(object) == 2 && row.Schema.Index("schema") >= 0 && row.Schema.Index("payload") >= 0 {
		return e, false, badRecordf(
			"the value has the members schema and payload; set value.converter.schemas.enable=true")
	}
	return event{op: s.op, row: row}, true, nil
}

// takeUntyped removes the fields outside the key whose type is unknown, and returns them.
func (sh *shape) takeUntyped() (untyped []field) {
	rest := slices.DeleteFunc(sh.fields[sh.keys:], func(f field) bool {
		if f.schema.Name == untypedName {
			untyped = append(untyped, f)
		}
		return f.schema.Name == untypedName
	})
	sh.fields = sh.fields[:sh.keys+len(rest)]
	return untyped
}

// restoreUntyped adds the results of takeUntyped that have a column, which they set to null. The fields keep the order
// of the record, so that records with nulls in different fields share a statement.
func (s *sink) restoreUntyped(sh *shape, untyped []field) {
	for _, f := range untyped {
		if sh.table.Column(s.target.Dialect, s.columnName(f)) != nil {
			sh.fields = append(sh.fields, f)
		}
	}
	slices.SortStableFunc(sh.fields[sh.keys:], func(a, b field) int { return a.index - b.index })
}
