package matrix_test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/internal/test/testbed"
)

// The topics that the sinks of the upgrade read.
const (
	eventTopic    = "shop.public.items" // change events, with a truncation and an unchanged large value
	keyedTopic    = "keyed"             // JSON without a schema, with a tombstone and long numbers
	envelopeTopic = "enveloped"         // JSON with a schema
	avroTopic     = "clicks"            // with times in microseconds
)

const (
	unwrapClass = "io.debezium.transforms.ExtractNewRecordState"
	longNumber  = "1.123456789012345678"
)

var commonTransforms = settings{
	"transforms": "unwrap,route,mask,drop,mark,cast",

	"transforms.unwrap.type":                           unwrapClass,
	"transforms.unwrap.delete.tombstone.handling.mode": "rewrite",

	"transforms.route.type":        transforms + "RegexRouter",
	"transforms.route.regex":       `flat\.public\.(.*)`,
	"transforms.route.replacement": "flat-$1",
	"transforms.mask.type":         transforms + "MaskField$Value",
	"transforms.mask.fields":       "secret",
	"transforms.drop.type":         transforms + "ReplaceField$Value",
	"transforms.drop.exclude":      "body,Day",
	"transforms.mark.type":         transforms + "InsertField$Value",
	"transforms.mark.topic.field":  "topic",
	"transforms.cast.type":         transforms + "Cast$Value",
	"transforms.cast.spec":         "id:string,span:string",
}

const shopSchema = `CREATE TYPE pair AS (a int, b int);
CREATE TABLE items (id int PRIMARY KEY, name text, secret text, price numeric(12,2), span interval, day date,
	at timestamp, tags text[], place pair, twice int GENERATED ALWAYS AS (2) STORED, body text);
CREATE TABLE plain (id int PRIMARY KEY, name text, price numeric(12,2), at timestamp, body text);
CREATE TABLE polled (id int PRIMARY KEY, name text, price numeric(12,2), at timestamp, tags text[], span interval);
ALTER TABLE items ALTER body SET STORAGE EXTERNAL;
ALTER TABLE plain ALTER body SET STORAGE EXTERNAL;
INSERT INTO items (id, name) VALUES (1, '` + firstRow + `');
INSERT INTO plain (id, name) VALUES (1, '` + firstRow + `');
CREATE ROLE reader LOGIN PASSWORD '` + testbed.Password + `';
GRANT SELECT ON polled TO reader`

// history returns the changes of a table, with the other columns of its second row.
func history(table, columns, values string) []string {
	return []string{
		"INSERT INTO " + table + " (id, name) VALUES (#0, 'truncated')",
		"TRUNCATE TABLE " + table,
		"INSERT INTO " + table + " (id, name, " + columns + ") VALUES (#1, 'odd', " + values + ")",
		"INSERT INTO " + table + " (id, name, body) VALUES (#2, 'large', repeat('x', 3000))",
		"UPDATE " + table + " SET name = 'updated' WHERE id = #2",
		"INSERT INTO " + table + " (id, name) VALUES (#3, 'deleted')",
		"DELETE FROM " + table + " WHERE id = #3",
		"INSERT INTO " + table + " (id, name) VALUES (#4, '" + lastRow + "')",
	}
}

// onceTruncated fails while a copy has the truncated row of a history. A new capture can delete that row through a
// repair, after the last row has arrived.
func onceTruncated(output func() ([]string, error)) func() ([]string, error) {
	return func() ([]string, error) {
		rows, err := output()
		if slices.ContainsFunc(rows, func(row string) bool { return strings.Contains(row, "truncated") }) {
			err = errors.New("the copy has a truncated row")
		}
		return rows, err
	}
}

func statements(exec func(string) error, all ...string) func(round) error {
	return func(r round) (err error) {
		for _, statement := range all {
			err = errors.Join(err, exec(r.fill(statement)))
		}
		return err
	}
}

// topicOutput returns the keys and values of a topic. Of a value in Avro, it keeps the ID of its schema.
func (b *bed) topicOutput(topic string) func() ([]string, error) {
	const wirePrefix = 5
	form := func(data []byte) string {
		if len(data) < wirePrefix || data[0] != 0 {
			return string(data)
		}
		return fmt.Sprintf("%x %s", data[:wirePrefix],
			strings.Repeat(lastRow, bytes.Count(data, []byte(lastRow))))
	}
	return func() (items []string, _ error) {
		records, err := b.records(topic)
		for _, r := range records {
			items = append(items, form(r.Key)+" "+form(r.Value))
		}
		return items, err
	}
}

func (b *bed) jdbcURL(database string) string {
	return "jdbc:postgresql://" + net.JoinHostPort(b.postgres.Host, b.postgres.Port) + "/" + database
}

func (b *bed) databaseCases() []*upgradeCase {
	b.postgres.Exec("postgres", "CREATE DATABASE shop", "CREATE DATABASE replica")
	b.postgres.Exec("shop", shopSchema)
	inShop := func(statement string) error {
		_, err := b.query("shop", statement)
		return err
	}
	capture := func(name string, more ...settings) settings {
		return merged(settings{
			"connector.class":   "io.debezium.connector.postgresql.PostgresConnector",
			"database.hostname": b.postgres.Host, "database.port": b.postgres.Port, "database.dbname": "shop",
			"database.user": testbed.PostgresUser, "database.password": testbed.Password,
			"topic.prefix": name, "slot.name": name, "table.include.list": "public.items",
			"publication.name": name, "publication.autocreate.mode": "filtered", "skipped.operations": "none",
		}, merged(more...))
	}
	command := []string{"connect", "capture", b.postgres.URL("shop"), "plain", "--to"}
	return append(b.otherDatabaseCases(), []*upgradeCase{
		{
			name: "shop", config: capture("shop"), output: b.topicOutput(eventTopic), hasSnapshot: true,
			input: statements(inShop, history("items", "secret, price, span, day, at, tags, place",
				"'s', 'NaN', '1 month', '2027-01-05', '2027-01-05 10:00:00.123456', '{a}', '(1,2)'")...),
		},
		{
			name: "shop-avro", output: b.topicOutput("avro.public.items"), hasSnapshot: true,
			config: capture("avro", b.converters(avro),
				settings{"column.mask.with.3.chars": "public.items.secret,public.items.removed"}),
		},
		{
			name: "shop-flat", output: b.topicOutput("flat-items"), hasSnapshot: true,
			config: capture("flat", settings{"skipped.operations": "t"}, commonTransforms),
		},
		{
			name: "capture-to-postgres", hasSnapshot: true,
			command: append(command, b.postgres.URL("replica"), "--name", "copy"),
			input:   statements(inShop, history("plain", "price, at", "12.5, '2027-01-05 10:00:00.123456'")...),
			output:  onceTruncated(b.tableOutput("replica", "plain")),
		},
		{
			name: "capture-to-iceberg", hasSnapshot: true, output: onceTruncated(b.icebergOutput("lake.plain")),
			command: append(command, "iceberg:lake", "--name", "lake", "--no-sql",
				"--set-target", "iceberg.control.commit.interval-ms=200"),
		},
		{
			name: "polled", output: b.topicOutput("shop-polled"),
			config: settings{
				"connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector", "connection.url": b.jdbcURL("shop"),
				"connection.user": "reader", "connection.password": testbed.Password, "table.whitelist": "polled",
				"mode": "timestamp+incrementing", "timestamp.column.name": "at", "incrementing.column.name": "id",
				"validate.non.null": "false", "topic.prefix": "shop-", "poll.interval.ms": "200",
			},
			input: statements(inShop,
				"INSERT INTO polled VALUES (#1, 'odd', 1.5, '2020-01-05 10:00:00.123456', '{a}', '1 month'), "+
					"(#2, '"+lastRow+"', NULL, '2020-01-05 10:00:00.123456', NULL, NULL)"),
		},
	}...)
}

func (b *bed) otherDatabaseCases() []*upgradeCase {
	binlog := func(name, class string, server *testbed.MySQL) *upgradeCase {
		b.must(b.execMySQL(server, "", "CREATE DATABASE shop; CREATE TABLE shop.items (id int PRIMARY KEY, "+
			"name text, big bigint unsigned, day date, at datetime(6), body text); "+
			"INSERT INTO shop.items (id, name) VALUES (1, '"+firstRow+"')"))
		exec := func(statement string) error { return b.execMySQL(server, "shop", "SET sql_mode=''; "+statement) }
		return &upgradeCase{
			name: name, output: b.topicOutput(name + ".shop.items"), hasSnapshot: true,
			config: settings{
				"connector.class": class, "database.hostname": server.Host, "database.port": server.Port,
				"database.user": testbed.MySQLUser, "database.password": testbed.Password, "database.server.id": "5401",
				"topic.prefix": name, "database.include.list": "shop",
				"schema.history.internal.kafka.topic": name + "-history",
			},
			input: statements(exec, history("items", "big, day, at",
				"18446744073709551615, '0000-00-00', '2027-01-05 10:00:00.123456'")...),
		}
	}
	inMongoDB := func(text string) error {
		var command bson.D
		if err := bson.UnmarshalExtJSON([]byte(text), false, &command); err != nil {
			return err
		}
		return b.mongo.Client.Database("shop").RunCommand(b.Context(), command).Err()
	}
	b.must(inMongoDB(`{"insert":"items","documents":[{"_id":1,"name":"` + firstRow + `"}]}`))
	return []*upgradeCase{
		binlog("mysql", "io.debezium.connector.mysql.MySqlConnector", b.mysql),
		binlog("mariadb", "io.debezium.connector.mariadb.MariaDbConnector", b.mariaDB),
		{
			name: "mongo", output: b.topicOutput("mongo.shop.items"), hasSnapshot: true,
			config: settings{
				"connector.class": "io.debezium.connector.mongodb.MongoDbConnector", "topic.prefix": "mongo",
				"mongodb.connection.string": b.mongo.URI, "collection.include.list": "shop.items",
			},
			input: statements(inMongoDB,
				`{"insert":"items","documents":[{"_id":#1,"ratio":{"$numberDouble":"NaN"},"list":[1,"a"]},{"_id":#2}]}`,
				`{"update":"items","updates":[{"q":{"_id":#1},"u":{"$set":{"name":"updated"}}}]}`,
				`{"delete":"items","deletes":[{"q":{"_id":#2},"limit":1}]}`,
				`{"insert":"items","documents":[{"_id":#3,"name":"`+lastRow+`"}]}`),
		},
		{
			name: "mongo-source", output: b.topicOutput("shop.items"), hasSnapshot: true,
			config: merged(textConverters, settings{
				"connector.class": "com.mongodb.kafka.connect.MongoSourceConnector", "connection.uri": b.mongo.URI,
				"database": "shop", "collection": "items", "startup.mode": "copy_existing",
				"publish.full.document.only": "true", "publish.full.document.only.tombstone.on.delete": "true",
			}),
		},
	}
}

func (b *bed) mustDirectory(name string) string {
	dir, err := b.directory(name)
	b.must(err)
	return dir
}

func (b *bed) fileCases() []*upgradeCase {
	ofFiles := func(name, class, extension, content string, config ...settings) *upgradeCase {
		dir := b.mustDirectory(name)
		base := settings{"connector.class": class, "topic": name, "input.path": dir}
		if strings.HasPrefix(class, spoolDir) {
			done := b.mustDirectory(name + "-done")
			base = merged(base, settings{"input.file.pattern": ".*", "finished.path": done, "error.path": done})
		}
		return &upgradeCase{
			name: name, config: merged(base, merged(config...)), output: b.topicOutput(name), isOffline: true,
			input: func(r round) error {
				return os.WriteFile(filepath.Join(dir, r.fill("#")+extension), []byte(r.fill(content)), 0o600)
			},
		}
	}
	const directory = "ottla.connect.directory.DirectorySourceConnector"
	const lines = `{"id":#1,"ratio":` + longNumber + "}\n" + `{"id":#2,"name":"` + lastRow + "\"}\n"
	log := filepath.Join(b.mustDirectory("log"), "app.log")
	return []*upgradeCase{
		ofFiles("csv", directory, ".csv",
			"id,name,price,at\n#1,a,1.50,2027-01-05T10:00:00.123456Z\n#2,"+lastRow+",,\n",
			settings{"csv.column.types": "id:int64,price:decimal(2),at:timestamp", "key.fields": "id"}),
		ofFiles("jsonl", directory, ".jsonl", lines, b.converters(bareJSON)),
		ofFiles("spool-csv", spoolDir+"CsvSourceConnector", ".csv",
			"id,name\n"+`#1,"a \"b\""`+"\n"+`#2,"c\\d"`+"\n"+`#3,"e\,f"`+"\n"+`#4,"h\\i\;j"`+"\n#5,"+lastRow+"\n",
			settings{
				"csv.first.row.as.header": "true", "schema.generation.enabled": "true",
				"schema.generation.key.fields": "id",
			}),
		ofFiles("spool-json", spoolDir+"SchemaLessJsonSourceConnector", ".json", lines, textConverters),
		ofFiles("spool-lines", spoolDir+"LineDelimitedSourceConnector", ".txt", lines, textConverters),
		{
			name: "log", output: b.topicOutput("log"), isOffline: true,
			config: merged(textConverters, settings{
				"connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
				"topic":           "log", "file": log,
			}),
			input: func(r round) error { return writeLog(log, r) },
		},
	}
}

// writeLog adds two lines to a log. After the first round, it rotates the log between them.
func writeLog(path string, r round) error {
	add := func(line string) error {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		_, err = f.WriteString(r.fill(line))
		return errors.Join(err, f.Close())
	}
	err := add("#1 first\n")
	if r != beforeUpgrade {
		err = errors.Join(err, os.Rename(path, path+".1"))
	}
	return errors.Join(err, add("#2 "+lastRow+"\n"))
}

// produceTopics writes the topics that no connector writes.
func (b *bed) produceTopics(r round) error {
	const schema = `{"type":"struct","fields":[{"field":"id","type":"int32"},{"field":"name","type":"string"}]}`
	record := func(topic, key, value string) *kgo.Record {
		record := &kgo.Record{Topic: topic, Key: []byte(r.fill(key))}
		if value != "" {
			record.Value = []byte(r.fill(value))
		}
		return record
	}
	err := b.client.ProduceSync(b.Context(),
		record(keyedTopic, "#1", `{"id":#1,"name":"a/b","ratio":`+longNumber+`}`),
		record(keyedTopic, "#2", `{"id":#2,"name":"deleted","ratio":0.10000000000000001}`),
		record(keyedTopic, "#2", ""),
		record(keyedTopic, "#3", `{"id":#3,"name":"`+lastRow+`","ratio":0.5}`),
		record(envelopeTopic, "#1", `{"schema":`+schema+`,"payload":{"id":#1,"name":"a","unknown":1}}`),
		record(envelopeTopic, "#2", `{"schema":`+schema+`,"payload":{"id":#2,"name":"`+lastRow+`"}}`),
	).FirstErr()
	const click = `{"type":"record","name":"Click","fields":[{"name":"id","type":"int"},{"name":"name","type":"string"},
		{"name":"at","type":{"type":"long","logicalType":"timestamp-micros"}}]}`
	_, unregistered := b.request("POST", "http://"+b.at.Registry+"/subjects/"+avroTopic+"-value/versions",
		"application/json", quote(settings{"schema": click}))
	_, unwritten := b.ottla(r.fill(`{"id":#1,"name":"`+lastRow+`","at":1799143200123456}`+"\n"),
		"produce", avroTopic, "--value-as", "registry")
	return errors.Join(err, unregistered, unwritten)
}

// clusterCases are the sources that need neither a database nor files. The node stands for a mirror's source too.
func (b *bed) clusterCases() []*upgradeCase {
	mirror := func(class string, more settings) settings {
		return merged(more, settings{
			"connector.class": "org.apache.kafka.connect.mirror." + class, "topics": keyedTopic,
			"source.cluster.alias": "primary", "source.cluster.bootstrap.servers": b.at.Broker,
			"target.cluster.alias": "backup", "target.cluster.bootstrap.servers": b.at.Broker,
			"replication.factor": "1", "offset-syncs.topic.replication.factor": "1", "offset.lag.max": "0",
			"checkpoints.topic.replication.factor": "1", "heartbeats.topic.replication.factor": "1",
			"emit.checkpoints.interval.seconds": "1", "refresh.groups.interval.seconds": "1", "groups": "reader-.*",
		})
	}
	asBytes := settings{
		"key.converter": bytesConverter, "value.converter": bytesConverter, "header.converter": bytesConverter,
	}
	// These values have times or random data, so only the start of the key and the schema are compared.
	forms := func(topic string) func() ([]string, error) {
		return func() (items []string, _ error) {
			records, err := b.records(topic)
			for _, r := range records {
				end := max(bytes.Index(r.Value, []byte(`"payload"`)), 0)
				items = append(items, fmt.Sprintf("%.8q %s", r.Key, r.Value[:end]))
			}
			return items, err
		}
	}
	groups := 0
	commitNewGroup := func(round) error {
		ends, err := b.admin.ListEndOffsets(b.Context(), keyedTopic)
		if err != nil {
			return err
		}
		groups++
		return b.admin.CommitAllOffsets(b.Context(), fmt.Sprintf("reader-%05d", groups), ends.Offsets())
	}
	webhook := testbed.FreeAddr(b.T)
	return []*upgradeCase{
		{
			name: "mirror", config: mirror("MirrorSourceConnector", asBytes), input: b.produceTopics,
			output: b.topicOutput("primary." + keyedTopic),
		},
		{
			name: "checkpoints", config: mirror("MirrorCheckpointConnector", asBytes), input: commitNewGroup,
			output: forms("primary.checkpoints.internal"), isEndless: true,
		},
		{
			name: "heartbeats", config: mirror("MirrorHeartbeatConnector", nil),
			output: forms("heartbeats"), isEndless: true,
		},
		{
			name: "generator", output: forms("generated"), isEndless: true,
			config: settings{
				"connector.class": "io.confluent.kafka.connect.datagen.DatagenConnector", "kafka.topic": "generated",
				"quickstart": "pageviews", "max.interval": "500",
			},
		},
		{
			name: "webhook", output: b.topicOutput("webhook"),
			config: merged(b.converters(bareJSON), settings{
				"connector.class": "ottla.connect.webhook.WebhookSourceConnector", "topic": "webhook",
				"listen.address": webhook, "key.field": "/id", "key.converter": stringConverter,
				"auth.type": "basic", "auth.username": "shop", "auth.secret": "a-secret-of-the-test",
			}),
			input: func(r round) error {
				return b.await(func() error { // until the connector listens
					_, err := b.request("POST", "http://shop:a-secret-of-the-test@"+webhook, "application/json",
						r.fill(`{"id":#1,"ratio":`+longNumber+`,"name":"`+lastRow+`"}`))
					return err
				})
			},
		},
	}
}
