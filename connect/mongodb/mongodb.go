// Package mongodb has three connectors for MongoDB. Change capture replaces Debezium's connector, and the source and
// the sink replace MongoDB's own Kafka connector. Each has the Java class name and the formats of the connector that it
// replaces, so existing configurations and consumers keep working. That is why there are two sources: one writes
// Debezium's envelopes, and the other MongoDB's raw change events.
//
// This package only registers the connectors and embeds their manuals. Both sources read snapshots and change streams
// with internal/reader, and all three connect through internal/client, which checks connection strings.
package mongodb

import (
	_ "embed"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/verify"
	"ottla.dev/ottla/connect/mongodb/internal/capture"
	"ottla.dev/ottla/connect/mongodb/internal/sink"
	"ottla.dev/ottla/connect/mongodb/internal/source"
)

// Tests compare the source and the sink with MongoDB's Kafka connector 2.0.1 on a replica set. The write models with
// business keys or timestamps, KafkaMetaAdder, MongoDbHandler and the namespace mapper only follow its source code.

//go:embed capture.md
var captureDoc string

//go:embed source.md
var sourceDoc string

//go:embed sink.md
var sinkDoc string

// Plugins returns the MongoDB connectors.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{
		{
			Class:           "io.debezium.connector.mongodb.MongoDbConnector",
			Title:           "MongoDB change capture",
			Doc:             captureDoc,
			Config:          capture.Properties(),
			EarlierDefaults: capture.EarlierDefaults(),
			Source:          capture.Run,
			Connects:        true,
			Validate:        capture.Validate,
			Describe:        capture.Describe,
			Verify:          verify.Capture,
			CheckOffset:     capture.CheckOffset,
			PluginDefaults:  cdc.PluginDefaults(),
		},
		{
			Class:           "com.mongodb.kafka.connect.MongoSourceConnector",
			Title:           "MongoDB source",
			Doc:             sourceDoc,
			Config:          source.Properties(),
			EarlierDefaults: source.EarlierDefaults(),
			Source:          source.Run,
			Connects:        true,
			Validate:        source.Validate,
			CheckOffset:     source.CheckOffset,
		},
		{
			Class:           "com.mongodb.kafka.connect.MongoSinkConnector",
			Title:           "MongoDB sink",
			Doc:             sinkDoc,
			Config:          sink.Properties(),
			EarlierDefaults: sink.EarlierDefaults(),
			Sink:            sink.Open,
			PluginDefaults:  connect.KeepNulls(),
			Validate:        sink.Validate,
		},
	}}
}
