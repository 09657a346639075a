package matrix_test

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	ct "ottla.dev/ottla/internal/test/changetest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// Each sink has the config of its example in the manual, and the converters of the recording's format.
func sinkReaders() []*reader {
	onServer := func(name, class string, read func(*reading) ([]object, error), counts ...ct.Kind) *reader {
		return &reader{
			name:        name,
			plugins:     []string{class},
			needsServer: true,
			notation:    notation{counts: counts},
			read:        read,
		}
	}
	archive := func(name, class string) *reader {
		return &reader{
			name: name, plugins: []string{s3Sink}, needsServer: true, notation: notation{wire: true},
			read: readArchive(class),
		}
	}
	forwarder := func(name, class string, lacksKeys bool, read func(*reading) ([]object, error)) *reader {
		return &reader{
			name:      name,
			plugins:   []string{class},
			notation:  notation{wire: true},
			lacksKeys: lacksKeys,
			read:      read,
		}
	}
	return []*reader{
		forwarder("file", "org.apache.kafka.connect.file.FileStreamSinkConnector", true, readFile),
		forwarder("http", "io.confluent.connect.http.HttpSinkConnector", false, readHTTP),
		forwarder("http-aiven", "io.aiven.kafka.connect.http.HttpSinkConnector", true, readAivenHTTP),
		onServer("jdbc-debezium", "io.debezium.connector.jdbc.JdbcSinkConnector", readDebeziumJDBC),
		onServer("jdbc", "io.confluent.connect.jdbc.JdbcSinkConnector", readJDBC),
		onServer("iceberg", "org.apache.iceberg.connect.IcebergSinkConnector", readIceberg, ct.Interval),
		onServer("mongodb", "com.mongodb.kafka.connect.MongoSinkConnector", readMongoDB,
			ct.Time, ct.Interval, ct.Timestamp, ct.Instant),
		onServer("opensearch", "io.aiven.kafka.connect.opensearch.OpensearchSinkConnector", readSearch, durations...),
		onServer("elasticsearch", "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector", readSearch,
			durations...),
		archive("s3-json", "json.JsonFormat"),
		archive("s3-avro", "avro.AvroFormat"),
		archive("s3-parquet", "parquet.ParquetFormat"),
	}
}

func (r *reading) isKeyed() bool { return r.writer.shape != keyless }

// runSink runs the reader's connector until it has committed the whole recording.
func (r *reading) runSink(config ...settings) error {
	base := settings{"connector.class": r.reader.plugins[0], "topics": r.topic}
	if err := r.startConnector(r.target, base, r.converters(r.writer.format), merged(config...), r.remedy); err != nil {
		return err
	}
	return r.awaitSink(r.target)
}

func (r *reading) awaitSink(connector string) error {
	defer r.deleteConnector(connector)
	return r.await(func() error {
		offsets, err := r.admin.FetchOffsets(r.Context(), "connect-"+connector)
		if offset, has := offsets.Lookup(r.topic, 0); has && offset.At > r.last {
			return nil
		}
		if err := r.rejection(connector); err != nil {
			return wait.Stop(err)
		}
		return errors.Join(errors.New("the sink has not committed the last record"), err)
	})
}

// passThrough returns the converters of a sink that can forward JSON as text.
func (r *reading) passThrough() settings {
	if r.writer.format == bareJSON {
		return textConverters
	}
	return nil
}

func entriesOf(values []any) (log []entry) {
	for _, value := range values {
		log = append(log, entry{value: value})
	}
	return log
}

func readFile(r *reading) ([]object, error) {
	dir, err := r.directory(r.target)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "records")
	if err := r.runSink(r.passThrough(), settings{"file": path}); err != nil {
		return nil, err
	}
	text, err := os.ReadFile(path)
	return fold(entriesOf(parseLines(text)), r.hasEvents()), err
}

// A receiver is the API of the HTTP sinks. It keeps the requests for /TARGET/KEY.
type receiver struct {
	url  string
	mu   sync.Mutex
	logs map[string][]entry
}

func startReceiver(t *testing.T) *receiver {
	api := &receiver{logs: map[string][]entry{}}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		target, key, _ := strings.Cut(request.URL.Path[1:], "/")
		e := entry{key: key}
		if body, _ := io.ReadAll(request.Body); len(body) > 0 { // a body that is cut gives a wrong row
			e.value = parseJSON(string(body))
		}
		api.mu.Lock()
		defer api.mu.Unlock()
		api.logs[target] = append(api.logs[target], e)
	}))
	t.Cleanup(server.Close)
	api.url = server.URL + "/"
	return api
}

func (r *reading) received(err error) ([]object, error) {
	r.api.mu.Lock()
	defer r.api.mu.Unlock()
	return fold(r.api.logs[r.target], r.hasEvents()), err
}

func readHTTP(r *reading) ([]object, error) {
	config := settings{
		"http.api.url": r.api.url + r.target, "request.body.format": "json", "batch.json.as.array": "false",
	}
	if r.isKeyed() && r.writer.shape != events { // a truncate event has no key, and a delete event has the old row
		config["http.api.url"] += "/${key}"
		config["behavior.on.null.values"] = "delete"
	}
	return r.received(r.runSink(config))
}

func readAivenHTTP(r *reading) ([]object, error) {
	return r.received(r.runSink(r.passThrough(),
		settings{"http.url": r.api.url + r.target, "http.authorization.type": "none"}))
}

// textColumns returns the columns of a target table that holds as text what the records' own types cannot hold. The sink
// adds the other columns.
func (r *reading) textColumns() string {
	kinds := []ct.Kind{ct.Numeric, ct.Interval}
	switch {
	case !r.writer.isEncoded:
		kinds = append(kinds, ct.Decimal)
	case !r.writer.format.hasTypes:
		kinds = []ct.Kind{ct.Time, ct.Timestamp, ct.Instant, ct.Interval}
	}
	columns := "id bigint NOT NULL"
	for _, c := range r.table.Columns {
		if slices.Contains(kinds, c.Kind) {
			columns += ", " + c.Name + " text"
		}
	}
	return columns
}

func (r *reading) copyToPostgres(config settings) ([]object, error) {
	if r.declared == asText {
		statement := "CREATE TABLE " + r.target + " (" + r.textColumns() + ", PRIMARY KEY (id))"
		if _, err := r.query("postgres", statement); err != nil {
			return nil, err
		}
	}
	err := r.runSink(r.typed, config, settings{
		"connection.url":      "jdbc:postgresql://" + net.JoinHostPort(r.postgres.Host, r.postgres.Port) + "/postgres",
		"connection.password": testbed.Password,
	})
	if err != nil {
		return nil, err
	}
	values, err := r.query("postgres", "SELECT row_to_json(t) FROM "+r.target+" t")
	return rowsOf(values), err
}

func readDebeziumJDBC(r *reading) ([]object, error) {
	config := settings{
		"connection.username": testbed.PostgresUser, "collection.name.format": r.target, "schema.evolution": "basic",
	}
	if r.isKeyed() {
		config = merged(config, settings{
			"insert.mode":      "upsert",
			"primary.key.mode": "record_key",
			"delete.enabled":   "true",
			"truncate.enabled": "true",
		})
	}
	return r.copyToPostgres(config)
}

// readJDBC unwraps change events, because this sink writes only flat rows.
func readJDBC(r *reading) ([]object, error) {
	config := settings{
		"connection.user": testbed.PostgresUser, "table.name.format": r.target,
		"auto.create": "true", "auto.evolve": "true",
	}
	if r.isKeyed() {
		config = merged(config, settings{
			"insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": "true", "truncate.enabled": "true",
		})
	}
	if r.hasEvents() {
		config["transforms"] = "unwrap"
		config["transforms.unwrap.type"] = map[shape]string{
			events:    "io.debezium.transforms.ExtractNewRecordState",
			documents: "io.debezium.connector.mongodb.transforms.ExtractNewDocumentState",
		}[r.writer.shape]
	}
	return r.copyToPostgres(config)
}

func readIceberg(r *reading) ([]object, error) {
	table := testbed.IcebergTable{Name: "lake." + r.target, Catalog: settings{"uri": "http://" + r.at.Iceberg}}
	if r.declared == asText {
		statement := "CREATE SCHEMA IF NOT EXISTS lake.lake; CREATE TABLE {table} (" + r.textColumns() + ")"
		if _, err := r.askDuckDB(table, statement); err != nil {
			return nil, err
		}
	}
	args := []string{"topic", "table", r.topic, "--table", table.Name, "--commit-interval", "200ms", "--no-wait"}
	if _, err := r.ottla("", append(args, flagsOf("--set", r.remedy)...)...); err != nil {
		return nil, err
	}
	if err := r.awaitSink("iceberg-" + table.Name); err != nil {
		return nil, err
	}
	columns, err := r.askDuckDB(table, "DESCRIBE SELECT * FROM {table}")
	if err != nil {
		return nil, err
	}
	var list []string
	for _, column := range rowsOf(columns) {
		expression := quote(column["column_name"])
		// The driver returns times as numbers, which would hide a column that has only a number.
		if kind := column["column_type"].(string); kind == "DATE" || strings.HasPrefix(kind, "TIME") {
			expression += "::VARCHAR AS " + expression
		}
		list = append(list, expression)
	}
	values, err := r.askDuckDB(table, "SELECT "+strings.Join(list, ", ")+" FROM {table}")
	return rowsOf(values), err
}

func (b *bed) askDuckDB(table testbed.IcebergTable, statement string) ([]any, error) {
	response, err := b.duckDB.Try(testbed.IcebergRequest{Op: "sql", IcebergTable: table, SQL: statement})
	return parseLines([]byte(strings.Join(response.Rows, "\n"))), err
}

func readMongoDB(r *reading) ([]object, error) {
	const sink = "com.mongodb.kafka.connect.sink."
	config := settings{"connection.uri": r.mongo.URI, "database": "copies", "collection": r.target}
	switch r.writer.shape {
	case keyed:
		config["document.id.strategy"] = sink + "processor.id.strategy.FullKeyStrategy"
		config["delete.on.null.values"] = "true"
	case events:
		config["change.data.capture.handler"] = sink + "cdc.debezium.rdbms.RdbmsHandler"
	case documents:
		config["change.data.capture.handler"] = sink + "cdc.debezium.mongodb.MongoDbHandler"
	case keyless:
	}
	if r.writer.isText {
		config = merged(config, textConverters)
	}
	if err := r.runSink(config); err != nil {
		return nil, err
	}
	cursor, err := r.mongo.Client.Database("copies").Collection(r.target).Find(r.Context(), bson.D{})
	if err != nil {
		return nil, err
	}
	defer cursor.Close(r.Context())
	var rows []object
	for cursor.Next(r.Context()) {
		text, err := bson.MarshalExtJSON(cursor.Current, true, false)
		if err != nil {
			return nil, err
		}
		rows = append(rows, rowOf(string(text)))
	}
	return rows, cursor.Err()
}

// searchIndexes has a mutex for each index. Both sinks name the index after the topic, so they take turns.
var searchIndexes sync.Map

func readSearch(r *reading) ([]object, error) {
	mutex, _ := searchIndexes.LoadOrStore(r.topic, new(sync.Mutex))
	mutex.(*sync.Mutex).Lock()
	defer mutex.(*sync.Mutex).Unlock()
	index := "/" + r.topic
	defer func() { _ = r.search.Try("DELETE", index, nil, nil) }() // a sink that has failed may have created none

	config := settings{"connection.url": r.search.URL, "behavior.on.null.values": "delete"}
	if !r.isKeyed() {
		config["key.ignore"] = "true"
	}
	if r.writer.shape == keyed && r.writer.format == bareJSON {
		config["key.converter"] = stringConverter
	}
	var mappings map[string]struct {
		Mappings struct {
			Properties map[string]struct{ Type string }
		}
	}
	var result struct {
		Hits struct {
			Hits []struct {
				Source json.RawMessage `json:"_source"`
			}
		}
	}
	err := inTurn(
		func() error { return r.runSink(config) },
		func() error { return r.search.Try("GET", index+"/_mapping", nil, &mappings) },
		func() error { return r.search.Try("POST", index+"/_refresh", nil, nil) },
		func() error { return r.search.Try("POST", index+"/_search", map[string]int{"size": 100}, &result) },
	)
	var rows []object
	for _, hit := range result.Hits.Hits {
		row := rowOf(string(hit.Source))
		for name, value := range row { // a number in a field of the type date is in milliseconds
			if _, isNumber := value.(json.Number); isNumber &&
				mappings[r.topic].Mappings.Properties[name].Type == "date" {
				row[name] = object{"$date": value}
			}
		}
		rows = append(rows, row)
	}
	return rows, err
}
