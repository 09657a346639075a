package opensearch

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

type server struct {
	*testing.T
	testbed.REST
}

func TestOpenSearch(t *testing.T) {
	// One writer thread and a short queue make the server reject items under load.
	url := testbed.StartOpenSearch(t, "thread_pool.write.size: 1",
		"thread_pool.write.queue_size: 1", "http.max_content_length: 200kb").URL
	for _, c := range []struct {
		name string
		run  func(server)
	}{
		{"versions", versions},
		{"generations", generations},
		{"logical types", logicalTypes},
		{"plain documents", plainDocuments},
		{"exact values without schemas", exactValuesWithoutSchemas},
		{"patches", patches},
		{"shared index", truncationOfASharedIndex},
		{"upserts", upserts},
		{"change events", changeEvents},
		{"mappings", mappings},
		{"bad documents", badDocuments},
		{"data streams", dataStreams},
		{"existing resources", existingResources},
		{"overload", overload},
		{"worker", throughWorker},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(server{t, testbed.REST{TB: t, URL: url}}) })
	}
}

func (s server) get(path string) string {
	s.Helper()
	var text json.RawMessage
	s.Do("GET", path, nil, &text)
	return string(text)
}

// documents returns the sources by ID.
func (s server) documents(index string) map[string]string {
	s.Helper()
	var result struct {
		Hits struct {
			Hits []struct {
				ID     string          `json:"_id"`
				Source json.RawMessage `json:"_source"`
			}
		}
	}
	s.Do("POST", "/"+index+"/_refresh", nil, nil)
	s.Do("GET", "/"+index+"/_search?size=10000", nil, &result)
	all := map[string]string{}
	for _, hit := range result.Hits.Hits {
		all[hit.ID] = string(hit.Source)
	}
	return all
}

func versions(s server) {
	equal(s.T, validate(s.T, confluent, s.URL), "[]")
	records := []connect.Record{
		record("V", "a", `{"n":0}`), record("V", "b", `{"n":1}`), record("V", "a", `{"n":2}`), record("V", "b", `null`),
		record("V", "missing", `null`), record("V", "é \"/\n", `{"n":5}`),
	}
	const want = "map[a:{\"n\":2} é \"/\n:{\"n\":5}]"
	for _, class := range []int{confluent, aiven} { // the second repeats the records, which is no conflict
		open(s.T, class, s.URL, "behavior.on.null.values", "delete", "connection.compression", "true").put(records...)
		equal(s.T, s.documents("v"), want)
	}
	stale := open(s.T, confluent, s.URL)
	stale.put(records[:2]...)
	contains(s.T, stale.host.Progress().Warnings, "2 records were not written")
	contains(s.T, open(s.T, aiven, s.URL, conflictProperty, "fail").try(records[0]),
		"version_conflict_engine_exception", conflictProperty)
	open(s.T, aiven, s.URL).put(records[0])
	equal(s.T, s.documents("v"), want)

	// After a reset of the offsets, a new transform changes the documents.
	open(s.T, aiven, s.URL).put(records[0], records[1], record("V", "a", `{"masked":true}`))
	equal(s.T, s.documents("v")["a"], `{"masked":true}`)
}

func upserts(s server) {
	open(
		s.T, aiven, s.URL, "index.write.method", "upsert", "behavior.on.null.values", "delete", "routing.type", "key",
	).put(
		record("u", "gone", `{"x":1}`),
		record("u", "gone", `null`),
		record("u", "a", `{"x":1,"y":1}`),
		record("u", "a", `{"y":2}`))
	equal(s.T, s.documents("u"), `map[a:{"x":1,"y":2}]`)
	contains(s.T, s.get("/u/_doc/a?routing=a"), `"_routing":"a"`)
}

func mappings(s server) {
	s.Do("PUT", "/_index_template/own",
		json.RawMessage(`{"index_patterns":["own"],"template":{"mappings":{"properties":{"s":{"type":"keyword"}}}}}`),
		nil)
	open(s.T, confluent, s.URL).put(typed("typed"), typed("own"))
	equal(s.T, s.documents("typed")["k"], typedDocument)
	equal(s.T, s.get("/typed/_mapping"),
		`{"typed":{"mappings":{"properties":{"b":{"type":"binary"},"day":{"type":"date","ignore_malformed":true},`+
			`"dec":{"type":"double","ignore_malformed":true},"f32":{"type":"float","ignore_malformed":true},`+
			`"i16":{"type":"short"},"i8":{"type":"byte"},"ids":{"properties":{"key":{"type":"integer"},`+
			`"value":{"type":"double","ignore_malformed":true}}},"list":{"type":"boolean"},`+
			`"names":{"properties":{"k":{"type":"long"}}},"s":{"type":"text","fields":{"keyword":{"type":"keyword",`+
			`"ignore_above":256}}},"ts":{"type":"date","ignore_malformed":true}}}}}`)
	contains(s.T, s.get("/typed/_count?q=day:2022-01-08"), `"count":1`)
	contains(s.T, s.get("/own/_mapping"), `"s":{"type":"keyword"}`, `"i8":{"type":"long"}`)
}

func badDocuments(s server) {
	s.Do("PUT", "/bad",
		json.RawMessage(`{"mappings":{"dynamic":"strict","properties":{"n":{"type":"long"},"s":{"type":"text"}}}}`),
		nil)
	records := []connect.Record{
		record("bad", "a", `{"n":1}`),
		record("bad", "type", `{"n":"x"}`),
		record("bad", "field", `{"other":1}`),
		record("bad", "meta", `{"_id":1}`),
		record("bad", "empty", `{"":1}`),
		record("bad", "dots", `{"a..b":1}`),
		record("bad", "large", `{"s":"`+strings.Repeat("x", 300_000)+`"}`),
		record("bad", "z", `{"n":2}`),
	}
	contains(s.T, open(s.T, confluent, s.URL).try(records[:2]...), "bad-0 at offset 1", "mapper_parsing_exception")
	for _, method := range []string{"insert", "upsert"} {
		sink := open(s.T, confluent, s.URL, "write.method", method, "behavior.on.malformed.documents", "ignore",
			"errors.tolerance", "all", "errors.deadletterqueue.topic.name", "dead")
		sink.put(records...)
		equal(s.T, []any{len(sink.worker.Rejected), s.documents("bad")}, `[6 map[a:{"n":1} z:{"n":2}]]`)
	}
	s.Do("PUT", "/bad/_settings", object{"index.blocks.write": true}, nil)
	contains(s.T, open(s.T, confluent, s.URL, "behavior.on.malformed.documents", "ignore").try(records[0]),
		"cluster_block_exception")
}

func dataStreams(s server) {
	for range 2 {
		open(s.T, aiven, s.URL, "data.stream.enabled", "true", "data.stream.prefix", "p",
			"key.ignore", "true").put(typed("events"))
	}
	equal(s.T, s.documents("p-events"),
		"map[events+0+0:"+strings.TrimSuffix(typedDocument, "}")+`,"@timestamp":1700000000000}]`)
	contains(s.T, s.get("/p-events/_mapping"), `.ds-p-events`, `"i8":{"type":"byte"}`)
	open(s.T, aiven, s.URL, "data.stream.enabled", "true", "data.stream.timestamp.field", "ts").put(typed("own-time"))
	equal(s.T, s.documents("own-time")["own-time+0+0"], typedDocument)

	logs := open(
		s.T, confluent, s.URL, "data.stream.type", "logs", "data.stream.dataset", "app",
		"data.stream.timestamp.field", "at",
	)
	r := record("Web", "k", `{"at":"2024-01-02T03:04:05Z"}`)
	contains(s.T, logs.try(r), "logs-app-web", "create an index template")
	s.Do("PUT", "/_index_template/logs", object{"index_patterns": []string{"logs-*-*"}, "data_stream": object{}}, nil)
	logs.put(r)
	equal(s.T, s.documents("logs-app-web"),
		`map[Web+0+1:{"at":"2024-01-02T03:04:05Z","@timestamp":"2024-01-02T03:04:05Z"}]`)
	// A data stream that is configured as an index rejects every document.
	contains(s.T,
		open(s.T, confluent, s.URL, "behavior.on.malformed.documents", "ignore").try(record("logs-app-web", "k", `{}`)),
		"only write ops")
}

func existingResources(s server) {
	props := []string{
		"external.resource.usage", "ALIAS_INDEX", "topic.to.external.resource.mapping", "t:alias",
		"behavior.on.malformed.documents", "ignore",
	}
	contains(s.T, validate(s.T, confluent, s.URL, props...), "alias: it does not exist")
	sink := open(s.T, confluent, s.URL, props...)
	contains(s.T, sink.try(record("t", "k", `{}`)), "does not exist")
	s.Do("PUT", "/first", json.RawMessage(`{"aliases":{"alias":{}}}`), nil)
	sink.put(typed("t"))
	equal(s.T, s.documents("first")["k"], typedDocument)
	contains(s.T, sink.try(record("other", "k", `{}`)), "not mapped")
	s.Do("PUT", "/second", json.RawMessage(`{"aliases":{"alias":{}}}`), nil)
	contains(s.T, sink.try(record("t", "k", `{}`)), "no write index")
}

// Every key ends with its last value, although the server rejects items with 429.
func overload(s server) {
	for _, method := range []string{"insert", "upsert"} {
		s.Do("PUT", "/"+method,
			json.RawMessage(`{"settings":{"number_of_shards":4},"mappings":{"properties":{"n":{"type":"long"}}}}`), nil)
		var records []connect.Record
		want := map[string]string{}
		for i := range 3000 {
			key := fmt.Sprint(i * 7 % 401)
			value := fmt.Sprintf(`{"n":%d}`, i)
			want[key] = value
			if i%5 == 0 {
				value = "null"
				delete(want, key)
			}
			records = append(records, record(method, key, value))
		}
		sink := open(s.T, confluent, s.URL, "write.method", method, "behavior.on.null.values", "delete",
			"batch.size", "200", "max.retries", "100")
		sink.put(records...)
		equal(s.T, s.documents(method), want)
		retries := sink.host.Progress().Gauges["retries"]
		s.Logf("%s: %v retries", method, retries)
		if retries == 0 {
			s.Error("the server rejected nothing")
		}
	}
}

func throughWorker(s server) {
	bootstrap := ottlatest.NewCluster(s.T, ottlatest.Property("group.initial.rebalance.delay.ms", "0")).Bootstrap()[0]
	var records []*kgo.Record
	for i, value := range []string{`{"n":0}`, `{"n":1}`, `{"n":"bad"}`} {
		records = append(records, &kgo.Record{Topic: "orders", Key: fmt.Append(nil, i), Value: []byte(value)})
	}
	testbed.Produce(s.T, bootstrap, append(records, &kgo.Record{Topic: "orders", Key: []byte("0")})...)
	workertest.Start(s.T, testbed.WorkerProperties(bootstrap, "connect"), Plugins()).Put("search", properties(s.URL,
		"connector.class", "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
		"topics", "orders",
		"type.name", "_doc",
		"batch.size", "1",
		"max.in.flight.requests", "1",
		"key.converter", "StringConverter",
		"value.converter.schemas.enable", "false",
		"value.converter", "JsonConverter",
		"behavior.on.null.values", "delete",
		"behavior.on.malformed.documents", "warn",
		"errors.tolerance", "all",
		"errors.deadletterqueue.topic.name", "dead",
		"errors.deadletterqueue.topic.replication.factor", "1"))
	equal(s.T, string(testbed.Consume(s.T, bootstrap, "dead", 1)[0].Value), `{"n":"bad"}`)
	wait.For(s.T, "the tombstone has deleted its document", func() error {
		if got := fmt.Sprint(s.documents("orders")); got != `map[1:{"n":1}]` {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
}
