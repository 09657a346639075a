// Package decode turns the keys and values of records into typed values. SQL, `ottla consume`, the web
// console and the serdes of stream processors all read records through it.
//
// A [Decoder] recognizes the format of each record by itself:
//
//	JSON                 anything that is none of the following
//	Connect's envelope   {"schema": …, "payload": …} with a valid Connect schema
//	a schema registry    | 0 | ID (4 bytes) | data |  or  | 1 | GUID (16 bytes) | data |
//	                     The same prefix may be in the header __key_schema_id or __value_schema_id instead.
//
// Kafka's number serializers leave no mark, so they are read only if the caller declares a number.
//
// The result is a [Payload]: typed JSON, as package value defines it, and a [Schema] that is the same for all
// formats. The logical types of Avro, Protobuf, Kafka Connect and Debezium are one table in logical.go.
//
// A reader that needs only some fields uses a [Selection], for which the codecs of Avro and Protobuf skip the others.
//
// The libraries for Avro, Protobuf and JSON Schema are large, so this package does not import them. It gets a
// [Codec] for each schema ID from a [Registry], which package lookup implements.
//
// A Decoder belongs to one goroutine. Schemas and codecs are immutable and may be shared.
//
// To run the main tests of this package:
//
//	go test ./internal/data/decode ./internal/console/payload ./internal/sql
package decode
