// Package debezium has Debezium's transforms for change events: ExtractNewRecordState, the outbox
// EventRouter, and the logical table routers.
//
// They have Debezium's class names and properties, and work on the envelopes of any source that
// writes Debezium's format. An instance belongs to one task, may cache the schemas that it derives,
// and is not safe for concurrent use.
//
// To run the main tests of this package:
//
//	go test ./connect/debezium ./connect/internal/oracle
package debezium

import (
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
)

type plugin = connect.Plugin[connect.Transform]

// Plugins returns the transforms.
func Plugins() connect.Plugins {
	return connect.Plugins{Transforms: []plugin{
		extractNewRecordState(),
		extractNewDocumentState(),
		eventRouter(),
		tableRouter("ByLogicalTableRouter", "__dbz__physicalTableIdentifier", "logical.table.cache.size"),
		tableRouter("ToLogicalTopicRouter", "__dbz__sourceIdentifier", "logical.destination.cache.size"),
		timezoneConverter(),
	}}
}

// envelope returns the value of a change event, or nil for any other record, such as a heartbeat.
func envelope(r *connect.Record) *connect.Struct {
	schema := r.ValueSchema
	// Debezium's transforms pass a value whose schema has no name.
	if schema == nil || schema.Name == "" ||
		!change.IsEnvelopeSchema(schema.Name, func(field string) bool { return schema.Index(field) >= 0 }) {
		return nil
	}
	v, _ := r.Value.(*connect.Struct)
	return v
}

// avroName replaces the characters that Avro does not allow in a name with underscores.
func avroName(name string, allowDots bool) string {
	var out strings.Builder
	for i, r := range name {
		switch digit := r >= '0' && r <= '9'; {
		case digit && i == 0:
			out.WriteString("_" + string(r))
		case digit || r == '_' || r|0x20 >= 'a' && r|0x20 <= 'z' || r == '.' && allowDots && i > 0:
			out.WriteRune(r)
		case r > 0xffff: // two characters in Java
			out.WriteString("__")
		default:
			out.WriteByte('_')
		}
	}
	return out.String()
}

const replaceNull = "replace.null.with.default"

func replaceNullProperty(doc string) connect.Property {
	return connect.Property{Name: replaceNull, Type: connect.PropertyBoolean, Default: "true", Doc: doc}
}
