// Package opensearch has the sinks for Elasticsearch and OpenSearch, under the class names and with
// the properties of Confluent's and Aiven's connectors. Both are one implementation over the bulk
// API: the properties of either class become the same settings, a builder turns each record into a
// bulk action, and the sink sends the actions before Put returns.
//
// A task can have several requests in flight. All actions for one document go through the same
// goroutine, so they keep their order.
package opensearch

import (
	"context"
	_ "embed" // for the manuals
	"errors"

	"ottla.dev/ottla/connect"
)

var (
	//go:embed elasticsearch.md
	elasticsearchDoc string
	//go:embed opensearch.md
	opensearchDoc string
	//go:embed common.md
	commonDoc string
)

// Plugins returns the Elasticsearch sink and the OpenSearch sink.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{
		withSettings(confluentSettings, connect.Connector{
			Class: "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
			Title: "Elasticsearch sink", Doc: elasticsearchDoc + "\n" + commonDoc, Config: confluentConfig(),
			EarlierDefaults: confluentEarlierDefaults(),
		}),
		withSettings(aivenSettings, connect.Connector{
			Class:   "io.aiven.kafka.connect.opensearch.OpensearchSinkConnector",
			Aliases: []string{"io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector"},
			Title:   "OpenSearch sink", Doc: opensearchDoc + "\n" + commonDoc, Config: aivenConfig(),
			EarlierDefaults: aivenEarlierDefaults(),
		}),
	}}
}

func withSettings(read func(connect.Env) *settings, c connect.Connector) connect.Connector {
	c.PluginDefaults = connect.KeepNulls()
	c.Validate = func(ctx context.Context, env connect.Env) []connect.Problem {
		s := read(env)
		if connect.Errors(s.problems) == nil {
			checkCluster(ctx, s)
		}
		return s.problems
	}
	c.Sink = func(ctx context.Context, env connect.Env, task connect.SinkTask) (connect.Sink, error) {
		s := read(env)
		if err := connect.Errors(s.problems); err != nil {
			return nil, err
		}
		opened := newSink(env, task, s)
		if err := opened.reach(ctx); err != nil {
			return nil, errors.Join(err, opened.Close())
		}
		opened.report("")
		return opened, nil
	}
	return c
}
