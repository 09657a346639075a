package mysql

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// This file builds the "source" block of Debezium's change events, which tells consumers where a change came from: the
// table, the time, and the position in the binary log. Every row needs its own block, but consecutive rows differ in
// few fields. So snapshots and the stream keep a template, update its fields by index as events arrive, and copy it for
// each record.

// The indexes of the source block's fields, in the order of sourceSchema. The first three fields, the version, the
// connector and the topic prefix, never change.
const (
	sourceMillis = iota + 3
	sourceSnapshot
	sourceDatabase
	_ // sequence, which is always null
	sourceMicros
	sourceNanos
	sourceTable
	sourceServerID
	sourceGTID
	sourceFile
	sourcePos
	sourceRow
	sourceThread
	sourceQuery
	sourceFields // the number of fields
)

func sourceSchema(connector string) *connect.Schema {
	return cdc.SourceSchema("io.debezium.connector."+connector+".Source",
		cdc.Optional("table", connect.TypeString),
		cdc.Required("server_id", connect.TypeInt64),
		cdc.Optional("gtid", connect.TypeString),
		cdc.Required("file", connect.TypeString),
		cdc.Required("pos", connect.TypeInt64),
		cdc.Required("row", connect.TypeInt32),
		cdc.Optional("thread", connect.TypeInt64),
		cdc.Optional("query", connect.TypeString))
}

// sourceBlock is the template from which the source blocks of consecutive records are copied.
type sourceBlock struct {
	schema *connect.Schema
	values [sourceFields]any
}

// newSourceBlock returns the block at a position. snapshot is the value of source.snapshot.
func (t *task) newSourceBlock(at offset, snapshot string) sourceBlock {
	return sourceBlock{t.sourceSchema, [sourceFields]any{
		cdc.Version, t.connectorName(), t.Prefix, sourceSnapshot: snapshot, sourceServerID: int64(0),
		sourceFile: at.file, sourcePos: at.pos, sourceRow: int32(0),
	}}
}

func (b *sourceBlock) setTime(micros int64) {
	b.values[sourceMillis] = micros / 1000
	b.values[sourceMicros] = micros
	b.values[sourceNanos] = micros * 1000
}

// of returns a copy of the template for a table. The names have the type any, so that callers can convert them once and
// not for every row.
func (b *sourceBlock) of(database, table any) *connect.Struct {
	// This runs for every row, so the struct and its values share one allocation.
	s := &struct {
		connect.Struct
		values [sourceFields]any
	}{values: b.values}
	s.values[sourceDatabase] = database
	s.values[sourceTable] = table
	s.Struct = connect.Struct{Schema: b.schema, Values: s.values[:]}
	return &s.Struct
}
