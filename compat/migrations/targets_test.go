package migrations_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/iceberg/rest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A target holds a copy of both tables.
type target struct {
	name string
	read func(table string) (copied, error)
	// problems returns what the target's own status says. difference is the result of the last comparison.
	problems func(table string, difference error) []string
}

func (h *history) createTargets() {
	h.targets = []target{h.sqlTables(), h.views(), h.jdbcSink(), h.icebergSinks(), h.mongoSink()}
	if h.wave.search != nil {
		h.targets = append(h.targets, h.searchSink())
	}
}

func (h *history) hasDocuments() bool {
	_, has := h.source.(*documents)
	return has
}

// copyName is the name that the JDBC sink and `ottla topic table` derive from a topic.
func (h *history) copyName(table string) string {
	return strings.ReplaceAll(h.source.topic(table), ".", "_")
}

// sink creates one connector for some tables, and returns target.problems.
func (h *history) sink(kind string, config map[string]string, tables ...string) func(string, error) []string {
	name := h.name + "-" + kind
	var topics []string
	for _, table := range tables {
		topics = append(topics, h.source.topic(table))
	}
	config["topics"] = strings.Join(topics, ",")
	h.request("PUT", name+"/config", config)
	h.sinks = append(h.sinks, name)
	return func(string, error) []string { return h.status(name).problems() }
}

// A queryError is the failure of a statement, which is all the status that a query has.
type queryError struct{ error }

// query runs a statement on a server with PostgreSQL's protocol.
func query(ctx context.Context, url, statement string) (c copied, _ error) {
	conn, err := pgconn.Connect(ctx, url)
	if err != nil {
		return c, err
	}
	defer conn.Close(ctx)
	results := conn.Exec(ctx, statement)
	for results.NextResult() {
		reader := results.ResultReader()
		for _, field := range reader.FieldDescriptions() {
			c.only = append(c.only, field.Name)
		}
		for reader.NextRow() {
			r := row{}
			for i, value := range reader.Values() {
				if value != nil {
					r[c.only[i]] = string(value)
				}
			}
			c.rows = append(c.rows, r)
		}
	}
	if err := results.Close(); err != nil {
		return c, queryError{fmt.Errorf("%s: %w", statement, err)}
	}
	return c, nil
}

func (h *history) sql(statement string) (copied, error) {
	return query(h.Context(), "postgres://test@"+h.wave.at.Postgres+"/ottla?sslmode=disable", statement)
}

// allColumns makes a copy count as lacking the source's columns that it does not have.
func allColumns(c copied, err error) (copied, error) { return copied{rows: c.rows}, err }

func (h *history) sqlTables() target {
	columns := ""
	if h.hasDocuments() { // as `ottla connect capture` declares them
		columns = "(id text PRIMARY KEY, " + documentColumn + " jsonb)"
	}
	for _, table := range []string{migrated, bystander} {
		statement := fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s %s WITH (topic = '%s', format = 'debezium')",
			h.copyName(table), columns, h.source.topic(table))
		wait.For(h.T, statement, func() error {
			_, err := h.sql(statement)
			return err
		})
	}
	return target{
		name:     "SQL table",
		read:     func(table string) (copied, error) { return allColumns(h.sql("SELECT * FROM " + h.copyName(table))) },
		problems: func(_ string, difference error) []string { return queryProblems(difference) },
	}
}

func queryProblems(difference error) []string {
	if failure, failed := errors.AsType[queryError](difference); failed {
		return []string{failure.Error()}
	}
	return nil
}

// readView uses the command. PostgreSQL's protocol declares the type that a column was created with, and so cannot
// return a bigint in what was an integer.
func (h *history) readView(name string, flags ...string) (c copied, _ error) {
	var warnings strings.Builder
	cmd := h.wave.command(append([]string{"sql", "-o", "json", "SELECT * FROM " + name}, flags...)...)
	cmd.Stderr = &warnings
	out, err := cmd.Output()
	if err != nil {
		return c, queryError{fmt.Errorf("%s: %w: %s", name, err, &warnings)}
	}
	for line := range bytes.Lines(out) {
		var members map[string]json.RawMessage
		if err := json.Unmarshal(line, &members); err != nil {
			return c, err
		}
		r := row{}
		for column, raw := range members {
			var text *string
			if json.Unmarshal(raw, &text) != nil {
				r[column] = string(raw)
			} else if text != nil {
				r[column] = *text
			}
		}
		c.only = slices.Collect(maps.Keys(members))
		c.rows = append(c.rows, r)
	}
	return c, nil
}

// views are compared in the columns that they were created with, which is all that a view promises.
func (h *history) views() target {
	name := func(table string) string { return h.copyName(table) + "_view" }
	for _, table := range []string{migrated, bystander} {
		_, err := h.sql("CREATE MATERIALIZED VIEW " + name(table) + " AS SELECT * FROM " + h.copyName(table))
		h.must(err)
	}
	return target{
		name: "view",
		read: func(table string) (copied, error) {
			c, failure := h.readView(name(table))
			if failure == nil {
				return c, nil
			}
			c, err := h.readView(name(table), "--allow-stale")
			c.failure = failure
			return c, err
		},
		problems: func(table string, difference error) []string {
			problems := queryProblems(difference)
			queries, _ := h.sql("SHOW QUERIES") // without it, there is no status
			for _, q := range queries.rows {
				if q["name"] == name(table) && (q["state"] == "failed" || q["last_bad"] != nil) {
					problems = append(problems, fmt.Sprintln(q["name"], q["state"], q["last_error"], q["last_bad"]))
				}
			}
			return problems
		},
	}
}

// jdbcSink has a connector for each table, because a value that a column would round fails the task.
func (h *history) jdbcSink() target {
	server := h.wave.postgres
	problems := map[string]func(string, error) []string{}
	for _, table := range []string{migrated, bystander} {
		problems[table] = h.sink("jdbc-"+table, map[string]string{
			"connector.class":     "io.debezium.connector.jdbc.JdbcSinkConnector",
			"connection.url":      "jdbc:postgresql://" + net.JoinHostPort(server.Host, server.Port) + "/postgres",
			"connection.username": testbed.PostgresUser,
			"connection.password": testbed.Password,
			"insert.mode":         "upsert",
			"primary.key.mode":    "record_key",
			"delete.enabled":      "true",
			"truncate.enabled":    "true",
			"schema.evolution":    "basic",
		}, table)
	}
	return target{
		name: "JDBC sink",
		read: func(table string) (copied, error) {
			return allColumns(query(h.Context(), server.URL("postgres"), "SELECT * FROM "+h.copyName(table)))
		},
		problems: func(table string, difference error) []string { return problems[table](table, difference) },
	}
}

func (h *history) mongoSink() target {
	handler := "rdbms.RdbmsHandler"
	if h.hasDocuments() {
		handler = "mongodb.MongoDbHandler"
	}
	database := h.wave.mongo.Client.Database("copies")
	return target{
		name: "MongoDB sink",
		read: func(table string) (c copied, err error) {
			c.rows, err = readDocuments(h.Context(), database.Collection(h.source.topic(table)))
			for i, r := range c.rows {
				if !h.hasDocuments() {
					c.rows[i] = rowOfDocument(r[documentColumn].(string))
				}
			}
			return c, err
		},
		problems: h.sink("mongodb", map[string]string{
			"connector.class":             "com.mongodb.kafka.connect.MongoSinkConnector",
			"connection.uri":              h.wave.mongo.URI,
			"database":                    database.Name(),
			"change.data.capture.handler": "com.mongodb.kafka.connect.sink.cdc.debezium." + handler,

			"ottla.collection.drop.handling.mode": "truncate", // as truncate.enabled for the JDBC sink
		}, migrated, bystander),
	}
}

// rowOfDocument returns the row that the sink has stored with its key in _id.
func rowOfDocument(text string) row {
	doc, _ := parseDocument(text) // the driver has written it
	key, _ := doc["_id"].(bson.D)
	for _, field := range key {
		doc[field.Key] = field.Value
	}
	for name, value := range doc {
		switch v := value.(type) {
		case int32:
			doc[name] = int64(v)
		case bson.DateTime:
			doc[name] = canonicalTime(v.Time())
		}
	}
	return row(doc)
}

func (h *history) icebergSinks() target {
	connector := func(table string) string { return "iceberg-default." + h.copyName(table) }
	for _, table := range []string{migrated, bystander} {
		testbed.Run(h.T, h.wave.command("topic", "table", h.source.topic(table), "--no-wait"))
		h.sinks = append(h.sinks, connector(table))
	}
	catalog, err := rest.New(map[string]string{"uri": "http://" + h.wave.at.Iceberg}, rest.Options{})
	h.must(err)
	h.Cleanup(func() { _ = catalog.Close() })
	return target{
		name: "Iceberg sink",
		read: func(table string) (c copied, _ error) {
			id, _ := iceberg.ParseIdentifier("default." + h.copyName(table)) // it is valid
			loaded, err := catalog.LoadTable(h.Context(), id)
			if err == nil {
				c.rows, err = readIceberg(h.Context(), loaded)
			}
			return c, err
		},
		problems: func(table string, _ error) []string { return h.status(connector(table)).problems() },
	}
}

// readIceberg reads a table as an engine does. The sink writes no equality deletes.
func readIceberg(ctx context.Context, t *iceberg.Table) (rows []row, _ error) {
	schema := t.Metadata.Schema()
	tasks, err := t.Plan(ctx, t.Metadata.Head(iceberg.MainBranch))
	if err != nil {
		return nil, err
	}
	for _, task := range tasks {
		deleted := map[datafile.Position]bool{}
		for _, d := range task.Deletes {
			for position, err := range datafile.Positions(t.IO.ReaderAt(ctx, d.File.Path), d.File.SizeBytes) {
				if err != nil {
					return nil, err
				}
				deleted[position] = true
			}
		}
		at := datafile.Position{Path: task.File.Path}
		file := t.IO.ReaderAt(ctx, at.Path)
		for encoded, err := range datafile.Rows(file, task.File.SizeBytes, &schema, datafile.ReadOptions{}) {
			if err != nil {
				return nil, err
			}
			if !deleted[at] {
				rows = append(rows, icebergRow(&schema, encoded))
			}
			at.Row++
		}
	}
	return rows, nil
}

func icebergRow(schema *iceberg.Schema, encoded datafile.Row) row {
	r := row{}
	for i, value := range datafile.Decode(schema, encoded) {
		if value != nil {
			r[schema.Fields[i].Name] = icebergText(schema.Fields[i].Type, value)
		}
	}
	return r
}

func icebergText(t iceberg.Type, value any) string {
	switch t.Kind {
	case iceberg.Date:
		return dateKind.canonical(int64(value.(int32)))
	case iceberg.Timestamp, iceberg.TimestampTz:
		return microsKind.canonical(value)
	case iceberg.Decimal:
		return fmt.Sprintf("%ve-%d", value, t.Scale)
	case iceberg.UUID:
		id := value.([]byte)
		return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	}
	return fmt.Sprint(value)
}
