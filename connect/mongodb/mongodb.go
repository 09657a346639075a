// Package mongodb has the connectors for MongoDB: change capture with Debezium's class name and
// formats, and the source and the sink with those of MongoDB's own Kafka connector.
//
// This package holds their classes and manuals. Both sources are built on one reader of snapshots
// and change streams, and all three connect through one package that checks connection strings.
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
			Class:          "io.debezium.connector.mongodb.MongoDbConnector",
			Title:          "MongoDB change capture",
			Doc:            captureDoc,
			Config:         capture.Properties(),
			Source:         capture.Run,
			Connects:       true,
			Validate:       capture.Validate,
			Describe:       capture.Describe,
			Verify:         verify.Capture,
			CheckOffset:    capture.CheckOffset,
			PluginDefaults: cdc.PluginDefaults(),
		},
		{
			Class:       "com.mongodb.kafka.connect.MongoSourceConnector",
			Title:       "MongoDB source",
			Doc:         sourceDoc,
			Config:      source.Properties(),
			Source:      source.Run,
			Connects:    true,
			Validate:    source.Validate,
			CheckOffset: source.CheckOffset,
		},
		{
			Class:          "com.mongodb.kafka.connect.MongoSinkConnector",
			Title:          "MongoDB sink",
			Doc:            sinkDoc,
			Config:         sink.Properties(),
			Sink:           sink.Open,
			PluginDefaults: connect.KeepNulls(),
			Validate:       sink.Validate,
		},
	}}
}
