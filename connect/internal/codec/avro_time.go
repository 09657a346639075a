package codec

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/internal/data/schema/format"
)

// Connect has no type for Avro's timestamp-micros, so Confluent's converter reads it as a plain INT64, and a JDBC sink
// creates a bigint column. Debezium has names for the same numbers, which the sinks know. This file gives such a field
// Debezium's name, and leaves its value as it is.

// debeziumTimeName returns Debezium's name for a logicalType of Avro's long, or "".
func debeziumTimeName(logicalType string) string {
	switch logicalType {
	case "time-micros":
		return "io.debezium.time.MicroTime"
	case "local-timestamp-millis":
		return "io.debezium.time.Timestamp"
	case "timestamp-micros", "local-timestamp-micros":
		return "io.debezium.time.MicroTimestamp"
	case "timestamp-nanos", "local-timestamp-nanos":
		return "io.debezium.time.NanoTimestamp"
	}
	return ""
}

// nameTime names the schema of such a type, unless the Avro schema has a name for it.
func nameTime(s *connect.Schema, a *format.Avro) {
	logicalType := a.Props.String("logicalType")
	if name := debeziumTimeName(logicalType); name != "" && a.Type == "long" && a.Props.String("connect.name") == "" {
		s.Name = name
		setParameter(s, logical.AvroTypeParameter, logicalType)
	}
}

// unnameTime is the reverse of nameTime. It returns any other schema as it is, without a logicalType.
func unnameTime(s *connect.Schema) (_ *connect.Schema, logicalType string) {
	logicalType = s.Parameter(logical.AvroTypeParameter)
	// A transform that has changed the type may have kept the parameters.
	if s.Type != connect.TypeInt64 || s.Name == "" || s.Name != debeziumTimeName(logicalType) {
		return s, ""
	}
	plain := s.Clone()
	plain.Name = ""
	plain.Parameters = nil
	for _, p := range s.Parameters {
		if p.Name != logical.AvroTypeParameter {
			plain.Parameters = append(plain.Parameters, p)
		}
	}
	return plain, logicalType
}
