package session_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// registryOf returns a registry whose subjects have one schema each. A schema is its subject, its type and its text.
func registryOf(schemas ...[3]string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for i, s := range schemas {
			var response any
			byID := "/schemas/ids/" + strconv.Itoa(i+1)
			versions := "/subjects/" + s[0] + "/versions"
			switch r.URL.Path {
			case versions:
				response = []int{1}
			case byID + "/subjects":
				response = s[:1]
			case byID, versions + "/1", versions + "/latest":
				response = map[string]any{
					"id": i + 1, "version": 1, "subject": s[0], "schemaType": s[1], "schema": s[2],
				}
			default:
				continue
			}
			_ = json.NewEncoder(w).Encode(response)
			return
		}
		http.Error(w, `{"error_code": 40401}`, http.StatusNotFound)
	}
}

func TestInsertWritesWithTheLatestSchema(t *testing.T) {
	t.Parallel()
	const onlyID = `{"type": "record", "name": "R", "fields": [{"name": "id", "type": "int"}]}`
	registry := registryOf(
		[3]string{"av-value", "AVRO", `{"type": "record", "name": "R", "fields": [
			{"name": "orderId", "type": "int"}, {"name": "b", "type": ["null", "bytes"]},
			{"name": "d", "type": {"type": "int", "logicalType": "date"}},
			{"name": "t", "type": {"type": "int", "logicalType": "time-millis"}},
			{"name": "ts", "type": ["null", {"type": "long", "logicalType": "timestamp-micros"}]},
			{"name": "n", "type": {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}}]}`},
		[3]string{"pb-value", "PROTOBUF", `syntax = "proto3"; import "google/protobuf/timestamp.proto";
			message M { int64 id = 1; bytes b = 2; google.protobuf.Timestamp ts = 3; }`},
		[3]string{"checked-value", "JSON", `{"type": "object",
			"properties": {"id": {"type": "integer"}, "note": {"type": "string"}}}`},
		[3]string{"checked-key", "AVRO", onlyID},
		[3]string{"plain-value", "AVRO", onlyID},
	)
	server := httptest.NewServer(registry)
	t.Cleanup(server.Close)
	u := newUser(t,
		ottlatest.NewCluster(t, ottlatest.Property("confluent.schema.registry.url", server.URL)).Bootstrap())
	o := sql.Options{Registry: lookup.Registry(func(_ context.Context, path string, into any) error {
		w := httptest.NewRecorder()
		registry(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != http.StatusOK {
			return errors.New("not found")
		}
		return json.Unmarshal(w.Body.Bytes(), into)
	}).Codecs(t.Context())}
	expect := func(want, text string) {
		t.Helper()
		if got := u.queryWith(t.Context(), o, text); !strings.Contains(got, want) {
			t.Errorf("%s:\ngot  %s\nwant %s", text, got, want)
		}
	}
	u.must(u.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{
		"confluent.value.schema.validation": new("true"), "redpanda.key.schema.id.validation": new("true"),
		"cleanup.policy": new("compact"),
	}, "checked"))
	for _, topic := range []string{"av", "pb", "bare", "plain", "framed", "wrapped"} {
		u.createTopic(topic, 1)
	}

	expect("Created", "CREATE TABLE av2 (orderid int PRIMARY KEY, b bytea, d date, t time, ts timestamptz, "+
		"n numeric(30,2), extra text) WITH (topic = 'av', format = 'avro')")
	expect("Inserted 1", `INSERT INTO av2 VALUES (5, '\x00ff', '1969-03-04', '01:02:03', `+
		`'2026-01-02 03:04:05.000006Z', '12345678901234567890.25')`)
	expect(`5|\x00ff|1969-03-04|01:02:03|2026-01-02T03:04:05.000006Z|12345678901234567890.25|NULL`, "SELECT * FROM av2")
	expect("5", `SELECT "orderId" FROM av`) // only the schema has this spelling
	expect("does not fit the latest schema of the subject av-value", "INSERT INTO av2 VALUES (6)")

	expect("Created", "CREATE TABLE pb WITH (format = 'protobuf')")
	expect("Inserted 1", `INSERT INTO pb VALUES (9007199254740993, '\xff', '2026-01-02 03:04:05Z')`)
	expect(`9007199254740993|\xff|2026-01-02T03:04:05.000Z`, "SELECT * FROM pb")

	expect("Created", "CREATE TABLE bare (id int) WITH (format = 'avro')")
	expect("ottla schema register bare-value", "INSERT INTO bare VALUES (1)")
	expect("ottla schema register bare-value", "INSERT INTO bare (id) SELECT 1")

	expect("Inserted 1", "INSERT INTO checked (_key, id, note) VALUES (7, 7, NULL)")
	expect("a column named _key", "INSERT INTO checked (id) VALUES (7)")
	w := u.NewTransaction()
	defer w.Close()
	for range 2 {
		u.must(w.Run(t.Context(), u.parse("INSERT INTO checked (_key, id) VALUES (8, 8)"), o, nil))
	}
	u.must(nil, w.Commit(t.Context(), o))
	expect("7\n8", "SELECT id FROM checked")

	expect("Updated 1", "UPDATE av2 SET n = n + 1")
	expect(`5|\x00ff|1969-03-04|01:02:03|2026-01-02T03:04:05.000006Z|12345678901234567891.25|NULL`, "SELECT * FROM av2")

	// A topic without a table shows its format by its subject, or by its records.
	expect("Inserted 1", "INSERT INTO plain SELECT 3 AS id")
	expect("does not fit the latest schema of the subject plain-value", "INSERT INTO plain SELECT 'x' AS id")
	u.write("framed", "k", "\x00\x00\x00\x00\x05\x06")
	expect("ottla schema register framed-value", "INSERT INTO framed SELECT 3 AS id")
	u.write("wrapped", "k", `{"schema":{"type":"struct","fields":[{"field":"id","type":"int32"}]},"payload":{"id":1}}`)
	expect("envelope of Kafka Connect", "INSERT INTO wrapped SELECT 3 AS id")

	o.Follow = true
	expect(sql.OnlyPlainJSON, "INSERT INTO plain SELECT id FROM bare")
	expect("envelope of Kafka Connect", "INSERT INTO wrapped SELECT id FROM bare")
	expect(sql.OnlyPlainJSON, "INSERT INTO checked SELECT id FROM bare")
	expect(sql.OnlyPlainJSON, "INSERT INTO av2 SELECT id FROM bare")
}

func TestAViewWhoseTopicValidatesNamesTheConfig(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	startRunner(t, cluster)
	u.createTopic("t", 1)
	u.create("CREATE TABLE t (id int)", "CREATE MATERIALIZED VIEW ids AS SELECT id FROM t")
	on := []kadm.AlterConfig{{Name: "confluent.value.schema.validation", Value: new("true")}}
	u.must(u.admin.AlterTopicConfigs(t.Context(), on, "ids"))
	u.create("INSERT INTO t VALUES (1)")
	wait.Until(t, "the remedy", func() bool {
		return strings.Contains(u.query("SHOW QUERIES"), "ottla config delete topic ids "+on[0].Name)
	})
}
