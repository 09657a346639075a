package smt

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
)

// Two transforms flatten change events, from Debezium and from AWS DMS, into plain rows for the Iceberg sink. The event
// {"op":"u","after":{"id":1}} becomes {"id":1,"_cdc":{"op":"U",…}}. The sink can then apply the operation by _cdc.op,
// and route by another field of _cdc.

// cdcField describes the change that a row results from.
const cdcField = "_cdc"

// The values of its field op.
const (
	opInsert = "I"
	opUpdate = "U"
	opDelete = "D"
)

func debeziumPlugin() plugin {
	const patternProperty = "cdc.target.pattern"
	return plugin{
		Class: "DebeziumTransform",
		Doc: "Replaces a Debezium change event with its row, and adds the struct `_cdc` with `op` (`I`, `U` or `D`), " +
			"`ts`, `offset`, `source`, `target` and `key`. An event without a row, such as a truncation, is an error.",
		Config: connect.ConfigDef{
			{
				Name: patternProperty,
				Doc:  "The value of `_cdc.target`, with `{db}` and `{table}`. By default `{db}.{table}`.",
			},
		},
		New: func(env connect.Env) (connect.Transform, error) {
			return &debezium{pattern: cmp.Or(env.Config.String(patternProperty), "{db}.{table}")}, nil
		},
	}
}

type debezium struct {
	extender
	pattern   string
	keySchema *connect.Schema // of the last record
	cdcSchema *connect.Schema // for keySchema
}

func (t *debezium) Apply(r *connect.Record, from *connect.Origin) (bool, error) {
	// A tombstone passes unchanged, so that the sink can still delete its row.
	if r.Value == nil {
		return true, nil
	}
	code, isEvent := get(r.Value, "op").(string)
	if !isEvent {
		return false, errors.New("the value is not a change event of Debezium: it has no field op")
	}
	// The rows of a snapshot (op=r) count as inserts. A delete has its values only in the old row.
	op := opInsert
	row := get(r.Value, "after")
	switch code {
	case "u":
		op = opUpdate
	case "d":
		op = opDelete
		row = get(r.Value, "before")
	}
	if row == nil {
		return false, fmt.Errorf("the change event with op=%.10q has no row", code)
	}
	source := get(r.Value, "source")
	schema, _ := get(source, "schema").(string)
	database, _ := get(source, "db").(string)
	// PostgreSQL qualifies a table by its schema, and MySQL by its database.
	database = cmp.Or(schema, database)
	table, _ := get(source, "table").(string)
	millis, hasTime := get(r.Value, "ts_ms").(int64)
	if database == "" || table == "" || !hasTime {
		return false, errors.New("the change event lacks source.db, source.table or ts_ms")
	}

	// Only a schema can declare a timestamp. A schemaless record keeps the milliseconds.
	var at any = millis
	if r.ValueSchema != nil {
		at = time.UnixMilli(millis).UTC()
	}
	var offset any
	// from is nil in a source connector, whose records have no offset yet.
	if from != nil {
		offset = from.Offset
	}
	target := strings.ReplaceAll(strings.ReplaceAll(t.pattern, "{db}", database), "{table}", table)
	values := []any{op, at, offset, database + "." + table, target}
	cdc := t.describe(r, values)
	return true, t.extend(r, row, []connect.Field{{Name: cdcField, Schema: t.cdcSchema}}, cdc)
}

// describe returns the value of cdcField, with the record's key after the given values, and sets t.cdcSchema.
func (t *debezium) describe(r *connect.Record, values []any) any {
	if t.cdcSchema == nil || t.keySchema != r.KeySchema {
		t.extender = extender{} // its cached plans have the former schema of cdcField
		t.keySchema = r.KeySchema
		t.cdcSchema = &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{
			{Name: "op", Schema: required(connect.TypeString)},
			{Name: "ts", Schema: connect.TimestampSchema()},
			{Name: "offset", Schema: optional(connect.TypeInt64)},
			{Name: "source", Schema: required(connect.TypeString)},
			{Name: "target", Schema: required(connect.TypeString)},
		}}
		if r.KeySchema != nil {
			t.cdcSchema.Fields = append(t.cdcSchema.Fields, connect.Field{Name: "key", Schema: r.KeySchema})
		}
	}
	// A struct can include the key only if the key has a schema. A schemaless value gets a schemaless key below.
	if r.ValueSchema != nil && r.KeySchema != nil {
		values = append(values, r.Key)
	}
	cdc := nested(r.Value, t.cdcSchema, values)
	object, isObject := cdc.(connect.Map)
	if key, hasKey := r.Key.(connect.Map); isObject && hasKey {
		return with(object, "key", key)
	}
	return cdc
}

func dmsPlugin() plugin {
	return plugin{
		Class: "DmsTransform",
		Doc: "Replaces a JSON event of AWS Database Migration Service with its row, and adds the object `_cdc` with " +
			"`op` (`I`, `U` or `D`), `ts` and `source`. It drops control events, which have no row.",
		New: func(connect.Env) (connect.Transform, error) { return dms{}, nil },
	}
}

type dms struct{}

func (dms) Apply(r *connect.Record, _ *connect.Origin) (bool, error) {
	if r.Value == nil {
		return true, nil
	}
	about, isEvent := get(r.Value, "metadata").(connect.Map)
	if r.ValueSchema != nil || !isEvent {
		return false, errors.New("the value is not an event of DMS: it must be JSON without a schema, with metadata")
	}
	row, hasRow := get(r.Value, "data").(connect.Map)
	if !hasRow {
		return false, nil
	}
	op := opInsert
	switch get(about, "operation") {
	case "update":
		op = opUpdate
	case "delete":
		op = opDelete
	}
	r.Value = with(row, cdcField, connect.Map{
		{Key: "op", Value: op},
		{Key: "ts", Value: get(about, "timestamp")},
		{Key: "source", Value: fmt.Sprint(get(about, "schema-name"), ".", get(about, "table-name"))},
	})
	return true, nil
}
