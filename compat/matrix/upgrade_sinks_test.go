package matrix_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/internal/test/testbed"
)

// repeatingSink gets all its records again in each round.
const repeatingSink = "s3-json"

func quoteAll(values []any, err error) (items []string, _ error) {
	for _, value := range values {
		items = append(items, quote(value))
	}
	return items, err
}

func (b *bed) tableOutput(database, table string) func() ([]string, error) {
	return func() ([]string, error) { return quoteAll(b.query(database, "SELECT row_to_json(t) FROM "+table+" t")) }
}

func (b *bed) icebergOutput(name string) func() ([]string, error) {
	table := testbed.IcebergTable{Name: name, Catalog: settings{"uri": "http://" + b.at.Iceberg}}
	return func() ([]string, error) { return quoteAll(b.askDuckDB(table, "SELECT * FROM {table}")) }
}

// reads returns the properties with which a sink reads one of the topics of the upgrade.
func (b *bed) reads(topic string) settings {
	converters := map[string]settings{
		keyedTopic:    merged(b.converters(bareJSON), settings{"key.converter": stringConverter}),
		envelopeTopic: {"key.converter": stringConverter, "value.converter": jsonConverter},
		avroTopic:     b.converters(avro),
	}
	return merged(converters[topic], settings{"topics": topic})
}

var unwrapping = settings{"transforms": "unwrap", "transforms.unwrap.type": unwrapClass}

func (b *bed) sinkCases() []*upgradeCase {
	return slices.Concat(b.tableSinkCases(), b.documentSinkCases(), b.forwardingSinkCases(), b.archiveCases())
}

func (b *bed) tableSinkCases() []*upgradeCase {
	// The user of this table may not create the sink's own table.
	b.postgres.Exec("replica", "REVOKE CREATE ON SCHEMA public FROM PUBLIC",
		"CREATE TABLE appended (id int, name text)", "GRANT INSERT ON appended TO reader")
	jdbc := func(name, class, topic string, config ...settings) *upgradeCase {
		return &upgradeCase{name: name, output: b.tableOutput("replica", name), config: merged(b.reads(topic), settings{
			"connector.class": class, "connection.url": b.jdbcURL("replica"), "connection.password": testbed.Password,
		}, merged(config...))}
	}
	confluent := func(name, topic string, config ...settings) *upgradeCase {
		return jdbc(name, "io.confluent.connect.jdbc.JdbcSinkConnector", topic, settings{
			"connection.user": testbed.PostgresUser, "table.name.format": name, "auto.create": "true",
		}, merged(config...))
	}
	debezium := func(name string, config settings) *upgradeCase {
		return jdbc(name, "io.debezium.connector.jdbc.JdbcSinkConnector", eventTopic, config, settings{
			"connection.username": testbed.PostgresUser, "collection.name.format": name, "schema.evolution": "basic",
			"insert.mode": "upsert", "primary.key.mode": "record_key",
		})
	}
	iceberg := func(name, topic string, config ...settings) *upgradeCase {
		args := []string{"topic", "table", topic, "--table", "lake." + name, "--commit-interval", "200ms", "--no-wait"}
		return &upgradeCase{
			name: "iceberg-lake." + name, command: append(args, flagsOf("--set", merged(config...))...),
			output: b.icebergOutput("lake." + name),
		}
	}
	appending := func(name, topic string, config ...settings) *upgradeCase {
		return &upgradeCase{name: "iceberg-" + name, output: b.icebergOutput("lake." + name), config: merged(settings{
			"connector.class": "org.apache.iceberg.connect.IcebergSinkConnector", "iceberg.tables": "lake." + name,
			"iceberg.tables.auto-create-enabled": "true", "iceberg.tables.evolve-schema-enabled": "true",
			"iceberg.control.commit.interval-ms": "200",
		}, b.reads(topic), merged(config...))}
	}
	return []*upgradeCase{
		debezium("mirrored", settings{"delete.enabled": "true", "truncate.enabled": "true"}),
		debezium("kept", settings{"truncate.enabled": "false"}),
		confluent("unwrapped", eventTopic, unwrapping,
			settings{"insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": "true"}),
		confluent("appended", envelopeTopic, settings{"connection.user": "reader", "auto.create": "false"}),
		confluent("clicks", avroTopic),
		iceberg("keyed", keyedTopic, b.converters(bareJSON), settings{"key.converter": stringConverter}),
		appending("clicks", avroTopic),
		appending("history", keyedTopic),
		appending("items", eventTopic, settings{"iceberg.tables.upsert-mode-enabled": "true"}),
		appending("unwrapped", eventTopic, unwrapping),
	}
}

func (b *bed) documentSinkCases() []*upgradeCase {
	const strategies = "com.mongodb.kafka.connect.sink.processor.id.strategy."
	mongo := func(name, topic string, config ...settings) *upgradeCase {
		return &upgradeCase{
			name: name,
			config: merged(b.reads(topic), settings{
				"connector.class": "com.mongodb.kafka.connect.MongoSinkConnector", "connection.uri": b.mongo.URI,
				"database": "copies", "collection": name,
			}, merged(config...)),
			output: func() (items []string, _ error) {
				var documents []bson.Raw
				cursor, err := b.mongo.Client.Database("copies").Collection(name).Find(b.Context(), bson.D{})
				if err == nil {
					err = cursor.All(b.Context(), &documents)
				}
				for _, document := range documents {
					text, _ := bson.MarshalExtJSON(document, false, false) // the server returns valid documents
					items = append(items, string(text))
				}
				return items, err
			},
		}
	}
	search := func(name, class, topic, index string, config ...settings) *upgradeCase {
		return &upgradeCase{
			name: name,
			config: merged(b.reads(topic), settings{"connector.class": class, "connection.url": b.search.URL},
				merged(config...)),
			output: func() ([]string, error) {
				var result struct{ Hits struct{ Hits []any } }
				err := inTurn(
					func() error { return b.search.Try("POST", "/"+index+"/_refresh", nil, nil) },
					func() error { return b.search.Try("GET", "/"+index+"/_search?size=100", nil, &result) },
				)
				return quoteAll(result.Hits.Hits, err)
			},
		}
	}
	const (
		aiven     = "io.aiven.kafka.connect.opensearch.OpensearchSinkConnector"
		confluent = "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector"
	)
	copying := settings{"document.id.strategy": strategies + "FullKeyStrategy", "delete.on.null.values": "true"}
	deleting := settings{"behavior.on.null.values": "delete"}
	return []*upgradeCase{
		mongo("mongo-unwrapped", eventTopic, copying, unwrapping),
		mongo("mongo-copy", "shop.items", copying, textConverters),
		mongo("mongo-events", "mongo.shop.items", copying),
		mongo("mongo-clicks", avroTopic),
		search("search-keyed", aiven, keyedTopic, keyedTopic),
		search("search-events", confluent, eventTopic, eventTopic, deleting),
		search("search-renamed", confluent, eventTopic, "renamed", deleting, settings{
			"external.resource.usage": "DISABLED", "flush.synchronously": "true",
			"transforms": "route", "transforms.route.type": transforms + "RegexRouter",
			"transforms.route.regex": ".+", "transforms.route.replacement": "renamed",
		}),
	}
}

func (b *bed) forwardingSinkCases() []*upgradeCase {
	requests := func(name, topic string, config ...settings) *upgradeCase {
		return &upgradeCase{
			name: name, config: merged(b.reads(topic), merged(config...)),
			output: func() (items []string, _ error) {
				b.api.mu.Lock()
				defer b.api.mu.Unlock()
				for _, e := range b.api.logs[name] {
					items = append(items, quote([]any{e.key, e.value}))
				}
				return items, nil
			},
		}
	}
	confluent := func(name, path, topic string, config ...settings) *upgradeCase {
		return requests(name, topic, merged(config...), settings{
			"connector.class": "io.confluent.connect.http.HttpSinkConnector", "http.api.url": b.api.url + name + path,
			"request.body.format": "json", "batch.json.as.array": "false",
		})
	}
	file := func(name, topic string, config ...settings) *upgradeCase {
		path := filepath.Join(b.mustDirectory(name), "records")
		return &upgradeCase{
			name: name,
			config: merged(b.reads(topic), merged(config...),
				settings{"connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector", "file": path}),
			output: func() ([]string, error) {
				text, err := os.ReadFile(path)
				return slices.Collect(strings.Lines(string(text))), err
			},
		}
	}
	return []*upgradeCase{
		confluent("http-keyed", "/${key}", keyedTopic),
		confluent("http-events", "", eventTopic),
		confluent("http-unwrapped", "/${key}", eventTopic, unwrapping,
			settings{"request.method": "PUT", "behavior.on.null.values": "delete"}),
		requests("http-aiven", envelopeTopic, textConverters, settings{
			"connector.class": "io.aiven.kafka.connect.http.HttpSinkConnector",
			"http.url":        b.api.url + "http-aiven", "http.authorization.type": "none",
		}),
		file("file-unwrapped", eventTopic, unwrapping),
		file("file-keyed", keyedTopic),
		file("file-selected", keyedTopic, settings{
			"value.converter.schemas.enable": "true",
			"value.converter.schema.content": `{"type":"struct","optional":true,` +
				`"fields":[{"field":"name","type":"string"}]}`,
		}),
	}
}

func (b *bed) archiveCases() []*upgradeCase {
	archive := func(name, class, topic string, config ...settings) *upgradeCase {
		return &upgradeCase{
			name: name,
			config: merged(b.reads(topic), b.storeSettings(), merged(config...), settings{
				"connector.class": s3Sink, "format.class": s3Formats + class, "topics.dir": name, "flush.size": "1",
				"behavior.on.null.values": "ignore",
			}),
			output: func() (items []string, _ error) {
				root := filepath.Join(b.store.Dir, bucket, name)
				err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
					if err != nil || entry.IsDir() {
						return err
					}
					records, err := b.readObject(path)
					items = append(items, path[len(root):]+" "+quote(records))
					return err
				})
				return items, err
			},
		}
	}
	return []*upgradeCase{
		archive(repeatingSink, "json.JsonFormat", eventTopic),
		archive("s3-fields", "json.JsonFormat", keyedTopic, settings{
			"partitioner.class":    "io.confluent.connect.storage.partitioner.FieldPartitioner",
			"partition.field.name": "name",
		}),
		archive("s3-parquet", "parquet.ParquetFormat", eventTopic, unwrapping),
		archive("s3-avro", "avro.AvroFormat", avroTopic),
	}
}
