// Package connect is the SDK for connectors: plugins that import records from another system
// into Kafka topics (sources) or export them (sinks). It follows the model of Apache Kafka
// Connect, so that connector configurations, records and offsets are interchangeable with it.
// The guide docs/users/writing-connectors.md builds a source and a sink.
//
// # Data
//
// A [Record] has a key and a value, each a Go value with an optional [Schema]. A [Converter]
// turns them into the bytes of a Kafka record and back, and a [Transform] changes a record on
// the way:
//
//	source → transforms → converters → topic → converters → transforms → sink
//
// A source may emit plain Go values, such as maps and structs with json tags. The worker converts
// them to the Go types that [Type] lists, by the rules of [Normalizer], and [SchemaFor] derives a
// schema from a Go type. A sink receives only the listed types, and can pass them to json.Marshal.
//
// # Connectors
//
// A [Connector] describes a class: its name, its properties ([ConfigDef]) and the function that
// runs a task. A source task is one function that reads from its system and calls
// [SourceTask.Emit] until its context ends. A sink task implements [Sink]. The worker owns
// everything else: Kafka clients, offsets, back-pressure, transactions, retries and restarts.
// A task therefore does not reconnect by itself. It returns the error, and the worker restarts
// it with back-off from the last committed offsets.
//
// Plugins are values that a program passes to the worker in [Plugins]. There is no global
// registry and no dynamic loading.
//
// # Concurrency
//
// Schemas and emitted values are immutable, so they may be shared between goroutines and
// cached by pointer. A converter, transform, predicate or sink belongs to one task, which does
// not call it concurrently.
//
// To run the main tests of this package:
//
//	go test ./connect ./connect/convert ./internal/worker ./examples/connector
package connect
