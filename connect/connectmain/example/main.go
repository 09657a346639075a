// Command example is ottla with one more connector, a source that counts from 1 to a limit. Copy it
// into a module of your own as the start of a connector, and run it with
//
//	go run . connect run counter.json
package main

import (
	"context"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connectmain"
)

func main() { connectmain.Main(plugins()) }

func plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class: "com.example.CounterSourceConnector",
		Title: "Counter source",
		Config: connect.ConfigDef{
			{Name: "topic", Required: true, Doc: "The topic to write to."},
			{
				Name:    "limit",
				Type:    connect.PropertyLong,
				Default: "10",
				Check:   connect.AtLeast(1),
				Doc:     "The last number.",
			},
		},
		Source: count,
	}}}
}

// offset is what the worker stores for the source.
type offset struct {
	Last int64 `json:"last"`
}

// count emits the numbers after the stored offset. If it returns an error, the worker calls it again.
func count(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	topic := env.Config.String("topic")
	limit := env.Config.Int("limit")
	partition := connect.NewSourcePartition(map[string]any{"topic": topic})
	var stored offset
	if _, err := task.Offset(ctx, partition, &stored); err != nil {
		return err
	}
	schema := &connect.Schema{Type: connect.TypeInt64}
	for n := stored.Last + 1; n <= limit; n++ {
		err := task.Emit(ctx, &connect.SourceRecord{
			Record:   connect.Record{Topic: topic, ValueSchema: schema, Value: n},
			Position: connect.Position{Partition: partition, Offset: offset{n}},
		})
		if err != nil {
			return err
		}
	}
	return nil
}
