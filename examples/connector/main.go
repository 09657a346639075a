// Command connector is ottla with two more connectors: a source of orders, and a sink that appends JSON to a file.
// docs/users/writing-connectors.md explains both. Copy the directory into a module of your own as the start of a
// connector, and run it with
//
//	go run . connect run source.json
package main

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connectmain"
)

func main() { connectmain.Main(plugins()) }

func plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{
		{
			Class: "com.example.OrderSourceConnector",
			Config: connect.ConfigDef{
				{Name: "topic", Required: true, Doc: "The topic to write to."},
				{Name: "last.id", Type: connect.PropertyLong, Default: "10", Doc: "The ID of the last order."},
			},
			Source: runSource,
		},
		{
			Class:  "com.example.LineSinkConnector",
			Config: connect.ConfigDef{{Name: "file", Required: true, Path: true, Doc: "The file to append to."}},
			Sink:   openSink,
		},
	}}
}
