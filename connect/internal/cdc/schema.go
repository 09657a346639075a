package cdc

import (
	"encoding/base64"
	"encoding/hex"
	"slices"

	"ottla.dev/ottla/connect"
)

// This file has the helpers with which sources build Debezium's schemas. Consumers and schema registries depend on the
// exact names, versions and field order, so all sources take them from here.

// Version is the value of source.version: the release of Debezium whose formats these are.
const Version = "3.7.1.Final"

// The values of source.snapshot.
const (
	SnapshotTrue         = "true"
	SnapshotFirst        = "first"
	SnapshotFirstInTable = "first_in_data_collection"
	SnapshotLastInTable  = "last_in_data_collection"
	SnapshotLast         = "last"
	SnapshotFalse        = "false"
)

// SnapshotMark returns source.snapshot for a row, given whether it is the first or last row of the snapshot or of its
// table. A row has only one marker, and "last" takes precedence, so that even a snapshot of one row shows its end.
func SnapshotMark(first, firstInTable, lastInTable, last bool) any {
	switch {
	case last:
		return SnapshotLast
	case first:
		return SnapshotFirst
	case lastInTable:
		return SnapshotLastInTable
	case firstInTable:
		return SnapshotFirstInTable
	}
	return SnapshotTrue
}

// Required returns a field that cannot be null.
func Required(name string, t connect.Type) connect.Field {
	return connect.Field{Name: name, Schema: &connect.Schema{Type: t}}
}

// Optional returns a field that can be null.
func Optional(name string, t connect.Type) connect.Field {
	return connect.Field{Name: name, Schema: &connect.Schema{Type: t, Optional: true}}
}

// Struct returns version 1 of a named struct.
func Struct(name string, fields ...connect.Field) *connect.Schema {
	return &connect.Schema{Type: connect.TypeStruct, Name: name, Version: 1, Fields: fields}
}

// Semantic returns one of Debezium's semantic types by its name after "io.debezium.", such as
// "time.Date".
func Semantic(t connect.Type, name string, parameters ...connect.Parameter) *connect.Schema {
	return &connect.Schema{Type: t, Name: "io.debezium." + name, Version: 1, Parameters: parameters}
}

// Enum returns the schema of an enumeration. allowed are its labels, joined by commas.
func Enum(allowed string) *connect.Schema {
	return Semantic(connect.TypeString, "data.Enum", connect.Parameter{Name: "allowed", Value: allowed})
}

// SourceSchema returns the schema of a source block: version, connector, name, ts_ms, snapshot,
// db, sequence, ts_us and ts_ns, then the connector's own fields.
func SourceSchema(name string, own ...connect.Field) *connect.Schema {
	snapshot := Enum("true,first,first_in_data_collection,last_in_data_collection,last,false,incremental")
	snapshot.Optional = true
	snapshot.Default = SnapshotFalse
	return Struct(name, slices.Concat([]connect.Field{
		Required("version", connect.TypeString),
		Required("connector", connect.TypeString),
		Required("name", connect.TypeString),
		Required("ts_ms", connect.TypeInt64),
		{Name: "snapshot", Schema: snapshot},
		Required("db", connect.TypeString), Optional("sequence", connect.TypeString),
		Optional("ts_us", connect.TypeInt64), Optional("ts_ns", connect.TypeInt64),
	}, own)...)
}

// Geometry returns the schema of a spatial value of any shape.
func Geometry() *connect.Schema {
	extensions := &connect.Schema{
		Type:     connect.TypeMap,
		Optional: true,
		Key:      &connect.Schema{Type: connect.TypeString},
		Value:    &connect.Schema{Type: connect.TypeString},
	}
	s := Struct("io.debezium.data.geometry.Geometry",
		Required("wkb", connect.TypeBytes),
		Optional("srid", connect.TypeInt32),
		connect.Field{Name: "extensions", Schema: extensions})
	s.Version = 2
	s.Doc = "Geometry"
	return s
}

// BinaryText returns bytes as the text that binary.handling.mode selects. isText is false if the mode keeps the bytes.
func BinaryText(mode string, b []byte) (_ string, isText bool) {
	switch mode {
	case "base64":
		return base64.StdEncoding.EncodeToString(b), true
	case "base64-url-safe":
		return base64.URLEncoding.EncodeToString(b), true
	case "hex":
		return hex.EncodeToString(b), true
	}
	return "", false
}
